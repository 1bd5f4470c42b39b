package plain

import (
	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// Data holds facts of one table by partition key. They may repeat and contradict each other.
type Data map[string][]Fact

// Add consumes partitions, and adds the facts of those for which wanted returns true.
func (d Data) Add(t *schema.Table, ps row.Partitions, wanted func(key []byte) bool) error {
	for {
		p, err := ps.Next()
		if p == nil || err != nil {
			return err
		}
		if !wanted(p.Key().Bytes) {
			continue
		}
		key := string(p.Key().Bytes)
		facts, err := split(t, p, nil)
		if err != nil {
			return err
		}
		d[key] = append(d[key], facts...)
	}
}

// merged has the winning fact for each place of a partition, and all its range and partition deletions.
type merged struct {
	cells     map[place]Fact // and row markers
	deletions map[place]Fact // of rows and collections
	ranges    []Fact
}

func merge(facts []Fact) *merged {
	m := &merged{cells: map[place]Fact{}, deletions: map[place]Fact{}}
	for _, f := range facts {
		winners := m.cells
		if f.kind == deletion {
			winners = m.deletions
		}
		if f.kind == deletion && f.until != f.row {
			m.ranges = append(m.ranges, f)
		} else if old, ok := winners[f.place]; !ok || f.compare(old) > 0 {
			winners[f.place] = f
		}
	}
	return m
}

// hiders returns the facts that hide all of f, which must not be a range deletion.
func (m *merged) hiders(f Fact) (out []Fact) {
	add := func(g Fact, ok bool) {
		if ok && g.hides(f) {
			out = append(out, g)
		}
	}
	g, ok := m.cells[f.place]
	add(g, ok)
	for _, column := range []int{f.column, allColumns} {
		g, ok = m.deletions[place{row: f.row, column: column}]
		add(g, ok)
	}
	for _, g := range m.ranges {
		add(g, true)
	}
	return out
}

// implies reports whether adding f would change nothing that a reader can see, now or after any further write.
func (m *merged) implies(f Fact) bool {
	if f.kind != deletion {
		g, ok := m.cells[f.place]
		return (ok && g.compare(f) == 0) || len(m.hiders(f)) > 0
	}
	if f.until == f.row {
		return len(m.hiders(f)) > 0
	}
	// Several deletions can cover the range together.
	for from := f.row; from < f.until; {
		reached := from
		for _, g := range m.ranges {
			if g.timestamp >= f.timestamp && g.row <= from {
				reached = max(reached, g.until)
			}
		}
		if reached == from {
			return false
		}
		from = reached
	}
	return true
}

// live returns the cells and row markers that a reader sees at a time in Unix seconds, in no particular order.
func (m *merged) live(now int64) (out []Fact) {
	for _, f := range m.cells {
		if f.isLive(now) && len(m.hiders(f)) == 0 {
			out = append(out, f)
		}
	}
	return out
}
