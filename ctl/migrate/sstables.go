package migrate

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/ctl/cli"
	"helenus/ctl/load"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/sstable"
)

// batch is the unit that is copied, loaded and recorded in the journal. It is one SSTable of a node's snapshot, or all
// the SSTables that must be converted together.
type batch struct {
	host     string
	sstables []remote
	owned    []token.Range // the node's ranges; other rows are left over from before a ring change
	id       string        // identifies it in the journal, also across snapshots
}

// remote is an SSTable on a node.
type remote struct {
	dir, prefix string           // see byPrefix
	files       map[string]int64 // the size of each component
}

func (b *batch) bytes() (total int64) {
	for _, s := range b.sstables {
		for _, size := range s.files {
			total += size
		}
	}
	return total
}

const (
	manifestName = "manifest.json"
	dataSuffix   = "Data.db"
	statsSuffix  = "Statistics.db"
	// smallFileBytesMax limits a manifest, a table of contents or a digest.
	smallFileBytesMax = 64 << 20
)

// directories returns the paths at which a node may keep a table's SSTables.
func (s *survey) directories(member report.Member, t *table) (dirs []string) {
	for _, dir := range s.stats[member.HostID][t.name].DataDirectories {
		// Cassandra 3 reports only a pattern. The directory has no ID in its name if the table is older than 2.1.
		if prefix, ok := strings.CutSuffix(dir, "-*"); ok {
			dirs = append(dirs, fmt.Sprintf("%s-%x", prefix, t.id()))
			dir = prefix
		}
		dirs = append(dirs, dir)
	}
	return dirs
}

// listSnapshot returns the SSTables in a node's snapshot of a table, and fails if any of their files is missing.
func (l *loader) listSnapshot(ctx context.Context, member report.Member, t *table) (out []*batch, err error) {
	tag := l.of(t).Snapshot.Name
	dirs := l.directories(member, t)
	if len(dirs) == 0 {
		return nil, fmt.Errorf("the node does not report the directories of %s", t)
	}

	var manifests int
	var listed, missing, searched []string
	found := map[string]bool{}
	for _, dir := range dirs {
		dir = path.Join(dir, "snapshots", tag)
		searched = append(searched, dir)
		sizes, small, err := l.listDir(ctx, member.Address, dir)
		if err != nil {
			return nil, fmt.Errorf("cannot read %s: %w", dir, err)
		}

		if text, ok := small[manifestName]; ok {
			var manifest struct{ Files []string }
			if err := json.Unmarshal([]byte(text), &manifest); err != nil {
				return nil, fmt.Errorf("cannot parse %s/%s: %w", dir, manifestName, err)
			}
			manifests = manifests + 1
			listed = append(listed, manifest.Files...)
		}

		for prefix, files := range byPrefix(sizes) {
			for _, component := range strings.Fields(small[prefix+"TOC.txt"] + " " + statsSuffix + " " + dataSuffix) {
				// The files of a storage-attached index are not needed, and a TOC may list some that were removed.
				if _, ok := files[prefix+component]; !ok && !strings.ContainsAny(component, "+_") {
					missing = append(missing, prefix+component)
				}
			}

			name, owned := prefix+dataSuffix, l.ring.owned[t.keyspace][member.HostID]
			// Cassandra can reuse a name after a restart, so the identity includes the size and the checksum.
			id := load.Digest(member.HostID, name, files[name], small[prefix+"Digest.crc32"], owned)
			out = append(out, &batch{member.Address, []remote{{dir, prefix, files}}, owned, id})
			found[name] = true
		}
	}

	// Every SSTable in the manifests must be present.
	for _, name := range listed { // files in a subdirectory belong to a secondary index
		if !strings.Contains(name, "/") && !found[name] {
			missing = append(missing, name)
		}
	}
	if manifests == 0 {
		missing = append(missing, manifestName)
	}

	if len(missing) > 0 {
		return nil, cli.Errorf("the snapshot of %s is incomplete: %s is missing in %s. If you copy the snapshots for "+
			"--snapshot-dir, finish the copy and run the command again; otherwise add --restart", t,
			slices.Min(missing), strings.Join(searched, ", "))
	}

	slices.SortFunc(out, func(a, b *batch) int { return cmp.Compare(a.sstables[0].prefix, b.sstables[0].prefix) })
	if slices.ContainsFunc(t.others, func(c column) bool { return c.typ == "counter" }) {
		return l.joinLegacyCounters(ctx, member, out)
	}
	return out, nil
}

