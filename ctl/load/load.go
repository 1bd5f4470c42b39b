// Package load implements ctl load, which sends SSTables to their replicas.
//
// A Loader cuts each SSTable into pieces by token, and uploads them as excerpts to one node, which passes them on (see
// agent/storage). It records the pieces that all their replicas have in a journal, so that a later run can skip them.
// Loading a piece twice does no harm, because its cells keep their timestamps.
package load

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"helenus/ctl/cli"
	"helenus/internal/budget"
	"helenus/internal/operation"
	"helenus/internal/report"
	"helenus/internal/token"
	"helenus/store/cache"
	"helenus/store/sstable"
	"helenus/store/transfer"
	"helenus/store/vfs"
)

// Loader performs one load. Set its exported fields, then call Prepare and Run. It never writes to the directories that
// it loads.
type Loader struct {
	Node             operation.Node
	FS               vfs.FS
	Keyspace, Table  string // if empty, they are taken from the path of each directory
	BringBackDeleted bool
	BytesPerSec      int64 // 0 means no limit
	Parallel         int
	// PieceBytes is the uncompressed size of an upload. It bounds the disk space that the node needs, and the work that
	// an interruption wastes.
	PieceBytes int64
	JournalDir string // if it is empty or unusable, the load cannot be resumed
	Warnings   io.Writer

	sources       []source
	journal       *journal
	limiter       *rate.Limiter
	sent, resumed atomic.Int64
}

// source is an SSTable to load.
type source struct {
	transfer.Location
	request     report.LoadRequest // without a body
	partitioner token.Partitioner
	bytes       int64  // the size of Data.db
	id          string // identifies it in the journal
}

func (s *source) path(c sstable.Component) string { return filepath.Join(s.Dir, s.Descriptor.File(c)) }

// Progress says how far a load is. Its sizes are those of the Data.db files.
type Progress struct {
	SSTables int   `json:"sstables"`
	Total    int64 `json:"total_bytes"`
	Sent     int64 `json:"sent_bytes"`
	Resumed  int64 `json:"resumed_bytes"` // loaded by an earlier run
}

// Progress may be called while Run is running.
func (l *Loader) Progress() Progress {
	p := Progress{SSTables: len(l.sources), Sent: l.sent.Load(), Resumed: l.resumed.Load()}
	for i := range l.sources {
		p.Total += l.sources[i].bytes
	}
	return p
}

var tablePath = regexp.MustCompile(`([^/]+)/([^/]+?)(-[0-9a-f]{32})?(/snapshots/[^/]+|/backups)?$`)

// tableOf returns the keyspace and table that a directory's path names.
func tableOf(dir string) (keyspace, table string) {
	if match := tablePath.FindStringSubmatch(dir); match != nil {
		return match[1], match[2]
	}
	return "", ""
}

// Prepare lists the SSTables in some directories, given by their absolute paths, and checks that their tables can be
// loaded into.
func (l *Loader) Prepare(ctx context.Context, dirs []string) error {
	var name []any
	for _, dir := range dirs {
		found, err := transfer.List(l.FS, dir)
		if err != nil {
			return cli.Errorf("cannot load %s: %w", dir, err)
		}
		if len(found) == 0 {
			// A snapshot of an empty table has no SSTables, and a wildcard may well match one.
			fmt.Fprintf(l.Warnings, "ctl: warning: %s has no SSTables\n", dir)
			continue
		}
		keyspace, table := tableOf(dir)
		r := report.LoadRequest{Keyspace: cmp.Or(l.Keyspace, keyspace), Table: cmp.Or(l.Table, table),
			BringBackDeleted: l.BringBackDeleted}
		plan, err := operation.LoadPlan.Ask(ctx, l.Node, report.LoadPlanRequest{Keyspace: r.Keyspace, Table: r.Table})
		if report.KindOf(err) == report.NotFound {
			return cli.Errorf("cannot load %s: %w; create the table, or name it with --keyspace and --table", dir, err)
		}
		if err != nil {
			return err
		}
		r.Version, name = plan.Version, append(name, dir, plan.Version)
		for _, at := range found {
			if err := l.add(source{Location: at, request: r}, plan.Partitioner); err != nil {
				return cli.Errorf("cannot load %s: %w", dir, err)
			}
		}
	}
	if len(l.sources) == 0 {
		return cli.Errorf("found no SSTables; name the directories that contain the *-Data.db files")
	}
	var err error
	if l.journal, err = openJournal(l.FS, l.JournalDir, digest(name...)); err != nil {
		fmt.Fprintf(l.Warnings, "ctl: warning: if this load is interrupted, it will start from the beginning: %v\n",
			err)
	}
	return nil
}

