package repair

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// A replica receives exactly what it lacks, and no other replica receives anything.
func TestSendsOnlyMissingRows(t *testing.T) {
	run(t, 3, func(c *nodes) {
		for k := range 2000 {
			for i := range c.all {
				if (k%100 == 7 && i == 1) || (k%100 == 9 && i == 2) {
					continue // 20 rows each
				}
				c.put(i, fmt.Sprintf("partition %d\nrow 1 live=5 v=x@5", k))
			}
		}
		preview := c.session()
		preview.Preview = true
		if got := c.repair(0, preview); got.SentRows != 40 || got.Complete {
			t.Errorf("a preview finds %+v", got)
		}
		got := c.repair(0, c.session())
		if got.SentRows != 40 || got.Partitions != 2000 || !got.Complete {
			t.Errorf("repaired %+v", got)
		}
		if c.content(0) != c.content(1) || c.content(0) != c.content(2) {
			t.Error("the replicas differ after a repair")
		}
		if again := c.repair(2, c.session()); again.SentRows != 0 || !again.Complete {
			t.Errorf("a second repair: %+v", again)
		}
	})
}

// Run returns before the pause that the purge protocol requires, and the repair time is recorded only after it.
func TestRepairTimeIsRecordedInBackground(t *testing.T) {
	run(t, 3, func(c *nodes) {
		c.put(0, "partition 1\nrow 1 live=5 v=x@5")
		s := c.session()
		var parts []token.Range
		for i := range int64(20) {
			s.Ranges = []token.Range{{Left: token.FromInt64(i), Right: token.FromInt64(i + 1)}}
			if got, err := c.all[0].repairs.Run(c.Context(), s); err != nil || !got.Complete {
				c.Fatalf("repair of range %d = %+v, %v, want it complete", i, got, err)
			}
			parts = append(parts, s.Ranges...)
		}
		pause.For(c.Context(), 9*time.Second)
		state := c.State()
		if len(state.Repairs) != len(parts) || len(state.RepairRecords) > 0 {
			c.Fatalf("during the pause: %d repairs, repair times %v", len(state.Repairs), state.RepairRecords)
		}
		if _, err := c.commit(c.Context(), meta.EndRepair{ID: state.Repairs[0].ID}); err != nil {
			c.Fatal(err)
		}
		pause.For(c.Context(), 2*time.Second)
		for i, part := range parts {
			if recorded := c.State().RepairedSince(c.def.ID, part) > 0; recorded != (i > 0) {
				t.Errorf("range %d: recorded is %v, and only the first repair was cancelled", i, recorded)
			}
		}
	})
}

// A row is repaired even if it is larger than a message, which has at most 4 MiB in these tests.
func TestRowLargerThanMessage(t *testing.T) {
	run(t, 3, func(c *nodes) {
		c.def = c.State().Schema.Find("ks", "single")
		c.all[0].repairs.opts.CopyBytes = 1 << 30 // send rows even to empty replicas
		for _, column := range []string{"v", "w"} {
			var b row.Builder
			b.Reset()
			b.Begin(c.def, []byte{0, 0, 0, 1})
			b.BeginRow()
			value := make([]byte, 3<<20)
			for i := range value {
				value[i] = 'a' + byte(i%23)
			}
			b.Cell(c.def.Column(column), row.Cell{Timestamp: 5, LocalTime: row.NoDeletionTime, Value: value})
			b.EndRow()
			c.write(1, b.Finish(nil))
		}
		s := c.session()
		s.Tables = []schema.TableID{c.def.ID}
		for _, want := range []int64{2, 0} {
			if got := c.repair(0, s); got.SentRows != want {
				t.Errorf("%+v, want %d rows", got, want)
			}
		}
		if n := len(c.all[1].repairs.oversized.of); n > 0 {
			t.Errorf("the replica still holds %d responses", n)
		}
	})
}

// A replica is down but not yet detected as such. The error must give a remedy.
func TestUnresponsiveReplica(t *testing.T) {
	run(t, 3, func(c *nodes) {
		c.all[2].stop()
		c.all[2].done.Wait()
		_, err := c.all[0].repairs.Run(context.Background(), c.session())
		if want := "replica 127.0.0.3 is not responding: repair again when it is back"; !strings.Contains(
			fmt.Sprint(err), want) {
			t.Errorf("%v, want %q", err, want)
		}
	})
}

