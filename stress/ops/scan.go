package ops

import (
	"fmt"
	"math"
	"strings"
	"sync"

	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/stress"
	"helenus/stress/profile"
)

// Ranges hands out the token ranges of a ring to scans. It is safe for concurrent use.
type Ranges struct {
	Ends  []int64 // sorted tokens of the ring
	Split int     // number of parts to split each range into
	Wrap  bool    // start over after the last range
	Share Share

	mu   sync.Mutex
	next int64
}

// Arc is the token range (After, Last].
type Arc struct{ After, Last int64 }

// Next returns the next range, or false after the last one.
func (r *Ranges) Next() (Arc, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	split := max(r.Split, 1)
	count := (len(r.Ends) + 1) * split
	at := int(r.Share.position(r.next))
	if at >= count && !r.Wrap {
		return Arc{}, false
	}
	i, part := at%count/split, at%split
	r.next++
	whole := Arc{math.MinInt64, math.MaxInt64}
	if i > 0 {
		whole.After = r.Ends[i-1]
	}
	if i < len(r.Ends) {
		whole.Last = r.Ends[i]
	}
	step := (uint64(whole.Last) - uint64(whole.After)) / uint64(split)
	arc := Arc{whole.After + int64(step*uint64(part)), whole.After + int64(step*uint64(part+1))}
	if part == split-1 {
		arc.Last = whole.Last
	}
	return arc, true
}

// over reports whether all ranges have been handed out.
func (r *Ranges) over() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.Wrap && int(r.Share.position(r.next)) >= (len(r.Ends)+1)*max(r.Split, 1)
}

// scanKind reads a table range by range, one page per operation.
type scanKind struct {
	load   *Load
	scan   profile.Scan
	ranges *Ranges
	text   statement
}

// Scan adds an operation that scans all token ranges.
func (l *Load) Scan(name string, weight float64, s *profile.Schema, scan profile.Scan, ranges *Ranges) error {
	var keys []string
	for _, c := range s.Keys {
		keys = append(keys, types.QuoteName(c.Name))
	}
	token := "token(" + strings.Join(keys, ", ") + ")"
	columns := scan.Columns
	if strings.TrimSpace(columns) == "*" {
		var all []string
		for _, list := range [][]profile.Column{s.Keys, s.Clusterings, s.Values} {
			for _, c := range list {
				all = append(all, types.QuoteName(c.Name))
			}
		}
		columns = strings.Join(all, ", ")
	}
	l.add(name, "", weight, &scanKind{load: l, scan: scan, ranges: ranges, text: statement{
		text: fmt.Sprintf("SELECT %s, %s FROM %s WHERE %s > ? AND %s <= ?", token, columns, s.FullName(), token,
			token)}})
	return nil
}

func (k *scanKind) statements() []*statement { return []*statement{&k.text} }
func (k *scanKind) afterPrepare() error      { return nil }

type scanAction struct {
	*scanKind
	request *proto.Request
	arc     Arc
	within  bool // the current range has more pages
	cells   [][]byte
	last    string // token of the last row
	sum     stress.OpResult
	tokens  [2][]byte
}

func (k *scanKind) newAction(*operation) action {
	a := &scanAction{scanKind: k, request: k.text.request(&k.load.opt, nil, nil)}
	a.request.Params.PageSize = k.scan.PageSize
	return a
}

func (a *scanAction) begin() *proto.Request {
	if a.load.take(1) == 0 {
		return nil
	}
	a.sum = stress.OpResult{}
	if !a.within {
		arc, ok := a.ranges.Next()
		if !ok {
			return nil
		}
		a.arc = arc
		a.last = ""
		a.request.Params.PagingState = nil
		a.tokens[0], a.tokens[1] = types.AppendBigInt(a.tokens[0][:0], arc.After),
			types.AppendBigInt(a.tokens[1][:0], arc.Last)
		a.request.Params.Values = append(a.request.Params.Values[:0], proto.Value{Bytes: a.tokens[0]},
			proto.Value{Bytes: a.tokens[1]})
	}
	return a.request
}

func (a *scanAction) handleResponse(r *proto.Response) stress.OpResult {
	if len(a.cells) != r.Rows.Width {
		a.cells = make([][]byte, r.Rows.Width)
	}
	a.sum.Rows += r.Rows.Count
	for r.Rows.NextRow(a.cells) {
		if string(a.cells[0]) != a.last {
			a.last = string(a.cells[0])
			a.sum.Partitions++
		}
	}
	if err := r.Rows.Err(); err != nil {
		return stress.OpResult{Err: err}
	}
	a.within = r.Rows.PagingState != nil
	if a.within {
		a.request.Params.PagingState = append([]byte{}, r.Rows.PagingState...)
		if a.ranges.over() {
			// All ranges have been handed out, so the load ends as soon as another scan asks for one. Fetch the
			// remaining pages within this operation, or they might never be read.
			return stress.OpResult{Next: a.request}
		}
	}
	return a.sum
}

// ended abandons the current range after an error.
func (a *scanAction) ended(err error) {
	if err != nil {
		a.within = false
	}
}

func (a *scanAction) where() string {
	return fmt.Sprintf("tokens above %d up to %d", a.arc.After, a.arc.Last)
}
