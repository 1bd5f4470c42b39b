package chain

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/bucket"
	"helenus/internal/codec"
	"helenus/internal/meta"
)

// History is one line of a cluster's life, like a timeline in PostgreSQL. A cluster that was rolled back or cloned
// cannot continue the history of its original, and starts another. Each history has its own chains and holds under its
// own prefix, and shares no object with another. A Catalog reads one history.
type History struct {
	Number int `cbor:"-"`
	// Began is the Unix second from which the cluster has run apart from the history that it has left. It is 0 for the
	// first history.
	Began int64
}

// FirstHistory is the number of the history that a backup starts with. It has no marker and no prefix.
// Wherever a number is stored, 0 stands for it.
const FirstHistory = 1

// historiesMax limits the number of histories in one backup.
const historiesMax = 1000

func historyPrefix(number int) string { return historiesPrefix + strconv.Itoa(number) + "/" }

// In returns a Catalog of another history of the same backup. Call Refresh to read its chains.
func (c *Catalog) In(number int) *Catalog {
	other := &Catalog{Cluster: c.Cluster, History: max(number, FirstHistory), root: c.root, bucket: c.root,
		layouts: map[meta.Epoch]*layout{}}
	if number > FirstHistory {
		other.bucket = subtree{c.root, historyPrefix(number)}
	}
	return other
}

// Histories lists the histories of the backup, oldest first. It includes histories that are empty or have been deleted.
func (c *Catalog) Histories(ctx context.Context) ([]History, error) {
	names, err := c.root.Dirs(ctx, historiesPrefix)
	if err != nil {
		return nil, err
	}
	out := []History{{Number: FirstHistory}}
	for _, name := range names {
		n, _ := strconv.Atoi(name)
		if n <= FirstHistory || n > historiesMax || name != strconv.Itoa(n) {
			continue
		}
		// Without its marker a history seems to have begun at time 0, which only makes more times ambiguous.
		var h History
		err := read(ctx, c.root, historyPrefix(n)+historyMarkerName,
			func(r io.Reader) error { return decodeAll(r, &h) })
		if err != nil && !IsLost(err) {
			return nil, err
		}
		h.Number = n
		out = append(out, h)
	}
	slices.SortFunc(out, func(a, b History) int { return cmp.Compare(a.Number, b.Number) })
	return out, nil
}

// NewHistory creates an empty history, and returns its number.
func (c *Catalog) NewHistory(ctx context.Context, began int64) (int, error) {
	all, err := c.Histories(ctx)
	if err != nil {
		return 0, err
	}
	marker := pack(nil, codec.Append(nil, History{Began: began}))
	for n := all[len(all)-1].Number + 1; n <= historiesMax; n++ {
		err := c.root.Put(ctx, historyPrefix(n)+historyMarkerName, bytes.NewReader(marker))
		if !errors.Is(err, bucket.ErrExists) {
			return n, err
		}
	}
	return 0, fmt.Errorf("the backup has reached the limit of %d histories; choose another URL", historiesMax)
}

// Archived returns the newest time that any node has archived, or 0.
func (c *Catalog) Archived() int64 {
	if all := c.boundaries(); len(all) > 0 {
		return all[len(all)-1]
	}
	return 0
}

// IsEmpty reports whether the history has no chain. It does not need Refresh.
func (c *Catalog) IsEmpty(ctx context.Context) (bool, error) {
	return c.isEmpty(ctx, nodesPrefix)
}

func (c *Catalog) isEmpty(ctx context.Context, prefix string) (bool, error) {
	errFound := errors.New("found")
	err := c.bucket.List(ctx, prefix, "", func(bucket.Object) error { return errFound })
	if errors.Is(err, errFound) {
		return false, nil
	}
	return true, err
}

