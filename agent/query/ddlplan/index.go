package ddlplan

import (
	"strings"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
)

// indexClasses lists Cassandra's built-in index classes by lower-case name. The value is true for CUSTOM indexes.
var indexClasses = map[string]bool{
	"":                     false,
	"legacy_local_table":   false,
	"sai":                  true,
	"storageattachedindex": true,
	"org.apache.cassandra.index.sai.storageattachedindex": true,
}

var indexParts = [...]string{
	parse.IndexSimple:  "",
	parse.IndexValues:  "values",
	parse.IndexKeys:    "keys",
	parse.IndexEntries: "entries",
	parse.IndexFull:    "full",
}

func (pl *Planner) planCreateIndex(s *parse.CreateIndex) (*Definition, error) {
	ks, err := pl.KeyspaceOf(s.Table)
	if err != nil {
		return nil, err
	}

	features := &pl.Settings
	if s.Using == "" && features.NoDefaultIndex {
		return nil, helenus.Invalid("Must specify index implementation via USING")
	}
	using := s.Using
	if using == "" && features.DefaultIndex != "legacy_local_table" {
		using = features.DefaultIndex
	}

	class := strings.ToLower(using)
	custom, known := indexClasses[class]
	if using == schema.SASIClass {
		custom, known = true, true
	}
	switch {
	case using == schema.SASIClass && features.NoSASI:
		return nil, helenus.Invalid("SASI indexes are disabled. Enable in cassandra.yaml to use.")
	case !known || (s.Custom && !custom):
		return nil, helenus.Errorf(helenus.CodeConfig, "Unable to find custom indexer class '%s'", s.Using)
	case len(s.Properties) > 0 && !custom:
		return nil, helenus.Invalid("Cannot specify options for a non-CUSTOM index")
	case len(s.Targets) == 0:
		return nil, helenus.Invalid("Only CUSTOM indexes can be created without specifying a target column")
	case len(s.Targets) > 1:
		return nil, helenus.Invalid("Only CUSTOM indexes support multiple columns")
	}

	options, err := indexOptions(properties(s.Properties))
	if err != nil {
		return nil, err
	}

	target := s.Targets[0]
	if t := pl.Schema.Find(ks, s.Table.Name); t != nil { // otherwise the commit reports the missing table
		if col := t.Column(target.Column); col != nil && expr.Durations(col.Type) != "" {
			return nil, helenus.Invalid("Secondary indexes are not supported on %s", expr.Durations(col.Type))
		}
	}

	return define("UPDATED", "TABLE", ks, s.Table.Name,
		ddl.CreateIndex{Keyspace: ks, Table: s.Table.Name, IfNotExists: s.IfNotExists,
			Index: schema.Index{
				Name:    s.Name,
				Column:  target.Column,
				Part:    indexParts[target.Kind],
				Using:   using,
				Custom:  custom,
				Options: options,
			}}), nil
}

// indexOptions returns the map of WITH OPTIONS = {...}.
func indexOptions(in []ddl.Property) (out map[string]string, err error) {
	for _, p := range in {
		if p.Name != "options" {
			return nil, helenus.Errorf(helenus.CodeSyntax, "Unknown property '%s'", p.Name)
		}
		if len(p.Map) > 0 {
			out = p.Map
		}
	}
	return out, nil
}

func (pl *Planner) planDropIndex(s *parse.DropIndex) (*Definition, error) {
	ks, err := pl.KeyspaceOf(s.Name)
	if err != nil {
		return nil, err
	}
	change := ddl.DropIndex{Keyspace: ks, Name: s.Name.Name, IfExists: s.IfExists}
	if k := pl.Schema.Keyspaces[ks]; k != nil {
		if t, _ := k.FindIndex(s.Name.Name); t != nil {
			return define("UPDATED", "TABLE", ks, t.Name, change), nil
		}
	}
	d := define("UPDATED", "KEYSPACE", ks, "", change)
	d.noIndex = true
	return d, nil
}
