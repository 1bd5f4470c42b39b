package ddl

import (
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// sasiWarning is Cassandra's warning on creating a SASI index.
const sasiWarning = "SASI indexes are experimental and are not recommended for production use."

var sasiAnalyzers = []string{"NonTokenizingAnalyzer", "StandardAnalyzer", "DelimiterAnalyzer", "NoOpAnalyzer"}

// unsupportedSASIOptions are the analyzer options that we do not implement. They affect search results only if
// tokenization_locale is set, so they are rejected only in that case.
var unsupportedSASIOptions = []string{"tokenization_enable_stemming", "tokenization_skip_stop_words"}

// checkSASI validates a SASI index as Cassandra does.
func checkSASI(t *schema.Table, x *schema.Index) error {
	refuse := func(format string, args ...any) error { return helenus.Errorf(helenus.CodeConfig, format, args...) }
	col := t.Column(x.Column)
	switch {
	case col.IsComplex():
		return refuse("complex columns are not yet supported by SASI")
	case col.Kind == schema.PartitionKey:
		return refuse("partition key columns are not yet supported by SASI")
	}

	isText := col.Type.Kind == types.Text || col.Type.Kind == types.ASCII
	if class, given := x.Options["analyzer_class"]; given {
		analyzer := class[strings.LastIndexByte(class, '.')+1:]
		_, sensitive := x.Options["case_sensitive"]
		_, lower := x.Options["normalize_lowercase"]
		_, upper := x.Options["normalize_uppercase"]
		switch {
		case !slices.Contains(sasiAnalyzers, analyzer) || class != schema.SASIAnalyzers+analyzer:
			return refuse("Unable to find analyzer class '%s'", class)
		case !isText && analyzer != "NoOpAnalyzer":
			return refuse("%s does not support type %s", analyzer, col.Type)
		case analyzer == "NonTokenizingAnalyzer" && sensitive && (lower || upper):
			return refuse("case_sensitive option cannot be specified together with either normalize_lowercase or " +
				"normalize_uppercase")
		case analyzer == "DelimiterAnalyzer" && len([]rune(x.Options["delimiter"])) > 1:
			return refuse("Only single character delimiters supported, was %s", x.Options["delimiter"])
		}
	}

	switch mode := x.SASI(col.Type).Mode; {
	case mode != "PREFIX" && mode != "CONTAINS" && mode != "SPARSE":
		return refuse("Incorrect index mode: %s", x.Options["mode"])
	case mode == "SPARSE" && isText:
		return refuse("SPARSE mode is only supported on non-literal columns.")
	case mode == "SPARSE" && x.SASIAnalyzer() != "":
		return refuse("SPARSE mode doesn't support analyzers.")
	}

	for _, name := range unsupportedSASIOptions {
		if x.SASIAnalyzer() == "StandardAnalyzer" && x.Options["tokenization_locale"] != "" &&
			strings.EqualFold(x.Options[name], "true") {
			return helenus.Unsupported("the option " + name + " of SASI indexes; leave it out, and words are found " +
				"as they are written")
		}
	}
	return nil
}

// duplicate returns an error if index x conflicts with an existing index of its table.
func duplicate(have, x *schema.Index) error {
	switch {
	case have.Column != x.Column || have.Part != x.Part || have.Custom != x.Custom || have.IsSASI() != x.IsSASI():
		return nil
	case x.IsSASI() && have.OptionsText() != x.OptionsText():
		return nil
	case x.Custom && !x.IsSASI():
		return invalid("Cannot create more than one storage-attached index on the same column: %s", x.Column)
	}
	return invalid("Index %s is a duplicate of existing index %s", x.Name, have.Name)
}
