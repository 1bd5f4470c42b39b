package server

import (
	"bytes"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/metrics"
)

// This file names what load shedding rejects: in the client's error, in the metrics, and in a report for operators.

// Overload says whose requests an overloaded node has rejected since its last report.
type Overload struct {
	Role string // with the most rejections; empty without authentication
	// Table and Key are the hottest partition. Table is nil if no request was rejected for its partition. Key is row
	// data, and may belong to a masked column.
	Table *schema.Table
	Key   []byte
}

const (
	// An overload is first reported after reportDelay, by when its cause is known, and then every reportInterval.
	reportDelay    = 2 * time.Second
	reportInterval = time.Minute
	// shownKeyBytesMax limits how much of a partition key is shown.
	shownKeyBytesMax = 128
)

// rejections is what the node remembers of the requests that it has shed, apart from the counts in role.
type rejections struct {
	nextReport atomic.Int64 // Unix nanoseconds

	mu      checked.Mutex
	byTable map[[2]string]uint64 // rejected requests for hot partitions, by keyspace and table
	hottest Overload             // without its Role
}

// AdmitPartition implements query.PartitionGate.
func (c *conn) AdmitPartition(t *schema.Table, key []byte) error {
	if !c.slice.watchesPartitions() {
		return nil // the common case
	}
	s, now := c.server, c.server.now()
	p := partitionHash(maphash.Comparable(s.seed, t.ID) ^ maphash.Bytes(s.seed, key))
	refuse, rank := s.queue.refusesPartition(now, p, &c.slice, s.stats.Requests.Load())
	if !refuse {
		return nil
	}
	key = key[:min(len(key), shownKeyBytesMax)]
	s.rejections.addPartition(t, key, rank == 0 /* hottest */)
	c.noteShed(now)
	const rest = "gets too many of the requests. Server is currently in an overloaded state and rejects those first."
	// The client has sent the key, but may pass its errors on to users from whom the column is hidden.
	if slices.ContainsFunc(t.PartitionKey, func(c *schema.Column) bool { return c.Mask != nil }) {
		return c.overloaded("This partition of %s.%s "+rest, t.Keyspace, t.Name)
	}
	return c.overloaded("Partition %#x of %s.%s "+rest, key, t.Keyspace, t.Name)
}

// shed returns the error for a request that has waited too long, or whose role has used its share.
func (c *conn) shed(now time.Time, waited time.Duration, hasUsedShare bool) *helenus.Error {
	const text = "Request waited for %d ms. Server is currently in an overloaded state and cannot accept more requests."
	if !c.slice.shedding.isActive(now) {
		return c.overloaded(text, waited.Milliseconds())
	}
	c.noteShed(now)
	if r := c.role.Load(); r != nil && hasUsedShare {
		return c.overloaded(text+usedShareText, waited.Milliseconds(), r.name)
	}
	return c.overloaded(text, waited.Milliseconds())
}

// errBacklog returns the error of rejectEarly. It is short, because a flood gets it several times for each success.
func (c *conn) errBacklog() *helenus.Error {
	text := "Server is overloaded."
	if r := c.role.Load(); r != nil {
		text += fmt.Sprintf(usedShareText, r.name)
	}
	return helenus.Errorf(helenus.CodeOverloaded, "%s", text)
}

const usedShareText = " Role %s has used its share of the node."

// noteShed counts a rejection, and reports the overload if that is due.
func (c *conn) noteShed(now time.Time) {
	if r := c.role.Load(); r != nil {
		r.shed.Add(1)
	}
	next := &c.server.rejections.nextReport
	due := next.Load()
	if now.UnixNano() < due {
		return
	}
	// If several connections find the report due, only one makes it.
	if next.CompareAndSwap(due, now.Add(reportInterval).UnixNano()) {
		c.server.reportOverload()
	}
}

func (s *Server) reportOverload() {
	o := s.rejections.takeHottest()
	o.Role = s.takeHeaviestRole()
	if s.opts.OnOverload != nil {
		s.opts.OnOverload(o)
	}
}

func (s *Server) takeHeaviestRole() (name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var most uint64
	for _, r := range s.roles {
		shed := r.shed.Load()
		if n := shed - r.reported; n > most {
			name, most = r.name, n
		}
		r.reported = shed
	}
	return name
}

// begin is called when an overload begins.
func (r *rejections) begin(now time.Time) {
	r.takeHottest() // discard the hottest partition of the previous overload
	r.nextReport.Store(max(r.nextReport.Load(), now.Add(reportDelay).UnixNano()))
}

func (r *rejections) addPartition(t *schema.Table, key []byte, hottest bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byTable == nil {
		r.byTable = map[[2]string]uint64{}
	}
	r.byTable[[2]string{t.Keyspace, t.Name}]++
	if known := r.hottest.Table == t && bytes.Equal(r.hottest.Key, key); hottest && !known {
		r.hottest = Overload{Table: t, Key: bytes.Clone(key)}
	}
}

func (r *rejections) takeHottest() Overload {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := r.hottest
	r.hottest = Overload{}
	return o
}

// Metrics returns the metrics of load shedding. They have no partition keys, because anybody may read them.
func (s *Server) Metrics() []metrics.Metric {
	return []metrics.Metric{
		{Name: "hot_partition_requests_shed", Help: "Requests for hot partitions that an overloaded node rejected.",
			Kind: metrics.CounterKind, Labels: []string{"keyspace", "table"}, Read: s.rejections.readByTable},
		{Name: "role_requests_shed", Help: "Requests of a connected role that an overloaded node rejected.",
			Kind: metrics.CounterKind, Labels: []string{"role"}, Read: s.readByRole},
	}
}

func (r *rejections) readByTable(emit func(metrics.Value)) {
	r.mu.Lock()
	counts := maps.Clone(r.byTable)
	r.mu.Unlock()
	for name, n := range counts {
		emit(metrics.Value{Labels: name[:], Number: float64(n)})
	}
}

func (s *Server) readByRole(emit func(metrics.Value)) {
	s.mu.Lock()
	roles := slices.Collect(maps.Values(s.roles))
	s.mu.Unlock()
	for _, r := range roles {
		if n := r.shed.Load(); n > 0 {
			emit(metrics.Value{Labels: []string{r.name}, Number: float64(n)})
		}
	}
}
