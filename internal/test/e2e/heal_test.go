package e2e

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

const (
	healedRows     = 6000 // of 4 KiB each, in k.big
	healedGoneRows = 3000 // in k.gone, of which only every tenth is not deleted
)

// healingLab is three nodes whose volumes are 85% full.
type healingLab struct {
	*lab
	rand *rand.Rand
}

// TestHealingUnderLoad flips bits on all replicas, and gives no command. No QUORUM request may fail, each replica must
// end up with exactly the right rows, and little data may be sent.
func TestHealingUnderLoad(t *testing.T) {
	testenv.NeedLong(t)
	const flips = 30
	l := newHealingLab(t)
	load := startQuorumLoad(l.lab)
	defer load.stop()
	components := []string{"Data.db", "Index.db", "Data.db", "Filter.db", "Data.db", "Summary.db", "Data.db",
		"Statistics.db", "Data.db", "CompressionInfo.db", "Data.db", "Checksums.db", "Digest.crc32"}
	for i := range flips {
		p, table := l.nodes[i%3], []string{"big", "gone", "t", "gone", "big"}[i%5]
		if table == "t" {
			p.ctl("flush", "k", "t")
		}
		name := l.flip(p, table, components[i%len(components)])
		l.readSome()
		l.awaitHealed(p, name)
	}
	first, second := l.flip(l.nodes[1], "big", "Data.db"), l.flip(l.nodes[2], "big", "Data.db")
	load.awaitReads()
	l.awaitHealed(l.nodes[1], first)
	l.awaitHealed(l.nodes[2], second)
	load.stop()
	if len(load.failures) > 0 {
		t.Errorf("%d requests have failed, such as with: %v", len(load.failures), load.failures[0])
	}
	var streamed, healings float64
	for _, p := range l.nodes {
		values := must(p.scrape())
		streamed += values["helenus_streamed_bytes_total"] / 2 // both ends count it
		healings += values["helenus_healings_total"]
	}
	t.Logf("%.0f healings have streamed %.0f bytes, of a table of %d", healings, streamed, healedRows<<12)
	// A chunk has 16 KiB. Its partitions can lie in a few chunks of each of the source's SSTables.
	if limit := float64(flips * 128 << 10); streamed > limit || healings < flips/2 {
		t.Errorf("want at most %.0f bytes, and a healing for most flipped bits", limit)
	}
	delivered(t, l.nodes)
	l.checkEachReplica(load.known)
}

