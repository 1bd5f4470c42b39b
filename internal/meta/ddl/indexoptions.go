package ddl

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// foldingOptions are the options that control how an index compares text.
var foldingOptions = []string{"case_sensitive", "normalize", "ascii"}

// graphOptions are the options that tune the graph of a vector index. We reject them, as Cassandra does by default.
var graphOptions = []struct{ name, what string }{{"maximum_node_connections", "Maximum node connections"},
	{"construction_beam_width", "Construction beam width"}}

var similarities = []string{"EUCLIDEAN", "DOT_PRODUCT", "COSINE"}

// indexWarning returns Cassandra's warnings about SASI and vector indexes.
func indexWarning(t *schema.Table, x *schema.Index) []string {
	if x.IsSASI() {
		return []string{sasiWarning}
	}
	if t == nil || !slices.ContainsFunc(t.Indexes, func(x schema.Index) bool {
		return x.Custom && t.Column(x.Column).Type.Kind == types.Vector
	}) {
		return nil
	}
	return []string{"SAI ANN indexes on vector columns are experimental and are not recommended for production use.\n" +
		"They don't yet support SELECT queries with:\n * Consistency level higher than ONE/LOCAL_ONE.\n * Paging.\n " +
		"* No LIMIT clauses.\n" +
		" * PER PARTITION LIMIT clauses.\n * GROUP BY clauses.\n * Aggregation functions.\n * Filters on columns " +
		"without a SAI index."}
}

// checkIndexOptions validates the options of an index as Cassandra does.
func checkIndexOptions(t *schema.Table, x *schema.Index) error {
	if x.IsSASI() {
		return checkSASI(t, x)
	}
	known := append([]string{"similarity_function", "optimize_for"}, foldingOptions...)
	for _, o := range graphOptions {
		known = append(known, o.name)
	}
	var unknown []string
	for _, name := range slices.Sorted(maps.Keys(x.Options)) {
		if !slices.Contains(known, name) {
			unknown = append(unknown, name)
		}
	}
	if unknown != nil {
		return helenus.Errorf(helenus.CodeConfig,
			"Properties specified [%s] are not understood by StorageAttachedIndex", strings.Join(unknown, ", "))
	}
	col := t.Column(x.Column)
	if err := checkFolding(col, x); err != nil {
		return err
	}
	return checkGraph(col, x)
}

func checkFolding(col *schema.Column, x *schema.Index) error {
	some := false
	for _, name := range foldingOptions {
		value, given := x.Options[name]
		some = some || given
		switch {
		case !given || strings.EqualFold(value, "true") || strings.EqualFold(value, "false"):
		case value == "":
			return invalid("Empty value for boolean option '%s'", name)
		default:
			return invalid("Illegal value for boolean option '%s': %s", name, value)
		}
	}
	if !some {
		return nil
	}

	if col.Kind == schema.PartitionKey || col.Kind == schema.Clustering {
		return invalid("Analysis options are not supported on primary key columns, but found %s", x.OptionsText())
	}

	typ := col.Type
	elems := typ.Elems
	switch x.Part {
	case "keys":
		typ = elems[0]
	case "values":
		typ = elems[len(elems)-1]
	}
	if (typ.Kind != types.Text && typ.Kind != types.ASCII) || x.Part == "entries" {
		return invalid("CQL type %s cannot be analyzed.", typ)
	}
	return nil
}

func checkGraph(col *schema.Column, x *schema.Index) error {
	vector := col.Type.Kind == types.Vector
	if vector && col.Type.Elems[0].Kind != types.Float {
		return invalid("SAI ANN indexes are only allowed on vector columns with float elements")
	}
	for _, o := range graphOptions {
		_, given := x.Options[o.name]
		switch {
		case given && !vector:
			return invalid("CQL type %s cannot have vector options", col.Type)
		case given:
			return invalid("%s cannot be set without enabling SAI_VECTOR_ALLOW_CUSTOM_PARAMETERS", o.what)
		}
	}
	value, given := x.Options["similarity_function"]
	switch {
	case given && !vector:
		return invalid("CQL type %s cannot have vector options", col.Type)
	case given && !slices.Contains(similarities, strings.ToUpper(value)):
		return invalid("Similarity function %s was not recognized for index %s. Valid values are: %s",
			strings.ToUpper(value),
			cmp.Or(x.Name, "null"), strings.Join(similarities, ", "))
	case vector && col.Type.Dimension == 1 && (!given || strings.EqualFold(value, "cosine")):
		return invalid("Cosine similarity is not supported for single-dimension vectors")
	}
	return nil
}
