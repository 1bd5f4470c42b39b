package feed

import (
	"encoding/json"
	"math"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/token"
	"helenus/store/row"
)

// TestLargestRecordFits checks the limits on feeds: a record that outgrew its job could not even request a scan.
func TestLargestRecordFits(t *testing.T) {
	for _, feeds := range []int{2, 32} {
		var r record
		for i := range feeds {
			d := &feed{definition: definition{ID: 1<<42 + feedID(i)}, scanReason: reasonLoss,
				fingerprints: slices.Repeat([]uint32{math.MaxUint32}, min(tablesMax, 512/feeds))}
			all := tableSet(1)<<len(d.fingerprints) - 1
			d.lanes = slices.Repeat([]laneState{
				{
					helenus.HostID{}.String(),
					math.MaxUint64,
					1 << 42,
					all,
					1e9,
					&checkpoint{
						1e9,
						all,
						new(encoder).nextVersion(),
						strings.Repeat("f", checkpointTokenMax),
					},
				},
			}, lanesTotalMax/feeds)
			r.feeds = append(r.feeds, d)
		}
		_, p := r.encode()
		if text, _ := json.Marshal(p); len(text)+definitionsBytesMax > 64<<10 {
			t.Errorf("the progress of %d feeds has %d bytes", feeds, len(text))
		}
	}
}

func TestAssignLanes(t *testing.T) {
	d := &feed{lanes: make([]laneState, 4)}
	for _, step := range []struct {
		candidates []*candidate
		want       string
	}{
		{[]*candidate{{host: "a", adopts: true}, {host: "b", adopts: true}, {host: "c"}}, "abab"},
		{[]*candidate{{host: "a"}, {host: "b"}, {host: "c", adopts: true}}, "abab"},
		{[]*candidate{{host: "a"}, {host: "b"}, {host: "c", settled: true}}, "cbab"},
		{[]*candidate{{host: "a", adopts: true}, {host: "c", adopts: true}}, "caac"},
		{nil, "caac"},
	} {
		d.assignLanes(step.candidates)
		got := ""
		for _, l := range d.lanes {
			got += l.Publisher
		}
		if got != step.want {
			t.Fatalf("got %s, want %s", got, step.want)
		}
	}
}

// FuzzReport checks that a report is decoded without a panic, and that its copy adds no changes.
func FuzzReport(f *testing.F) {
	text := types.Native(types.Text)
	table := (&schema.Table{
		PartitionKey: []*schema.Column{{ID: 0, Name: "k", Kind: schema.PartitionKey, Type: text}},
		Clustering:   []*schema.Column{{ID: 1, Name: "c", Kind: schema.Clustering, Type: text}},
		Statics:      []*schema.Column{{ID: 2, Name: "s", Kind: schema.Static, Type: text}},
		Regulars:     []*schema.Column{{ID: 3, Name: "m", Kind: schema.Regular, Type: types.MapOf(text, text, false)}},
	}).Finish()
	partitionDeletion := slices.Concat([]byte{row.UpdateVersion, 1}, table.ID[:], []byte{1, 'k', 2, 2, 0, 0})
	f.Add(field.AppendBlock([]byte{0}, partitionDeletion))
	f.Fuzz(func(t *testing.T, updates []byte) {
		x := splitter{
			tables:      map[schema.TableID]*schema.Table{table.ID: table},
			partitioner: token.Murmur3Partitioner{},
			published:   new(window),
		}
		_ = x.addReport(helenus.HostID{1}, updates)
		count := len(x.changes)
		if _ = x.addReport(helenus.HostID{2}, updates); len(x.changes) != count {
			t.Errorf("a copy of %d changes has added %d", count, len(x.changes)-count)
		}
	})
}
