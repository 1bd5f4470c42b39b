// Package load implements ctl load, which sends SSTables to their replicas.
//
// A Loader cuts each SSTable into pieces by token, and uploads them as excerpts to one node, which passes them on (see
// agent/load). It records the pieces that all their replicas have in a journal, so that a later run can skip
// them. Loading a piece twice does no harm, because its cells keep their timestamps. An SSTable in a format that nodes
// do not read is converted first, one piece at a time.
//
// A row and its tombstone may be in different SSTables, and a load may end after any piece. So a first pass sends only
// the tombstones and expired data of all SSTables, and the second sends the SSTables themselves.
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
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/budget"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/cache"
	"helenus/store/row"
	"helenus/store/snapshot"
	"helenus/store/sstable"
	"helenus/store/transfer"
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
	TempDir    string // for converted pieces; empty means the system's temporary directory
	Warnings   io.Writer
	Ranges     []token.Range // if not nil, only the partitions in these ranges are loaded
	Staged     bool          // load into the table's staged copy
	Version    string        // if set, the load fails unless the table still has this report.LoadPlan.Version

	sources       []source
	ends          []report.LoadEndRequest // to send after the last upload
	journal       *Journal
	limiter       *rate.Limiter
	sent, resumed atomic.Int64
	uploaded      atomic.Bool // the table may have a part of the load
}

// source is an SSTable to load, or several that are converted together.
type source struct {
	transfer.Batch
	plan        report.LoadPlan
	request     report.LoadRequest // without a body
	partitioner token.Partitioner
	bytes       int64  // the size of Data.db
	id          string // identifies it in the journal
	statistics  string // a digest of its Statistics.db files
	age         transfer.Age
	onlyDeadAt  int64 // see sstable.Converter.OnlyDeadAt
}

// table returns the names of the keyspace and the table that the source is loaded into.
func (s *source) table() [2]string { return [2]string{s.request.Keyspace, s.request.Table} }

// path names the source in messages.
func (s *source) path() string { return pathOf(s.Sources[0], sstable.Data) }

func pathOf(x transfer.Location, c sstable.Component) string {
	return filepath.Join(x.Dir, x.Descriptor.File(c))
}

// Progress says how far a load is. Its sizes count only the Data.db files.
type Progress struct {
	SSTables int   `json:"sstables"`
	Total    int64 `json:"total_bytes"`
	Sent     int64 `json:"sent_bytes"`
	Resumed  int64 `json:"resumed_bytes"` // loaded by an earlier run
}

// Incomplete reports, after Run has failed, whether the table may have a part of the load.
func (l *Loader) Incomplete() bool { return l.uploaded.Load() }

// Progress may be called while Run is running.
func (l *Loader) Progress() Progress {
	p := Progress{Sent: l.sent.Load(), Resumed: l.resumed.Load()}
	for i := range l.sources {
		p.SSTables += len(l.sources[i].Sources)
		p.Total += l.sources[i].bytes
	}
	return p
}

var tablePath = regexp.MustCompile(`([^/]+)/([^/]+?)(-[0-9a-f]{32})?(/snapshots/[^/]+|/backups)?$`)

// indexPath matches the subdirectory in which Cassandra keeps the SSTables of a secondary index.
var indexPath = regexp.MustCompile(`-[0-9a-f]{32}(/snapshots/[^/]+|/backups)?/\.\w+$`)

// tableOf returns the keyspace and table that a directory's path names.
func tableOf(dir string) (keyspace, table string) {
	if match := tablePath.FindStringSubmatch(dir); match != nil {
		return match[1], match[2]
	}
	return "", ""
}

