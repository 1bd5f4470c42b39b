package compact

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"

	"helenus/store/row"
	"helenus/store/sstable"
)

// Estimate describes the garbage of an SSTable. All fields are shares of its size, from 0 to 1. The zero value means
// that there is none.
type Estimate struct {
	// Garbage is what a compaction of the whole table would free. Alone is what a compaction of only this SSTable would
	// free, if it removes the data that the others shadow.
	Garbage, Alone float64
	// Tombstones are the tombstones and expired cells that must be kept.
	Tombstones float64
	// Unflushed is the share of the partitions that also have writes in a memtable.
	Unflushed float64
}

// live returns the share that is neither garbage nor tombstones.
func (e Estimate) live() float64 { return 1 - e.Garbage - e.Tombstones }

const (
	// A sample is a sixteenth of an SSTable, within the limits below. With sampleKeysMax partitions, the standard error
	// of an Estimate is at most 3%.
	sampleFraction = 16
	sampleKeysMin  = 16
	sampleKeysMax  = 256
	probeBytesMin  = 4 << 10
	probeBytesMax  = 64 << 10

	// Each probe takes a few seeks in every sorted run, so the SSTables of a node share probesPerNode by their sizes.
	probesPerNode = 1024
	probesMin     = 8
	probesMax     = 32

	// A part of a probe is skipped if another SSTable has more than othersFactor times as much in it, plus
	// othersBytes. A few rows of a huge partition would otherwise take reading all of it.
	othersFactor = 64
	othersBytes  = 1 << 20
)

func probeLimits(t *sstable.Table, nodeBytes int64) sstable.ProbeLimits {
	keys := min(max(int(t.Keys()/sampleFraction), sampleKeysMin), sampleKeysMax)

	// Doubling keeps the number, and so the partitions that a seed chooses, the same while the node's size varies.
	probes := probesMin
	for probes < probesMax && int64(probes)*nodeBytes < probesPerNode*t.Bytes() {
		probes *= 2
	}
	return sstable.ProbeLimits{
		Probes: probes,
		Keys:   max(1, keys/probes),
		Bytes:  min(max(t.DataBytes()/sampleFraction/int64(probes), probeBytesMin), probeBytesMax),
	}
}

// Measure estimates the garbage of the job's only input by compacting a random sample of it, without writing. It also
// returns about how many bytes it has read. nodeBytes is the size of all SSTables of the node.
//
// Of the job, it uses Inputs, Others, Outside, Table, Now, GCBefore, RowHorizon, OnlyRepaired and PieceBytes.
// Others must be the SSTables for which MayShadow holds.
func Measure(ctx context.Context, j *Job, nodeBytes int64, r *rand.Rand) (_ Estimate, readBytes int64, _ error) {
	t := j.Inputs[0]
	probes, err := t.Probes(ctx, probeLimits(t, nodeBytes), r)
	if err != nil {
		return Estimate{}, 0, err
	}

	m := newMeter(ctx, j)
	var findings []finding
	for _, probe := range probes {
		f, err := m.measureProbe(probe)
		if err != nil {
			return Estimate{}, m.readBytes, err
		}
		if f.stored > 0 {
			findings = append(findings, f)
		}
	}
	correctShares(findings)

	var e Estimate
	for _, f := range findings {
		perByte := f.share / float64(f.stored)
		e.Garbage += perByte * float64(f.stored-f.needed)
		e.Alone += perByte * float64(f.stored-f.alone)
		e.Tombstones += perByte * float64(f.tombstones)
		e.Unflushed += perByte * float64(f.unflushed)
	}
	return e, m.readBytes, nil
}

// finding is the result of a probe.
type finding struct {
	outcome
	share        float64 // of the SSTable, for which the probe stands
	assumedBytes float64 // see sstable.ProbePart
}

// correctShares divides the total share of the probes of whole partitions again, by how their measured sizes compare
// with those by which they were chosen. If 8 KiB of zeros lie beside each 1 KiB of random bytes, for example, the zeros
// get eight of nine probes, although they take next to no space.
func correctShares(findings []finding) {
	var whole []*finding
	var before, after float64
	for i := range findings {
		if f := &findings[i]; f.assumedBytes > 0 {
			before += f.share
			f.share *= float64(f.stored) / f.assumedBytes
			after += f.share
			whole = append(whole, f)
		}
	}

	for _, f := range whole {
		f.share *= before / after
	}
}

// outcome has the sizes of a part of an SSTable, by the approximate encoding of weigh.
type outcome struct {
	stored     int64
	alone      int64 // what a compaction of only this SSTable would write
	needed     int64 // what it would add to the output of a compaction of the whole table
	tombstones int64 // the part of needed that is not live
	unflushed  int64 // stored, if a memtable has the partition
}

func (o *outcome) add(x outcome) {
	o.stored += x.stored
	o.alone += x.alone
	o.needed += x.needed
	o.tombstones += x.tombstones
	o.unflushed += x.unflushed
}

