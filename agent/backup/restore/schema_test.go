package restore

import (
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// schemaOf returns a schema whose keyspace ks has some tables with only a partition key.
func schemaOf(tables ...string) *schema.Schema {
	ks := &schema.Keyspace{Name: "ks"}
	for i, name := range tables {
		key := &schema.Column{Name: "k", Kind: schema.PartitionKey, Type: types.Native(types.Int)}
		def := &schema.Table{ID: schema.TableID{byte(i + 1)}, Keyspace: "ks", Name: name,
			Options: schema.DefaultOptions(), NextColumnID: 1, PartitionKey: []*schema.Column{key}}
		ks = ks.WithTable(def.Finish())
	}
	return (&schema.Schema{}).With(ks)
}
