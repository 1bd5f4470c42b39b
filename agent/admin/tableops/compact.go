package tableops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus/agent/job"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/compact"
)

func (a *Admin) flush(ctx context.Context, r report.TablesRequest) (report.Empty, error) {
	tables, err := a.Tables(r)
	if err != nil {
		return report.Empty{}, err
	}
	ids := make([]schema.TableID, len(tables))
	for i, t := range tables {
		ids[i] = t.ID
	}
	return report.Empty{}, a.opts.Store.FlushTables(ctx, ids)
}

func (a *Admin) compact(ctx context.Context, r report.CompactRequest, p *job.Progress) error {
	return a.compactSelected(ctx, r, false, p)
}

func (a *Admin) purgeKeys(ctx context.Context, r report.CompactRequest, p *job.Progress) error {
	if len(r.Keys) == 0 {
		return report.Errorf(report.Invalid, "purging recent tombstones requires partition keys")
	}
	return a.compactSelected(ctx, r, true, p)
}

func (a *Admin) compactSelected(ctx context.Context, r report.CompactRequest, purge bool, p *job.Progress) error {
	tables, err := a.Tables(r.Of())
	if err == nil && len(r.Files) > 0 {
		tables, err = a.tablesOfFiles(tables, r.Files)
	}
	if err != nil {
		return err
	}

	selections := map[schema.TableID]store.Selection{}
	for _, t := range tables {
		selection, err := selectionOf(r, t, a.opts.Members.State().Partitioner)
		if err != nil {
			return report.Errorf(report.Invalid, "%s", err.Error())
		}
		selection.PurgeKeys = purge
		selections[t.ID] = selection
	}

	sizes := a.beginFiles(tables, p)
	err = job.Tables{Metadata: a.opts.Metadata}.Each(ctx, tables, func(t *schema.Table) error {
		if purge {
			a.opts.Log.Warn("purging tombstones without waiting for repair; deleted rows may return",
				"table", t.QualifiedName(), "partitions", len(r.Keys))
		}
		return a.compactTable(ctx, t.ID, selections[t.ID], sizes[t.ID], p)
	})
	if err != nil {
		return err
	}

	p.SetSummary(a.explainKept(tables))
	return nil
}

// selectionOf validates a request, and translates it for one table.
func selectionOf(r report.CompactRequest, t *schema.Table, by token.Partitioner) (sel store.Selection, err error) {
	ranged := r.StartToken+r.EndToken != ""
	keyed := len(r.Keys) > 0
	mixesFiles := len(r.Files) > 0 && (ranged || keyed)
	ambiguous := (ranged && keyed) || mixesFiles
	if ambiguous {
		return sel, errors.New("choose the SSTables by a token range, by partition keys or by files, not by several")
	}
	if keyed && len(r.Tables) == 0 {
		return sel, errors.New("compacting a partition requires a keyspace and a table")
	}
	sel.Files, sel.Split = r.Files, r.Split
	for _, text := range r.Keys {
		key, err := t.ParseKey(text)
		if err != nil {
			return sel, err
		}
		sel.Keys = append(sel.Keys, key)
	}
	if ranged {
		sel.Range, err = inclusiveRange(by, r.StartToken, r.EndToken)
	}
	return sel, err
}

// inclusiveRange returns a range that includes both tokens. An empty token means that end of the ring.
func inclusiveRange(by token.Partitioner, start, end string) (*token.Range, error) {
	var ends [2]token.Token
	for i, text := range [...]string{start, end} {
		var err error
		ends[i], err = by.Parse(text)
		if text == "" {
			ends[i] = token.Token{}
		} else if err != nil {
			return nil, fmt.Errorf("%s is not a token: %w", text, err)
		}
	}
	return &token.Range{Left: token.Token{Prefix: max(ends[0].Prefix, 1) - 1}, Right: ends[1]}, nil
}

