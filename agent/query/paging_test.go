package query

import (
	"bytes"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"

	"helenus/internal/budget"

	"helenus"
	"helenus/agent/coord"
	"helenus/store/row"
)

// The size of an unpaged result is limited. The same rows can still be read in pages, or with a LIMIT that fits.
func TestUnpagedResultsAreBounded(t *testing.T) {
	to := session(t)
	to.engine.opts.Limits.UnpagedBytesMax = 1000
	mustRun(t, to, "CREATE TABLE p (k int, c int, v text, PRIMARY KEY (k, c))")
	for i := range 20 {
		mustRun(t, to, fmt.Sprintf("INSERT INTO p (k, c, v) VALUES (%d, %d, '%s')", i%2, i, strings.Repeat("x", 100)))
	}
	for _, tt := range []struct {
		text     string
		pageSize int
		rows     int // -1: refused
	}{
		{"SELECT v FROM p", 0, -1},
		{"SELECT v FROM p", 100, 20},
		{"SELECT v FROM p LIMIT 9", 0, 9},
		{"SELECT v FROM p LIMIT 10", 0, -1},
		{"SELECT count(v) FROM p", 0, 1},
		{"SELECT v FROM p WHERE k IN (0, 1) ORDER BY c", 0, -1},
		{"SELECT c FROM p WHERE k IN (0, 1) ORDER BY c", 0, 20},
	} {
		r := &Request{Session: &to.session, Verb: VerbQuery, Text: tt.text,
			Params: Params{Consistency: helenus.One, PageSize: tt.pageSize}}
		out, res := to.execute(r)
		if tt.rows >= 0 && (res.Err != nil || len(out.rows) != tt.rows) {
			t.Errorf("%s in pages of %d: %d rows, error %v", tt.text, tt.pageSize, len(out.rows), res.Err)
		}
		if tt.rows < 0 && (res.Err == nil || res.Err.Code != helenus.CodeInvalid ||
			!strings.Contains(res.Err.Message, "set a page size")) {
			t.Errorf("%s in pages of %d: %d rows, error %v", tt.text, tt.pageSize, len(out.rows), res.Err)
		}
	}
}

// TestPagesEndWithoutMemory reads while the pool for responses is taken. A page ends early, and an unpaged result
// waits, here until it times out.
func TestPagesEndWithoutMemory(t *testing.T) { synctest.Test(t, testPagesEndWithoutMemory) }

func testPagesEndWithoutMemory(t *testing.T) {
	const rows = 20
	to, pool := session(t), budget.NewPool(budget.New("responses", 1<<20))
	mustRun(t, to, "CREATE TABLE p (k int, c int, v text, PRIMARY KEY (k, c))")
	for i := range rows {
		mustRun(t, to, fmt.Sprintf("INSERT INTO p (k, c, v) VALUES (0, %d, '%s')", i, strings.Repeat("x", 10_000)))
	}
	read := func(pageSize int) (int, *helenus.Error) {
		var claim budget.Claim
		claim.SetPool(pool)
		defer claim.Close()
		out, res := to.execute(&Request{Session: &to.session, Verb: VerbQuery, Text: "SELECT v FROM p", Memory: &claim,
			Params: Params{Consistency: helenus.One, PageSize: pageSize}})
		return len(out.rows), res.Err
	}
	if n, err := read(100); n != rows || err != nil {
		t.Errorf("with memory: %d rows, %v", n, err)
	}
	var all budget.Claim
	all.SetPool(pool)
	all.Cover(1 << 30)
	if n, err := read(100); n != 6 || err != nil { // 6 rows fit into the 64 KiB that need no claim
		t.Errorf("without memory: %d rows, %v", n, err)
	}
	if _, err := read(0); err == nil || err.Code != helenus.CodeOverloaded {
		t.Errorf("unpaged, without memory: %v", err)
	}
}

// FuzzPagingState reads states that clients may have made up. One that is taken
// has only one form.
func FuzzPagingState(f *testing.F) {
	for _, s := range []pagingState{
		{key: []byte("k"), after: []byte{1, 2, 3}, remaining: math.MaxInt32, inPartition: 7},
		{key: []byte("k"), remaining: 1, partitionDone: true},
	} {
		f.Add(s.encode())
	}
	f.Add([]byte{})
	f.Add([]byte{pagingVersion, 0, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, b []byte) {
		var s, again pagingState
		if s.decode(b) != nil {
			return
		}
		if len(s.key) == 0 || s.remaining <= 0 || s.inPartition < 0 {
			t.Fatalf("%x was read as %+v", b, s)
		}
		if err := again.decode(s.encode()); err != nil || !bytes.Equal(again.key, s.key) ||
			!bytes.Equal(again.after, s.after) ||
			again.remaining != s.remaining || again.inPartition != s.inPartition ||
			again.partitionDone != s.partitionDone {
			t.Fatalf("%+v came back as %+v, %v", s, again, err)
		}
	})
}

// slowCoordinator reports every read as slow, once it has begun to pass its rows.
type slowCoordinator struct{ Coordinator }

func (c slowCoordinator) Read(r *Read) {
	r.Done = slowOwner{r.Done, r}
	c.Coordinator.Read(r)
}

type slowOwner struct {
	coord.ReadOwner
	r *Read
}

func (o slowOwner) Partitions(ps row.Partitions) error {
	return o.ReadOwner.Partitions(slowPartitions{ps, o.r})
}

type slowPartitions struct {
	row.Partitions
	r *Read
}

func (s slowPartitions) Next() (row.Partition, error) {
	s.r.Slow = true
	return s.Partitions.Next()
}

// TestSlowReadsReturnShortPages checks that a slow read loses no rows, and that aggregates stay complete.
func TestSlowReadsReturnShortPages(t *testing.T) {
	to := session(t)
	mustRun(t, to, "CREATE TABLE p (k int, c int, PRIMARY KEY (k, c))")
	for i := range 6 {
		mustRun(t, to, fmt.Sprintf("INSERT INTO p (k, c) VALUES (%d, %d)", i%2, i))
	}
	read := func(text string) (rows string, pages int) {
		for p := (Params{Consistency: helenus.One, PageSize: 100}); pages == 0 || len(p.PagingState) > 0; pages++ {
			out, res := to.execute(&Request{Session: &to.session, Verb: VerbQuery, Text: text, Params: p})
			if res.Err != nil {
				t.Fatal(res.Err)
			}
			for _, r := range out.rows {
				rows += fmt.Sprint(r)
			}
			p.PagingState = out.paging
		}
		return rows, pages
	}
	fast := to.engine.opts.Coordinator
	for text, wantPages := range map[string]int{
		"SELECT * FROM p": 7, "SELECT count(*) FROM p": 1, "SELECT count(*) FROM p GROUP BY k": 2,
	} {
		to.engine.opts.Coordinator = fast
		want, _ := read(text)
		to.engine.opts.Coordinator = slowCoordinator{fast}
		if got, pages := read(text); got != want || pages != wantPages {
			t.Errorf("%s: %s in %d pages, want %s in %d", text, got, pages, want, wantPages)
		}
	}
}
