package e2e

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// TestFullCluster fills three nodes until all refuse writes. Each way out alone must make them writable again, while
// clients keep writing, and reading the acknowledged rows at QUORUM.
func TestFullCluster(t *testing.T) {
	testenv.NeedLong(t)
	for _, c := range []fullCase{
		{name: "join", getOut: (*fullLab).join},
		{name: "delete", getOut: (*fullLab).deleteHalf},
		{name: "join after a death", getOut: (*fullLab).join, losesNode: true},
		{name: "delete after a death", getOut: (*fullLab).deleteHalf, losesNode: true},
		{name: "expiry", getOut: (*fullLab).expire},
		{name: "truncate", getOut: func(l *fullLab) { l.removeTable("TRUNCATE k.old") }},
		{name: "drop", getOut: func(l *fullLab) { l.removeTable("DROP TABLE k.old") }},
		{name: "larger volumes", getOut: (*fullLab).enlarge},
		{name: "join with backup and one volume", getOut: (*fullLab).join, isCrowded: true},
		{name: "delete with backup and one volume", getOut: (*fullLab).deleteHalf, isCrowded: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newFullLab(t, c)
			stopClients := l.fill()

			if c.losesNode {
				l.replaceLastNode()
			}

			began := time.Now()
			c.getOut(l)
			l.awaitWritable()
			t.Logf("writable after %v, %s", time.Since(began).Round(time.Second), l)

			stopClients()
			l.checkRows()
		})
	}
}

type fullCase struct {
	name   string
	getOut func(*fullLab)
	// isCrowded enables the backup, and puts the commit log on the data volume.
	isCrowded bool
	// losesNode lets a node die while all are full, and replaces it on an equal disk.
	losesNode bool
}

const (
	fullVolumeBytes = 96 << 20
	fullRowBytes    = 1 << 10
	fullWriters     = 16
	// oldRows is the size of the table k.old, which has a TTL. It takes a fifth of a volume.
	oldRows = fullVolumeBytes / fullRowBytes / 5
)

// fullLab is a cluster on small volumes, whose clients insert into the table k.t.
type fullLab struct {
	*lab
	clients []*fullClient // one for each of the first nodes
	// writePause is the wait of a writer after a refusal, and after each write once the cluster has been full.
	writePause time.Duration

	lastKey, refusals, reads atomic.Int64
	isFilled                 atomic.Bool // slows the writers down, so that the space that is freed lasts for a while
	lacksReplica             atomic.Bool // from the death of a node until its replacement serves

	mu           sync.Mutex // guards the fields below
	acknowledged []int64
	// deleted has the keys for which a DELETE has been sent.
	deleted map[int64]bool
}

func newFullLab(t *testing.T, c fullCase) *fullLab {
	l := &fullLab{lab: &lab{t: t, clocks: true}, writePause: 200 * time.Millisecond, deleted: map[int64]bool{}}
	l.more = testagent.LongTimeouts + "memtable_heap_space: 3MiB\ncommitlog_total_space: 3MiB\n" +
		"commitlog_segment_size: 512KiB\nmin_free_space_per_drive: 1MiB\n"
	l.own = func(p *process) string {
		p.env = append(p.env, fmt.Sprint(diskVariable, "=", fullVolumeBytes))
		volume := p.dir
		if !c.isCrowded {
			volume += "/data"
		}
		if err := os.MkdirAll(volume, 0o700); err != nil {
			t.Fatal(err)
		}
		if out, err := mount(volume, fmt.Sprint("size=", fullVolumeBytes)); err != nil {
			t.Skipf("cannot mount a tmpfs: %v %s", err, out)
		}
		t.Cleanup(func() { unmount(volume) })
		return ""
	}
	bucket := t.TempDir() // it must outlast the nodes
	l.begin(slices.Repeat(racks("dc1", 1), 3)...)

	columns := fmt.Sprintf(" (key bigint PRIMARY KEY, v blob) WITH compaction = {'class': "+
		"'SizeTieredCompactionStrategy', 'min_sstable_size': %d}", fullVolumeBytes/shardShare/4)
	l.define("CREATE KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}",
		"CREATE TABLE k.t"+columns, "CREATE TABLE k.old"+columns+" AND default_time_to_live = 86400")
	l.awaitUp()
	if c.isCrowded {
		l.nodes[0].ctl("backup", "enable", "file://"+bucket)
	}

	coordinators := l.nodes
	if c.losesNode {
		coordinators = l.nodes[:2]
		// A replacement and a join take minutes, however small the disks are. A write that fails meanwhile can still
		// arrive as a hint, and at the usual pace those would take all the space that the join frees.
		l.writePause *= 10
	}
	for _, p := range coordinators {
		l.clients = append(l.clients, newFullClient(p))
	}
	return l
}

