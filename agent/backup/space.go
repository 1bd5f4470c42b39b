package backup

import (
	"context"
	"math"
	"sync"
	"time"

	"helenus/agent/backup/chain"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/token"
	"helenus/store/transfer"
)

// pinSpace is the disk space that decides how many SSTables a base backup keeps pinned.
type pinSpace struct {
	spareBytes int64 // outside the headroom
	headroom   int64
}

func (u *uploader) pinSpace() pinSpace {
	free, headroom, err := u.opts.Store.Space()
	if err != nil { // writes report the error
		return pinSpace{spareBytes: math.MaxInt64}
	}
	return pinSpace{free - headroom, headroom}
}

// bytesMax returns how much may stay pinned. Nothing frees the garbage in a pinned SSTable, so the limit begins well
// before the store would refuse writes, which leaves it time to reclaim that garbage. A base backup that can end with
// any range loses nothing by that, and is limited as soon as the disk is tight. Any other would have to begin again.
func (s pinSpace) bytesMax(isDivisible bool) int64 {
	spareMin := s.headroom / 2
	if isDivisible {
		spareMin = s.headroom
	}
	if s.spareBytes >= spareMin {
		return math.MaxInt64
	}
	return max(0, s.spareBytes)
}

// pinCheckInterval is how often the free space is checked during the upload of an SSTable.
const pinCheckInterval = time.Second / 4

// watchPins limits the pins of the waiting SSTables of p until stop is called. stop returns the SSTables that are still
// pinned. watchPins has its own goroutine, because the disk goes on filling while an upload is throttled or stalls.
func (u *uploader) watchPins(ctx context.Context, p *pendingBase, waiting []int) (stop func() []int) {
	waiting = p.limitPins(waiting, u.pinSpace())

	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for len(waiting) > 0 && pause.For(ctx, pinCheckInterval) {
			waiting = p.limitPins(waiting, u.pinSpace())
		}
	})

	return func() []int {
		cancel()
		watcher.Wait()
		return waiting
	}
}

// rangeShare divides the headroom into the SSTables that a range may always add to those at its start.
const rangeShare = 8

// limitPins returns as many of the waiting SSTables as the space allows, and releases the later ones. The base backup
// then ends where the first of those begins. If that leaves no range, it becomes partial.
func (p *pendingBase) limitPins(waiting []int, space pinSpace) []int {
	var atStart int64 // the bytes that even the shortest range needs
	for _, i := range waiting {
		if p.startOf(i) == p.Range.Left {
			atStart += p.Files[i].Size
		}
	}

	// One small range stays pinned however tight the disk is, and a larger one until it is nearly full. Otherwise no
	// range would ever be complete on a disk that replaces its SSTables faster than they are uploaded.
	bytesMax := space.bytesMax(p.isDivisible)
	mayKeepRange := atStart <= space.headroom || space.spareBytes > space.headroom/rangeShare
	if p.isDivisible && !p.partial && mayKeepRange {
		bytesMax = max(bytesMax, atStart+space.headroom/rangeShare)
	}

	fitting := 0
	for fitting < len(waiting) && p.Files[waiting[fitting]].Size <= bytesMax {
		bytesMax -= p.Files[waiting[fitting]].Size
		fitting++
	}
	if fitting == len(waiting) {
		return waiting
	}

	if start := p.startOf(waiting[fitting]); start == p.Range.Left {
		p.partial = true
	} else {
		p.end = start
	}
	for _, i := range waiting[fitting:] {
		p.unpin(i)
	}
	return waiting[:fitting]
}

// startOf returns the last token up to which the base backup does not need SSTable i.
func (p *pendingBase) startOf(i int) token.Token {
	if left := p.Files[i].Span.Left; p.isDivisible && p.Range.Left.Less(left) {
		return left
	}
	return p.Range.Left
}

// shorten applies the end that limitPins has chosen. A manifest would otherwise name SSTables that the bucket lacks.
func (u *uploader) shorten(p *pendingBase) {
	if p.end.IsMin() || p.partial {
		return
	}

	r := token.Range{Left: p.Range.Left, Right: p.end}
	var files []chain.File
	var pinned []*transfer.ExportFile
	for i, f := range p.Files {
		if f.Span.Intersects(r) {
			files = append(files, f)
			pinned = append(pinned, p.pinned[i])
		} else {
			p.unpin(i)
		}
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	p.setRange(r)
	p.Files, p.pinned = files, pinned
}

// estimateRestore sets the space that a restore of this node's chain needs, and what an equal, empty machine has. It
// sets neither if the chain or the volumes cannot be read.
func (u *uploader) estimateRestore(out *report.BackupNode) {
	w := u.connected()
	volumes, err := u.opts.Store.Volumes()
	if w == nil || err != nil {
		return
	}

	// A quarter of the headroom allows for the metadata, the disk reserve and the rows that are being loaded.
	for _, v := range volumes {
		out.RestoreBytesMax += max(0, v.TotalBytes-v.CommitLogBytes-v.Headroom.Bytes()*5/4)
	}

	s := u.state()
	for _, t := range chain.Tables(s) {
		if c := w.Coverage(t.ID); c.Oldest() != nil {
			out.RestoreBytes += u.restoreBytes(s, t, c)
		}
	}
}

// restoreBytes estimates the most space that a table takes during a restore to the latest time.
func (u *uploader) restoreBytes(s *meta.State, t *schema.Table, c chain.Coverage) int64 {
	base := c.Oldest()

	// A restore merges overwrites, but purges nothing. If the table may have purged what was written since its base
	// backup, as a queue does, its size says nothing about the size of the merged log.
	now, _ := u.opts.Clock.Second()
	mayHavePurged := s.PurgePolicy(t).Horizon(now).Most() > base.Second
	if !mayHavePurged && u.opts.Store.Compactor.Enabled(t.ID) {
		return max(c.Bytes(), u.opts.Store.Garbage(t.ID).NeededBytes())
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	return c.Bytes() + u.scheduleOf(t.ID).loggedSince(base)
}