// CheckMembers returns ErrDiverged if the history has gone on without any member of s. Claims cannot show that if the
// bucket has lost them. It does not need Refresh.
func (c *Catalog) CheckMembers(ctx context.Context, s *meta.State) error {
	for _, n := range s.Nodes {
		if empty, err := c.isEmpty(ctx, sequencePrefix(n.HostID)); err != nil || !empty {
			return err
		}
	}
	if err := c.Refresh(ctx); err != nil {
		return err
	}
	l, err := c.newestLayout(ctx)
	if err != nil {
		return err
	}

	isMember := func(n layoutNode) bool { return s.Node(n.Host) != nil }
	if len(l.Nodes) > 0 && !slices.ContainsFunc(l.Nodes, isMember) {
		return ErrDiverged
	}
	return nil
}

// DeleteHistory deletes the chains that Refresh has found. The marker stays, so that the number is not used again.
func (c *Catalog) DeleteHistory(ctx context.Context) (sum Pruned, _ error) {
	for _, host := range c.Hosts() {
		pruned, err := c.PruneStopped(ctx, host, wholeHistory, false, func() bool { return false })
		sum.Objects, sum.Bytes = sum.Objects+pruned.Objects, sum.Bytes+pruned.Bytes
		if err != nil {
			return sum, err
		}
	}
	return sum, nil
}

// Viewer says how the cluster that reads a backup is related to it. It is zero if the backup is not the cluster's own.
type Viewer struct {
	History int // the cluster's history
	// Diverged is the Unix second from which the cluster has run apart from that history, or 0 if it has not.
	Diverged int64
}

// HistoryWindows is a history with the times that it can restore.
type HistoryWindows struct {
	History
	Catalog *Catalog // refreshed
	Windows []Window

	lagMax int64 // see Settings
}

// ReadHistories reads all histories that are not empty, and the viewer's. It computes their windows for q.
func (c *Catalog) ReadHistories(ctx context.Context, q Query, v Viewer) (out []HistoryWindows, _ error) {
	all, err := c.Histories(ctx)
	if err != nil {
		return nil, err
	}
	for _, h := range all {
		one := HistoryWindows{History: h, Catalog: c.In(h.Number)}
		if err := one.Catalog.Refresh(ctx); err != nil {
			return nil, err
		}
		one.Windows, err = one.Catalog.Windows(ctx, q)
		if err != nil {
			return nil, err
		}
		l, err := one.Catalog.newestLayout(ctx)
		if err != nil {
			return nil, err
		}
		one.lagMax = l.Settings.LagMax
		if one.Catalog.Archived() != 0 || h.Number == v.History {
			out = append(out, one)
		}
	}
	return out, nil
}

// ChooseHistory returns the refreshed Catalog from which to restore q. It chooses the history with the given number or,
// if number is 0, the only history that q can mean. It fails with an *AmbiguousError if there are several.
func (c *Catalog) ChooseHistory(ctx context.Context, number int, q Query, v Viewer) (*Catalog, error) {
	all, err := c.Histories(ctx)
	if err != nil {
		return nil, err
	}
	if number != 0 && !slices.ContainsFunc(all, func(h History) bool { return h.Number == number }) {
		return nil, fmt.Errorf("the backup has no history %d; ctl backup list shows its histories", number)
	}
	if number == 0 && (len(all) > 1 || v.Diverged != 0) {
		histories, err := c.ReadHistories(ctx, q, v)
		if err != nil {
			return nil, err
		} else if len(histories) > 0 {
			return chooseAmong(histories, q.Time, v)
		}
	}
	c = c.In(number)
	return c, c.Refresh(ctx)
}

