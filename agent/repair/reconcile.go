package repair

import (
	"context"
	"slices"
	"sync/atomic"

	"helenus/store/response"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/field"
	"helenus/internal/token"
	"helenus/store/row"
)

const (
	sendBytes  = 256 << 10 // approximate size of one mutation
	sendingMax = 8         // mutations in flight; one of several times sendBytes counts as several
)

// repairBatches repairs batches of rows in order. Each batch is given as the request for its first page, and that page
// is read while the previous batch is being merged.
func (se *session) repairBatches(ctx context.Context, t *schema.Table, batches []rowsRequest) error {
	ctx, cancel := context.WithCancel(ctx)
	var reader errgroup.Group
	defer func() {
		cancel()
		_ = reader.Wait() // its error has been returned, or follows from the one that has
	}()

	opened := make(chan []row.Partitions)
	reader.Go(func() error {
		defer close(opened)
		for i := range batches {
			sources, err := se.openSources(ctx, t, &batches[i])
			if err != nil {
				return err
			}
			select {
			case opened <- sources:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		return nil
	})

	for sources := range opened {
		if err := se.reconcile(ctx, t, sources); err != nil {
			return err
		}
	}

	// The channel is also closed after a failure, which leaves batches unrepaired.
	return reader.Wait()
}

// reconcile merges the rows of sources, which has one source for each replica, and sends each replica the data that it
// lacks.
func (se *session) reconcile(ctx context.Context, t *schema.Table, sources []row.Partitions) error {
	return se.repairs.opts.Scheduler.Do(elastic.Repair, func() error {
		if se.unmerged {
			return se.keepEachVersion(ctx, t, sources)
		}
		return se.sendDifferences(ctx, t, sources)
	})
}

func (se *session) sendDifferences(ctx context.Context, t *schema.Table, sources []row.Partitions) (err error) {
	out := &sending{session: se, ctx: ctx, table: t, slots: semaphore.NewWeighted(sendingMax)}
	// The differences are repaired only once every write has been acknowledged. Without this wait, the session could
	// succeed although a write is still in flight or has failed.
	defer func() {
		sent := out.writes.Wait()
		if err == nil {
			err = sent
		}
	}()

	filter := row.Filter{Slices: row.AllRows()}
	// Keep mutations well below the store's size limit. A mutation can exceed our limit by one cell, and
	// max_mutation_size allows a single cell to take up 4/5 of the store's limit.
	limit := min(sendBytes, se.repairs.opts.PageBytes, se.repairs.opts.Store.MutationBytesMax()/16)
	lacks := &out.lacks
	lacks.SplitBytes, lacks.Sink = limit, out
	lacks.WholeRowBytes = se.repairs.opts.Store.WholeRowBytes()
	lacks.Refusals = se.repairs.opts.Refusals
	lacks.Reset(t, &filter, len(sources))

	ps := row.Resolve(se.repairs.opts.Partitioner.CompareTie, false, lacks, sources...)
	for {
		p, err := ps.Next()
		if err != nil {
			return err
		}
		if p == nil {
			break
		}
		for {
			u, err := p.Next()
			if err != nil {
				return err
			}
			if lacks.SizeBytes() > limit {
				if err := out.TakeDiff(); err != nil {
					return err
				}
			}
			if u == nil {
				break
			}
		}
	}

	if err := ps.Close(); err != nil {
		return err
	}
	return out.TakeDiff()
}

// sending tracks the mutations in flight to replicas.
type sending struct {
	session *session
	ctx     context.Context
	table   *schema.Table
	lacks   row.RepairDiff // has one source for each replica
	writes  errgroup.Group
	slots   *semaphore.Weighted
	failed  atomic.Bool // a write has failed, so send must stop
}

// TakeDiff implements row.DiffSink. It sends each replica the data that it has been found to lack so far.
func (s *sending) TakeDiff() error {
	// A replica would still lack a deletion, so the session must not succeed.
	if err := s.lacks.Refused(); err != nil {
		return err
	}
	for i := range s.session.to {
		rows := s.lacks.Rows(i)
		for _, mutation := range s.lacks.TakeAll(i) {
			if err := s.send(i, mutation, rows); err != nil {
				return err
			}
			rows = 0 // counted with the first mutation
		}
	}
	s.lacks.ReleaseMemory()
	return nil
}

// send sends a mutation to one replica. It blocks while sendingMax are in flight.
func (s *sending) send(to int, mutation []byte, rows int) error {
	x, r := s.session, s.session.repairs
	lost, err := x.countLostRows(s.table, mutation)
	if err != nil {
		return err
	}

	x.mu.Lock()
	x.result.LostRows += lost
	x.mu.Unlock()
	if !x.receives(to) {
		return nil
	}

	x.mu.Lock()
	x.result.SentRows += int64(rows)
	x.result.SentBytes += int64(len(mutation))
	x.mu.Unlock()
	if x.spec.Preview {
		return nil
	}

	if !x.about.comparesSources() {
		if r.opts.Throttle != nil && x.to[to].ID != r.opts.Self {
			if err := r.opts.Throttle(s.ctx, x.to[to].ID, int64(len(mutation))); err != nil {
				return err
			}
		}
		r.stats.SentRows.Add(int64(rows))
		r.stats.SentBytes.Add(int64(len(mutation)))
	}

	slots := int64(min(max(len(mutation)/sendBytes, 1), sendingMax))
	if err := s.slots.Acquire(s.ctx, slots); err != nil {
		return err
	}
	s.writes.Go(func() error {
		defer s.slots.Release(slots)
		err := x.write(s.ctx, s.table, to, mutation)
		if err != nil {
			s.failed.Store(true)
		}
		return err
	})

	if s.failed.Load() {
		return s.writes.Wait()
	}
	return s.ctx.Err()
}

// write waits until a mutation that a replica lacks has been stored. If the replica's disk is full, it stores only
// the deletes, which may be what frees that disk. The session then goes on, but fails at its end.
func (se *session) write(ctx context.Context, t *schema.Table, to int, mutation []byte) error {
	if se.about.comparesSources() {
		return se.keep(mutation)
	}

	// Once the session is bound to fail, it no longer waits for space. A backoff for each mutation would keep its ranges
	// from other repairs for hours, and delay the deletes as long.
	isFinal := func(err error) bool {
		return isPermanent(err) || (replica.ReasonOf(err) == replica.ReasonDiskFull && se.refused.Load() != nil)
	}
	request := &writeRequest{about: se.of(t.ID), Mutation: mutation}
	_, err := se.repairs.callUnless(ctx, se.to[to], verbWrite, request, isFinal)
	if replica.ReasonOf(err) != replica.ReasonDiskFull {
		return se.failed(to, err)
	}
	se.refused.Store(new(se.failed(to, err)))

	deletes, err := deletesOf(mutation, t, se.repairs.opts.Partitioner)
	if deletes == nil || err != nil {
		return err
	}
	_, err = se.repairs.call(ctx, se.to[to], verbWrite, &writeRequest{about: se.of(t.ID), Mutation: deletes})
	return se.failed(to, err)
}

// deletesOf returns the row.Deletes of a mutation of one table, or nil if it has none.
func deletesOf(mutation []byte, t *schema.Table, p token.Partitioner) ([]byte, error) {
	updates, err := row.Updates(mutation)
	if err != nil {
		return nil, err
	}

	var u row.Update
	for i := range updates {
		if err := u.Reset(updates[i], t, p); err != nil {
			return nil, err
		}
		updates[i], err = row.AppendUpdate(nil, t, row.Deletes(&u))
		if err != nil {
			return nil, err
		}
	}

	updates = slices.DeleteFunc(updates, row.IsEmptyUpdate)
	if len(updates) == 0 {
		return nil, nil
	}
	return row.AppendMutation(nil, updates...), nil
}

// receives reports whether a replica may receive data in this session.
func (se *session) receives(to int) bool {
	return se.spec.To == nil || slices.Contains(se.spec.To, se.to[to].ID)
}

// source iterates over one replica's partitions in a batch. It fetches the next page when the merge reaches the end of
// a response.
type source struct {
	session   *session
	ctx       context.Context
	at        int         // index of the replica
	request   rowsRequest // what all its requests have in common
	left      []token.Range
	command   row.Command
	responses response.Reader
	partial   partialRows // of responses
	last      row.Key     // the last partition returned
	part      part

	all    []*source  // the sources of the batch that are read, including this one
	latest pageDigest // of the last page that ask has returned
	// ahead, if not nil, is the response to the encoded request aheadOf. Another source has fetched it with its own.
	ahead   *page
	aheadOf string
}

// openSources returns a source for each replica, with its first page.
func (se *session) openSources(ctx context.Context, t *schema.Table, first *rowsRequest) ([]row.Partitions, error) {
	out := make([]row.Partitions, len(se.to))
	var all []*source
	for i := range out {
		if i == 0 && se.unmerged { // see keepEachVersion
			out[i] = row.NoPartitions()
			continue
		}
		s := &source{session: se, ctx: ctx, at: i, request: *first, left: first.Ranges}
		s.request.Ranges = nil
		out[i] = s
		all = append(all, s)
	}
	for _, s := range all {
		s.all = all
		if err := s.open(t); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// open reads the first page, of some ranges or of a span of one partition.
func (s *source) open(t *schema.Table) error {
	q, partitioner := &s.request, s.session.repairs.opts.Partitioner
	s.command = row.Command{Table: t, Now: q.Now, Filter: row.Filter{Slices: row.AllRows()}}
	if len(q.Key) == 0 {
		s.command.Start, s.command.End = row.Bound{Open: true}, row.Bound{Open: true}
		return s.more()
	}
	s.command.Keys = []row.Key{{Prefix: partitioner.Prefix(q.Key), Bytes: q.Key}}
	s.command.After, s.command.AfterValues = q.After, q.AfterValues
	a, err := s.ask(q)
	if err != nil {
		return err
	}
	s.partial = a.partial
	s.responses.Reset(a.rows, &s.command, partitioner)
	return nil
}

// Next implements row.Partitions.
func (s *source) Next() (row.Partition, error) {
	for {
		p, err := s.responses.Next()
		if err != nil {
			return nil, err
		}
		if p != nil {
			k := p.Key()
			s.last = row.Key{Prefix: k.Prefix, Bytes: append(s.last.Bytes[:0], k.Bytes...)}
			s.part = part{Partition: p, source: s, from: &s.responses, at: p, partial: s.partial,
				deletion: p.Deletion(), open: row.Live()}
			s.part.static = s.part.withAllPages(p.StaticRow())
			return &s.part, nil
		}
		if len(s.left) == 0 {
			return nil, nil
		}
		if err := s.more(); err != nil {
			return nil, err
		}
	}
}

// more fetches the partitions after s.last.
func (s *source) more() error {
	q, p := s.request, s.session.repairs.opts.Partitioner
	q.Ranges = s.left
	if len(s.last.Bytes) > 0 && s.left[0].Contains(p.Token(s.last.Bytes)) {
		q.Behind = slices.Clone(s.last.Bytes)
	}
	a, err := s.ask(&q)
	if err != nil {
		return err
	}
	if a.done > uint64(len(q.Ranges)) || (a.done == 0 && len(a.rows) == 0) {
		return s.session.failed(s.at, field.ErrShort)
	}
	s.left, s.partial = s.left[a.done:], a.partial
	s.responses.Reset(a.rows, &s.command, p)
	return nil
}

// ask returns the replica's response to a request. Sources whose last pages were equal will make the same request next,
// so they are read together.
//
// A source's pages are always read in the order in which it gets them. Otherwise a deletion that hides rows from one
// page could be missing from the next, and would not be forwarded; see latedeletions.go.
func (s *source) ask(q *rowsRequest) (*page, error) {
	if request := string(q.AppendTo(nil)); s.ahead == nil || s.aheadOf != request {
		s.ahead = nil
		var replicas []int
		for _, other := range s.all {
			if other.ahead == nil && other.latest == s.latest {
				replicas = append(replicas, other.at)
			}
		}
		pages, err := s.session.readPages(s.ctx, q, replicas)
		if err != nil {
			return nil, err
		}
		for _, other := range s.all {
			if p := pages[other.at]; p != nil {
				other.ahead, other.aheadOf = p, request
			}
		}
	}
	p := s.ahead
	s.ahead = nil
	s.latest = p.digest
	return p, nil
}

// Close implements row.Partitions.
func (s *source) Close() error { return nil }

// part is a partition of a source. It may span several responses.
type part struct {
	row.Partition // from the first response
	source        *source
	from          *response.Reader
	at            row.Partition // the current source of rows
	command       row.Command   // the command for rest
	rest          response.Reader
	partial       partialRows // of the current response
	static        *row.Row
	current       row.Unfiltered

	deletion row.Deletion // the newest deletion of the partition that any response has had
	open     row.Deletion // the range deletion at the current position
}

// StaticRow implements row.Partition.
func (p *part) StaticRow() *row.Row { return p.static }

// Close implements row.Partition.
func (p *part) Close() error { return nil }

// Next implements row.Partition.
func (p *part) Next() (*row.Unfiltered, error) {
	for p.at != nil {
		u, err := p.at.Next()
		if u != nil && u.Row != nil {
			p.current.Row = p.withAllPages(u.Row)
			return &p.current, nil
		}
		if u != nil {
			p.open = u.Marker.After
		}
		if u != nil || err != nil {
			return u, err
		}
		// The end of a response need not be the end of the partition. Stopping there would leave this replica's
		// remaining rows and tombstones out of the merge, and the others would never receive them.
		after, values, cut := p.from.Cut()
		if !cut {
			break
		}
		if err := p.fetchAfter(after, values); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// fetchAfter fetches the rows that follow the given clustering.
func (p *part) fetchAfter(after, values []byte) error {
	s, k := p.source, p.Key()
	q := s.request
	q.Key = slices.Clone(k.Bytes)
	q.After = slices.Clone(after)
	q.AfterValues = slices.Clone(values)
	a, err := s.ask(&q)
	if err != nil {
		return err
	}
	p.command, p.partial = s.command, a.partial
	p.command.Start, p.command.End = row.Bound{}, row.Bound{}
	p.command.Keys = []row.Key{{Prefix: k.Prefix, Bytes: q.Key}}
	p.command.After = q.After
	p.command.AfterValues = q.AfterValues
	p.rest.Reset(a.rows, &p.command, s.session.repairs.opts.Partitioner)
	p.from = &p.rest
	p.at, err = p.rest.Next()
	if p.at == nil || err != nil {
		return err
	}
	return p.forwardDeletion(p.at.Deletion())
}