// meter is a call of Measure.
type meter struct {
	ctx context.Context
	job *Job
	// asStored decodes the cells of dropped columns too.
	asStored *Job
	// outsideMin is the row.Purger.MaxPurgeable of a compaction of only the measured SSTable.
	outsideMin func(row.Key) int64

	key       row.Key
	filter    row.Filter
	bytesMax  int64 // the most that weigh reads of the current part
	readBytes int64

	mergers [2]row.Merger
	shadow  row.Shadow
	purger  row.Purger
	sizer   sstable.ValueSizer
}

func newMeter(ctx context.Context, j *Job) *meter {
	undropped := *j.Table.WithDropped()
	undropped.Dropped = nil

	m := &meter{ctx: ctx, job: j, asStored: &Job{Table: &undropped}, outsideMin: j.maxPurgeable(), filter: *j.allRows()}
	if len(j.Table.Dropped) == 0 {
		m.asStored = j
	}
	m.shadow.Cells = true
	m.purger = row.Purger{Table: j.Table, Now: j.Now, GCBefore: j.GCBefore}
	return m
}

func (m *meter) measureProbe(probe sstable.Probe) (finding, error) {
	f := finding{share: probe.Share}
	for _, part := range probe.Parts {
		one, err := m.measure(part)
		if errors.Is(err, errTooLarge) {
			continue
		}
		if err != nil {
			return finding{}, err
		}

		f.add(one)
		f.assumedBytes += part.AssumedBytes
	}
	return f, nil
}

// measure compacts one part of a probe in several ways.
func (m *meter) measure(part sstable.ProbePart) (outcome, error) {
	m.key = part.Key
	m.filter.Slices[0] = part.Rows
	if part.Rows.Start == nil && part.Rows.End == nil {
		m.filter.Slices[0] = extentOf(m.job.Inputs) // the other SSTables may have far more of the partition
	}
	m.bytesMax = math.MaxInt64

	stored, err := m.weighStored()
	if err != nil {
		return outcome{}, err
	}
	m.bytesMax = othersFactor*stored.all + othersBytes

	memtableMin := m.memtableMin()
	needed, err := m.weighNeeded(func(row.Key) int64 { return memtableMin })
	if err != nil {
		return outcome{}, err
	}
	needed.all = min(max(needed.all, 0), stored.all)
	needed.dead = min(max(needed.dead, 0), needed.all)

	alone := stored
	if needed.all < stored.all {
		if alone, err = m.weighCompacted(m.job.Inputs, m.holders(m.job.Inputs), m.outsideMin); err != nil {
			return outcome{}, err
		}
	}

	out := outcome{stored: m.withKey(stored.all), alone: m.withKey(min(alone.all, stored.all)),
		needed: m.withKey(needed.all), tombstones: needed.dead}
	if needed.dead == needed.all {
		out.tombstones = out.needed
	}
	if memtableMin != math.MaxInt64 {
		out.unflushed = out.stored
	}
	return out, nil
}

// withKey adds the space that a partition takes in Data.db, Index.db and the filter besides its contents. It counts as
// needed in every SSTable that has needed rows of the partition, so that appending to a partition makes no garbage.
func (m *meter) withKey(contents int64) int64 {
	if contents == 0 {
		return 0
	}
	return contents + 2*int64(len(m.key.Bytes)) + partitionBytes
}

func (m *meter) memtableMin() int64 {
	least := int64(math.MinInt64)
	m.job.Outside(func(out Outside) {
		if out.isKnown() {
			least = out.MemtableMin(m.key)
		}
	})
	return least
}

// holders returns the SSTables of Others that may have the current partition, except some.
func (m *meter) holders(except []*sstable.Table) []*sstable.Table {
	hash := sstable.HashKey(m.key.Bytes)
	return slices.DeleteFunc(m.job.Others.At(nil, m.key), func(t *sstable.Table) bool {
		return slices.Contains(except, t) || !t.MayHave(hash)
	})
}

// weighNeeded returns what the measured SSTable adds to the merge of the newer ones. The sum of that over all SSTables
// is the size of the table after a major compaction, in which versions also merge that do not shadow each other, such
// as duplicates and counters. Each merge leaves out what the remaining SSTables shadow, so that garbage counts for the
// SSTable that stores it.
func (m *meter) weighNeeded(maxPurgeable func(row.Key) int64) (weight, error) {
	t := m.job.Inputs[0]
	var newer, older []*sstable.Table
	for _, other := range m.holders(m.job.Inputs) {
		if isNewer(other, t) {
			newer = append(newer, other)
		} else {
			older = append(older, other)
		}
	}

	without, err := m.weighCompacted(newer, append(older, t), maxPurgeable)
	if err != nil {
		return weight{}, err
	}
	with, err := m.weighCompacted(append(newer, t), older, maxPurgeable)
	return weight{all: with.all - without.all, dead: with.dead - without.dead}, err
}