func (l *Loader) add(s source, partitioner string) (err error) {
	if s.partitioner, err = token.ByName(partitioner); err != nil {
		return err
	}
	info, err := l.FS.Stat(s.path(sstable.Data))
	if err != nil {
		return err
	}
	// The statistics distinguish an SSTable from another of the same name and size, without reading all of it.
	statistics, err := vfs.ReadFile(l.FS, s.path(sstable.Statistics), 1<<30)
	s.bytes, s.id = info.Size, digest(s.path(sstable.Data), info.Size, string(statistics), l.PieceBytes)
	l.sources = append(l.sources, s)
	return err
}

// Run uploads the SSTables, and stops at the first error. If it returns nil, all rows are durable on all replicas.
func (l *Loader) Run(ctx context.Context) error {
	if l.limiter = rate.NewLimiter(rate.Inf, throttleBytes); l.BytesPerSec > 0 {
		l.limiter.SetLimit(rate.Limit(l.BytesPerSec))
	}
	noCache := cache.New(budget.New("load", 0))
	defer noCache.Close()
	uploads, uploading := errgroup.WithContext(ctx)
	uploads.SetLimit(l.Parallel)
	var err error
	for i := 0; i < len(l.sources) && err == nil && uploading.Err() == nil; i++ {
		if s := &l.sources[i]; l.journal.has(s.id) {
			l.resumed.Add(s.bytes)
		} else if err = l.start(uploading, uploads, s, noCache); err != nil {
			err = cli.Errorf("cannot load %s: %w", s.path(sstable.Data), err)
		}
	}
	err = cmp.Or(uploads.Wait(), err, ctx.Err())
	l.journal.close(err == nil)
	return err
}

// start opens an SSTable, which verifies it if Cassandra wrote it, and starts the uploads of its pieces.
func (l *Loader) start(ctx context.Context, uploads *errgroup.Group, s *source, c *cache.Cache) error {
	t, err := sstable.Open(sstable.OpenOptions{FS: l.FS, Dir: s.Dir, Descriptor: s.Descriptor,
		Partitioner: s.partitioner, Cache: c, ReadOnly: true})
	if err != nil {
		return err
	}
	release := func() { _ = t.Unref() } // the files were only read
	defer release()
	pieces, err := t.Split(l.PieceBytes)
	if err != nil {
		return err
	}
	var left atomic.Int64
	left.Store(int64(len(pieces)))
	for i := 0; i < len(pieces) && ctx.Err() == nil; i++ {
		t.Ref()
		uploads.Go(func() error {
			defer release()
			// Each piece counts as an equal share of the SSTable.
			share := s.bytes*int64(i+1)/int64(len(pieces)) - s.bytes*int64(i)/int64(len(pieces))
			if id := digest(s.id, i); l.journal.has(id) {
				l.resumed.Add(share)
			} else if err := l.upload(ctx, s.request, t, pieces[i], share); err != nil {
				return fmt.Errorf("cannot load %s: %w", s.path(sstable.Data), err)
			} else {
				l.journal.add(id)
			}
			if left.Add(-1) == 0 {
				l.journal.add(s.id)
			}
			return nil
		})
	}
	return nil
}

// upload loads one piece of an SSTable, and gradually adds share to the progress.
func (l *Loader) upload(
	ctx context.Context, r report.LoadRequest, t *sstable.Table, piece token.Range, share int64,
) error {
	x, err := t.Excerpt([]token.Range{piece})
	if err != nil || x == nil {
		return err
	}
	defer x.Close()
	var read, counted int64
	b := &body{r: bufio.NewReaderSize(io.NewSectionReader(x, 0, x.Size()), int(min(x.Size(), 1<<20)))}
	b.after = func(n int) error {
		read += int64(n)
		before := counted
		counted = int64(float64(read) / float64(x.Size()) * float64(share))
		l.sent.Add(counted - before)
		return l.limiter.WaitN(ctx, n)
	}
	r.Body, r.Bytes = b, x.Size()
	_, err = operation.Load.Ask(ctx, l.Node, r)
	// The HTTP client would report a failure of the local disk as one of the connection.
	return cmp.Or(b.finish(), err)
}

// throttleBytes is the most that is sent at once.
const throttleBytes = 64 << 10

// body is the body of an upload. The HTTP client may still read it after the request has failed.
type body struct {
	after func(n int) error // called after each read

	mu  sync.Mutex
	r   io.Reader // nil after finish
	err error     // the failure of r
}

// Read implements io.Reader.
func (b *body) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.r == nil {
		return 0, io.ErrClosedPipe
	}
	n, err := b.r.Read(p[:min(len(p), throttleBytes)])
	if err != nil && !errors.Is(err, io.EOF) {
		b.err = err
	}
	return n, cmp.Or(b.after(n), err)
}

// finish makes all further reads fail, and returns the error of an earlier one.
func (b *body) finish() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.r = nil
	return b.err
}
