package views

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/replica"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/store"
	"helenus/store/matview"
	"helenus/store/row"
)

// Options configure a Builder.
type Options struct {
	Limits matview.Limits // of the mutations that a build sends

	Self     helenus.HostID
	Metadata meta.Committer
	Members  meta.Liveness
	Replica  Reader
	// Confirm waits until every member has applied a State.
	Confirm func(context.Context, *meta.State) error
	// Fill writes a mutation to all replicas of a view. Calls may be concurrent.
	Fill func(ctx context.Context, mutation []byte) error
	// Read reads from the cluster. Calls may be concurrent.
	Read      func(level helenus.Consistency, command *row.Command, c replica.ReadOwner)
	Jobs      *job.Runner
	Store     *store.Store       // a build syncs it, and estimates its own size from it
	Scheduler *elastic.Scheduler // may be nil
	Pause     time.Duration      // between lookups of a row that differs
	Now       func() time.Time
	Log       *slog.Logger
}

// Reader reads this node's own data.
type Reader interface {
	ReadStored(planned meta.Epoch, command *row.Command, c replica.ReadOwner)
}

// Builder builds this node's share of views.
type Builder struct {
	opts Options
	// scanBytesMax makes a larger scan fail with errLarge. 0 means no limit.
	scanBytesMax int
	// retriesMax is how often a verification repeats a request that has failed.
	retriesMax int
	// isAutomatic makes a verification stop with errNewLoss instead of fixing a view that awaits a repair.
	isAutomatic bool
}

// New returns a Builder.
func New(o Options) *Builder { return &Builder{opts: o} }

var errDropped = errors.New("views: the table was dropped")

// derive resets feed to produce the view rows for an update of the base table. It looks the view up in the schema that
// the page was read with, and not in the current one, because columns may have been renamed since.
func (b *Builder) derive(feed *matview.Feed, id schema.TableID, update []byte, p *page) (*schema.Table, error) {
	view := p.schema.Table(id)
	if view == nil {
		return nil, errDropped
	}
	return view, feed.Reset(update, p.command.Table, []*schema.Table{view}, b.opts.Metadata.State().Partitioner,
		p.command.Now)
}

// unfitRowError returns the error for a live row in an update of the base table whose key the view cannot have. The
// coordinator rejects the write of such a row, but it may be older than the view. The error has the partition's token
// instead of its key, because the access level view can read the errors of jobs.
func (b *Builder) unfitRowError(view *schema.Table, update []byte) error {
	_, key, err := row.PeekUpdate(update)
	if err != nil {
		return err
	}

	partitioner := b.opts.Metadata.State().Partitioner
	return report.Errorf(report.Invalid, "materialized view %s cannot have a row of the partition with token %s: the "+
		"row's partition key in the view would exceed %d bytes, or its partition key in the table has an unusual "+
		"encoding; delete the row and write it again with another key, or drop the view",
		view.QualifiedName(), partitioner.Format(partitioner.Token(key)), row.KeySizeMax)
}

// retryBackoff is the wait before a verification repeats a request.
var retryBackoff = pause.Backoff{Min: time.Second, Max: time.Minute}

// retry calls request until it succeeds, at most retriesMax more times. Otherwise one timeout, or the restart of one
// replica, would discard hours of a verification's work.
func (b *Builder) retry(ctx context.Context, request func() error) error {
	for failures := 0; ; failures++ {
		err := request()
		isFinal := err == nil || errors.Is(err, errDropped) || failures == b.retriesMax
		if isFinal || !pause.For(ctx, retryBackoff.Delay(failures)) {
			return err
		}
	}
}

// primaryKey identifies a row of a table or a view.
type primaryKey struct {
	partition  row.Key
	clustering [][]byte
}

// scan reads a whole table page by page, or only one row if only is not nil. For every partition in a page, it passes
// that partition's rows to the callback, encoded as an update.
func (b *Builder) scan(
	ctx context.Context,
	level helenus.Consistency,
	id schema.TableID,
	only *primaryKey,
	each func([]byte, *page) error,
) error {
	read := func(command *row.Command, c replica.ReadOwner) { b.opts.Read(level, command, c) }
	p := newPage(nil)
	p.only = only
	size := 0
	for more := true; more; more = p.more && only == nil {
		next, after := p.next, p.after
		err := b.retry(ctx, func() error {
			// A read can fail after it has advanced the page, and the next attempt would then skip its rows.
			p.next, p.after = next, after
			return b.readPage(ctx, p, id, read)
		})
		if err != nil {
			return err
		}

		for _, update := range p.updates {
			size += len(update)
			if b.scanBytesMax > 0 && size > b.scanBytesMax {
				return errLarge
			}
			if err := each(update, p); err != nil {
				return err
			}
		}
	}
	return nil
}

