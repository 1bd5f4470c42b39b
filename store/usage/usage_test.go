package usage

import (
	"errors"
	"fmt"
	"math"
	"path"
	"testing"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
)

// TestSpaceSaving checks that a frequent item stays in the ranking however many items occur only once, and that its
// error bound is correct.
func TestSpaceSaving(t *testing.T) {
	often := spaceSaving{counts: true, capacity: 8, byPartition: map[partitionID]*rankedPartition{}}
	longest := spaceSaving{capacity: 2, byPartition: map[partitionID]*rankedPartition{}}
	for i := range 1000 {
		often.add(partitionID{key: fmt.Sprint("once", i)}, 1)
		if i%3 == 0 {
			often.add(partitionID{key: "often"}, 1)
		}
		longest.add(partitionID{key: fmt.Sprint(i % 100)}, int64(i%100))
	}
	s := often.byPartition[partitionID{key: "often"}]
	if s == nil || s.count-s.error > 334 || s.count < 334 {
		t.Errorf("often: %+v", s)
	}
	if len(often.order) != 8 || len(often.byPartition) != 8 {
		t.Errorf("%d places, %d known", len(often.order), len(often.byPartition))
	}
	if longest.byPartition[partitionID{key: "99"}] == nil || longest.byPartition[partitionID{key: "98"}] == nil {
		t.Errorf("the longest: %+v", longest.byPartition)
	}
}

func TestProfile(t *testing.T) {
	own, other := schema.TableID{1}, schema.TableID{2}
	p := NewProfile([]schema.TableID{own}, 4)
	for _, table := range []schema.TableID{own, own, other} {
		p.AddRead(Read{Table: table, Keys: []row.Key{{Bytes: []byte("a")}}, Took: 5, Files: 3,
			Found: []Found{{Key: "a", Rows: 7}}})
	}
	p.AddWrite(own, []byte("a"), 10)
	p.AddWrite(own, []byte("a"), 30)
	p.AddWrite(other, []byte("b"), 99)

	got := p.Rankings()
	for sampler, want := range map[Sampler]int64{
		ReadsOf: 2, WritesOf: 2, LongestReads: 5, RowsRead: 7, FilesRead: 3, LargestWrites: 30,
	} {
		if top := got[sampler]; len(top) != 1 || top[0].Count != want || string(top[0].Key) != "a" {
			t.Errorf("sampler %d has %+v, want only the key a with %d", sampler, top, want)
		}
	}
	if top := got[TombstonesRead]; len(top) > 0 {
		t.Errorf("no tombstone was read, but %+v are listed", top)
	}
}

func TestTrafficDecays(t *testing.T) {
	var tr Traffic
	if tr.Draw() != 0 {
		t.Fatal("a request was sampled before the start")
	}
	request := func(n int) {
		for i := range n {
			tr.Add("ks", token.NewSample(token.Murmur3Partitioner{}, []byte(fmt.Sprint(i)), tr.Draw(), "t"))
		}
	}

	tr.Start(0)
	request(100)
	tr.Decay(HalfLife)
	tr.RestartRate(HalfLife)
	request(20)

	now := HalfLife + 10*time.Second
	if requests, perSecond := tr.Rate("ks", now); requests != 20 || perSecond != 2 {
		t.Errorf("%g requests since the restart, and %g per second; want 20 and 2", requests, perSecond)
	}
	samples, requests := tr.PerDay("ks", now)
	want := 70 / (HalfLife/2 + 10*time.Second).Hours() * 24
	if got := token.Total(samples); requests != 70 || math.Abs(got-want) > 1e-6 {
		t.Errorf("%g requests, and %g per day; want 70 and %g", requests, got, want)
	}
}

func TestDirectorySizes(t *testing.T) {
	mem := vfstest.NewMem()
	for name, size := range map[string]int{
		"data/ks/t/live":             1,
		"data/ks/t/snapshots/s/live": 1, // stands for a hard link
		"data/ks/t/snapshots/s/old":  10,
		"data/ks/t/backups/older":    100,
		"data/ks/t/index/entries":    1000,
		"data/metadata/log":          10000,
	} {
		if err := errors.Join(mem.MkdirAll(path.Dir(name)), vfs.WriteFile(mem, name, make([]byte, size))); err != nil {
			t.Fatal(err)
		}
	}

	if total, snapshots := TableDirBytes(mem, "data/ks/t"); total != 1111 || snapshots != 110 {
		t.Errorf("the table has %d bytes, %d of them in snapshots; want 1111 and 110", total, snapshots)
	}
	if got := TreeBytes(mem, []string{"data"}, []string{"data/ks/t"}); got != 10000 {
		t.Errorf("the other files have %d bytes, want 10000", got)
	}
}
