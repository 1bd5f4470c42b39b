package movement

import (
	"context"
	"slices"
	"testing"

	"helenus"
	"helenus/agent/movement/stream"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// someSpace is a Store with some free bytes.
type someSpace struct {
	noTables
	free int64
}

func (s someSpace) Space() (free, reserve int64, err error) { return s.free, 0, nil }

// wholeStreams is a Streams for copies that are not divided into steps.
type wholeStreams struct{ loggedStreams }

func (l wholeStreams) Fetch(_ context.Context, c stream.Copy, _, _ func(int64)) error {
	return l.note("rows of "+nameOf(c.From), c.Ranges)
}

// Before an abort, B copies a range in which A has 100 bytes.
func TestSalvageStreamsNoSecondCopyToFullDisk(t *testing.T) {
	for _, c := range []struct {
		name      string
		onB, free int64
		missing   []token.Range
		want      []string
	}{
		{"has space", 100, 400, nil, []string{"rows of A (0,20]"}},
		{"is full", 100, 20, nil, []string{"what B lacks of A (0,20]"}},
		{"has little", 40, 200, nil, []string{"rows of A (0,20]"}},
		{"is full and damaged", 100, 20, []token.Range{arc(0, 5)},
			[]string{"what B lacks of A (5,20]", "rows of A (0,5]"}},
	} {
		log := &copyLog{sizes: map[helenus.HostID]int64{host(0): 100, host(1): c.onB},
			missing: map[helenus.HostID][]token.Range{host(1): c.missing}}
		m := New(Options{Self: host(1), Metadata: threeNodesWithTable(t), Members: allUp{}, Paxos: log,
			Store: someSpace{free: c.free}, Streams: wholeStreams{loggedStreams{log}}})
		m.Connect(log, nil)
		always := func(*meta.State) bool { return true }
		err := m.Fetch(t.Context(), host(0), schema.TableID{1}, []token.Range{arc(0, 20)}, always, nil, nil)
		want := append([]string{"rounds of A (0,20]"}, c.want...)
		if err != nil || !slices.Equal(log.steps, want) {
			t.Errorf("B %s: got %q and %v, want %q", c.name, log.steps, err, want)
		}
	}
}
