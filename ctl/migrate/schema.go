package migrate

import (
	"context"
	"fmt"
	"maps"

	"helenus/ctl/cli"
)

// LoadSchema creates the selected tables, marked as loading, with their keyspaces, types, functions, indexes and
// views, and copies the roles. It fails if anything would not carry over, unless skipUnsupported is set.
func (m *Migration) LoadSchema(ctx context.Context, skipUnsupported bool) (Findings, error) {
	st, unlock, err := m.lock()
	if err != nil {
		return Findings{}, err
	}
	defer unlock()

	st.SkipRoles = m.SkipRoles
	s, err := m.survey(ctx, st, func(c *catalog) ([]*table, error) {
		maps.DeleteFunc(st.Tables, func(key string, _ *tableState) bool { return c.tables[key] == nil })
		return m.selected(c)
	})
	if err != nil {
		return Findings{}, err
	}

	if err := s.err(); err != nil {
		return Findings{}, err
	}
	if len(s.Missing) > 0 && !skipUnsupported {
		return Findings{}, cli.Errorf("add --skip-unsupported to migrate without:%s", bullets(s.Missing))
	}

	st.Datacenter = s.Datacenter
	for i, t := range s.tables {
		if st.Tables[t.String()] == nil {
			known := &tableState{Keyspace: t.keyspace, Table: t.table}
			// Without the saved state, it is unknown how much of an earlier load is in a table that is marked as
			// loading.
			if existing := s.to.tables[t.String()]; existing != nil && existing.isLoading() {
				known.Partial = true
			} else if existing != nil {
				known.GCMode = existing.gcMode()
			}
			st.Tables[t.String()] = known
		}
		if known := st.Tables[t.String()]; !known.Loaded || s.to.tables[t.String()] == nil {
			known.Pause = s.pause[t.name]
		}
		s.Tables[i].State = st.describe(t)
	}

	if err := st.save(); err != nil {
		return Findings{}, err
	}
	return s.Findings, m.createSchema(ctx, s)
}

func (m *Migration) createSchema(ctx context.Context, s *survey) error {
	var owners []name
	for _, ks := range s.keyspaces {
		owners = append(owners, name{keyspace: ks})
	}
	for _, t := range s.tables {
		owners = append(owners, t.name)
	}
	for _, owner := range owners {
		if err := m.create(ctx, s.objects[owner]...); err != nil {
			return err
		}
	}
	if s.access == nil {
		return nil
	}
	s.renameDatacenter()
	if err := m.copyRoles(ctx, s.access, s.targetRoles); err != nil {
		return err
	}
	return m.grant(ctx, s.access.grants(func(resource string) bool { return !s.leavesOut(resource) }))
}

func (m *Migration) create(ctx context.Context, objects ...object) error {
	for _, o := range objects {
		if err := m.target.define(ctx, o.statements...); err != nil {
			return fmt.Errorf("cannot create %s: %w", o.what, err)
		}
	}
	return nil
}