// chooseAmong chooses the history that was the only one at a time. Each has a latest time, which 0 stands for. A history
// counts even if it cannot restore that time, because the caller may still have meant it.
func chooseAmong(histories []HistoryWindows, time int64, v Viewer) (*Catalog, error) {
	var candidates []HistoryWindows
	restorable := false
	fallback := histories[len(histories)-1].Catalog
	for _, h := range histories {
		if h.Number == v.History {
			fallback = h.Catalog
		}
		continues := h.Number == v.History && v.Diverged == 0
		covers := slices.ContainsFunc(h.Windows, func(w Window) bool { return time == 0 || w.holds(time) })
		existed := h.Began < time && (continues || time <= h.mayReach(histories))
		if covers || existed || time == 0 {
			candidates = append(candidates, h)
			restorable = restorable || covers
		}
	}
	if len(candidates) == 0 {
		return fallback, nil
	}
	// A cluster that has diverged has a history of its own, which is not in the backup. Its latest time is now, so a
	// restore of the history that it has left would silently discard its writes.
	unsaved := v.Diverged != 0 && (time == 0 || time > v.Diverged)
	if restorable && (len(candidates) > 1 || unsaved) {
		return nil, &AmbiguousError{Time: time, Histories: candidates, Viewer: v}
	}
	return candidates[len(candidates)-1].Catalog, nil
}

// mayReach returns the newest time at which the history's cluster may have been running. Unless another history began
// after its last upload, it may have been running ever since, without uploading yet.
func (h HistoryWindows) mayReach(all []HistoryWindows) int64 {
	archived := h.Catalog.Archived()
	if slices.ContainsFunc(all, func(other HistoryWindows) bool { return other.Began >= archived }) {
		return archived
	}
	return archived + h.lagMax
}

// AmbiguousError reports that a time belongs to more than one history.
type AmbiguousError struct {
	Time      int64 // 0 for the latest
	Histories []HistoryWindows
	Viewer    Viewer
}

func (e *AmbiguousError) Error() string {
	var text strings.Builder
	when := "the latest time"
	if e.Time != 0 {
		when = FormatTime(e.Time)
	}
	fmt.Fprintf(&text, "%s is ambiguous, because the cluster was rolled back or cloned; choose a history with "+
		"--history NUMBER:", when)

	for i, h := range e.Histories {
		if i > 0 {
			text.WriteByte(';')
		}
		fmt.Fprintf(&text, " history %d", h.Number)
		if h.Number == e.Viewer.History && e.Viewer.Diverged == 0 {
			text.WriteString(" (this cluster's)")
		} else if h.Number == e.Viewer.History {
			fmt.Fprintf(&text, " (which this cluster left at %s, and which lacks its writes since)",
				FormatTime(e.Viewer.Diverged))
		}
		if h.Began != 0 {
			fmt.Fprintf(&text, " began at %s and", FormatTime(h.Began))
		}

		if len(h.Windows) == 0 {
			text.WriteString(" has no restorable time")
			continue
		}
		fmt.Fprintf(&text, " has restorable times from %s to %s", FormatTime(h.Windows[0].From),
			FormatTime(h.Windows[len(h.Windows)-1].To))
	}
	return text.String()
}

// subtree is the objects of a bucket below a prefix.
type subtree struct {
	all    bucket.Bucket
	prefix string
}

// Put implements bucket.Bucket.
func (s subtree) Put(ctx context.Context, name string, r io.Reader, options ...bucket.PutOption) error {
	return s.all.Put(ctx, s.prefix+name, r, options...)
}

// Get implements bucket.Bucket.
func (s subtree) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return s.all.Get(ctx, s.prefix+name)
}

// Probe implements bucket.Bucket.
func (s subtree) Probe(ctx context.Context, name string) error {
	return s.all.Probe(ctx, s.prefix+name)
}

// List implements bucket.Bucket.
func (s subtree) List(ctx context.Context, prefix, after string, visit func(bucket.Object) error) error {
	if after != "" {
		after = s.prefix + after
	}
	return s.all.List(ctx, s.prefix+prefix, after, func(o bucket.Object) error {
		o.Name = strings.TrimPrefix(o.Name, s.prefix)
		return visit(o)
	})
}

// Dirs implements bucket.Bucket.
func (s subtree) Dirs(ctx context.Context, prefix string) ([]string, error) {
	return s.all.Dirs(ctx, s.prefix+prefix)
}

// Delete implements bucket.Bucket.
func (s subtree) Delete(ctx context.Context, name string) error {
	return s.all.Delete(ctx, s.prefix+name)
}
