package chain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"helenus/internal/bucket"
	"helenus/internal/cql/schema"
	"helenus/store/commitlog"
)

// This file finds the objects that a lifecycle rule has moved to an archive storage class, such as Glacier, and the
// times whose restore would read them.

// ArchivedObjects describes the objects in an archive storage class that a restore could need. The zero value means
// that there are none.
type ArchivedObjects struct {
	unreadable
	// IsOngoing means that Affected reaches the end of a chain, so that later times will be affected too.
	IsOngoing bool
}

// unreadable describes objects that a restore cannot read.
type unreadable struct {
	// Affected spans the times at which a restore needs one of them, or must do without that replica.
	Affected Window
	Example  string // the name of one, or of its directory
}

// add notes that the restores to the times after one second and up to another need an object.
func (u *unreadable) add(name string, after, until int64) {
	switch {
	case after >= until:
	case u.Example == "":
		*u = unreadable{Affected: Window{after + 1, until}, Example: name}
	default:
		u.Affected = Window{min(u.Affected.From, after+1), max(u.Affected.To, until)}
	}
}

// Problem describes the objects to an operator. It returns "" if there are none.
func (a ArchivedObjects) Problem() string {
	if a.Example == "" {
		return ""
	}
	end := "to " + FormatTime(a.Affected.To)
	if a.IsOngoing {
		end = "on"
	}
	return fmt.Sprintf("objects in an archive storage class, such as %s, affect restores to times from %s %s; "+
		"exempt the backup from lifecycle rules and run ctl backup now, and retrieve the objects that remain with "+
		"aws s3api restore-object", a.Example, FormatTime(a.Affected.From), end)
}

// FindArchivedObjects looks for archived objects in the chains that Refresh has read.
func (c *Catalog) FindArchivedObjects(ctx context.Context) (all ArchivedObjects, _ error) {
	stored := make([]storedFiles, len(c.chains))
	errs := forChains(len(c.chains), func(i int) (err error) {
		stored[i], err = listFiles(ctx, c.bucket, c.chains[i].host)
		if len(stored[i].unprobed) == 0 {
			stored[i] = storedFiles{} // the listings of all chains can take gigabytes
		}
		return err
	})
	if err := cmp.Or(errs...); err != nil {
		return all, err
	}

	for i, one := range c.chains {
		found, err := c.findArchivedIn(ctx, one, stored[i])
		if err != nil {
			return all, err
		}
		if found.Example != "" {
			all.add(found.Example, found.Affected.From-1, found.Affected.To)
			all.IsOngoing = all.IsOngoing || found.IsOngoing
		}
	}
	return all, nil
}

// findArchivedIn is FindArchivedObjects for one chain. It sends no request if all storage classes are readable.
func (c *Catalog) findArchivedIn(ctx context.Context, one *chain, stored storedFiles) (out ArchivedObjects, _ error) {
	if err := stored.probe(ctx, slices.Sorted(maps.Keys(stored.unprobed))...); err != nil {
		return out, err
	}
	entries, err := one.archivedEntries(ctx, c.bucket)
	if err != nil || len(entries)+len(stored.archived) == 0 {
		return out, err
	}

	var chunks []entry
	for _, e := range entries {
		if e.kind == chunkEntry {
			chunks = append(chunks, e)
		} else {
			out.add(sequencePrefix(one.host)+e.name(), e.start, one.metadataLastsUntil(e))
		}
	}

	files, err := one.archivedFiles(ctx, c.bucket, stored)
	if err != nil {
		return out, err
	}
	dropped, err := c.dropTimes(ctx, one)
	if err != nil {
		return out, err
	}

	one.eachBaseInUse(dropped, func(r *run, b *Base, after, until int64) {
		if name, ok := files[baseID{b.Table, b.At}]; ok {
			out.add(name, after, until)
		}
		// The first chunk that ends after the base backup's position is needed from its own start on.
		i, _ := slices.BinarySearchFunc(chunks, b, func(e entry, b *Base) int {
			if e.number < r.first || (e.number <= r.last && e.end.Compare(b.From) <= 0) {
				return -1
			}
			return 1
		})
		if i < len(chunks) && chunks[i].number <= r.last {
			out.add(sequencePrefix(one.host)+chunks[i].name(), max(after, chunks[i].start), until)
		}
	})

	// The chain of a node that has left ends before the others, and no later time needs it.
	if r := one.lastRun(); r != nil && out.Affected.To >= r.seal {
		l, err := c.newestLayout(ctx)
		if err != nil {
			return out, err
		}
		out.IsOngoing = l.indexOf(one.host) >= 0
	}
	return out, nil
}

// baseID identifies a base backup in its chain.
type baseID struct {
	table schema.TableID
	at    commitlog.Position
}

