package restore

import (
	"cmp"
	"math"
	"slices"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// roles says what each node does for the ranges of one keyspace. All ranges are normalized.
type roles struct {
	// merges holds the ranges of which a node is the first replica. It merges the backup's copies of these.
	merges map[helenus.HostID][]token.Range
	// copies holds the other ranges that a node replicates, by the node that merges them.
	copies map[helenus.HostID]map[helenus.HostID][]token.Range
}

// rolesIn returns the roles for each of the keyspaces, by name.
func (q *request) rolesIn(s *meta.State, keyspaces map[string]*schema.Keyspace) map[string]roles {
	out, byReplication := map[string]roles{}, map[string]roles{}
	for name, ks := range keyspaces {
		key := ks.Replication.Key()
		if _, ok := byReplication[key]; !ok {
			byReplication[key] = q.rolesOf(s, ks)
		}
		out[name] = byReplication[key]
	}
	return out
}

func (q *request) rolesOf(s *meta.State, ks *schema.Keyspace) roles {
	out := roles{map[helenus.HostID][]token.Range{}, map[helenus.HostID]map[helenus.HostID][]token.Range{}}
	for _, r := range s.StagedPlacement(ks).Ranges() {
		replicas := q.Sample.workers(r.Replicas)
		for i, n := range replicas {
			first := replicas[0].HostID
			if i == 0 {
				out.merges[first] = append(out.merges[first], r.Range)
			} else if q.Sample == nil {
				if out.copies[n.HostID] == nil {
					out.copies[n.HostID] = map[helenus.HostID][]token.Range{}
				}
				out.copies[n.HostID][first] = append(out.copies[n.HostID][first], r.Range)
			}
		}
	}
	for host, ranges := range out.merges {
		if out.merges[host] = q.Sample.restrict(token.Normalize(ranges)); len(out.merges[host]) == 0 {
			delete(out.merges, host)
		}
	}
	for _, sources := range out.copies {
		for from, ranges := range sources {
			sources[from] = token.Normalize(ranges)
		}
	}
	return out
}

// size estimates the bytes of a table in the backup.
type size struct {
	all    float64 // of all copies, in the ranges that are restored
	copies float64 // how many copies of the whole ring that is
}

// whole returns the size of one copy of the whole ring.
func (z size) whole() float64 { return z.all / cmp.Or(z.copies, 1) }

// hasSeveralCopies reports whether the copies overlap by more than a rounding error.
func (z size) hasSeveralCopies() bool { return z.copies > 1+1e-6 }

// estimate holds the expected sizes of a run.
type estimate struct {
	tables map[schema.TableID]size // by new ID
	disk   map[helenus.HostID]int64
}

const (
	// Tables are merged in batches, because a node needs extra disk space for the batch in progress. Each batch but the
	// last has at least batchBytesMin, and at least the fraction 1/batchesMax of the data.
	batchBytesMin = 256 << 20
	batchesMax    = 8
)

// assign divides the work of a run among the nodes of s. parts is parallel to Point.Chains.
func (q *request) assign(
	s, backup *meta.State, keyspaces []*schema.Keyspace, parts []*chain.Part, m mask,
) (attempt, estimate) {
	byName := map[string]*schema.Keyspace{}
	for _, ks := range keyspaces {
		byName[ks.Name] = ks
	}
	a := attempt{Mask: m}
	all := q.rolesIn(s, byName)
	tables := stagedTables(byName)
	for _, n := range s.Nodes {
		if slices.ContainsFunc(tables, func(t *schema.Table) bool {
			return all[t.Keyspace].merges[n.HostID] != nil || all[t.Keyspace].copies[n.HostID] != nil
		}) {
			a.Nodes = append(a.Nodes, n.HostID)
		}
	}
	e := estimate{map[schema.TableID]size{}, map[helenus.HostID]int64{}}
	downloads, total := make([]int64, len(parts)), int64(0)
	kept := make([]int64, len(parts))
	for i, part := range parts {
		downloads[i], kept[i] = e.add(backup, part, q.Sample.restrictPart(part), m)
		total += downloads[i]
	}
	a.assignChains(parts, downloads)
	for i, n := range a.Downloaders {
		if n >= 0 {
			e.disk[a.Nodes[n]] += kept[i]
		}
	}
	a.Steps = []step{{Phase: report.RestoreDownload, To: len(tables), Bytes: total}}
	q.addBatches(&a, &e, s.Partitioner, tables, all)
	if q.Sample == nil {
		a.Steps = append(a.Steps, step{Phase: report.RestoreBuild})
	}
	return a, e
}

// add adds the part of a chain that a run uses to the sizes of the tables. It returns how many bytes are downloaded,
// and how many of them stay on disk. whole is the chain's part before a drill has restricted it to its sample.
func (e *estimate) add(backup *meta.State, whole, used *chain.Part, m mask) (download, kept int64) {
	if used == nil {
		return 0, 0
	}
	for _, c := range used.Chunks {
		download += c.Size
	}
	// The log has the writes to all tables, and nothing is known of their shares in it.
	logBytes := float64(download) / float64(max(1, len(stagedTables(backup.Schema.Keyspaces))))
	download += fileBytes(used.Paxos) + fileBytes(used.Batches)
	for _, t := range used.Tables {
		had := whole.Tables[slices.IndexFunc(whole.Tables, func(w chain.TablePart) bool { return w.ID == t.ID })]
		part := share(backup.Partitioner, t.Ranges)
		bytes := (float64(fileBytes(t)) + logBytes) * part / cmp.Or(share(backup.Partitioner, had.Ranges), 1)
		z := e.tables[m.apply(t.ID)]
		e.tables[m.apply(t.ID)] = size{z.all + bytes, z.copies + part}
		download, kept = download+fileBytes(t), kept+int64(bytes)
	}
	return download, kept
}

func fileBytes(t chain.TablePart) (n int64) {
	for _, f := range t.Files {
		n += f.Size
	}
	return n
}

// assignChains gives each chain to the node that made it, which will keep some of its rows. The other chains go to the
// nodes that have the least to download, largest first.
func (a *attempt) assignChains(parts []*chain.Part, bytes []int64) {
	loads, rest := make([]int64, len(a.Nodes)), []int(nil)
	for i, part := range parts {
		n := slices.Index(a.Nodes, part.Host)
		switch {
		case bytes[i] == 0 || len(a.Nodes) == 0:
			n = -1
		case n >= 0:
			loads[n] += bytes[i]
		default:
			rest = append(rest, i)
		}
		a.Downloaders = append(a.Downloaders, n)
	}
	slices.SortStableFunc(rest, func(x, y int) int { return cmp.Compare(bytes[y], bytes[x]) })
	for _, i := range rest {
		n := slices.Index(loads, slices.Min(loads))
		a.Downloaders[i], loads[n] = n, loads[n]+bytes[i]
	}
}

// addBatches adds the steps that bring the tables to their replicas, and the disk space that they need.
func (q *request) addBatches(
	a *attempt, e *estimate, p token.Partitioner, tables []*schema.Table, all map[string]roles,
) {
	var total float64
	for _, t := range tables {
		total += e.tables[t.ID].all
	}
	// These are by node. A node needs space for what it has downloaded or what it has in the end, whichever is more,
	// and for its part of the largest batch.
	final := make([]float64, len(a.Nodes))
	batch := make([]float64, len(a.Nodes))
	extra := make([]float64, len(a.Nodes))
	var collected, redundant, copied float64
	from, sampled := 0, share(p, q.Sample.restrict([]token.Range{token.Whole()}))
	for i, t := range tables {
		z, r := e.tables[t.ID], all[t.Keyspace]
		collected += z.all
		if z.hasSeveralCopies() {
			redundant += z.all
		}
		for n, host := range a.Nodes {
			merges := share(p, r.merges[host])
			batch[n] += z.all * merges / cmp.Or(sampled, 1)
			extra[n], final[n] = max(extra[n], batch[n]), final[n]+z.whole()*merges
			for _, ranges := range r.copies[host] {
				final[n], copied = final[n]+z.whole()*share(p, ranges), copied+z.whole()*share(p, ranges)
			}
		}
		if i+1 < len(tables) && (q.Sample != nil || collected < max(batchBytesMin, total/batchesMax)) {
			continue
		}
		add := func(phase report.RestorePhase, bytes float64) {
			a.Steps = append(a.Steps, step{phase, from, i + 1, int64(bytes)})
		}
		add(report.RestoreCollect, collected)
		if q.Sample != nil {
			add(report.RestoreCheck, collected)
		} else {
			add(report.RestoreMerge, math.Ceil(redundant))
			add(report.RestoreCopy, copied)
		}
		from = i + 1
		collected = 0
		redundant = 0
		copied = 0
		clear(batch)
	}
	for n, host := range a.Nodes {
		e.disk[host] = max(e.disk[host], int64(final[n])) + int64(extra[n])
	}
}