// Prepare lists the SSTables in dirs, which must be absolute paths, and checks that they can be loaded into their
// tables.
func (l *Loader) Prepare(ctx context.Context, dirs []string) error {
	tableDirs := slices.DeleteFunc(slices.Clone(dirs), indexPath.MatchString)
	if err := snapshot.CheckComplete(l.FS, tableDirs); err != nil {
		return cli.Errorf("cannot load: %w", err)
	}

	var name []any
	recorded := map[report.LoadEndRequest]bool{} // the tables whose loads the cluster records
	for _, dir := range dirs {
		if indexPath.MatchString(dir) {
			fmt.Fprintf(l.Warnings, "ctl: warning: skipping %s, which holds a secondary index of Cassandra; Helenus "+
				"builds indexes from the table's SSTables\n", dir)
			continue
		}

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
			BringBackDeleted: l.BringBackDeleted, Staged: l.Staged}
		plan, err := operation.LoadPlan.Ask(ctx, l.Node,
			report.LoadPlanRequest{Keyspace: r.Keyspace, Table: r.Table, Staged: l.Staged})
		if report.KindOf(err) == report.NotFound {
			return cli.Errorf("cannot load %s: %w; create the table, or name it with --keyspace and --table", dir, err)
		}
		if err != nil {
			return err
		}

		r.Version, name = cmp.Or(l.Version, plan.Version), append(name, dir, plan.Version)
		if plan.Recorded {
			recorded[report.LoadEndRequest{Keyspace: r.Keyspace, Table: r.Table}] = true
		}
		for _, b := range transfer.Batches(l.FS, found) {
			if err := l.add(source{Batch: b, request: r, plan: plan}); err != nil {
				return cli.Errorf("cannot load %s: %w", dir, err)
			}
		}
	}

	if len(l.sources) == 0 {
		return cli.Errorf("found no SSTables; name the directories that contain the *-Data.db files")
	}

	// The same command gets the same load ID, so it completes the load that an interrupted run has left unfinished. The
	// paths alone are not enough: snapshots have the same paths on all nodes, so a successful load from one node would
	// end the failed load from another.
	journalID := Digest(name...)
	id := Digest(journalID, l.sources[0].statistics)
	for i := range l.sources {
		r := &l.sources[i].request
		end := report.LoadEndRequest{Keyspace: r.Keyspace, Table: r.Table}
		if !recorded[end] {
			continue
		}
		r.Load = id
		end.Load = id
		if !slices.Contains(l.ends, end) {
			l.ends = append(l.ends, end)
		}
	}

	var err error
	l.journal, err = OpenJournal(l.FS, l.JournalDir, journalID)
	if err != nil {
		fmt.Fprintf(l.Warnings, "ctl: warning: if this load is interrupted, it will start from the beginning: %v\n",
			err)
	}
	return nil
}

// announceMinTimestamps sets the MinTimestamp of each upload to the lowest timestamp in all SSTables of its table that
// are not loaded yet. Otherwise a repair between two uploads could release tombstones that the later one needs, and the
// load would be refused halfway.
func (l *Loader) announceMinTimestamps() {
	lowest := map[[2]string]int64{}
	for _, s := range l.sources {
		known, ok := lowest[s.table()]
		if !l.journal.Has(s.id) && (!ok || s.age.MinTimestamp < known) {
			lowest[s.table()] = s.age.MinTimestamp
		}
	}
	for i := range l.sources {
		s := &l.sources[i]
		s.request.MinTimestamp = lowest[s.table()]
	}
}

func (l *Loader) add(s source) (err error) {
	s.partitioner, err = token.ByName(s.plan.Partitioner)
	if err != nil {
		return err
	}
	s.age = transfer.NoAge()
	for _, x := range s.Sources {
		info, err := l.FS.Stat(pathOf(x, sstable.Data))
		if err != nil {
			return err
		}
		// The statistics distinguish an SSTable from another of the same name and size, without reading all of it.
		statistics, err := vfs.ReadFile(l.FS, pathOf(x, sstable.Statistics), 1<<30)
		if err != nil {
			return err
		}
		m, err := sstable.ReadMeta(l.FS, x.Dir, x.Descriptor)
		if err != nil {
			return fmt.Errorf("%s is corrupt: %w", x.Descriptor.File(sstable.Statistics), err)
		}
		s.age = s.age.With(transfer.AgeOf(m))
		s.bytes += info.Size
		s.statistics = Digest(s.statistics, string(statistics))
		s.id = Digest(s.id, pathOf(x, sstable.Data), info.Size, string(statistics), l.PieceBytes)
	}
	l.sources = append(l.sources, s)
	return nil
}

// Run uploads the SSTables, and stops at the first error. If it returns nil, all rows are durable on all replicas.
func (l *Loader) Run(ctx context.Context) error {
	l.limiter = rate.NewLimiter(rate.Inf, throttleBytes)
	if l.BytesPerSec > 0 {
		l.limiter.SetLimit(rate.Limit(l.BytesPerSec))
	}
	l.announceMinTimestamps()
	err := l.checkAge()
	// No row may be sent before all replicas have all tombstones. A failure would otherwise leave deleted rows visible.
	if err == nil {
		err = l.send(ctx, l.tombstones(time.Now().Unix()))
	}
	if err == nil {
		err = l.send(ctx, l.sources)
	}
	// After a failure the load stays unfinished, because the rest may have rows that the loaded tombstones delete.
	for i := 0; i < len(l.ends) && err == nil; i++ {
		_, err = operation.LoadEnd.Ask(ctx, l.Node, l.ends[i])
	}
	l.journal.Close(err == nil)
	return err
}

// checkAge refuses a load before it has changed anything, if the nodes would refuse one of its pieces.
func (l *Loader) checkAge() error {
	for _, s := range l.sources {
		if l.BringBackDeleted || l.journal.Has(s.id) {
			continue
		}
		if err := s.age.Check(s.plan.ImportableFrom, s.plan.ImportableUntil); err != nil {
			return cli.Errorf("cannot load %s: %w", s.path(), err)
		}
	}
	return nil
}

