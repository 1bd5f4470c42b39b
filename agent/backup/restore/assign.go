package restore

import (
	"cmp"
	"slices"

	"helenus"
	"helenus/agent/backup"
	"helenus/agent/backup/chain"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// assign divides the work of a run among the nodes of s. parts is parallel to Point.Chains.
func (r *request) assign(
	s *meta.State, src *source, keyspaces []*schema.Keyspace, parts []*chain.Part, m mask,
) (attempt, estimate) {
	byName := map[string]*schema.Keyspace{}
	for _, ks := range keyspaces {
		byName[ks.Name] = ks
	}
	a := attempt{Mask: m}
	all := r.divide(s, byName, src.ownerships, m)
	distinct := all.distinct()
	for _, n := range s.Nodes {
		if slices.ContainsFunc(distinct, func(d *division) bool { return d.byReplica[n.HostID] != nil }) {
			a.Nodes = append(a.Nodes, n.HostID)
		}
	}
	used := make([]*chain.Part, len(parts))
	for c, part := range parts {
		used[c] = r.Sample.restrictPart(part)
	}
	a.chooseReaders(used, overlaps(s.Partitioner, distinct))
	all.chooseTakers(&a)

	e := newEstimate(src.state, &a, parts)
	for c, part := range used {
		if a.Readers[c] >= 0 {
			e.addReader(c, part)
		}
	}
	tables := stagedTables(byName)
	for _, host := range a.Nodes {
		var files []space
		for _, t := range tables {
			files = append(files, e.addReplica(host, t.ID, all[t.ID].byReplica[host])...)
		}
		e.peak[host] = peakSpace(files)
	}
	a.Steps = []step{{report.RestoreDownload, e.downloaded}, {report.RestoreCollect, e.collected}}
	if r.Sample != nil {
		a.Steps = append(a.Steps, step{report.RestoreCheck, e.restored})
	} else {
		a.Steps = append(a.Steps, step{report.RestoreRepair, e.restored}, step{Phase: report.RestoreBuild})
	}
	return a, e
}

// chainOnNode is an index into Point.Chains, and a node of the cluster.
type chainOnNode struct {
	chain int
	host  helenus.HostID
}

// overlaps returns how much of the ring each chain has in common with each node.
func overlaps(p token.Partitioner, all []*division) map[chainOnNode]float64 {
	out := map[chainOnNode]float64{}
	for _, d := range all {
		for _, one := range d.pieces {
			width := p.Share(one.Left, one.Right)
			for _, c := range one.chains {
				for _, host := range one.replicas {
					out[chainOnNode{c, host}] += width
				}
			}
		}
	}
	return out
}

// chooseReaders gives each chain to the node that made it. Each other chain goes to one of the nodes that have the
// fewest so far: the one that replicates most of its rows. In a cluster with the backup's tokens, every node thus reads
// the chain of its predecessor. A part is nil if the run does not use it.
func (a *attempt) chooseReaders(parts []*chain.Part, overlap map[chainOnNode]float64) {
	a.Readers = slices.Repeat([]int{-1}, len(parts))
	counts := make([]int, len(a.Nodes))
	var rest []int
	for c, part := range parts {
		if part == nil || len(a.Nodes) == 0 {
			continue
		}
		if n := slices.Index(a.Nodes, part.Host); n >= 0 {
			a.Readers[c] = n
			counts[n]++
		} else {
			rest = append(rest, c)
		}
	}
	for _, c := range rest {
		best := 0
		for n, host := range a.Nodes {
			hasMore := cmp.Compare(overlap[chainOnNode{c, host}], overlap[chainOnNode{c, a.Nodes[best]}])
			if cmp.Or(cmp.Compare(counts[best], counts[n]), hasMore) > 0 {
				best = n
			}
		}
		a.Readers[c] = best
		counts[best]++
	}
}

// size estimates the bytes of a table in the backup.
type size struct {
	all    float64 // of all copies, in the ranges that are restored
	copies float64 // how many copies of the whole ring that is
}

// whole returns the size of one copy of the whole ring.
func (s size) whole() float64 { return s.all / cmp.Or(s.copies, 1) }

// estimate holds the expected sizes of a run, in bytes.
type estimate struct {
	partitioner token.Partitioner
	attempt     *attempt
	parts       []*chain.Part
	logPerTable []float64 // by chain

	tables map[schema.TableID]size // by new ID
	// kept is what a node stores before it removes other nodes' rows, and peak the most that its SSTables take
	// while it downloads and trims them, which it does first.
	kept, peak map[helenus.HostID]int64
	// These are the sums over all nodes.
	downloaded, collected, restored int64
}

func newEstimate(atPoint *meta.State, a *attempt, parts []*chain.Part) estimate {
	e := estimate{partitioner: atPoint.Partitioner, attempt: a, parts: parts, tables: map[schema.TableID]size{},
		kept: map[helenus.HostID]int64{}, peak: map[helenus.HostID]int64{}}
	// The log has the writes to all tables, and nothing is known of their shares in it. System tables get no
	// share, so that a restore of everything counts the whole log.
	isSystem := func(t *schema.Table) bool { return meta.IsSystemKeyspace(t.Keyspace) }
	tables := max(1, len(slices.DeleteFunc(stagedTables(atPoint.Schema.Keyspaces), isSystem)))
	for _, part := range parts {
		e.logPerTable = append(e.logPerTable, min(float64(logBytes(part))/float64(tables), logPerTableMax(part)))
	}
	return e
}

// logPerTableMax returns about how much of a chain's log its tables can use, on average. The log reaches back to the
// oldest base backup, so most of it may be writes to busy tables that newer base backups have already.
func logPerTableMax(part *chain.Part) float64 {
	var sum float64
	for _, t := range part.Tables {
		sum += float64(backup.LogBytesMax(chain.TotalSize(t.Files)))
	}
	return sum / float64(max(1, len(part.Tables)))
}

func logBytes(part *chain.Part) (n int64) {
	for _, c := range part.Chunks {
		n += c.Size
	}
	return n
}

// disk returns how much space a node needs.
func (e *estimate) disk(host helenus.HostID) int64 { return max(e.kept[host], e.peak[host]) }

// addReader adds the work of the reader of chain c. used is what the run uses of that chain.
func (e *estimate) addReader(c int, used *chain.Part) {
	reader := e.attempt.reader(c)
	system := chain.TotalSize(used.Paxos.Files) + chain.TotalSize(used.Batches.Files)
	e.downloaded += logBytes(used) + system
	e.kept[reader] += 2 * system // the rounds are copied, and the batches applied
	for _, t := range used.Tables {
		part := fraction(e.partitioner, t.Ranges, tableOf(e.parts[c], t.ID).Ranges)
		e.kept[reader] += int64(e.logPerTable[c] * part)
		id := e.attempt.Mask.apply(t.ID)
		z := e.tables[id]
		z.all += (float64(chain.TotalSize(t.Files)) + e.logPerTable[c]) * part
		z.copies += share(e.partitioner, t.Ranges)
		e.tables[id] = z
	}
}

// addReplica adds what a node gets of the staged table with the given ID, and returns what its SSTables need.
func (e *estimate) addReplica(host helenus.HostID, id schema.TableID, pieces []*piece) (files []space) {
	tablePart := func(c int) *chain.TablePart { return tableOf(e.parts[c], e.attempt.Mask.apply(id)) }
	for _, x := range portionsOf(pieces, host, tablePart) {
		for _, f := range filesIn(x.table, x.ranges) {
			needed := x.space(e.partitioner, f)
			files = append(files, needed)
			e.downloaded += f.Size
			e.restored += needed.kept
			e.kept[host] += needed.kept
		}
		logged := int64(e.logPerTable[x.chain] * fraction(e.partitioner, x.ranges, x.table.Ranges))
		e.restored += logged
		if e.attempt.reader(x.chain) != host {
			e.collected += logged
			e.kept[host] += logged
		}
	}
	return files
}