// archivedFiles returns the name of an archived SSTable for each base backup that has one.
func (c *chain) archivedFiles(ctx context.Context, b bucket.Bucket, stored storedFiles) (map[baseID]string, error) {
	out := map[baseID]string{}
	if len(stored.archived) == 0 {
		return out, nil
	}
	again := newChain(c.host) // a chain does not remember its SSTables
	again.accept = func(base *Base) bool {
		if i := slices.IndexFunc(base.Files, func(f File) bool { return stored.archived[f.name()] }); i >= 0 {
			out[baseID{base.Table, base.At}] = stored.prefix + base.Files[i].name()
		}
		return false
	}
	return out, again.refresh(ctx, b, c.last)
}

// dropTimes returns the second in which each table of a chain was dropped or truncated, if it was.
func (c *Catalog) dropTimes(ctx context.Context, one *chain) (map[schema.TableID]int64, error) {
	out := map[schema.TableID]int64{}
	for _, s := range one.states {
		l, err := c.layout(ctx, s.content)
		if IsLost(err) {
			continue
		}
		if err != nil {
			return nil, err
		}

		exists := map[schema.TableID]bool{l.Paxos: true, l.Batches: true}
		for _, t := range l.Tables {
			exists[t.ID] = true
		}
		for table := range one.bases {
			if exists[table] {
				delete(out, table) // the earlier metadata was from before its creation
			} else {
				out[table] = cmp.Or(out[table], s.start)
			}
		}
	}
	return out, nil
}

// eachBaseInUse calls visit for the times, after one second and up to another, at which a restore uses a base backup
// and the log of a run. It can visit a base backup more than once. dropped is from dropTimes.
func (c *chain) eachBaseInUse(dropped map[schema.TableID]int64, visit func(r *run, b *Base, after, until int64)) {
	tables := slices.SortedFunc(maps.Keys(c.bases), func(a, b schema.TableID) int { return slices.Compare(a[:], b[:]) })
	for i := range c.runs {
		r := &c.runs[i]
		for _, table := range tables {
			end := r.seal
			if second, ok := dropped[table]; ok {
				end = min(end, second+1) // see Query.Time
			}

			changes := []int64{end}
			for _, b := range c.bases[table] {
				if r.continues(&b) && b.Second < end {
					changes = append(changes, b.Second)
				}
			}
			slices.Sort(changes)

			for n := 1; n < len(changes); n++ {
				for _, s := range (moment{chain: c, run: r, time: changes[n]}).coverage(table).Slices {
					visit(r, s.Base, changes[n-1], changes[n])
				}
			}
		}
	}
}

// metadataLastsUntil returns the last time whose restore can read a metadata or repairs entry.
func (c *chain) metadataLastsUntil(e entry) (second int64) {
	if i := slices.IndexFunc(c.states, func(s entry) bool { return s.number > e.number }); i >= 0 {
		return c.states[i].start
	}
	if r := c.lastRun(); r != nil {
		second = r.seal
	}
	return second
}

// archivedEntries returns the archived entries of a chain, in order. Refresh has read all manifests, so none is.
func (c *chain) archivedEntries(ctx context.Context, b bucket.Bucket) ([]entry, error) {
	if !c.mayHaveArchived {
		return nil, nil
	}
	var suspects []entry
	err := c.list(ctx, b, 0, c.last, func(e entry) error {
		if e.mayBeArchived && e.kind != manifestEntry {
			suspects = append(suspects, e)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return c.fromFirstArchived(ctx, b, suspects)
}

// fromFirstArchived returns the entries from the first archived one on. It does not probe the later ones, because a
// lifecycle rule archives thousands of chunks a day.
func (c *chain) fromFirstArchived(ctx context.Context, b bucket.Bucket, suspects []entry) ([]entry, error) {
	for done := 0; done < len(suspects); done += probesMax {
		var names []string
		for _, e := range suspects[done:min(done+probesMax, len(suspects))] {
			names = append(names, e.name())
		}
		archived, err := probeAll(ctx, b, sequencePrefix(c.host), names)
		if err != nil {
			return nil, err
		}
		if i := slices.Index(archived, true); i >= 0 {
			return suspects[done+i:], nil
		}
	}
	return nil, nil
}

// probe finds out which of some unprobed files are archived.
func (s storedFiles) probe(ctx context.Context, names ...string) error {
	archived, err := probeAll(ctx, s.bucket, s.prefix, names)
	if err != nil {
		return err
	}
	for i, name := range names {
		delete(s.unprobed, name)
		if archived[i] {
			s.archived[name] = true
		}
	}
	return nil
}

// probesMax is how many objects of a chain are probed at once.
const probesMax = 16

// probeAll reports for each object whether it is archived. One that has been pruned since the listing is not.
func probeAll(ctx context.Context, b bucket.Bucket, prefix string, names []string) ([]bool, error) {
	archived := make([]bool, len(names))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(probesMax)
	for i, name := range names {
		g.Go(func() error {
			err := b.Probe(ctx, prefix+name)
			archived[i] = errors.Is(err, bucket.ErrArchived)
			if IsLost(err) {
				return nil
			}
			return err
		})
	}
	return archived, g.Wait()
}