func (l *fullLab) define(statements ...string) {
	c := l.nodes[0].session()
	defer c.Close()
	for _, text := range statements {
		l.nodes[0].query(c, text)
	}
	l.awaitSchema()
}

// fill starts the clients, and returns once all nodes refuse writes.
func (l *fullLab) fill() (stop func()) {
	l.inParallel(oldRows, func(c *fullClient, key int) error {
		_, err := c.do(c.insertOld, helenus.All, int64(key), fullRow(int64(key)))
		return err
	})

	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for i := range fullWriters {
		clients.Go(func() { l.keepWriting(ctx, l.clients[i%len(l.clients)]) })
	}
	clients.Go(func() { l.keepReading(ctx) })
	stop = func() { cancel(); clients.Wait() }
	l.t.Cleanup(stop)

	// A node may resume for a moment, when a compaction has joined its last small SSTables.
	const secondsFull = 15
	for seconds := 0; seconds < secondsFull && !l.t.Failed(); seconds++ {
		wait(time.Second)
		if slices.ContainsFunc(l.nodes, acceptsWrites) {
			seconds = 0
		}
	}
	l.isFilled.Store(true)
	l.t.Logf("full, %s", l)
	return stop
}

func acceptsWrites(p *process) bool { return must(p.scrape())["helenus_writes_refused"] == 0 }

func (l *fullLab) String() string {
	var used []string
	for _, p := range l.nodes {
		u := must(vfs.Real{}.DiskUsage(p.dir + "/data"))
		used = append(used, fmt.Sprint(100-100*u.Free/u.Total, "%"))
	}
	return fmt.Sprintf("with %s used; %d writes, of which %d were refused, and %d reads", strings.Join(used, " "),
		l.lastKey.Load(), l.refusals.Load(), l.reads.Load())
}

func (l *fullLab) keepWriting(ctx context.Context, c *fullClient) {
	for ctx.Err() == nil && !l.t.Failed() {
		if !l.insert(c, helenus.Quorum) || l.isFilled.Load() {
			wait(l.writePause)
		}
	}
}

// insert writes a new row, and reports whether that was acknowledged. The only excuse is a full disk.
func (l *fullLab) insert(c *fullClient, level helenus.Consistency) bool {
	key := l.lastKey.Add(1)
	if _, err := c.do(c.insert, level, key, fullRow(key)); err != nil {
		l.refusals.Add(1)
		e, ok := errors.AsType[*helenus.Error](err)
		if !ok || e.Code != helenus.CodeWriteFailure || !strings.Contains(e.Message, "DISK_FULL from /127.") {
			l.t.Errorf("insert: %v", err)
		}
		return false
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged = append(l.acknowledged, key)
	return true
}

func (l *fullLab) acknowledgedKeys() []int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acknowledged
}

func (l *fullLab) isDeleted(key int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.deleted[key]
}

// keepReading reads the latest rows, because those are the ones that a full replica lacks.
func (l *fullLab) keepReading(ctx context.Context) {
	for ; ctx.Err() == nil && !l.t.Failed(); wait(2 * time.Millisecond) {
		keys := l.acknowledgedKeys()
		if len(keys) == 0 {
			continue
		}

		key := keys[len(keys)-1-rand.IntN(1+len(keys)/20)]
		lackedReplica := l.lacksReplica.Load()
		exists, err := l.clients[rand.IntN(len(l.clients))].read(key)
		lackedReplica = lackedReplica || l.lacksReplica.Load()
		if err != nil && lackedReplica && strings.Contains(err.Error(), "read repair: DISK_FULL") {
			continue // only one of the two remaining replicas has the row, and the other cannot store it
		}
		if err != nil || (!exists && !l.isDeleted(key)) {
			l.t.Errorf("read the acknowledged row %d: %v, %v", key, exists, err)
		}
		l.reads.Add(1)
	}
}

// inParallel calls do for each number below count. All calls must succeed.
func (l *fullLab) inParallel(count int, do func(c *fullClient, i int) error) {
	var workers sync.WaitGroup
	for first := range fullWriters {
		workers.Go(func() {
			for i := first; i < count && !l.t.Failed(); i += fullWriters {
				if err := do(l.clients[first%len(l.clients)], i); err != nil {
					l.t.Errorf("request %d of %d: %v", i, count, err)
				}
			}
		})
	}
	workers.Wait()
}

func (l *fullLab) join() {
	p := l.newNode(len(l.nodes))
	l.configure(p, racks("dc1", 1)[0], l.more)
	l.nodes = append(l.nodes, p)
	p.start()
}

