package campaign

import (
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"

	"helenus/internal/cql/types"
	"helenus/stress/profile"
	"helenus/stress/report"
)

// warnProfile warns about parts of a profile that have no effect: columnspec entries for unknown columns, queries that
// have the name of a built-in operation, and a table definition that differs from the existing table.
func (c *Campaign) warnProfile(p *profile.Profile, existing *profile.Schema) {
	known := map[string]bool{}
	for _, list := range [][]profile.Column{existing.Keys, existing.Clusterings, existing.Values} {
		for _, col := range list {
			known[strings.ToLower(col.Name)] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.Columns)) {
		if !known[name] {
			fmt.Fprintf(c.env.Err, "%s: the table has no column %s; its columnspec is ignored\n", p.Columns[name].Where,
				name)
		}
	}
	for _, q := range p.Queries {
		if slices.ContainsFunc(builtIn, func(n string) bool { return strings.EqualFold(n, q.Name) }) {
			fmt.Fprintf(c.env.Err, "%s: the query %s never runs, because that name refers to a built-in operation "+
				"in ops(...)\n", q.Where, q.Name)
		}
	}
	switch wanted, err := p.Schema(); {
	case err != nil:
		fmt.Fprintf(c.env.Err, "%v\n  The table %s already exists and is used unchanged.\n", err, existing.FullName())
	case wanted != nil && columnsOf(wanted) != columnsOf(existing):
		fmt.Fprintf(c.env.Err, "%s: the table %s already exists with different columns and is used unchanged: %s\n",
			p.TableCQL.At.In(p.File), existing.FullName(), columnsOf(existing))
	}
}

// warnShape warns if the generated partitions are not those that the profile declares. ctl size has its own warning,
// which it saves with the measurement.
func (c *Campaign) warnShape(ctx context.Context, t *target) {
	const partitions = 20
	if c.Scratch.Keyspace != "" {
		return
	}
	s, err := c.samplePartitions(ctx, t.table, partitions)
	if warning := s.shapeWarning(t.table); err == nil && warning != "" { // the load reports an error
		fmt.Fprintf(c.env.Err, "%s: %s\n", t.profile.File, warning)
	}
}

// sendable returns an error if the selected driver cannot write the table.
func (c *Campaign) sendable(s *profile.Schema) error {
	for _, list := range [][]profile.Column{s.Keys, s.Clusterings, s.Values} {
		for _, col := range list {
			if c.Own.Driver == "gocql" && col.Type.Kind == types.Tuple {
				return fmt.Errorf("column %s is a tuple, which --driver gocql cannot send; omit that option",
					quote(col.Name))
			}
		}
	}
	return nil
}

// warnIgnored warns about options that do not affect this command. They are not errors, because existing
// cassandra-stress scripts use them.
func (c *Campaign) warnIgnored() {
	idle, why := []string{"-insert partitions=", "-insert batchtype=", "-insert select-ratio=",
		"-insert row-population-ratio=", "-insert cl="}, "it applies only to profiles"
	if c.Command == "user" {
		idle, why = []string{"-col", "-schema"}, "a profile defines its own table"
	}
	for _, word := range idle {
		if c.Given(word) {
			fmt.Fprintf(c.env.Err, "%s has no effect on %s: %s\n", word, c.Command, why)
		}
	}
}

func columnsOf(s *profile.Schema) string {
	var all []string
	for _, list := range [][]profile.Column{s.Keys, s.Clusterings, s.Values} {
		for _, col := range list {
			all = append(all, col.Name+" "+col.Type.String())
		}
	}
	return strings.Join(all, ", ")
}

// notes describes the client and cluster for the report, including which metrics are unavailable.
func (c *Campaign) notes(server []report.ServerPoint) []string {
	reportsCPU := slices.ContainsFunc(server, func(p report.ServerPoint) bool { return p.Values[cpuCores] > 0 })
	product := "release " + c.nodes[0].Version
	if reportsCPU {
		product = "Helenus, compatible with Cassandra " + c.nodes[0].Version
	}
	notes := []string{fmt.Sprintf("Client: %d cores, %s on %s, driver %s. Nodes: %d, of which %d got load, running %s.",
		runtime.GOMAXPROCS(0), runtime.GOOS, runtime.GOARCH, c.Own.Driver, len(c.nodes), len(c.addresses), product)}
	if len(c.workers) > 0 {
		notes = append(notes, "The load came from "+strings.Join(c.Own.Clients, ", ")+".")
	}
	if !reportsCPU {
		notes = append(notes, "These nodes do not report CPU usage, because Cassandra has no table for it. Check "+
			"their machines.")
	}
	return notes
}
