package restore

import (
	"slices"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

func TestOmitReusedNames(t *testing.T) {
	tables := func(ids map[string]byte) *schema.Schema {
		ks := &schema.Keyspace{Name: "ks", Tables: map[string]*schema.Table{}}
		for name, id := range ids {
			ks.Tables[name] = &schema.Table{Keyspace: "ks", Name: name, ID: schema.TableID{id}}
		}
		return schema.New(map[string]*schema.Keyspace{"ks": ks})
	}
	const both = meta.MaySelect | meta.MayModify
	grants := []meta.Grant{{Resource: "data/ks/reused", Permissions: both},
		{Resource: "data/ks/kept", Permissions: both}, {Resource: "data/ks/restored", Permissions: both}}
	in := &meta.RoleImport{Roles: []*meta.Role{{Grants: grants}}}
	omitReusedNames(in, nil, tables(map[string]byte{"kept": 1, "reused": 2, "restored": 3}),
		tables(map[string]byte{"kept": 1, "reused": 4, "restored": 3 ^ 9}), mask{9})
	if got := in.Roles[0].Grants; !slices.Equal(got, grants[1:]) {
		t.Errorf("got %v", got)
	}
}