// TestOverlappingRepairsAreSerialized: more sessions than a node has slots repair the same range, from two nodes.
func TestOverlappingRepairsAreSerialized(t *testing.T) {
	run(t, 3, func(c *nodes) {
		var wg sync.WaitGroup
		for i := range 2 * (comparedMax + 1) {
			wg.Go(func() {
				if result, err := c.all[i%2].repairAndRecord(context.Background(), c.session()); err != nil ||
					!result.Complete {
					t.Errorf("session %d: %+v, %v", i, result, err)
				}
			})
		}
		wg.Wait()
		if left := c.State().Repairs; len(left) > 0 {
			t.Errorf("repairs are left in the metadata: %+v", left)
		}
	})
}

// For any distribution of data and any thresholds, all replicas end up with every write, and a second repair finds
// nothing.
func TestRepairsRandomData(t *testing.T) {
	for _, seed := range testenv.ShortSeedList(8, 20) {
		r := rand.New(rand.NewPCG(seed, 1))
		count := 3
		if seed%4 == 3 {
			count = 6 // in two datacenters
		}
		runWith(t, count, randomThresholds(r), func(c *nodes) {
			var written []string
			for n := range 300 {
				text := change(r, n)
				for _, i := range r.Perm(count)[:1+r.IntN(count)] {
					c.put(i, text)
				}
				written = append(written, text)
				if r.IntN(60) == 0 {
					c.flush(r.IntN(3))
				}
			}
			c.repair(int(seed%3), c.session())
			c.mustBeEqual(fmt.Sprintf("seed %d, thresholds %+v", seed, c.lowered))
			if again := c.repair(0, c.session()); again.SentRows != 0 {
				c.Errorf("seed %d: a second repair: %+v", seed, again)
			}
			got := c.content(0)
			for _, text := range written {
				c.put(0, text)
			}
			if want := c.content(0); got != want {
				c.Errorf("seed %d: the replicas have\n%s\nbut all writes together give\n%s", seed, got, want)
			}
		})
	}
}

// change returns a random change to a few partitions.
func change(r *rand.Rand, at int) string {
	deleted := fmt.Sprintf("del=%d/%d", at, time.Now().Unix()+int64(at))
	partition := fmt.Sprintf("partition %d", r.IntN(20))
	switch r.IntN(8) {
	case 0:
		return partition + " " + deleted
	case 1:
		from := r.IntN(20)
		return fmt.Sprintf("%s\nrange >=%d <=%d %s", partition, from, from+r.IntN(9), deleted)
	case 2:
		return fmt.Sprintf("%s\nstatic s=y%d@%d", partition, at, at)
	case 3:
		return fmt.Sprintf("%s\nrow %d %s", partition, r.IntN(20), deleted)
	case 4, 5:
		text := fmt.Sprintf("%s\nrow %d", partition, r.IntN(20))
		for key := r.IntN(4); key < 8; key += 1 + r.IntN(4) {
			text += fmt.Sprintf(" m[%d]=z%d@%[2]d", key, at)
		}
		return text
	}
	return fmt.Sprintf("%s\nrow %d live=%d v=x%d@%d", partition, r.IntN(20), at, at, at)
}

// Unchanged data is not read again, but a write or an expiring row invalidates the cache.
func TestUnchangedDataIsNotReadAgain(t *testing.T) {
	run(t, 3, func(c *nodes) {
		c.fillSingle()
		read := func() (sum int64) {
			for _, n := range c.all {
				sum += n.repairs.Stats().HashedPartitions.Load()
			}
			return sum
		}
		again := func(when string, reads bool, sent int64) {
			t.Helper()
			before := read()
			if got := c.repair(0, c.session()); got.SentRows != sent {
				t.Errorf("%s: %+v, want %d rows sent", when, got, sent)
			}
			if now := read(); now > before != reads {
				t.Errorf("%s: %d partitions were read", when, now-before)
			}
		}
		again("unchanged", false, 0)
		c.put(1, "partition 7\nrow v=y@6")
		again("written", true, 2)
		c.flush(0, 1, 2)
		again("after that", true, 0)
		again("and again", false, 0)
		now := time.Now().Unix()
		for i := range c.all {
			c.put(i, fmt.Sprintf("partition 8\nrow live=7!100/%d v=z@7!100/%[1]d", now+100))
			c.put(i, fmt.Sprintf("partition 9 del=9/%d", now))
		}
		c.flush(0, 1, 2)
		again("with a row that expires", true, 0)
		again("not yet", false, 0)
		pause.For(context.Background(), 2*time.Minute)
		again("expired", true, 0)
		again("expired, again", false, 0)
	})
}

