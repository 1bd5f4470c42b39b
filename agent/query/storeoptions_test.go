package query

import (
	"testing"

	"helenus/internal/cql/schema"
)

// TestStoreOptions checks that DDL refuses the options that the store cannot parse, unless the table had them before.
func TestStoreOptions(t *testing.T) {
	with := func(change func(*schema.Options)) *schema.Keyspace {
		table := &schema.Table{Keyspace: "ks", Name: "t", Options: schema.DefaultOptions()}
		change(&table.Options)
		return &schema.Keyspace{Name: "ks", Tables: map[string]*schema.Table{"t": table}}
	}
	good := with(func(*schema.Options) {})
	for i, change := range []func(*schema.Options){
		func(o *schema.Options) { o.Compression["chunk_length_in_kb"] = "3" },
		func(o *schema.Options) { o.Compression["class"] = "OtherCompressor" },
		func(o *schema.Options) { o.Compaction["min_threshold"] = "1" },
	} {
		bad := with(change)
		if checkStoreOptions(nil, bad) == nil || checkStoreOptions(good, bad) == nil {
			t.Errorf("case %d: the options were accepted", i)
		}
		if checkStoreOptions(bad, with(change)) != nil || checkStoreOptions(bad, good) != nil {
			t.Errorf("case %d: a table with these options cannot be altered", i)
		}
	}
}
