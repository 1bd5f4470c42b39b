package restore

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
)

// keyspaces returns the keyspaces that a run adds to the schema in live: the selected parts of the backup's schema,
// with their new names, IDs and replication.
func (r *request) keyspaces(backup, live *meta.State, m mask) (out []*schema.Keyspace, warnings []string, err error) {
	for _, from := range backup.Schema.Sorted() {
		isAsked := r.Asked.Keyspace == "" || r.Asked.Keyspace == from.Name
		if meta.IsSystemKeyspace(from.Name) || slices.Contains(r.Skipped, from.Name) || !isAsked {
			continue
		}

		for _, t := range from.SortedTables() {
			if t.View != nil && backup.Schema.Table(t.View.Base) == nil {
				return nil, nil, fatalError{fmt.Errorf("cannot restore view %q: it has no base table, so the backup "+
					"has been altered; restore another time", t.QualifiedName())}
			}
		}

		ks := r.renamed(r.selected(backup.Schema, from), m)
		if r.Sample != nil && len(ks.Tables) == 0 {
			continue
		}
		for _, t := range ks.SortedTables() {
			if err := checkStoredNames(t); err != nil {
				return nil, nil, err
			}
			if r.Asked.As != "" && t.View == nil && live.Schema.Find(ks.Name, t.Name) != nil {
				return nil, nil, fmt.Errorf("%s.%s exists, and --as never replaces a table; choose another name, or "+
					"drop it", ks.Name, t.Name)
			}
		}

		replication, warning, err := replicationIn(live, ks)
		if err != nil {
			return nil, nil, err
		}
		ks.Replication = replication
		if warning != "" {
			warnings = append(warnings, warning)
		}
		out = append(out, ks)
	}
	return out, warnings, nil
}

// checkStoredNames checks the names that become directories and files, because the backup may be forged.
func checkStoredNames(t *schema.Table) error {
	for _, name := range []string{t.Keyspace, t.Name} {
		if name == "" || strings.ContainsAny(name, "/.\x00") {
			return fatalError{fmt.Errorf("cannot restore table %q of keyspace %q: no cluster accepts the invalid "+
				"name %q, so the backup has been altered; restore the other tables by name", t.Name, t.Keyspace, name)}
		}
	}
	if err := ddl.CheckKeyspaceName(t.Keyspace); err != nil {
		return fatalError{err}
	}
	return nil
}

// selected returns the part of a keyspace that is restored.
func (r *request) selected(all *schema.Schema, from *schema.Keyspace) *schema.Keyspace {
	ks := *from
	ks.Tables = maps.Clone(from.Tables)
	maps.DeleteFunc(ks.Tables, func(_ string, t *schema.Table) bool {
		if t.View != nil {
			t = all.Table(t.View.Base)
		}
		isAsked := r.Asked.Table == "" || t.Name == r.Asked.Table
		isSampled := r.Sample == nil || slices.Contains(r.Sample.Tables, t.ID)
		return !isAsked || !isSampled
	})

	t := ks.Tables[r.Asked.Table]
	if t == nil {
		return &ks
	}

	// When a single table is restored, keep only the functions that its masks use, and the types that the table or
	// those functions use.
	used := map[string]bool{}
	use := func(name string) { used[name] = true }
	ks.Functions = map[string]*schema.Function{}
	ks.Aggregates = nil
	ks.Types = maps.Clone(from.Types)
	for _, c := range t.StoredColumns() {
		schema.Uses(c.Type, use)
		if c.Mask == nil || c.Mask.Keyspace != from.Name {
			continue
		}
		for _, f := range from.FunctionsNamed(c.Mask.Name) {
			ks.Functions[f.Signature()] = f
			for _, u := range append(slices.Clip(f.Args), f.Returns) {
				schema.Uses(u, use)
			}
		}
	}
	maps.DeleteFunc(ks.Types, func(name string, _ *types.Type) bool { return !used[name] })
	return &ks
}

// target returns the name under which a table or view of the backup is restored.
func (r *request) target(keyspace, table string) (newKeyspace, newTable string) {
	as := r.Asked.As
	if r.Asked.Table == "" {
		return cmp.Or(as, keyspace), table
	}
	if before, after, qualified := strings.Cut(as, "."); qualified {
		keyspace, as = before, after
	}
	if table == r.Asked.Table {
		table = cmp.Or(as, table)
	}
	return keyspace, table
}

