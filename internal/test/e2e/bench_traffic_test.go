//go:build linux

package e2e

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/internal/cql/proto"
)

// TestBenchTraffic measures the bytes between three racks, and the CPU time, of a write at QUORUM with and without
// internode_compression: zstd. The bytes are the TCP payload, which includes TLS.
func TestBenchTraffic(t *testing.T) {
	benchWanted(t)
	bytes := newFigure(t, "traffic", "bytes between racks per write")
	cpu := newFigure(t, "traffic-cpu", "µs of CPU per write")
	b, rows := newRingBench(t), newOrders(t)
	for _, setting := range []string{"all", "zstd"} {
		s := newHelenusRing(b, setting, "internode_compression: "+setting+"\n", encrypted(t))
		b.setup(s, awake())
		b.alter(s, ordersTable)
		b.agree(s)
		s.pause()
		b.servers = append(b.servers, s)
	}
	for range b.size.rounds {
		for _, load := range []struct{ inFlight, writes int }{{1, 2000}, {200, 40_000}} {
			for _, s := range b.servers {
				s.resume()
				b.agree(s)
				before := s.usage()
				rows.insert(&latencyBench{bench: b, s: s}, load.inFlight, load.writes)
				s.settle()
				used := s.usage().since(before)
				s.pause()
				row := fmt.Sprintf("%d in flight", load.inFlight)
				bytes.add(row, s.name, float64(used.sent)/float64(load.writes))
				cpu.add(row, s.name, used.cpu.Seconds()*1e6/float64(load.writes))
			}
		}
	}
	t.Logf("a row has %d bytes of values", rows.bytes/rows.count)
}

const (
	ordersTable = "CREATE TABLE bench.orders (id uuid PRIMARY KEY, customer uuid, placed timestamp, first_name text, " +
		"last_name text, email text, street text, city text, status text, note text, items int, cents bigint)"
	ordersInsert = "INSERT INTO bench.orders (id, customer, placed, first_name, last_name, email, street, city, " +
		"status, note, items, cents) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
)

// orders generates rows that compress like an application's: random IDs, numbers, names and English text.
type orders struct {
	*rand.Rand
	words        []string // of the documentation, in their order
	bytes, count int      // of the rows so far
}

func newOrders(t *testing.T) *orders {
	o := &orders{Rand: rand.New(rand.NewPCG(1, 2))}
	word := regexp.MustCompile(`[A-Za-z]+`)
	for _, pattern := range []string{
		"docs/*.md", "docs/*/*.md", "*/doc.go", "*/*/doc.go", "*/*/*/doc.go", "*/*/FORMAT.md", "*/*/*/FORMAT.md",
	} {
		for _, page := range must(filepath.Glob("../../../" + pattern)) {
			o.words = append(o.words, word.FindAllString(string(must(os.ReadFile(page))), -1)...)
		}
	}
	if len(o.words) < 100_000 {
		t.Fatalf("the documentation has only %d words, so the rows would repeat themselves", len(o.words))
	}
	return o
}

// text returns that many consecutive words.
func (o *orders) text(words int) string {
	at := o.IntN(len(o.words) - words)
	return strings.Join(o.words[at:at+words], " ")
}

// name returns a longer and therefore rarer word.
func (o *orders) name() string {
	for {
		if word := o.text(1); len(word) > 5 {
			return word
		}
	}
}

func (o *orders) row() (values []proto.Value) {
	bigint := func(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }
	uuid := func() []byte {
		id := append(bigint(o.Uint64()), bigint(o.Uint64())...)
		id[6] = id[6]&0x0f | 0x40 // version 4
		return id
	}
	first, last := o.name(), o.name()
	for _, value := range [][]byte{
		uuid(), uuid(), bigint(1.8e12 + o.Uint64N(1e9)), []byte(first), []byte(last),
		fmt.Appendf(nil, "%s.%s@%s.com", first, last, o.name()),
		fmt.Appendf(nil, "%d %s Street", o.IntN(2000), o.name()),
		[]byte(o.name()), []byte([]string{"placed", "paid", "shipped"}[o.IntN(3)]), []byte(o.text(26)),
		bigint(1 + o.Uint64N(9))[4:], bigint(o.Uint64N(100_000)),
	} {
		values = append(values, proto.Value{Bytes: value})
		o.bytes += len(value)
	}
	o.count++
	return values
}

// insert writes rows through the first node, which is a replica of all of them.
func (o *orders) insert(b *latencyBench, inFlight, writes int) {
	c := b.connect()
	insert := must(c.Prepare(b.t.Context(), ordersInsert, ""))
	g, ctx := errgroup.WithContext(b.t.Context())
	g.SetLimit(inFlight)
	for range writes {
		request := c.ExecuteRequest(insert, o.row()...)
		request.Params.Consistency = helenus.Quorum
		g.Go(func() error {
			_, err := c.Do(ctx, request)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		b.t.Fatal(err)
	}
}
