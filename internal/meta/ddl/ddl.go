// Package ddl holds the rules of CQL's data definition language: which CREATE, ALTER and DROP statements are
// valid, and what they do to a schema. Its errors and warnings have Cassandra's codes and texts.
//
// A Statement is one parsed statement, a Catalog is what it is checked against, and Catalog.Apply computes
// the next schema. Diff lists the differences between two schemas as the events that drivers receive.
//
// Every Statement is also a meta.Change: internal/meta logs it, calls Apply on each node and updates the rest
// of the metadata. So the functions here must be deterministic, and the names of a Statement's fields are part of
// the log's format (see internal/codec). The package knows nothing of epochs, roles or data placement.
package ddl

import (
	"cmp"
	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/ring"
)

// Statement is a schema change, such as CreateTable.
//
// Its CQL types are as the user wrote them: a user-defined type has only its Name and its Keyspace ("" for the
// keyspace of the statement), and Apply looks up the fields. A Statement must not be modified once it is applied,
// because the new schema may share memory with it.
type Statement interface {
	// Kind returns the statement's name in the metadata log.
	Kind() string
	// apply returns the Catalog with the next schema, or s itself if there is nothing to do.
	apply(s *Catalog) (*Catalog, error)
}

// Catalog is what a Statement is validated against: the current schema, and the node counts that are needed to check
// replication options.
type Catalog struct {
	Schema      *schema.Schema
	Nodes       int            // the number of members
	Datacenters map[string]int // the number of members in each datacenter, without those that are leaving
}

// identify gives a new table its IDs. chosen is the property id, or zero.
func (ca *Catalog) identify(t *schema.Table, generated, chosen schema.TableID) error {
	public := cmp.Or(chosen, generated)
	for _, id := range []schema.TableID{public, generated} {
		if id == (schema.TableID{}) || ca.Schema.UsesID(id) {
			return config("Table id %s is not free", id)
		}
	}
	t.SetID(generated)
	if public != generated {
		t.ChosenID = public
	}
	return nil
}

// Apply returns the schema after a statement. It returns ca.Schema itself if there is nothing to do, as with
// IF NOT EXISTS. Errors are of type *helenus.Error.
func (ca *Catalog) Apply(statement Statement) (*schema.Schema, error) {
	next, err := statement.apply(ca)
	if err != nil {
		return nil, err
	}
	return next.Schema, nil
}

// Warnings returns the warnings to send to the client for a statement. ca is the Catalog after the statement.
func (ca *Catalog) Warnings(statement Statement) []string {
	switch c := statement.(type) {
	case CreateKeyspace:
		return ca.replicationWarnings(c.Name)
	case AlterKeyspace:
		return ca.replicationWarnings(c.Name)
	case CreateIndex:
		return indexWarning(ca.Schema.Find(c.Keyspace, c.Table), &c.Index)
	}
	return nil
}

func (ca *Catalog) with(next *schema.Schema) *Catalog {
	c := *ca
	c.Schema = next
	return &c
}

// withKeyspace returns the Catalog in which a keyspace is added or replaced.
func (ca *Catalog) withKeyspace(ks *schema.Keyspace) *Catalog { return ca.with(ca.Schema.With(ks)) }

// IsLocal reports whether a keyspace is built into each node, rather than stored in the metadata log.
func IsLocal(ks *schema.Keyspace) bool { return ks.Virtual || ks.Replication.Class == ring.LocalName }

// AllTables stands for all tables and types of a keyspace in a call of Guard.
const AllTables = "*"

// Guard returns an error if an action (CREATE, ALTER or DROP) would modify a system keyspace. table is "" for the
// keyspace itself. The only modification allowed is ALTER KEYSPACE of a replicated system keyspace.
func Guard(s *schema.Schema, action, keyspace, table string) error {
	refuse := func(format string, args ...any) error {
		return helenus.Errorf(helenus.CodeUnauthorized, format, args...)
	}
	switch ks := s.Keyspaces[keyspace]; {
	case ks != nil && IsLocal(ks), IsSystemKeyspace(keyspace) && !replicatedSystem[keyspace]:
		return refuse("%s keyspace is not user-modifiable.", keyspace)
	case !replicatedSystem[keyspace], action == "ALTER" && table == "":
		return nil
	case table == "":
		return refuse("Cannot %s <keyspace %s>", action, keyspace)
	case table == AllTables:
		return refuse("Cannot %s <all tables in %s>", action, keyspace)
	}
	return refuse("Cannot %s <table %s.%s>", action, keyspace, table)
}
