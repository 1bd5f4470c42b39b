package query

import (
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/budget"
	"helenus/store/row"
)

// topKeysLength limits the list of keys in the error for a mutation that is too large.
const topKeysLength = 1024

// inputSlackBytes is how far the input of a mutation may exceed the size limit. The input can be larger than the
// mutation, because a batch may write a cell several times.
const inputSlackBytes = 16 << 20

// checkInput stops a mutation that is far too large before it is encoded. A small request can describe a mutation of
// any size, because IN repeats its values for each row, and Thrift the name of a super column. The request was
// admitted for its own size, so it must claim the memory for the rest.
func (m *modifyRun) checkInput(x *execution) error {
	limit := x.engine.opts.Limits.MaxMutationBytes
	if m.builder.InputBytes()-inputSlackBytes > limit {
		return helenus.Invalid("Rejected an oversized mutation (more than %d/%d) for keyspace: %s. Values count once "+
			"for each row that they are written to; write fewer rows at a time", limit+inputSlackBytes, limit,
			m.plan.table.Keyspace)
	}
	if !x.Memory.Cover(m.builder.InputBytes() - m.sentBytes) {
		return budget.ErrNoMemory
	}
	return x.Reserve(m.builder.CellCount() * row.CellBytes) // a cell needs memory even if it has no value
}

// oversized returns Cassandra's error for a mutation that is too large. It lists the
// largest partitions first.
func (m *modifyRun) oversized(limit int) error {
	type partition struct {
		name string
		size int
	}
	var all []partition
	read := row.ReadMutation(m.buf)
	for i := range m.builder.Len() {
		update, _ := read.Next()
		t, key := m.builder.Partition(i)
		all = append(all, partition{t.Name + "." + t.FormatKey(key), len(update)})
	}
	slices.SortStableFunc(all, func(a, b partition) int { return b.size - a.size })
	var keys strings.Builder
	for i, p := range all {
		if i > 0 && keys.Len()+2+len(p.name) > topKeysLength {
			fmt.Fprintf(&keys, " and %d more.", len(all)-i)
			break
		}
		if i > 0 {
			keys.WriteString(", ")
		}
		keys.WriteString(shortenedName(p.name))
	}
	t, _ := m.builder.Partition(0)
	return helenus.Invalid("Rejected an oversized mutation (%d/%d) for keyspace: %s. Top keys are: %s", len(m.buf),
		limit, t.Keyspace, keys.String())
}

// shortenedName limits the length of one key in an error.
func shortenedName(s string) string {
	if len(s) <= topKeysLength {
		return s
	}
	return strings.ToValidUTF8(s[:topKeysLength], "") + "..."
}
