package ddl

import (
	"maps"
	"reflect"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// Event is a schema change as drivers see it.
type Event struct {
	Change   string // CREATED, UPDATED, DROPPED
	Target   string // KEYSPACE, TABLE, TYPE, FUNCTION, AGGREGATE
	Keyspace string
	Name     string   // empty for a keyspace
	Args     []string // the types of arguments of functions and aggregates
}

// Diff lists the changes between two schemas as events for drivers. The order is the same on every node: keyspaces are
// sorted by name, and within a keyspace the drops come first, then types, functions, aggregates and tables.
//
// If a keyspace was created or dropped, there is also an event for every object in it. Cassandra does the same, because
// a driver that receives a keyspace event does not reload the keyspace's contents.
func Diff(old, now *schema.Schema) []Event {
	var events []Event
	names := slices.Sorted(maps.Keys(union(old.Keyspaces, now.Keyspaces)))
	for _, name := range names {
		a, b := old.Keyspaces[name], now.Keyspaces[name]
		switch {
		case a == b:
		case a == nil:
			events = append(events, Event{Change: "CREATED", Target: "KEYSPACE", Keyspace: name})
			events = append(events, diffIn(name, new(schema.Keyspace), b)...)
		case b == nil:
			events = append(events, diffIn(name, a, new(schema.Keyspace))...)
			events = append(events, Event{Change: "DROPPED", Target: "KEYSPACE", Keyspace: name})
		default:
			if a.Replication.Key() != b.Replication.Key() || a.DurableWrites != b.DurableWrites {
				events = append(events, Event{Change: "UPDATED", Target: "KEYSPACE", Keyspace: name})
			}
			events = append(events, diffIn(name, a, b)...)
		}
	}
	return events
}

// diffIn lists the changed types and tables of a keyspace.
func diffIn(name string, a, b *schema.Keyspace) []Event {
	tables := diffOf(name, "TABLE", a.Tables, b.Tables, func(x, y *schema.Table) (same, other bool) {
		return differOnlyInGeneration(x, y), x.FirstID() != y.FirstID()
	})
	kinds := diffOf(name, "TYPE", a.Types, b.Types,
		func(x, y *types.Type) (same, other bool) { return x.Equal(y), false })
	functions := diffOf(name, "FUNCTION", a.Functions, b.Functions, func(x, y *schema.Function) (same, other bool) {
		return x == y || reflect.DeepEqual(x, y), false
	})
	aggregates := diffOf(name, "AGGREGATE", a.Aggregates, b.Aggregates,
		func(x, y *schema.Aggregate) (same, other bool) {
			return x == y || reflect.DeepEqual(x, y), false
		})
	for _, list := range [][]Event{functions, aggregates} {
		for i := range list {
			list[i].nameFunction(a, b)
		}
	}
	return inOrder(kinds, functions, aggregates, tables)
}

// differOnlyInGeneration reports whether two definitions of a table are the same to a driver.
func differOnlyInGeneration(x, y *schema.Table) bool {
	if x.ID != y.ID {
		var none schema.TableID
		x, y = x.Emptied(none, none), y.Emptied(none, none)
	}
	// A statement without effect, such as setting an option to its current value, still allocates a new Table, so
	// different pointers do not imply a change.
	return x == y || reflect.DeepEqual(x, y)
}

// nameFunction fills in an event about a function or aggregate. On entry e.Name is the signature; it is replaced by the
// plain name, and the argument types go to e.Args. The function is looked up in the given keyspaces.
func (e *Event) nameFunction(in ...*schema.Keyspace) {
	signature := e.Name
	for _, ks := range in {
		var args []*types.Type
		if f := ks.Functions[signature]; f != nil && e.Target == "FUNCTION" {
			e.Name, args = f.Name, f.Args
		} else if a := ks.Aggregates[signature]; a != nil && e.Target == "AGGREGATE" {
			e.Name, args = a.Name, a.Args
		} else {
			continue
		}
		e.Args = TypeTexts(args)
		return
	}
}

// TypeTexts returns types as CQL texts.
func TypeTexts(in []*types.Type) []string {
	out := make([]string, 0, len(in))
	for _, t := range in {
		out = append(out, t.String())
	}
	return out
}

func union[V any](a, b map[string]V) map[string]bool {
	all := make(map[string]bool, len(b))
	for k := range a {
		all[k] = true
	}
	for k := range b {
		all[k] = true
	}
	return all
}

// diffOf compares two maps of schema objects by name. For a name that is in both, compare reports whether the object is
// unchanged, and whether it was dropped and recreated.
func diffOf[V comparable](
	keyspace, target string, old, new map[string]V, compare func(a, b V) (same, other bool),
) []Event {
	var events []Event
	var names []string // the objects whose pointers differ, usually a few among thousands
	for name, b := range new {
		if a, before := old[name]; !before || a != b {
			names = append(names, name)
		}
	}
	for name := range old {
		if _, after := new[name]; !after {
			names = append(names, name)
		}
	}
	slices.Sort(names)

	for _, name := range names {
		a, before := old[name]
		b, after := new[name]
		switch {
		case !before:
			events = append(events, Event{Change: "CREATED", Target: target, Keyspace: keyspace, Name: name})
		case !after:
			events = append(events, Event{Change: "DROPPED", Target: target, Keyspace: keyspace, Name: name})
		default:
			if same, other := compare(a, b); other {
				events = append(events, Event{Change: "DROPPED", Target: target, Keyspace: keyspace, Name: name},
					Event{Change: "CREATED", Target: target, Keyspace: keyspace, Name: name})
			} else if !same {
				events = append(events, Event{Change: "UPDATED", Target: target, Keyspace: keyspace, Name: name})
			}
		}
	}
	return events
}

// inOrder merges groups of events so that a driver never sees a reference to a missing object. Each group may depend on
// the groups before it, as tables depend on types. The DROPPED events therefore come first, in reverse group order, and
// the other events follow in group order.
func inOrder(made ...[]Event) []Event {
	var out []Event
	for _, dropped := range []bool{true, false} {
		groups := slices.Clone(made)
		if dropped {
			slices.Reverse(groups)
		}
		for _, group := range groups {
			for _, e := range group {
				if (e.Change == "DROPPED") == dropped {
					out = append(out, e)
				}
			}
		}
	}
	return out
}