// isNewer is a total order of SSTables, so that exactly one of two duplicates counts as garbage.
func isNewer(a, b *sstable.Table) bool {
	if x, y := a.Meta().MaxTimestamp, b.Meta().MaxTimestamp; x != y {
		return x > y
	}
	return a.Descriptor().ID > b.Descriptor().ID
}

func (m *meter) weighStored() (_ weight, err error) {
	versions, err := m.asStored.appendVersions(nil, m.job.Inputs, m.key, &m.filter)
	if len(versions) == 0 {
		return weight{}, err
	}
	defer func() { err = errors.Join(err, closeAll(versions)) }()
	return m.weigh(versions[0])
}

// weighCompacted returns the size of the current part after a compaction of some inputs that removes what some other
// SSTables shadow.
func (m *meter) weighCompacted(
	inputs, others []*sstable.Table,
	maxPurgeable func(row.Key) int64,
) (_ weight, err error) {
	versions, err := m.job.appendVersions(nil, inputs, m.key, &m.filter)
	if len(versions) == 0 {
		return weight{}, err
	}
	count := len(versions)
	if versions, err = m.job.appendVersions(versions, others, m.key, &m.filter); err != nil {
		return weight{}, err
	}
	defer func() { err = errors.Join(err, closeAll(versions)) }()

	for i, p := range versions {
		versions[i] = &limitedPartition{Partition: p, rowsLeft: m.bytesMax / rowBytes}
	}
	p := m.mergers[0].Reset(false, versions[:count])
	if len(versions) > count {
		if p, err = m.shadow.Reset(p, m.mergers[1].Reset(false, versions[count:])); err != nil {
			return weight{}, err
		}
	}

	if keep := m.job.rowFilter(maxPurgeable); keep != nil {
		p = &keptPartition{Partition: p, keep: keep}
	}
	if m.job.mayPurge() {
		m.purger.MaxPurgeable = maxPurgeable
		p = m.purger.Reset(p)
	}
	return m.weigh(p)
}

var errTooLarge = errors.New("too much data for a sample")

// limitedPartition fails after a number of rows. It bounds the work on rows that a merge drops, which weigh cannot see.
type limitedPartition struct {
	row.Partition
	rowsLeft int64
}

// Next implements row.Partition.
func (p *limitedPartition) Next() (*row.Unfiltered, error) {
	if p.rowsLeft == 0 {
		return nil, errTooLarge
	}
	p.rowsLeft--
	return p.Partition.Next()
}

// weight is the approximate encoded size of some data, and of the part of it that is not live. Only ratios of weights
// are used, so the exact encoding matters little. Compression does, if some columns compress far better than others.
type weight struct{ all, dead int64 }

// The typical sizes of the parts of Data.db, without keys and values.
const (
	partitionBytes = 24
	rowBytes       = 4
	cellBytes      = 2
	timestampBytes = 5
	deletionBytes  = 8 // also the TTL and expiry time of a row marker
)

func (w *weight) add(bytes int, isLive bool) {
	w.all += int64(bytes)
	if !isLive {
		w.dead += int64(bytes)
	}
}

func (m *meter) weigh(p row.Partition) (w weight, err error) {
	if !p.Deletion().IsLive() {
		w.add(deletionBytes, false)
	}
	if static := p.StaticRow(); static != nil {
		if err := m.addRow(&w, static); err != nil {
			return w, err
		}
	}

	for w.all <= m.bytesMax {
		u, err := p.Next()
		switch {
		case err != nil:
			return w, err
		case u == nil:
			m.readBytes += w.all
			return w, m.ctx.Err()
		case u.Marker != nil:
			w.add(rowBytes+len(u.Marker.Bound.Values)+deletionBytes, false)
		default:
			if err := m.addRow(&w, u.Row); err != nil {
				return w, err
			}
		}
	}
	return w, errTooLarge
}

func (m *meter) addRow(w *weight, r *row.Row) error {
	now := m.job.Now
	isLive := r.Liveness.IsLive(now)
	if !r.Liveness.IsEmpty() {
		w.add(timestampBytes, isLive)
	}
	if r.Liveness.TTL != 0 {
		w.add(deletionBytes, isLive)
	}
	if !r.Deletion.IsLive() {
		w.add(deletionBytes, false)
	}
	w.add(len(r.Complex)*deletionBytes, false)

	err := r.EachPiece(func(cells []row.Cell) error {
		for i := range cells {
			c := &cells[i]
			w.add(cellBytes+len(c.Path)+m.sizer.Size(m.job.Inputs[0], c.Value), c.IsLive(now))
			isLive = isLive || c.IsLive(now)
		}
		return m.ctx.Err()
	})
	w.add(rowBytes+len(r.Clustering.Values), isLive)
	return err
}
