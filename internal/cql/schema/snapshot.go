package schema

import "strings"

// SnapshotStatements returns the contents of a snapshot's schema.cql: the statements that recreate the table, its user
// types and its indexes so that the snapshot can be restored.
func (s *Schema) SnapshotStatements(t *Table) string {
	var b strings.Builder
	if ks := s.Keyspaces[t.Keyspace]; ks != nil {
		used := map[string]bool{}
		var note func(name string)
		note = func(name string) {
			if u := ks.Types[name]; u != nil && !used[name] {
				used[name] = true
				for _, field := range u.Elems {
					Uses(field, note)
				}
			}
		}

		for _, columns := range [][]*Column{t.PartitionKey, t.Clustering, t.Statics, t.Regulars} {
			for _, c := range columns {
				Uses(c.Type, note)
			}
		}

		for _, u := range ks.TypesInOrder() {
			if used[u.Name] {
				b.WriteString(ifNotExists(CreateTypeStatement(u)) + "\n")
			}
		}
	}

	b.WriteString(ifNotExists(t.CreateStatement(true)) + "\n")
	for i := range t.Indexes {
		b.WriteString(strings.Replace(t.CreateIndexStatement(&t.Indexes[i]), "INDEX ", "INDEX IF NOT EXISTS ",
			1) + "\n")
	}
	return b.String()
}

// ifNotExists adds IF NOT EXISTS to a CREATE statement.
func ifNotExists(statement string) string {
	create, what, _ := strings.Cut(statement, " ")
	kind, rest, _ := strings.Cut(what, " ")
	return create + " " + kind + " IF NOT EXISTS " + rest
}