func (l *fullLab) replaceLastNode() {
	dead := l.nodes[2]
	usedBytes := func(p *process) uint64 {
		u := must(vfs.Real{}.DiskUsage(p.dir + "/data"))
		return u.Total - u.Free
	}
	deadBytes := usedBytes(dead)
	l.lacksReplica.Store(true)
	defer l.lacksReplica.Store(false)
	dead.kill()

	p := l.newNode(len(l.nodes) + 1) // the address before it is for a join
	l.configure(p, racks("dc1", 1)[0], l.more+fmt.Sprintf("replace_address_first_boot: %q\n", dead.storage()))
	p.env = append(p.env, wholeUnitsVariable+"=1")
	l.nodes[2] = p
	p.start()
	l.t.Logf("the replacement uses %d KiB, and the dead node used %d", usedBytes(p)>>10, deadBytes>>10)
}

func (l *fullLab) deleteHalf() {
	keys := l.acknowledgedKeys()
	l.inParallel(len(keys)/2, func(c *fullClient, i int) error {
		l.mu.Lock()
		l.deleted[keys[2*i]] = true
		l.mu.Unlock()

		_, err := c.do(c.delete, helenus.Quorum, keys[2*i])
		return err
	})
}

func (l *fullLab) expire() {
	for _, p := range l.nodes {
		p.jump(25 * time.Hour)
	}
}

func (l *fullLab) removeTable(statement string) {
	l.define(statement)
	for _, p := range l.nodes {
		eventually(l.t, "the snapshot", func() bool { return strings.Contains(p.ctl("listsnapshots"), "old") })
		p.ctl("clearsnapshot", "--all")
	}
}

func (l *fullLab) enlarge() {
	for _, p := range l.nodes {
		if out, err := mount(p.dir+"/data", fmt.Sprint("remount,size=", fullVolumeBytes*3/2)); err != nil {
			l.t.Fatalf("%v: %s", err, out)
		}
	}
}

// awaitWritable waits until all replicas have accepted a twentieth of a volume without a refusal in between.
func (l *fullLab) awaitWritable() {
	testagent.Eventually(l.t, "the cluster to accept writes", func() string {
		for i := 0; i < fullVolumeBytes/fullRowBytes/20 && !l.t.Failed(); i++ {
			if !l.insert(l.clients[0], helenus.All) {
				wait(time.Second)
				return l.String()
			}
		}
		return ""
	})
}

func (l *fullLab) checkRows() {
	keys := l.acknowledgedKeys()
	l.inParallel(len(keys), func(c *fullClient, i int) error {
		exists, err := c.read(keys[i])
		if err == nil && exists == l.isDeleted(keys[i]) {
			return fmt.Errorf("the existence of row %d is %v", keys[i], exists)
		}
		return err
	})
}

// fullClient is a connection with the statements of a fullLab.
type fullClient struct {
	conn                              *client.Conn
	insert, insertOld, delete, lookup *client.Prepared
}

func newFullClient(p *process) *fullClient {
	conn := p.session()
	p.t.Cleanup(func() { conn.Close() })
	prepare := func(text string) *client.Prepared { return must(conn.Prepare(p.t.Context(), text, "")) }
	return &fullClient{
		conn:      conn,
		insert:    prepare("INSERT INTO k.t (key, v) VALUES (?, ?)"),
		insertOld: prepare("INSERT INTO k.old (key, v) VALUES (?, ?)"),
		delete:    prepare("DELETE FROM k.t WHERE key = ?"),
		lookup:    prepare("SELECT v FROM k.t WHERE key = ?"),
	}
}

func (c *fullClient) do(
	p *client.Prepared, level helenus.Consistency, key int64, more ...[]byte,
) (*client.Result, error) {
	values := []proto.Value{client.Bytes(binary.BigEndian.AppendUint64(nil, uint64(key)))}
	for _, v := range more {
		values = append(values, client.Bytes(v))
	}

	req := c.conn.ExecuteRequest(p, values...)
	req.Params.Consistency = level
	return c.conn.Do(context.Background(), req)
}

// read reports whether a row exists at QUORUM. A wrong value is an error.
func (c *fullClient) read(key int64) (exists bool, _ error) {
	res, err := c.do(c.lookup, helenus.Quorum, key)
	if err != nil {
		return false, err
	}

	rows := must(res.All())
	if len(rows) > 0 && !bytes.Equal(rows[0][0], fullRow(key)) {
		return true, fmt.Errorf("row %d has a wrong value", key)
	}
	return len(rows) > 0, nil
}

// fullRow returns the value of a row, which cannot be compressed.
func fullRow(key int64) []byte {
	value := make([]byte, 0, fullRowBytes)
	for r := rand.NewPCG(uint64(key), 116); len(value) < fullRowBytes; {
		value = binary.BigEndian.AppendUint64(value, r.Uint64())
	}
	return value
}
