//go:build linux

package e2e

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cgroup"
	"helenus/internal/cql/client"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/row"
	"helenus/store/row/rowtest"
	"helenus/store/sstable"
)

var boundedPartitions = flag.Int64("partitions", 20_000_000, "number of partitions in TestBoundedPartitions")

// The nodes of these tests have a memory limit of 512 MiB, and may exceed it by a tenth. Run them with make
// test-memory.
const (
	boundedLimit  = 512 << 20
	boundedMost   = boundedLimit + boundedLimit/10
	boundedConfig = testagent.LongTimeouts + "memory_limit: 512MiB\ncompaction_throughput: 0MiB/s\n"
)

// confine runs a node in a new cgroup of boundedMost bytes, in which the kernel kills it if it needs more. If no cgroup
// can be created, which usually takes root, only the node's peak memory is checked.
func (p *process) confine() {
	for _, g := range cgroup.Memory(os.DirFS("/")) {
		// In cgroup v2 a group with processes cannot limit its children, so the new one may have to be further up.
		for parent := g.Dir; parent != filepath.Dir(g.Mount); parent = filepath.Dir(parent) {
			dir, err := os.MkdirTemp("/"+parent, "helenus-test-")
			if err != nil {
				continue
			}
			if os.WriteFile(filepath.Join(dir, g.LimitFile()), []byte(strconv.Itoa(boundedMost)), 0) != nil {
				_ = os.Remove(dir)
				continue
			}
			p.t.Logf("the node runs in a cgroup of %d MiB", boundedMost>>20)
			p.run = func(cmd *exec.Cmd) error {
				cmd.Path = "/bin/sh"
				cmd.Args = append([]string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, dir}, cmd.Args...)
				return cmd.Start()
			}
			p.t.Cleanup(func() {
				if p.cmd != nil {
					p.kill()
				}
				if err := os.Remove(dir); err != nil {
					p.t.Error(err)
				}
			})
			return
		}
	}
	p.t.Log("cannot create a cgroup, so only the node's peak memory is checked")
}

// boundedStep runs one step of a test, and then reports and checks the memory of the nodes.
func boundedStep(t *testing.T, what string, nodes []*process, do func()) {
	t.Helper()
	began := time.Now()
	do()
	text := fmt.Sprintf("%s: %v", what, time.Since(began).Round(time.Millisecond))
	for _, p := range nodes {
		var info report.Info
		if err := p.call("/info", nil, &info); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		peak := peakBytes(t, p.cmd.Process.Pid)
		text += fmt.Sprintf("; peak memory %d MiB, heap %d MiB", peak>>20, info.HeapUsedBytes>>20)
		if peak > boundedMost {
			t.Errorf("%s: a node took %d MiB, and its limit is %d MiB", what, peak>>20, boundedLimit>>20)
		}
	}
	t.Log(text)
}

