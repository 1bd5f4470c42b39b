package replica

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"

	"helenus/store/response"

	"github.com/cockroachdb/datadriven"

	"helenus/agent/network/wire"
	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// readMessages returns a read request and its responses.
func readMessages(t testing.TB) map[string]wire.Message {
	t.Helper()
	table, err := rowtest.ParseTable("k int | c int | s int static, v text, w text")
	if err != nil {
		t.Fatal(err)
	}
	ks, err := rowtest.Parse(table, token.Murmur3Partitioner{},
		"partition 1 del=1/100\nstatic s=7@3\nrow 1 live=5 v=a@5 w=b@6\nrange >=2 <=9 del=4/101\nrow 8 v=~@7/102")
	if err != nil {
		t.Fatal(err)
	}
	_, from := row.AppendBound(nil, table, [][]byte{{0, 0, 0, 1}}, false)
	_, to := row.AppendBound(nil, table, [][]byte{{0, 0, 0, 5}}, true)
	c := &row.Command{Table: table, Now: 103, Keys: []row.Key{ks[0].PartitionKey}, Limits: row.Limits{Rows: 3}}
	c.Filter.Slices = []row.Slice{{Start: from.Order, StartValues: from.Values, StartSize: 1, End: to.Order,
		EndValues: to.Values, EndSize: 1}}
	c.Filter.Regulars = []bool{true, false}
	var a response.Response
	if err := a.Write(row.BufferedPartitions(false, ks...), c,
		response.Options{Data: true, Digest: true}); err != nil {
		t.Fatal(err)
	}
	filtered := *c
	filtered.MultiReplica = true
	filtered.Predicates = []row.Predicate{{Column: table.Column("w"), Values: [][]byte{[]byte("a"), []byte("b")}},
		{Column: table.Column("c"), Op: row.Greater, Values: [][]byte{{0, 0, 0, 2}}}}
	scan := *c
	scan.Keys, scan.Start = nil, row.Bound{Key: ks[0].PartitionKey, HasKey: true, Inclusive: true}
	scan.End = row.Bound{Key: row.Key{Prefix: 1 << 63}}
	scan.After = from.Order
	scan.AfterValues = from.Values
	scan.Filter.Reversed, scan.Nearest = true, &row.Nearest{Column: table.Column("v"), To: []byte("vector"), Rows: 5}
	limited := *c
	limited.SampleSize, limited.RowBytesMax = row.SampleSize, 64<<20
	elements, sampled := elementMessages(t)
	return map[string]wire.Message{
		"limitedrequest":  &ReadRequest{Epoch: 300, Data: true, Command: row.AppendCommand(nil, &limited)},
		"elementsrequest": elements,
		"sampledresponse": sampled,
		"tracedscan":      &ReadRequest{Epoch: 300, Data: true, Traced: true, Command: row.AppendCommand(nil, &scan)},
		"countedanswer": &ReadResponse{HasData: true, Rows: 1, TombstoneCount: row.TombstoneCount{Tombstones: 2},
			Filtered: 300},
		"pastgraceanswer": &ReadResponse{HasData: true,
			TombstoneCount: row.TombstoneCount{Tombstones: 3, PastGrace: 2}},
		"tracedanswer": &ReadResponse{HasDigest: true, Sources: "1 memtable", Digest: a.Digest},
		"filtered":     &ReadRequest{Epoch: 300, Data: true, Command: row.AppendCommand(nil, &filtered)},
		"request": &ReadRequest{Epoch: 300, Data: true, Digest: true, BytesMax: 1 << 16,
			Command: row.AppendCommand(nil, c)},
		"answer": &ReadResponse{HasData: true, HasDigest: true, More: true, Rows: a.Rows,
			TombstoneCount: a.TombstoneCount, Digest: a.Digest, Data: bytes.Clone(a.Data)},
		"lostanswer":   &ReadResponse{Lost: &LostError{From: 1 << 63}},
		"digestanswer": &ReadResponse{HasDigest: true, Rows: a.Rows, Digest: a.Digest},
	}
}

// elementMessages returns a read of one element, and its response. That has a sample of the other elements, which all
// releases must choose alike.
func elementMessages(t testing.TB) (request, reply wire.Message) {
	t.Helper()
	table, err := rowtest.ParseTable("k int | c int | m map<text,text>")
	if err != nil {
		t.Fatal(err)
	}
	ks, err := rowtest.Parse(table, token.Murmur3Partitioner{},
		"partition 1\nrow 1 m[a]=A@1 m[b]=B@1 m[c]=C@2 m[d]=D@2 m[e]=E@3")
	if err != nil {
		t.Fatal(err)
	}
	m := table.Column("m")
	at := row.AppendPathOrder(nil, m, []byte("b"))
	c := &row.Command{Table: table, Now: 103, Keys: []row.Key{ks[0].PartitionKey}, SampleSize: 2,
		Filter: row.Filter{Slices: row.AllRows(), Elements: []row.ElementRange{{Column: m, From: at, To: at}}}}
	var a response.Response
	if err := a.Write(row.Collect(row.BufferedPartitions(false, ks...), c, nil), c,
		response.Options{Data: true, Digest: true}); err != nil {
		t.Fatal(err)
	}
	return &ReadRequest{Epoch: 300, Data: true, Command: row.AppendCommand(nil, c)},
		&ReadResponse{HasData: true, HasDigest: true, Rows: a.Rows, Digest: a.Digest, Data: a.Data}
}

// TestGoldenReads keeps the bytes of version 1.
func TestGoldenReads(t *testing.T) {
	datadriven.RunTest(t, "testdata/read1.txt", func(t *testing.T, d *datadriven.TestData) string {
		return hex.Dump(readMessages(t)[d.Cmd].AppendTo(nil))
	})
}

// FuzzReadMessages: what is read is what was written, and nothing panics.
func FuzzReadMessages(f *testing.F) {
	for _, m := range readMessages(f) {
		f.Add(m.AppendTo(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, pair := range [][2]wire.Message{{new(ReadRequest), new(ReadRequest)},
			{new(ReadResponse), new(ReadResponse)}} {
			if pair[0].Decode(b) != nil {
				continue
			}
			once := pair[0].AppendTo(nil)
			if err := pair[1].Decode(once); err != nil || !bytes.Equal(pair[1].AppendTo(nil), once) {
				t.Errorf("%T of % x: % x, %v", pair[0], b, once, err)
			}
		}
	})
}

func TestReadsRefuse(t *testing.T) {
	for name, b := range map[string]string{"nothing": "", "an epoch": "\x01", "no flags": "\x01\x00\x05",
		"unknown flags":      "\x01\x08\x05",
		"a bound beyond all": "\x01\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff"} {
		if new(ReadRequest).Decode([]byte(b)) == nil {
			t.Errorf("%s is accepted", name)
		}
	}
	for name, b := range map[string]string{"nothing": "", "neither": "\x00\x01\x01",
		"a cut digest":     "\x02\x01\x01" + strings.Repeat("x", 15),
		"data unannounced": "\x02\x01\x01" + strings.Repeat("x", 17)} {
		if new(ReadResponse).Decode([]byte(b)) == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}