// A nearly empty replica streams SSTables and then receives only the remaining differences as rows. A replica with some
// of the data receives rows.
func TestEmptyReplicaStreamsSSTables(t *testing.T) {
	run(t, 3, func(c *nodes) {
		value := strings.Repeat("v", 3000)
		for k := range 300 {
			for i, n := range c.all {
				n.repairs.opts.CopyBytes = 300 << 10
				if i == 0 || (i == 1 && k != 7) || (i == 2 && k < 3) {
					c.put(i, fmt.Sprintf("partition %d\nrow 1 live=5 v=%s@5", k, value))
				}
			}
		}
		var told []string
		s := c.session()
		s.Trace = func(activity string) { told = append(told, activity) }
		got := c.repair(1, s)
		if got.CopiedBytes < 10<<10 || got.SentRows != 1 || !got.Complete || got.Partitions != 300 {
			t.Errorf("repair = %+v, want it complete with 300 partitions, at least 10 KiB streamed and 1 row sent", got)
		}
		if !slices.Contains(told, "127.0.0.3 is nearly empty and streams the SSTables of 127.0.0.1") ||
			!strings.HasPrefix(told[len(told)-2], "1 rows (") {
			t.Errorf("trace = %q, want 127.0.0.3 to stream the SSTables of 127.0.0.1, "+
				`and "1 rows" in the next to last entry`, told)
		}
		if c.content(0) != c.content(1) || c.content(0) != c.content(2) {
			t.Error("the replicas differ after a repair")
		}
		if again := c.repair(2, c.session()); again.SentRows != 0 || again.CopiedBytes != 0 {
			t.Errorf("a second repair: %+v", again)
		}
		if ended := c.all[1].repairs.Ended(); len(ended) != 1 || ended[0].Err != nil || !ended[0].AllReplicas {
			t.Errorf("finished repairs = %+v, want one of all replicas without an error", ended)
		}
	})
}

// A replica that has received the first half of the ring in an interrupted copy streams the rest.
func TestInterruptedCopyContinues(t *testing.T) {
	run(t, 2, func(c *nodes) {
		value := strings.Repeat("v", 3000)
		for k := range 300 {
			c.put(0, fmt.Sprintf("partition %d\nrow 1 live=5 v=%s@5", k, value))
		}
		s, left := c.session(), token.Whole().Left
		s.Ranges = nil
		for i := range uint64(gridsMax) { // half of the ring, and tiny ranges that fill its segment
			right := token.Token{Prefix: 1<<63 + i}
			s.Ranges, left = append(s.Ranges, token.Range{Left: left, Right: right}), right
		}
		arrived := Copy{From: c.all[0].target.ID, Table: c.def.ID, Total: func(int64) {}, Done: func(int64) {},
			Ranges: []token.Range{{Left: token.Whole().Left, Right: left}}}
		if err := c.copy(context.Background(), c.all[1], arrived); err != nil {
			t.Fatal(err)
		}
		s.Ranges = append(s.Ranges, token.Range{Left: left, Right: token.Whole().Right})
		c.all[0].repairs.opts.CopyBytes = 1 << 10
		got := c.repair(0, s)
		if got.CopiedBytes == 0 || got.SentRows != 0 || c.content(0) != c.content(1) {
			t.Errorf("resumed repair = %+v, want bytes streamed, no rows sent and equal replicas", got)
		}
	})
}

// A copy ends with its repair, even after its request's buffer was reused for another repair.
func TestCopyEndsWithItsRepair(t *testing.T) {
	run(t, 2, func(c *nodes) {
		var keep func(*meta.State) bool
		r := c.all[0].repairs
		r.opts.Copy = func(_ context.Context, one Copy) error {
			keep = one.Keep
			return nil
		}
		m := &copyRequest{about: about{ID: meta.RepairID{1}}}
		<-r.copyOf(m).ended
		m.ID = meta.RepairID{2}
		if !keep(&meta.State{Repairs: []meta.Repair{{ID: meta.RepairID{1}}}}) ||
			keep(&meta.State{Repairs: []meta.Repair{{ID: m.ID}}}) {
			t.Error("the copy goes by another repair")
		}
	})
}