// renamed returns a deep copy of a keyspace with the new names and table IDs.
func (r *request) renamed(from *schema.Keyspace, m mask) *schema.Keyspace {
	name, _ := r.target(from.Name, "")
	to := rename{from.Name, name}
	ks := &schema.Keyspace{Name: name, Replication: from.Replication, DurableWrites: from.DurableWrites,
		Tables: map[string]*schema.Table{}, Types: map[string]*types.Type{}, Notes: map[string]schema.Note{}}

	for _, def := range from.Tables {
		t := to.table(def)
		t.SetID(m.apply(def.ID))
		_, t.Name = r.target(from.Name, def.Name)
		if def.View != nil {
			view := *def.View
			view.Base, t.View = m.apply(view.Base), &view
			if _, base := r.target(from.Name, r.Asked.Table); base == t.Name { // the table takes the name of its view
				t.Name += "_1"
			}
		}
		ks.Tables[t.Name] = t.Finish()
	}

	for name, u := range from.Types {
		ks.Types[name] = to.typ(u)
	}
	for _, def := range from.Functions {
		f := *def
		f.Keyspace = name
		f.Args = to.types(f.Args)
		f.Returns = to.typ(f.Returns)
		ks = ks.WithFunction(&f)
	}
	for _, def := range from.Aggregates {
		a := *def
		a.Keyspace = name
		a.Args = to.types(a.Args)
		a.Returns = to.typ(a.Returns)
		a.StateType = to.typ(a.StateType)
		ks = ks.WithAggregate(&a)
	}

	for key, note := range from.Notes {
		p := strings.Split(key, "\x00")
		if p[0] == "TABLE" || p[0] == "COLUMN" {
			if from.Tables[p[1]] == nil {
				continue
			}
			_, p[1] = r.target(from.Name, p[1])
		}
		ks.Notes[schema.NoteKey(p[0], p[1], p[2])] = note
	}
	return ks
}

// rename copies schema objects from one keyspace to another.
type rename struct{ from, to string }

func (r rename) table(def *schema.Table) *schema.Table {
	t := *def
	t.Keyspace = r.to
	// Finish clones them
	for _, c := range slices.Concat(t.Finish().PartitionKey, t.Clustering, t.Statics, t.Regulars) {
		c.Type = r.typ(c.Type)
		if c.Mask != nil && c.Mask.Keyspace == r.from {
			c.Mask = &schema.Mask{Keyspace: r.to, Name: c.Mask.Name, Args: c.Mask.Args, Types: r.types(c.Mask.Types)}
		}
	}
	return &t
}

func (r rename) typ(t *types.Type) *types.Type {
	if len(t.Elems) == 0 {
		return t
	}
	c := *t
	c.Elems = r.types(t.Elems)
	if c.Kind == types.UDT {
		c.Keyspace = r.to
	}
	return &c
}

func (r rename) types(in []*types.Type) []*types.Type {
	out := slices.Clone(in)
	for i, t := range out {
		out[i] = r.typ(t)
	}
	return out
}

// replicationIn returns the replication that a keyspace of the backup gets in the cluster.
func replicationIn(live *meta.State, ks *schema.Keyspace) (_ schema.Replication, warning string, _ error) {
	if have := live.Schema.Keyspaces[ks.Name]; have != nil {
		return have.Replication, "", nil
	}

	datacenters := map[string]bool{}
	for _, n := range live.Nodes {
		datacenters[string(n.Datacenter)] = true
	}
	var missing []string
	factor := 0
	for dc, text := range ks.Replication.Options {
		n, _ := strconv.Atoi(text) // the backup's metadata has been validated
		factor = max(factor, n)
		if !datacenters[dc] {
			missing = append(missing, dc)
		}
	}
	if ks.Replication.Class != ring.NetworkName || len(missing) == 0 {
		return ks.Replication, "", nil
	}

	slices.Sort(missing)
	problem := fmt.Sprintf("keyspace %s had replicas in datacenter %s, which this cluster does not have", ks.Name,
		strings.Join(missing, ", "))
	if len(datacenters) > 1 {
		return ks.Replication, "", report.Errorf(report.Conflict,
			"%s; create the keyspace with the replication that it should have, and restore again", problem)
	}

	dc := string(live.Nodes[0].Datacenter)
	options := map[string]string{dc: cmp.Or(ks.Replication.Options[dc], strconv.Itoa(factor))}
	return schema.Replication{Class: ring.NetworkName, Options: options},
		fmt.Sprintf("%s; it gets %s replicas in %s instead", problem, options[dc], dc), nil
}

// The tables of scratchKeyspace.
const (
	paxosTable   = "paxos"
	batchesTable = "batches"
	roundsTable  = "rounds" // see worker.selectRounds
)

// scratch returns the keyspace in which the nodes collect the backup's Paxos rounds and logged batches.
func scratch(live *meta.State, m mask) *schema.Keyspace {
	ks := &schema.Keyspace{Name: scratchKeyspace, Tables: map[string]*schema.Table{},
		Replication: schema.Replication{Class: ring.SimpleName, Options: map[string]string{ring.FactorOption: "1"}}}
	for _, name := range []string{paxosTable, batchesTable} {
		t := *live.Schema.Find("system", name)
		t.Keyspace, t.ID = scratchKeyspace, m.apply(t.ID)
		ks.Tables[name] = t.Finish()
	}
	t := *ks.Tables[paxosTable]
	t.Name, t.ID[15] = roundsTable, ^t.ID[15]
	ks.Tables[roundsTable] = t.Finish()
	return ks
}
