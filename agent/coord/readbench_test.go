//go:build !race

package coord

import (
	"fmt"
	"runtime"
	"sync"
	"testing"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/test/cputime"
	"helenus/store/row"
)

// readLoop starts another read whenever one completes.
type readLoop struct {
	c    *Coordinator
	read Read
	view row.VisibleRows
	scan row.Scan
	left int
	rows int
	done *sync.WaitGroup
}

// Partitions implements ReadOwner.
func (l *readLoop) Partitions(ps row.Partitions) error {
	l.view.Reset(ps, l.read.Command, true, &l.scan)
	l.rows = 0
	for {
		p, err := l.view.Next()
		if p == nil || err != nil {
			return err
		}
		for {
			u, err := p.Next()
			if err != nil {
				return err
			}
			if u == nil {
				break
			}
			l.rows++
		}
	}
}

// ReadDone implements ReadOwner.
func (l *readLoop) ReadDone(r *Read) {
	if l.left--; l.left <= 0 || r.Err != nil {
		l.done.Done()
		return
	}
	l.c.Read(&l.read)
}

// BenchmarkRead says what a read of one row costs three nodes together.
func BenchmarkRead(b *testing.B) {
	for _, cl := range []helenus.Consistency{helenus.One, helenus.Quorum, helenus.All} {
		for _, depth := range []int{1, 64} {
			b.Run(fmt.Sprintf("%s/depth=%d", cl, depth), func(b *testing.B) {
				c := start(b, three)
				defer c.close()
				for i := range c.all {
					c.applyAt(i, "ks", "partition 1\nrow 1 live=5 v=some_value_of_a_row@5")
				}
				var done sync.WaitGroup
				loops := make([]*readLoop, depth)
				cpu := cputime.Process(b)
				b.ReportAllocs()
				b.ResetTimer()
				for i := range loops {
					l := &readLoop{c: c.all[0].coord, left: b.N/depth + 1, done: &done}
					l.read = Read{State: c.state, Consistency: cl, Command: c.command("ks", 1), Done: l}
					loops[i] = l
					done.Add(1)
					go l.c.Read(&l.read)
				}
				done.Wait()
				b.StopTimer()
				b.ReportMetric(float64(cputime.Process(b)-cpu)/float64(b.N), "cpu-ns/op")
				for _, l := range loops {
					if l.read.Err != nil || l.rows != 1 {
						b.Fatalf("%d rows, %v", l.rows, l.read.Err)
					}
				}
			})
		}
	}
}

// BenchmarkReadRepair measures, on three nodes together, a deletion that reaches only one replica and the read at ALL
// that repairs the other two. The partition has ten rows, and loses one of them and a range.
func BenchmarkReadRepair(b *testing.B) {
	s := three
	s.periodic = true
	c := start(b, s)
	defer c.close()
	rows := "partition 1\n"
	for i := range 10 {
		rows += fmt.Sprintf("row %d live=5 v=some_value_of_a_row@5\n", i)
	}
	for i := range c.all {
		c.applyAt(i, "ks", rows)
	}
	for { // until the wires run
		if _, err := c.read(0, helenus.All, c.command("ks", 1)); err == nil {
			break
		}
		runtime.Gosched()
	}
	var deletions row.Builder
	var done sync.WaitGroup
	applied := make(chan error, 1)
	at := func(c byte) [][]byte { return [][]byte{{0, 0, 0, c}} }
	for timestamp := int64(6); b.Loop(); timestamp++ {
		d := row.Deletion{Timestamp: timestamp, LocalTime: 1000}
		deletions.Reset()
		deletions.Begin(c.table("ks"), keyOf(1).Bytes)
		deletions.DeleteRange(at(2), true, at(4), true, d)
		deletions.BeginRow(at(7)...)
		deletions.DeleteRow(d)
		deletions.EndRow()
		c.all[0].replica.Write(&replica.LocalWrite{Epoch: c.state.Epoch, Mutation: deletions.Finish(nil),
			Owner: written(applied)})
		if err := <-applied; err != nil {
			b.Fatal(err)
		}
		l := &readLoop{c: c.all[0].coord, left: 1, done: &done}
		l.read = Read{State: c.state, Consistency: helenus.All, Command: c.command("ks", 1), Done: l}
		done.Add(1)
		l.c.Read(&l.read)
		done.Wait()
		if l.read.Err != nil || l.rows != 6 {
			b.Fatalf("%d rows, %v", l.rows, l.read.Err)
		}
	}
}
