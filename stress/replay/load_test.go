package replay

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/stress/fql"
)

// scanReads returns the plan for a log as a busy node writes it, with reads of the keys from 0 that are a little out of
// order.
func scanReads(t testing.TB, count int) *Plan {
	var log bytes.Buffer
	for i := range count {
		i ^= 15
		start := time.UnixMicro(1_800_000_000_000_000 + 10*int64(i)).UTC()
		key := fmt.Appendf(nil, "%016d", i)
		fmt.Fprintf(&log, `{"v":1,"timestamp":%q,"host":"10.0.0.1:7000","type":"QUERY","user":"app",`+
			`"source":"10.0.0.9","port":40000,"protocol":5,"consistency":"LOCAL_QUORUM",`+
			`"serial_consistency":"SERIAL","page_size":5000,"write_timestamp":%d,"micros":85,"keyspace":"shop",`+
			`"query":"SELECT item, price FROM orders WHERE id = ?","values":["0x%x"],"bound":[%q]}`+"\n",
			start.Format(time.RFC3339Nano), start.UnixMicro(), key, base64.StdEncoding.EncodeToString(key))
	}
	path := filepath.Join(t.TempDir(), "queries-1.jsonl")
	if err := os.WriteFile(path, log.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	files, err := fql.Open([]string{path})
	if err != nil {
		t.Fatal(err)
	}
	plan, err := Scan(t.Context(), files, Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(plan.Close)
	return plan
}

// BenchmarkLoad measures all that a replay does for a read, except for sending it.
func BenchmarkLoad(b *testing.B) {
	plan := scanReads(b, b.N)
	b.ReportAllocs()
	b.ResetTimer()
	l := startLoad(b.Context(), plan, Selection{}, &client.Conn{})
	defer l.Close()
	op := l.NewOperation()
	for range b.N {
		if _, request := op.Begin(0); request == nil {
			b.Fatal("the log has ended early")
		}
	}
}

func TestLoadSendsRequestsInOrder(t *testing.T) {
	const count = 3*chunkRequestsMax + 16
	l := startLoad(t.Context(), scanReads(t, count), Selection{}, &client.Conn{})
	op := l.NewOperation()
	for i := range count {
		_, request := op.Begin(0)
		if request == nil || string(request.Params.Values[0].Bytes) != fmt.Sprintf("%016d", i) {
			t.Fatalf("request %d is %+v", i, request)
		}
	}
	if _, request := op.Begin(0); request != nil || l.Close() != nil {
		t.Errorf("after the end: %+v, %v", request, l.Close())
	}
}

func TestSpoolKeepsRequests(t *testing.T) {
	p := &Plan{opts: Options{Writes: true}, statements: newStatementCache()}
	s, err := newSpool(p.statements)
	if err != nil {
		t.Fatal(err)
	}
	defer s.file.Close()

	var want []*request
	for i, record := range []fql.Record{
		{Position: fql.Position{File: "a", Offset: 1 << 40}, Consistency: helenus.All, PageSize: -1,
			Statements: []fql.Statement{{Keyspace: "ks", Text: "SELECT * FROM t", Values: []proto.Value{}}}},
		{Position: fql.Position{File: "b"}, IsBatch: true, BatchType: proto.BatchCounter, Serial: helenus.LocalSerial,
			EmptyMayBeUnset: true, Statements: []fql.Statement{
				{Keyspace: "ks", Text: "INSERT INTO t (k, a, b, c) VALUES (?, ?, ?, ?)",
					Values: []proto.Value{{Bytes: make([]byte, chunkBytesMax)}, {}, {Unset: true}, {Bytes: []byte{}}}},
				{Text: "DELETE FROM other.t WHERE k = ?", Values: []proto.Value{{Bytes: []byte{7}}}}}},
	} {
		r, _ := (&stream{plan: p}).classify(&record)
		r.kind, r.pages = i, 3
		want = append(want, r)
		if err := s.add(r); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.flush(); err != nil {
		t.Fatal(err)
	}

	read := func() (all []*request, _ error) {
		for r, err := range s.all(t.Context()) {
			if err != nil {
				return all, err
			}
			all = append(all, r)
		}
		return all, nil
	}
	if got, err := read(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the requests have changed: %v", err)
	}
	if _, err := s.file.WriteAt([]byte{0xff}, chunkHeaderBytes); err != nil {
		t.Fatal(err)
	}
	if got, err := read(); !errors.Is(err, errCorruptChunk) || len(got) > 0 {
		t.Errorf("a corrupt file gave %d requests: %v", len(got), err)
	}
}
