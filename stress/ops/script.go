package ops

import (
	"encoding/binary"
	"strconv"
	"strings"

	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/stress"
)

// Script replaces the random choices of a load of queries. It also knows which rows each query must return.
type Script interface {
	// Step returns the n-th operation.
	Step(n uint64) Step
}

// Step is one operation of a Script.
type Step struct {
	Kind int   // index in Load.Kinds
	Seed int64 // of the partition
	Row  int
	Rows int // a read must return this many consecutive rows, from Row on
}

// checkStep compares a response with the rows that the script expects.
func (a *queryAction) checkStep(r *proto.Response) stress.OpResult {
	want := a.op.step.Rows
	done := stress.OpResult{Partitions: 1, Rows: max(want, 1)}
	switch {
	case len(a.text.known.Load().Columns()) == 0: // a write
		return done
	case r.Rows.Count < want:
		return wrong(stress.Lost, "%d rows, %d expected", r.Rows.Count, want)
	case r.Rows.Count > want:
		return wrong(stress.Corrupt, "%d rows, %d expected", r.Rows.Count, want)
	case a.check == nil || want == 0:
		return done
	case r.Rows.Width != len(a.check.cells):
		return wrong(stress.Corrupt, "%d columns, %d expected", r.Rows.Width, len(a.check.cells))
	}
	for n := a.row; r.Rows.NextRow(a.check.cells); n++ {
		if err := a.check.compare(n); err != nil {
			return stress.OpResult{Err: err}
		}
	}
	done.Err = r.Rows.Err()
	return done
}

// inline replaces the request's bind markers with literals; see Options.Inline.
func (a *queryAction) inline() {
	text, rest := a.request.Text[:0], a.text.text
	for i, v := range a.values {
		before, after, _ := strings.Cut(rest, "?")
		text = append(text, before...)
		rest = after
		switch a.rows.Column(a.indexes[i]).Type.Kind {
		case types.BigInt:
			text = strconv.AppendInt(text, int64(binary.BigEndian.Uint64(v.Bytes)), 10)
		case types.Int:
			text = strconv.AppendUint(text, uint64(binary.BigEndian.Uint32(v.Bytes)), 10)
		default:
			text = append(text, '\'')
			text = append(text, v.Bytes...)
			text = append(text, '\'')
		}
	}
	a.request.Text = append(text, rest...)
	a.request.Params.Values = nil
}