// tablesOfFiles returns the tables that own at least one of the files. Each file must be an intact SSTable of one of
// the given tables.
func (a *Admin) tablesOfFiles(tables []*schema.Table, files []string) (out []*schema.Table, err error) {
	for _, corrupt := range a.opts.Store.CorruptFiles() {
		if slices.Contains(files, corrupt.Name) {
			return nil, report.Errorf(report.Invalid, "%s is corrupt; run ctl recover first", corrupt.Name)
		}
	}
	missing := slices.Clone(files)
	for _, t := range tables {
		live, _ := a.opts.Store.FilesOf(t.ID, nil) // a dropped table has none
		before := len(missing)
		missing = slices.DeleteFunc(missing, func(name string) bool { _, ok := live[name]; return ok })
		if len(missing) < before {
			out = append(out, t)
		}
	}
	if len(missing) > 0 {
		return nil, report.Errorf(report.NotFound, "%s is not the Data.db of a live SSTable; it may have been "+
			"compacted, and ctl datapaths prints the directories that the node uses", missing[0])
	}
	return out, nil
}

// collectGarbage rewrites each SSTable of some tables without the data that their other SSTables delete.
func (a *Admin) collectGarbage(ctx context.Context, r report.GarbageRequest, p *job.Progress) error {
	o := store.RewriteOptions{All: true, Garbage: compact.GarbageRows}
	if r.Cells {
		o.Garbage = compact.GarbageCells
	}
	if _, err := a.flush(ctx, r.Of()); err != nil {
		return err
	}
	err := a.eachTable(ctx, r.Of(), r.Jobs, p, func(t *schema.Table) error {
		return a.opts.Store.Rewrite(ctx, t.ID, o, p.Add)
	})
	if err != nil {
		return err
	}
	tables, err := a.Tables(r.Of())
	p.SetSummary(a.explainKept(tables))
	return err
}

// eachTable runs work on the selected tables, a number of them at a time, and continues after errors. It first sets
// the total of p to the size of their SSTables.
func (a *Admin) eachTable(
	ctx context.Context, r report.TablesRequest, jobs int, p *job.Progress, work func(*schema.Table) error,
) error {
	tables, err := a.Tables(r)
	if err != nil {
		return err
	}
	a.beginFiles(tables, p)
	return job.Tables{Metadata: a.opts.Metadata, AtOnce: a.tablesAtOnce(jobs), KeepGoing: true}.Each(ctx, tables, work)
}

// beginFiles sets the total of p to the size of the tables' SSTables, and returns that size for each table.
func (a *Admin) beginFiles(tables []*schema.Table, p *job.Progress) map[schema.TableID]int64 {
	sizes := map[schema.TableID]int64{}
	total := int64(0)
	for _, f := range a.opts.Store.TableStats() {
		sizes[f.Table.ID] = f.FileBytes
	}
	for _, t := range tables {
		total += sizes[t.ID]
	}
	p.Begin(total, "bytes")
	return sizes
}

// tablesAtOnce limits the concurrency that a request asks for.
func (a *Admin) tablesAtOnce(jobs int) int {
	return max(1, min(jobs, a.opts.Settings.Config().ConcurrentCompactors))
}

func (a *Admin) verify(ctx context.Context, r report.VerifyRequest, p *job.Progress) error {
	o := store.VerifyOptions{Quick: r.Quick, Rows: r.Rows, Version: r.Version, Unrepair: r.Unrepair}
	return a.eachTable(ctx, r.Of(), 1, p, func(t *schema.Table) error {
		err := a.opts.Store.Verify(ctx, t.ID, o, p.Add)
		if r.Quick {
			return err
		}
		return errors.Join(err, a.verifyOwnership(ctx, t))
	})
}

// compactionPollInterval is how often the progress of a major compaction is polled.
const compactionPollInterval = 200 * time.Millisecond

