package schema

import (
	"strings"

	"helenus/internal/cql/fold"
	"helenus/internal/cql/types"
)

// SASI holds the parsed options of a SASI index.
type SASI struct {
	Mode string // PREFIX, CONTAINS or SPARSE
	// Texts is true if the column is text and is indexed by term. Other columns are indexed by value.
	Texts bool
	fold.Analysis
}

// The Cassandra class names that CREATE INDEX statements use.
const (
	SASIClass     = "org.apache.cassandra.index.sasi.SASIIndex"
	SASIAnalyzers = "org.apache.cassandra.index.sasi.analyzer."
)

// IsSASI reports whether x is a SASI index.
func (x *Index) IsSASI() bool { return x.Custom && x.Using == SASIClass }

// IsAttached reports whether the index is storage-attached.
func (x *Index) IsAttached() bool { return x.Custom && !x.IsSASI() }

// SASIAnalyzer returns the simple name of the index's analyzer class, or "" if it has none.
func (x *Index) SASIAnalyzer() string {
	class, given := x.Options["analyzer_class"]
	analyzed, said := x.Options["analyzed"]
	switch {
	case said && !strings.EqualFold(analyzed, "true"), !said && !given:
		return ""
	case !given:
		return "StandardAnalyzer"
	}
	return strings.TrimPrefix(class, SASIAnalyzers)
}

// SASI parses the options of a SASI index on a column of type t.
func (x *Index) SASI(t *types.Type) SASI {
	s := SASI{Mode: "PREFIX", Texts: t.Kind == types.Text || t.Kind == types.ASCII}
	if mode := x.Options["mode"]; mode != "" {
		s.Mode = strings.ToUpper(mode)
	}
	if !s.Texts {
		return s
	}
	is := func(option string) bool { return strings.EqualFold(x.Options[option], "true") }
	switch x.SASIAnalyzer() {
	case "NonTokenizingAnalyzer":
		s.Rules = fold.Form
		if sensitive, given := x.Options["case_sensitive"]; (given && !strings.EqualFold(sensitive, "true")) ||
			is("normalize_lowercase") || is("normalize_uppercase") {
			s.Rules |= fold.Case
		}
	case "DelimiterAnalyzer":
		s.Split, s.Delimiter = fold.Delimited, ','
		for _, r := range x.Options["delimiter"] {
			s.Delimiter = r
		}
	case "StandardAnalyzer":
		s.Split, s.Rules = fold.Words, fold.Form
		if is("tokenization_normalize_lowercase") || is("tokenization_normalize_uppercase") {
			s.Rules |= fold.Case
		}
	}
	return s
}

// Supports reports whether the index can serve LIKE with the pattern p.
func (s *SASI) Supports(p fold.Pattern) bool {
	if s.Mode == "CONTAINS" {
		return s.Texts && (s.Split == fold.Whole || p.Leading || !p.Trailing)
	}
	return s.Texts && !p.Leading
}

// Analysis returns how LIKE tokenizes and normalizes the column's values.
func (c *Column) Analysis() *fold.Analysis { return &c.analysis }