// joinLegacyCounters makes one batch of a node's SSTables that have counter shards from before Cassandra 2.1. Loading
// them one by one would lose increments; see sstable.ConvertTogether.
func (l *loader) joinLegacyCounters(ctx context.Context, member report.Member, in []*batch) (out []*batch, err error) {
	statistics := map[string]map[string]int64{} // by directory
	for _, b := range in {
		s := b.sstables[0]
		if statistics[s.dir] == nil {
			statistics[s.dir] = map[string]int64{}
		}
		statistics[s.dir][s.prefix+statsSuffix] = s.files[s.prefix+statsSuffix]
	}

	local := path.Join(l.downloads(), load.Digest(member.HostID)) // the source chooses its host IDs
	defer func() { err = cmp.Or(err, vfs.RemoveAll(l.FS, local)) }()
	for dir, files := range statistics {
		if err := l.download(ctx, member.Address, dir, files, local); err != nil {
			return nil, fmt.Errorf("cannot read %s: %w", dir, err)
		}
	}

	var joined *batch
	for _, b := range in {
		d, _, ok := sstable.ParseFile(b.sstables[0].prefix + dataSuffix)
		switch {
		case !ok || sstable.ConversionOf(l.FS, local, d) != sstable.ConvertTogether:
			out = append(out, b)
		case joined == nil:
			joined = b
			out = append(out, b)
		default:
			joined.sstables, joined.id = append(joined.sstables, b.sstables...), load.Digest(joined.id, b.id)
		}
	}
	return out, nil
}

// listDir returns the sizes of all files in a directory, and the content of the manifest, TOC and digest files.
func (l *loader) listDir(ctx context.Context, host, dir string) (map[string]int64, map[string]string, error) {
	sizes, err := l.Files.List(ctx, host, dir)
	if err != nil {
		return nil, nil, err
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(sizes)), func(name string) bool {
		return name != manifestName && !strings.HasSuffix(name, "-TOC.txt") && !strings.HasSuffix(name, "-Digest.crc32")
	})
	small := map[string]string{}
	return sizes, small, l.Files.Read(ctx, host, dir, names, func(name string, r io.Reader) error {
		text, err := io.ReadAll(io.LimitReader(r, smallFileBytesMax))
		small[name] = string(text)
		return err
	})
}

// byPrefix groups the components of SSTables by what precedes the component's name, such as "nb-1-big-". It does not
// parse the prefix, so that an SSTable of an unknown format fails to load instead of being overlooked.
func byPrefix(sizes map[string]int64) map[string]map[string]int64 {
	out := map[string]map[string]int64{}
	for name, size := range sizes {
		prefix := name[:strings.LastIndex(name, "-")+1]
		if prefix == "" || strings.ContainsAny(name[len(prefix):], "+_") || strings.Contains(name, "-SAI+") ||
			strings.Contains(name, "-SI_") {
			continue // not an SSTable's, or an index's
		}
		if out[prefix] == nil {
			out[prefix] = map[string]int64{}
		}
		out[prefix][name] = size
	}
	return out
}

// transfer loads the SSTables of a table's snapshot that the journal does not list.
func (l *loader) transfer(ctx context.Context, t *table) (snapshotBytes int64, err error) {
	known := l.of(t)
	byNode := make([][]*batch, len(l.ring.local))
	if err := forEach("source", l.ring.local, func(i int, member report.Member) (err error) {
		if len(l.ring.owned[t.keyspace][member.HostID]) > 0 {
			byNode[i], err = l.listSnapshot(ctx, member, t)
		}
		return err
	}); err != nil {
		return 0, err
	}

	journal, err := l.journal(known)
	if err != nil {
		return 0, err
	}
	defer journal.Close(false)

	var todo []*batch
	var total int64
	count := 0
	for _, b := range interleave(byNode) {
		snapshotBytes += b.bytes()
		if !journal.Has(b.id) {
			todo = append(todo, b)
			total += b.bytes()
			count += len(b.sstables)
		}
	}

	known.Partial = true
	if err := l.state.save(); err != nil {
		return 0, err
	}

	earlier := ""
	if total < snapshotBytes {
		earlier = fmt.Sprintf("; another %s were loaded earlier", bytesize.Format(snapshotBytes-total))
	}

	if l.receivers == nil {
		if err := l.findReceivers(ctx); err != nil {
			return 0, err
		}
	}

	l.logf("Loading %s: %s in %d SSTable(s)%s.", t, bytesize.Format(total), count, earlier)
	began := time.Now()
	var done atomic.Int64
	defer watch(ctx, func() {
		l.logf("Loading %s: %s of %s done.", t, bytesize.Format(done.Load()), bytesize.Format(total))
	})()

	g, loading := errgroup.WithContext(ctx)
	g.SetLimit(l.Parallel)
	for i := 0; i < len(todo) && loading.Err() == nil; i++ {
		b := todo[i]
		to := l.assign(b)
		g.Go(func() error {
			if err := l.loadBatch(loading, known, b, to); err != nil {
				return fmt.Errorf("cannot load %s:%s: %w", b.host,
					path.Join(b.sstables[0].dir, b.sstables[0].prefix+dataSuffix), err)
			}
			journal.Add(b.id)
			done.Add(b.bytes())
			return nil
		})
	}

	err = g.Wait()
	l.result.SSTables += count
	l.result.Bytes += total
	l.busy += time.Since(began)
	return snapshotBytes, cmp.Or(ctx.Err(), err)
}