// compactTable runs a major compaction of one table, and reports its progress to p. The progress is scaled so that the
// whole compaction counts as the given size in bytes.
func (a *Admin) compactTable(
	ctx context.Context, id schema.TableID, sel store.Selection, size int64, p *job.Progress,
) error {
	ended := make(chan error, 1)
	go func() { ended <- a.opts.Store.CompactSelected(ctx, id, sel) }()
	ticker := time.NewTicker(compactionPollInterval)
	defer ticker.Stop()
	for reported := int64(0); ; {
		select {
		case err := <-ended:
			p.Add(size - reported)
			return err
		case <-ticker.C:
		}
		for _, c := range a.opts.Store.Compactor.Running() {
			if done := min(c.Done, size); c.Kind == store.Major && c.Table.ID == id && done > reported {
				p.Add(done - reported)
				reported = done
			}
		}
	}
}

// rewrite rewrites the SSTables of some tables with their current options.
func (a *Admin) rewrite(ctx context.Context, r report.RewriteRequest, p *job.Progress) error {
	o := store.RewriteOptions{All: r.All, CreatedBeforeMillis: r.CreatedBeforeMillis}
	return a.eachTable(ctx, r.Of(), r.Jobs, p, func(t *schema.Table) error {
		return a.opts.Store.Rewrite(ctx, t.ID, o, p.Add)
	})
}

// scrub reads every row of some tables and salvages the readable data of corrupt SSTables.
func (a *Admin) scrub(ctx context.Context, r report.ScrubRequest, p *job.Progress) error {
	o := store.ScrubOptions{NoSnapshot: r.NoSnapshot, NoValidate: r.NoValidate}
	var mu checked.Mutex // guards lines
	var lines []string
	return a.eachTable(ctx, r.Of(), r.Jobs, p, func(t *schema.Table) error {
		done, err := a.opts.Store.Scrub(ctx, t.ID, o, p.Add)
		if done.Corrupt > 0 {
			a.opts.Log.Warn("scrubbed a table", "table", t.QualifiedName(), "result", done.String())
			mu.Lock()
			defer mu.Unlock()
			lines = append(lines, t.QualifiedName()+": "+done.String())
			p.SetSummary(strings.Join(lines, "\n"))
		}
		return err
	})
}

func (a *Admin) thresholds(_ context.Context, r report.TablesRequest) (out report.CompactionThresholds, err error) {
	t, err := a.Table(r.Keyspace, strings.Join(r.Tables, ","))
	if err != nil {
		return out, err
	}
	out.Keyspace, out.Table = t.Keyspace, t.Name
	out.Min, out.Max, err = a.opts.Store.Compactor.Thresholds(t.ID)
	return out, err
}

func (a *Admin) setThresholds(_ context.Context, r report.CompactionThresholds) (report.Empty, error) {
	t, err := a.Table(r.Keyspace, r.Table)
	switch {
	case err != nil:
	case r.Min > r.Max:
		err = report.Errorf(report.Invalid, "Min threshold cannot be greater than max.")
	case r.Min < 2:
		err = report.Errorf(report.Invalid, "Min threshold must be at least 2; "+
			"to turn compaction off, use ctl disableautocompaction")
	default:
		a.opts.Store.Compactor.SetThresholds(t.ID, r.Min, r.Max)
	}
	return report.Empty{}, err
}

// clearCache empties one cache, or all. There is no counter cache; its name is accepted for nodetool's sake.
func (a *Admin) clearCache(_ context.Context, r report.CacheRequest) (report.Empty, error) {
	if r.Name == "page" {
		a.opts.Store.EvictPages(r.Keyspace)
		return report.Empty{}, nil
	}
	if r.Keyspace != "" {
		return report.Empty{}, report.Errorf(report.Invalid, "only the page cache can be invalidated by keyspace")
	}
	caches := map[string]store.CacheKind{"chunk": store.BlockCache, "key": store.KeyCache, "row": store.RowCache}
	if _, ok := caches[r.Name]; !ok && r.Name != "" && r.Name != "counter" {
		return report.Empty{}, report.Errorf(report.NotFound, "unknown cache %s: use chunk, key, row, counter or page",
			r.Name)
	}
	for name, kind := range caches {
		if r.Name == "" || r.Name == name {
			a.opts.Store.Caches.Clear(kind)
		}
	}
	return report.Empty{}, nil
}
