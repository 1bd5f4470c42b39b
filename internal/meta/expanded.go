package meta

import (
	"cmp"
	"math"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// expandedBytesMax limits the size of a schema object with all user-defined types written out. That is how the
// metadata, every SSTable and every result store it, so a few short statements could otherwise describe gigabytes.
const expandedBytesMax = 2 << 20

// commentBytesMax limits the comment of a table or view.
const commentBytesMax = 4 << 10

// checkExpandedSizes returns an error if an object has grown beyond expandedBytesMax.
func checkExpandedSizes(old, next *schema.Schema) error {
	for _, ks := range next.Sorted() {
		was := cmp.Or(old.Keyspaces[ks.Name], &schema.Keyspace{})
		if was == ks {
			continue
		}
		if err := cmp.Or(
			checkGrowth("type", was.Types, ks.Types, (*types.Type).ExpandedBytes),
			checkGrowth("table", was.Tables, ks.Tables, tableBytes),
			checkGrowth("function", was.Functions, ks.Functions, functionBytes),
			checkComments(ks),
		); err != nil {
			return err
		}
	}
	return nil
}

func checkGrowth[T any](kind string, old, next map[string]*T, size func(object *T, limit int) int) error {
	var changed []string
	for name, object := range next {
		if old[name] != object {
			changed = append(changed, name)
		}
	}
	slices.Sort(changed)
	grown := 0 // ALTER TYPE changes any number of objects, which CheckSize must be able to encode
	for _, name := range changed {
		before := 0
		if was := old[name]; was != nil {
			before = size(was, math.MaxInt)
		}
		after := size(next[name], expandedBytesMax)
		if after > expandedBytesMax {
			return helenus.Invalid("The definition of %s %s would exceed %d MiB with its user-defined types expanded. "+
				"Use shorter names, or fewer columns, fields or levels of nesting.", kind, name, expandedBytesMax>>20)
		}
		grown += after - before
		if grown > stateBytesMax {
			return errStateTooLarge
		}
	}
	return nil
}

func checkComments(ks *schema.Keyspace) error {
	for _, t := range ks.Tables {
		if n := len(t.Options.Comment); n > commentBytesMax {
			return helenus.Invalid("The comment of %s has %d bytes, but may have at most %d", t.QualifiedName(), n,
				commentBytesMax)
		}
	}
	return nil
}

func tableBytes(t *schema.Table, limit int) (n int) {
	for _, c := range slices.Concat(t.PartitionKey, t.Clustering, t.Statics, t.Regulars) {
		n += len(c.Name) + c.Type.ExpandedBytes(limit-n)
	}
	for _, c := range t.Dropped {
		n += len(c.Name) + c.Type.ExpandedBytes(limit-n)
	}
	return n
}

// functionBytes also bounds aggregates, because an aggregate uses only the types of its functions.
func functionBytes(f *schema.Function, limit int) int {
	n := f.Returns.ExpandedBytes(limit)
	for _, t := range f.Args {
		n += t.ExpandedBytes(limit - n)
	}
	return n
}