// journal opens the list of the SSTables that are in a table, or in its staged copy if it needs a pause.
func (l *loader) journal(t *tableState) (*load.Journal, error) {
	return load.OpenJournal(l.FS, l.StateDir, load.Digest(cmp.Or(t.StagedVersion, t.Version)))
}

// interleave merges lists by taking one element of each in turn, which spreads the reads over the nodes.
func interleave(lists [][]*batch) (out []*batch) {
	for i, before := 0, -1; len(out) > before; i++ {
		before = len(out)
		for _, list := range lists {
			if i < len(list) {
				out = append(out, list[i])
			}
		}
	}
	return out
}

func (l *loader) downloads() string { return path.Join(l.StateDir, "downloads") }

// download copies files with known sizes from a directory of a node to one on this machine.
func (l *loader) download(ctx context.Context, host, dir string, files map[string]int64, to string) error {
	if err := l.FS.MkdirAll(to); err != nil {
		return err
	}
	return l.Files.Read(ctx, host, dir, slices.Sorted(maps.Keys(files)), func(name string, r io.Reader) error {
		f, err := l.FS.Create(path.Join(to, name))
		if err != nil {
			return err
		}
		n, err := io.CopyBuffer(f, io.LimitReader(r, files[name]+1), make([]byte, max(min(files[name], 1<<20), 1)))
		if err == nil && n != files[name] {
			err = fmt.Errorf("%s has changed its size from %d to %d bytes", name, files[name], n)
		}
		return cmp.Or(err, f.Close())
	})
}

// loadBatch copies a batch to this machine, sends its owned ranges to their replicas by way of one node, and removes
// the copy.
func (l *loader) loadBatch(ctx context.Context, t *tableState, b *batch, to operation.Node) (err error) {
	dir := path.Join(l.downloads(), b.id)
	defer func() { err = cmp.Or(err, vfs.RemoveAll(l.FS, dir)) }()
	for _, s := range b.sstables {
		if err := l.download(ctx, b.host, s.dir, s.files, dir); err != nil {
			return err
		}
	}
	version := cmp.Or(t.StagedVersion, t.Version)
	staged := t.StagedVersion != ""
	// The table was created or emptied through Target.Node, and another node may not have applied that yet.
	request := report.LoadPlanRequest{Keyspace: t.Keyspace, Table: t.Table, Staged: staged}
	if plan, err := operation.LoadPlan.Ask(ctx, to, request); err != nil || plan.Version != version {
		to = l.Target.Node
	}
	one := &load.Loader{Node: to, FS: l.FS, Keyspace: t.Keyspace, Table: t.Table, Parallel: 1,
		BytesPerSec: l.BytesPerSec / int64(l.Parallel), PieceBytes: load.DefaultPieceBytes, JournalDir: dir,
		TempDir: dir, Warnings: l.Progress, Ranges: b.owned, Staged: staged, Version: version}
	// The age check would refuse a table that repairs have covered during a long migration. That table was empty when it
	// was marked as loading, and has purged nothing since.
	one.BringBackDeleted = true
	if err := one.Prepare(ctx, []string{dir}); err != nil {
		return err
	}
	return one.Run(ctx)
}