// tombstones returns sources for what is deleted or expired in l.sources at the Unix second now. It leaves out a
// table's only source, because its pieces consist of whole partitions.
func (l *Loader) tombstones(now int64) (out []source) {
	counts := map[[2]string]int{}
	for _, s := range l.sources {
		counts[s.table()]++
	}
	for _, s := range l.sources {
		if s.age.MinLocalTime == row.NoDeletionTime || counts[s.table()] == 1 {
			continue
		}
		s.Convert = true
		s.onlyDeadAt = now
		s.id = Digest(s.id, "tombstones")
		s.bytes = 0 // the progress counts each SSTable once
		out = append(out, s)
	}
	return out
}

// send uploads some sources. If it returns nil, all their replicas have them.
func (l *Loader) send(ctx context.Context, sources []source) (err error) {
	noCache := cache.New(budget.New("load", 0))
	defer noCache.Close()
	uploads, uploading := errgroup.WithContext(ctx)
	uploads.SetLimit(l.Parallel)
	for i := 0; i < len(sources) && err == nil && uploading.Err() == nil; i++ {
		if s := &sources[i]; l.journal.Has(s.id) {
			l.resumed.Add(s.bytes)
		} else if err = l.start(uploading, uploads, s, noCache); err != nil {
			err = cli.Errorf("cannot load %s: %w", s.path(), err)
		}
	}
	return cmp.Or(uploads.Wait(), err, ctx.Err())
}

// start opens an SSTable, which verifies it if Cassandra wrote it, and starts the uploads of its pieces.
func (l *Loader) start(ctx context.Context, uploads *errgroup.Group, s *source, c *cache.Cache) error {
	if s.Convert {
		return l.convert(ctx, uploads, s, c)
	}
	t, err := sstable.Open(sstable.OpenOptions{FS: l.FS, Dir: s.Sources[0].Dir, Descriptor: s.Sources[0].Descriptor,
		Partitioner: s.partitioner, Cache: c, ReadOnly: true,
		Limits: sstable.Limits{ValueBytes: sstable.ToolValueBytesMax}})
	if err != nil {
		return err
	}
	defer func() { _ = t.Unref() }() // the files were only read
	pieces, err := t.Split(l.PieceBytes)
	if err != nil {
		return err
	}
	var left atomic.Int64
	left.Store(int64(len(pieces)))
	for i := 0; i < len(pieces) && ctx.Err() == nil; i++ {
		t.Ref()
		// Each piece counts as an equal share of the SSTable.
		share := s.bytes*int64(i+1)/int64(len(pieces)) - s.bytes*int64(i)/int64(len(pieces))
		l.startPiece(ctx, uploads, s, piece{t, pieces[i], Digest(s.id, i), share}, &left)
	}
	return nil
}

// piece is the content of one upload.
type piece struct {
	table  *sstable.Table
	tokens token.Range
	id     string // identifies it in the journal
	share  int64  // how much of its source's size it accounts for in the progress
}

// startPiece starts the upload of a piece, unless an earlier run has loaded it, and then releases the piece's SSTable.
// left counts the pieces of the source that are not loaded yet.
func (l *Loader) startPiece(ctx context.Context, uploads *errgroup.Group, s *source, p piece, left *atomic.Int64) {
	uploads.Go(func() error {
		defer func() { _ = p.table.Unref() }() // at worst, a temporary file remains
		if l.journal.Has(p.id) {
			l.resumed.Add(p.share)
		} else if err := l.upload(ctx, s.request, p); err != nil {
			return fmt.Errorf("cannot load %s: %w", s.path(), err)
		} else {
			l.journal.Add(p.id)
		}
		if left.Add(-1) == 0 {
			l.journal.Add(s.id)
		}
		return nil
	})
}

// upload loads a piece, and gradually adds its share to the progress.
func (l *Loader) upload(ctx context.Context, r report.LoadRequest, p piece) error {
	ranges := []token.Range{p.tokens}
	if l.Ranges != nil {
		if ranges = token.Subtract(ranges, token.Complement(l.Ranges)); len(ranges) == 0 {
			return nil
		}
	}
	x, err := p.table.Excerpt(ranges)
	if err != nil || x == nil {
		return err
	}
	defer x.Close()
	var read, counted int64
	b := &body{r: bufio.NewReaderSize(io.NewSectionReader(x, 0, x.Size()), int(min(x.Size(), 1<<20)))}
	b.after = func(n int) error {
		l.uploaded.Store(true)
		read += int64(n)
		before := counted
		counted = int64(float64(read) / float64(x.Size()) * float64(p.share))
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