// readPage replaces the rows of p with the next ones of a table, which it reads with the current schema.
func (b *Builder) readPage(
	ctx context.Context, p *page, id schema.TableID, read func(*row.Command, replica.ReadOwner),
) error {
	s := b.opts.Metadata.State()
	p.schema, p.epoch = s.Schema, s.Epoch
	t := p.schema.Table(id)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case t == nil:
		return errDropped
	}
	p.begin(t, b.opts.Now().Unix())
	read(&p.command, p)
	return <-p.done
}

// Limits of one page.
const (
	pageRows  = 1000
	pageBytes = 1 << 20
)

// page is a batch of rows: whole partitions, possibly followed by the first rows of another.
type page struct {
	schema  *schema.Schema // the schema that the page is read with
	epoch   meta.Epoch     // of that schema
	command row.Command
	next    row.Bound
	after   []byte // the last row read of the partition at next; nil: none
	done    chan error
	only    *primaryKey // if not nil, the page has at most this row

	updates [][]byte // one for each partition
	rows    int
	more    bool

	building *schema.Table              // the view; nil in a verification
	copies   map[string][]*matview.Copy // the large rows of a build, by partition key
}

// newPage returns an empty page at the start of a table.
func newPage(building *schema.Table) *page {
	return &page{next: row.Bound{Open: true}, done: make(chan error, 1), building: building}
}

func (p *page) begin(t *schema.Table, now int64) {
	p.command = row.Command{
		Table:  t,
		Now:    now,
		Start:  p.next,
		End:    row.Bound{Open: true},
		After:  p.after,
		Filter: row.Filter{Slices: row.AllRows()},
		Limits: row.Limits{Rows: pageRows},
	}
	if p.only != nil {
		_, clustering := row.AppendClustering(nil, t, p.only.clustering)
		p.command.Keys = []row.Key{p.only.partition}
		p.command.Filter.Slices = []row.Slice{row.RowSlice(t, clustering)}
	}
	if t.View == nil {
		f := &p.command.Filter
		if p.building != nil {
			f.PieceBytes = row.PieceBytes
		}
		f.Statics, f.Regulars = row.NoColumns(t)
		for _, v := range p.schema.ViewsOf(t) {
			matview.SelectColumns(f, t, v)
		}
	}
}

// Partitions implements replica.ReadOwner.
func (p *page) Partitions(ps row.Partitions) error {
	p.updates = nil
	p.rows = 0
	p.more = false
	p.copies = map[string][]*matview.Copy{}

	// A build keeps the tombstones within rows. A write with an older timestamp may still arrive, and an update of a
	// view that has the same key columns as its base table does not compare cells.
	if p.building == nil {
		ps = row.Visible(ps, &p.command, false, nil)
	}

	for size := 0; ; {
		part, err := ps.Next()
		if err != nil || part == nil {
			return err
		}

		rows := &limitedRows{Partition: part, page: p, left: pageRows - p.rows}
		update, err := row.AppendUpdate(nil, p.command.Table, rows)
		if err != nil {
			return err
		}
		p.updates = append(p.updates, update)
		p.rows += rows.given
		size += len(update)

		if rows.cut || size >= pageBytes {
			key := part.Key()
			// A table without clustering columns has one row per partition, and no clustering to resume after.
			inside := rows.cut && len(p.command.Table.Clustering) > 0
			p.more, p.after = true, nil
			p.next = row.Bound{
				Key:       row.Key{Prefix: key.Prefix, Bytes: append([]byte(nil), key.Bytes...)},
				HasKey:    true,
				Inclusive: inside,
			}
			if inside {
				p.after = rows.last
			}
			return nil
		}
	}
}

// ReadDone implements replica.ReadOwner.
func (p *page) ReadDone(err error) { p.done <- err }

// limitedRows limits a partition to its first rows, and hides its static row, range tombstones and large rows.
type limitedRows struct {
	row.Partition
	page              *page
	left, given, size int
	last              []byte
	cut               bool // the limit was reached, so there may be more rows
}

// StaticRow implements row.Partition.
func (r *limitedRows) StaticRow() *row.Row { return nil }

// Next implements row.Partition.
func (r *limitedRows) Next() (*row.Unfiltered, error) {
	for r.left > 0 && r.size < pageBytes {
		u, err := r.Partition.Next()
		if u == nil || err != nil {
			return nil, err
		}
		if u.Row == nil {
			continue
		}
		r.left--
		r.given++
		r.size += u.Row.Size()
		r.last = append(r.last[:0], u.Row.Clustering.Order...)
		if u.Row.Pieces == nil {
			return u, nil
		}
		if err := r.page.addCopy(r.Key(), u.Row); err != nil {
			return nil, err
		}
	}
	r.cut = true
	return nil, nil
}