// TestBoundedPartitions imports, compacts and reads many small partitions. It needs about 100 bytes of temporary disk
// space per partition.
func TestBoundedPartitions(t *testing.T) {
	testenv.NeedSoak(t)
	count, dir := *boundedPartitions, t.TempDir()
	boundedStep(t, fmt.Sprintf("write SSTables with %d partitions", count), nil, func() {
		// The SSTables overlap. Each is sorted in memory, which limits its size.
		sstables := max(4, count/50_000_000)
		for i := range sstables {
			if err := writeSmallPartitions(dir, i, sstables, count); err != nil {
				t.Fatal(err)
			}
		}
	})
	p := newProcess(t, boundedConfig)
	p.confine()
	step := func(what string, do func()) { t.Helper(); boundedStep(t, what, []*process{p}, do) }
	step("start, empty", p.start)
	c := p.session()
	defer c.Close()
	p.query(c, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
	p.query(c, "CREATE TABLE k.t (k bigint PRIMARY KEY, v bigint) WITH compaction = "+
		"{'class': 'SizeTieredCompactionStrategy', 'enabled': false}")
	step("import", func() {
		p.awaitJob(p.startJob("/import", report.ImportRequest{Keyspace: "k", Table: "t", Directories: []string{dir}}))
	})
	step("compact", func() { p.awaitJob(p.startJob("/compact", report.TablesRequest{Keyspace: "k"})) })
	p.kill()
	step("start after kill -9", func() { p.startTimed() })
	var list report.TableList
	if err := p.call("/tables?keyspace=k", nil, &list); err != nil || list.Tables[0].Partitions != count {
		t.Fatalf("%+v: %v", list, err)
	}
	t.Logf("%d SSTables, %d MiB", list.Tables[0].SSTables, list.Tables[0].LiveBytes>>20)
	step("200,000 random reads, half of them of absent keys", func() {
		p.inParallel(4, 16, func(c *client.Conn) error { return readSmallPartitions(t, c, 200_000/16, count) })
	})
}

// writeSmallPartitions writes an SSTable with the keys first, first+step and so on below end. Each value is its key.
func writeSmallPartitions(dir string, first, step, end int64) error {
	type key struct {
		prefix uint64
		bytes  [8]byte
	}
	by, keys := token.Murmur3Partitioner{}, make([]key, 0, end/step+1)
	for i := first; i < end; i += step {
		var k key
		binary.BigEndian.PutUint64(k.bytes[:], uint64(i))
		k.prefix = by.Prefix(k.bytes[:])
		keys = append(keys, k)
	}
	slices.SortFunc(keys, func(a, b key) int {
		if a.prefix != b.prefix {
			return cmp.Compare(a.prefix, b.prefix)
		}
		return cmp.Compare(binary.BigEndian.Uint64(a.bytes[:]), binary.BigEndian.Uint64(b.bytes[:]))
	})
	table, err := rowtest.ParseTable("k bigint || v bigint")
	if err != nil {
		return err
	}
	now := time.Now().UnixMicro()
	parsed, err := rowtest.Parse(table, by, fmt.Sprintf("partition 0\nrow v=0@%d", now))
	if err != nil {
		return err
	}
	w, err := sstable.NewWriter(sstable.WriterOptions{FS: vfs.Real{}, Dir: dir, Table: table, Partitioner: by,
		Descriptor: sstable.Descriptor{Version: sstable.NB, ID: sstable.SequenceID(uint64(first + 1))},
		Keys:       int64(len(keys)), Bases: sstable.Bases{MinTimestamp: now}})
	if err != nil {
		return err
	}
	defer w.Abort()
	p := parsed[0]
	for i := range keys {
		k := &keys[i]
		p.PartitionKey, p.Rows[0].Row.Cells[0].Value = row.Key{Prefix: k.prefix, Bytes: k.bytes[:]}, k.bytes[:]
		if err := w.Append(p.Partition(false)); err != nil {
			return err
		}
	}
	_, err = w.Finish()
	return err
}

// readSmallPartitions reads random keys below twice count, and checks that exactly those below count exist.
func readSmallPartitions(t *testing.T, c *client.Conn, reads int, count int64) error {
	read, err := c.Prepare(t.Context(), "SELECT v FROM k.t WHERE k = ?", "")
	if err != nil {
		return err
	}
	for range reads {
		k := rand.Int64N(2 * count)
		key := binary.BigEndian.AppendUint64(nil, uint64(k))
		res, err := c.Execute(t.Context(), read, client.Bytes(key))
		if err != nil {
			return err
		}
		rows, err := res.All()
		if err != nil || (len(rows) == 1) != (k < count) || (len(rows) > 0 && !bytes.Equal(rows[0][0], key)) {
			return errors.Join(err, fmt.Errorf("key %d has the rows %x", k, rows))
		}
	}
	return nil
}

// inParallel runs several callers, which share some new connections, and fails the test if one of them fails.
func (p *process) inParallel(connections, callers int, do func(c *client.Conn) error) {
	p.t.Helper()
	var all errgroup.Group
	for range connections {
		c := p.session()
		defer c.Close()
		for range callers / connections {
			all.Go(func() error { return do(c) })
		}
	}
	if err := all.Wait(); err != nil {
		p.t.Fatal(err)
	}
}

// TestBoundedResponses requests responses that together are larger than the memory limit. All must be served.
func TestBoundedResponses(t *testing.T) {
	testenv.NeedSoak(t)
	t.Run("one node", func(t *testing.T) {
		p := newProcess(t, boundedConfig)
		p.confine()
		p.start()
		readLargeResponses(t, []*process{p})
	})
	t.Run("two replicas", func(t *testing.T) {
		l := &lab{t: t, more: boundedConfig}
		l.own = func(p *process) string {
			p.confine()
			return ""
		}
		l.begin(place{"dc1", "r1"}, place{"dc1", "r2"})
		readLargeResponses(t, l.nodes)
	})
}

// readLargeResponses reads large cells and large pages at consistency level ALL, from memtables and from SSTables.
func readLargeResponses(t *testing.T, nodes []*process) {
	p := nodes[0]
	c := p.session()
	defer c.Close()
	p.query(c, fmt.Sprintf("CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': %d}",
		len(nodes)))
	p.query(c, "CREATE TABLE k.t (k int, c int, v blob, PRIMARY KEY (k, c))")
	(&lab{t: t, nodes: nodes}).awaitSchema()
	value := make([]byte, 15_000_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value) // it cannot fail
	loads := []struct {
		name                                    string
		rows, valueBytes, connections, pageRows int
	}{
		{"a cell of 15 MB on 64 connections", 1, len(value), 64, 5000},
		{"100 rows of 100 KB on 2 connections", 100, 100_000, 2, 5000},
		{"the same without paging", 100, 100_000, 2, 0},
	}
	for k, load := range loads {
		for i := range load.rows {
			insert := c.QueryRequest("INSERT INTO k.t (k, c, v) VALUES (?, ?, ?)", int32Value(int32(k)),
				int32Value(int32(i)), client.Bytes(value[:load.valueBytes]))
			insert.Params.Consistency = helenus.All
			if _, err := c.Do(t.Context(), insert); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, from := range []string{"memtables", "SSTables"} {
		for k, load := range loads {
			read := func(c *client.Conn) error {
				request := c.QueryRequest(fmt.Sprintf("SELECT v FROM k.t WHERE k = %d LIMIT 100", k))
				request.Params.Consistency, request.Params.PageSize = helenus.All, int32(load.pageRows)
				rows := 0
				for cells, err := range c.Rows(t.Context(), request) {
					rows++
					if err != nil || !bytes.Equal(cells[0], value[:load.valueBytes]) {
						return cmp.Or(err, errors.New("wrong value"))
					}
				}
				if rows != load.rows {
					return fmt.Errorf("%d rows, want %d", rows, load.rows)
				}
				return nil
			}
			boundedStep(t, fmt.Sprintf("64 reads from %s, %s", from, load.name), nodes,
				func() { p.inParallel(load.connections, 64, read) })
		}
		for _, p := range nodes {
			p.flush()
		}
	}
}
