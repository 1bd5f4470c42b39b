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

// IsSASI reports whether index is a SASI index.
func (index *Index) IsSASI() bool { return index.Custom && index.Using == SASIClass }

// IsAttached reports whether the index is storage-attached.
func (index *Index) IsAttached() bool { return index.Custom && !index.IsSASI() }

// SASIAnalyzer returns the simple name of the index's analyzer class, or "" if it has none.
func (index *Index) SASIAnalyzer() string {
	class, given := index.Options["analyzer_class"]
	analyzed, said := index.Options["analyzed"]
	switch {
	case said && !strings.EqualFold(analyzed, "true"), !said && !given:
		return ""
	case !given:
		return "StandardAnalyzer"
	}
	return strings.TrimPrefix(class, SASIAnalyzers)
}

// SASI parses the options of a SASI index on a column of type t.
func (index *Index) SASI(t *types.Type) SASI {
	s := SASI{Mode: "PREFIX", Texts: t.Kind == types.Text || t.Kind == types.ASCII}
	if mode := index.Options["mode"]; mode != "" {
		s.Mode = strings.ToUpper(mode)
	}
	if !s.Texts {
		return s
	}
	is := func(option string) bool { return strings.EqualFold(index.Options[option], "true") }
	switch index.SASIAnalyzer() {
	case "NonTokenizingAnalyzer":
		s.Rules = fold.Form
		sensitive, given := index.Options["case_sensitive"]
		insensitive := given && !strings.EqualFold(sensitive, "true")
		if insensitive || is("normalize_lowercase") || is("normalize_uppercase") {
			s.Rules |= fold.Case
		}
	case "DelimiterAnalyzer":
		s.Split, s.Delimiter = fold.Delimited, ','
		for _, r := range index.Options["delimiter"] {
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