// A forced removal relies on the result of a copy.
func TestPanicFailsCopy(t *testing.T) {
	r := New(Options{
		Metadata: noMetadata{},
		Panics:   &assert.Panics{Log: slog.New(slog.DiscardHandler)},
		Copy:     func(context.Context, Copy) error { panic("bug") },
	})
	defer r.Close()
	one := r.copyOf(&copyRequest{})
	<-one.ended
	if one.err == nil || r.opts.Panics.Count() != 1 {
		t.Errorf("error %v, %d panics", one.err, r.opts.Panics.Count())
	}
}

type noMetadata struct{ metadataOf }

func (noMetadata) State() *meta.State { return meta.New(nil) }

// A partition larger than one response is repaired where it differs, also under a range tombstone that spans responses.
func TestRepairsLargePartitions(t *testing.T) {
	run(t, 3, func(c *nodes) {
		value, now := strings.Repeat("v", 4000), time.Now().Unix()
		for from := 0; from < 1000; from += 50 {
			var b strings.Builder
			b.WriteString("partition 1")
			for at := from; at < from+50; at++ {
				fmt.Fprintf(&b, "\nrow %d live=5 v=%s@5", at, value)
			}
			for i := range c.all {
				if i != 1 || from != 500 {
					c.put(i, b.String())
				}
			}
		}
		c.put(2, fmt.Sprintf("partition 1\nrange >=100 <=800 del=3/%d\nrow 999 v=new@6", now))
		got := c.repair(0, c.session())
		if got.SentRows < 54 || got.SentRows > 70 {
			t.Errorf("%d rows were sent; 50 and twice 2 differed", got.SentRows)
		}
		for i := range c.all {
			if c.content(i) != c.content(0) {
				t.Errorf("replica %d differs", i)
			}
		}
		if again := c.repair(0, c.session()); again.SentRows != 0 {
			t.Errorf("a second repair: %+v", again)
		}
		c.put(1, "partition 1\nrow 700 v=newer@7")
		if got := c.repair(0, c.session()); got.SentRows != 2 || got.ReadBytes > blockReadMax {
			t.Errorf("one row of 4 MB is another: %+v", got)
		}
	})
}

// A write between the two hash requests does not hide an older difference.
func TestRepairsLargePartitionsUnderWrites(t *testing.T) {
	run(t, 2, func(c *nodes) {
		var b strings.Builder
		b.WriteString("partition 1")
		for at := range 100 {
			fmt.Fprintf(&b, "\nrow %d live=5 v=x@5", at)
		}
		for i, n := range c.all {
			n.repairs.opts.BlockBytes = 10
			c.put(i, b.String())
		}
		c.repair(0, c.session()) // from now on the hashes are known
		c.put(0, "partition 1\nrow 50 v=new@6")
		wrote := false
		c.all[1].repairs.opts.CheckLoad = func() error { // called before the second response
			if !wrote {
				wrote = true
				c.put(1, "partition 1\nrow 90 v=newer@7")
			}
			return nil
		}
		c.repair(0, c.session())
		if !wrote || c.content(0) != c.content(1) {
			t.Errorf("written meanwhile: %v, and the replicas differ", wrote)
		}
	})
}

// TestValidate distinguishes data that a replica has lost since a repair from new data.
func TestValidate(t *testing.T) {
	run(t, 3, func(c *nodes) {
		now := time.Now().UnixMicro()
		for k := range 100 {
			for i := range c.all {
				c.put(i, fmt.Sprintf("partition %d\nrow 1 live=%d v=x@%[2]d", k, now-int64(time.Hour/time.Microsecond)))
			}
		}
		c.repair(0, c.session())
		preview := c.session()
		preview.Preview = true
		c.put(1, fmt.Sprintf("partition 7\nrow 2 live=%d v=x@%[1]d", now+int64(time.Hour/time.Microsecond)))
		if got := c.repair(0, preview); got.SentRows != 2 || got.LostRows != 0 {
			t.Errorf("a new row: %+v", got)
		}
		c.put(2, fmt.Sprintf("partition 8\nrow 2 live=%d v=x@%[1]d", now-int64(time.Hour/time.Microsecond)))
		if got := c.repair(0, preview); got.SentRows != 4 || got.LostRows != 2 {
			t.Errorf("an old row that only one has: %+v", got)
		}
		view := *c.def
		view.View = &schema.View{}
		var b row.Builder
		b.Reset()
		if err := rowtest.ParseInto(&b, &view, "partition 8\nrow 2 live=1 v=x@1"); err != nil {
			t.Fatal(err)
		}
		if n, err := (&session{repairs: c.all[0].repairs}).countLostRows(&view, b.Finish(nil)); n != 0 || err != nil {
			t.Errorf("an old row of a view: %d, %v", n, err)
		}
	})
}