func newHealingLab(t *testing.T) *healingLab {
	l := &healingLab{&lab{t: t, clocks: true}, rand.New(rand.NewPCG(1, 96))}
	l.more = faultTimeouts + "memtable_heap_space: 512KiB\ncommitlog_segment_size: 256KiB\n" +
		"min_free_space_per_drive: 512KiB\nsstable_scan_interval: 2s\n"
	l.own = func(p *process) string {
		p.env = append(p.env, fmt.Sprint(diskVariable, "=", healedRows<<12)) // scales the shards of the headroom
		dir := p.dir + "/data"
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if out, err := mount(dir, "size=128m"); err != nil {
			t.Skipf("cannot mount a tmpfs: %v %s", err, out)
		}
		t.Cleanup(func() { unmount(dir) })
		return ""
	}
	l.begin(racks("dc1", 3)...)
	l.fill()
	for _, p := range l.nodes {
		usage := must(vfs.Real{}.DiskUsage(p.dir + "/data"))
		if out, err := mount(p.dir+"/data", fmt.Sprint("remount,size=", (usage.Total-usage.Free)*100/85)); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	return l
}

// fill creates the tables. The first node purges the tombstones of k.gone. The others keep them, beside the deleted
// rows.
func (l *healingLab) fill() {
	const uncompacted = " compaction = {'class': 'SizeTieredCompactionStrategy', 'enabled': false}"
	first := l.nodes[0]
	c := first.session()
	defer c.Close()
	first.query(c, "CREATE KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}")
	first.query(c, "CREATE TABLE k.t (key int PRIMARY KEY, v int)")
	first.query(c, "CREATE TABLE k.gone (key int PRIMARY KEY, v int) WITH gc_grace_seconds = 0 AND"+uncompacted)
	first.query(c, "CREATE TABLE k.big (key int PRIMARY KEY, v int, pad blob) WITH"+uncompacted)
	l.awaitSchema()
	awaitLiveness(l.t, l.nodes, l.nodes, true)
	flush := func() {
		for _, p := range l.nodes {
			p.ctl("flush", "k")
		}
	}
	for key := range healedGoneRows {
		l.ask(c, helenus.All, "INSERT INTO k.gone (key, v) VALUES (%d, %[1]d)", key)
	}
	flush()
	for key := range healedGoneRows {
		if key%10 != 0 {
			l.ask(c, helenus.All, "DELETE FROM k.gone WHERE key = %d", key)
		}
	}
	pad, random := make([]byte, 4<<10), rand.NewChaCha8([32]byte{})
	for key := range healedRows {
		_, _ = random.Read(pad) // it cannot fail
		l.ask(c, helenus.All, "INSERT INTO k.big (key, v, pad) VALUES (%d, %[1]d, 0x%x)", key, pad)
	}
	flush()
	first.ctl("compact", "k", "gone")
}

func (l *healingLab) ask(c *client.Conn, level helenus.Consistency, format string, args ...any) [][][]byte {
	req := c.QueryRequest(fmt.Sprintf(format, args...))
	req.Params.Consistency = level
	res, err := c.Do(l.t.Context(), req)
	if err != nil {
		l.t.Fatalf("%.80s: %v", fmt.Sprintf(format, args...), err)
	}
	return must(res.All())
}

// flip flips a random bit in one component of any SSTable of a table, and returns the file's name.
func (l *healingLab) flip(p *process, table, component string) string {
	for {
		// The TOC.txt is written last, so these SSTables are complete.
		complete := must(filepath.Glob(filepath.Join(p.dir, "data/k", table+"-*", "*-TOC.txt")))
		toc := complete[l.rand.IntN(len(complete))]
		name := toc[:len(toc)-len("TOC.txt")] + component
		f, err := os.OpenFile(name, os.O_RDWR, 0)
		if errors.Is(err, fs.ErrNotExist) {
			continue // it has just been compacted
		}
		at, b := l.rand.Int64N(must(must(f, err).Stat()).Size()), make([]byte, 1)
		must(f.ReadAt(b, at))
		b[0] ^= 1 << l.rand.IntN(8)
		must(f.WriteAt(b, at))
		if err := f.Close(); err != nil {
			l.t.Fatal(err)
		}
		return name
	}
}

// readSome checks some rows of the tables that the load does not use.
func (l *healingLab) readSome() {
	c := l.nodes[l.rand.IntN(len(l.nodes))].session()
	defer c.Close()
	for range 50 {
		key := l.rand.IntN(healedGoneRows)
		big := l.ask(c, helenus.Quorum, "SELECT v FROM k.big WHERE key = %d", key)
		gone := l.ask(c, helenus.Quorum, "SELECT v FROM k.gone WHERE key = %d", key)
		if len(big) != 1 || (len(gone) == 1) != (key%10 == 0) {
			l.t.Errorf("key %d has %d rows in k.big, and %d in k.gone", key, len(big), len(gone))
		}
	}
}

// awaitHealed waits until a node has replaced a corrupt file, and serves everything again.
func (l *healingLab) awaitHealed(p *process, name string) {
	eventually(l.t, name+" to heal", func() bool {
		if _, err := os.Stat(name); err == nil {
			return false
		}
		values, err := p.scrape()
		return err == nil && values["helenus_corrupt_sstable"]+values["helenus_lost_data"] == 0
	})
}

// checkEachReplica reads all tables from each node while the others are down. known are the rows of k.t.
func (l *healingLab) checkEachReplica(known map[int]int) {
	want := map[string]map[int]int{"t": known, "big": {}, "gone": {}}
	for key := range healedRows {
		want["big"][key] = key
		if key < healedGoneRows && key%10 == 0 {
			want["gone"][key] = key
		}
	}
	for _, p := range l.nodes {
		p.kill()
	}
	for _, p := range l.nodes {
		p.start()
		p.ctl("verify", "k")
		c := p.session()
		for table, rows := range want {
			got := l.rowsOf(c, table)
			if table == "t" { // the write that was interrupted last is unknown
				maps.DeleteFunc(got, func(key, _ int) bool { _, ok := known[key]; return !ok })
				rows = maps.Clone(rows)
				maps.DeleteFunc(rows, func(_, v int) bool { return v == 0 })
			}
			if !maps.Equal(got, rows) {
				l.t.Errorf("%s has %d rows in k.%s that differ from the %d right ones",
					p.host, len(got), table, len(rows))
			}
		}
		c.Close()
		p.kill()
	}
}

func (l *healingLab) rowsOf(c *client.Conn, table string) map[int]int {
	rows := map[int]int{}
	for _, r := range l.ask(c, helenus.One, "SELECT key, v FROM k.%s", table) {
		rows[int(binary.BigEndian.Uint32(r[0]))] = int(binary.BigEndian.Uint32(r[1]))
	}
	return rows
}