// The ranges of subdivided leaves may be out of token order. A response must end before the first such range.
func TestAscending(t *testing.T) {
	of := func(ends ...uint64) (out []token.Range) {
		for pair := range slices.Chunk(ends, 2) {
			out = append(out, token.Range{Left: token.Token{Prefix: pair[0]}, Right: token.Token{Prefix: pair[1]}})
		}
		return out
	}
	for want, ranges := range map[int][]token.Range{1: of(5, 0, 7, 9), 2: of(0, 3, 3, 8, 7, 9),
		3: of(1, 2, 4, 5, 5, 0)} {
		if got := ascending(ranges); len(got) != want {
			t.Errorf("%v begins with %v", ranges, got)
		}
	}
}

// TestImportedRepairedMarksAreNotTrusted: the first repair reads SSTables that another cluster has marked
// as repaired, and finds a deletion that one replica lacks. The next one reads nothing.
func TestImportedRepairedMarksAreNotTrusted(t *testing.T) {
	const partitions = 300
	run(t, 3, func(c *nodes) {
		for i, n := range c.all {
			for k := range partitions {
				c.put(i, fmt.Sprintf("partition %d\nrow 1 v=%s@5", k, strings.Repeat("x", 8000)))
			}
			if i < 2 {
				c.put(i, "partition 1\nrow 1 del=6/100")
			}
			if err := n.store.Flush(context.Background(), c.def.ID); err != nil {
				t.Fatal(err)
			}
			pause.For(context.Background(), time.Minute)
			if err := n.store.MarkRepaired(context.Background(), c.def.ID,
				token.Times{Plus: time.Now().Unix()}); err != nil {
				t.Fatal(err)
			}
		}
		pause.For(context.Background(), time.Hour)
		hashed := &c.all[0].repairs.Stats().HashedPartitions
		for _, sent := range []int64{1, 0} {
			if got := c.repair(0, c.session()); got.SentRows != sent || hashed.Load() != partitions || !got.Complete {
				t.Errorf("read %d partitions in all, want %d; result %+v, want %d rows sent", hashed.Load(), partitions,
					got, sent)
			}
			if c.content(0) != c.content(2) {
				t.Error("the replicas differ")
			}
		}
	})
}

// Segments that are hashed at once are each repaired from their own responses.
func TestRepairsSegmentsHashedTogether(t *testing.T) {
	run(t, 2, func(c *nodes) {
		for k := range 200 {
			c.put(k%2, fmt.Sprintf("partition %d\nrow 1 live=5 v=x@5", k))
		}
		s, reports := c.session(), 0
		s.Ranges, s.Progress = nil, func(Progress) { reports++ }
		for i := range uint64(2 * gridsMax) { // two segments; the last range ends at the minimum token
			const width = 1 << 63 / gridsMax
			s.Ranges = append(s.Ranges,
				token.Range{Left: token.Token{Prefix: i * width}, Right: token.Token{Prefix: (i + 1) * width}})
		}
		if got := c.repair(0, s); got.SentRows != 200 || reports != 3 || c.content(0) != c.content(1) {
			t.Errorf("%+v, %d progress reports", got, reports)
		}
	})
}

// TestParallelism checks which replicas hash at the same time, and that a session waits for a slot of its repair.
func TestParallelism(t *testing.T) {
	run(t, 3, func(c *nodes) {
		s := c.session()
		for how, want := range map[Parallel]string{
			AllAtOnce: "[[0 1 2]]", OneByOne: "[[0] [1] [2]]", OneOfEachDatacenter: "[[0] [1] [2]]",
		} {
			if got := fmt.Sprint(waves(c.State(), s.Replicas, how)); got != want {
				t.Errorf("mode %d: %s, want %s", how, got, want)
			}
		}
		s.Slots = semaphore.NewWeighted(1)
		s.Slots.TryAcquire(1)
		ended := make(chan Result, 1)
		go func() { ended <- c.repair(0, s) }()
		pause.For(c.Context(), time.Minute)
		if len(ended) > 0 {
			t.Error("the session ran without a slot")
		}
		s.Slots.Release(1)
		if got := <-ended; !got.Complete {
			t.Errorf("repair after a slot was released = %+v, want it complete", got)
		}
	})
}
