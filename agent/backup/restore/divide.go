package restore

import (
	"cmp"
	"maps"
	"slices"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// This file decides which node gets which chain's rows. Every node computes the same result from the metadata, the job
// and the backup's layout, so the job stores nothing about ranges.

// piece is a token range in which neither the replicas in the backup nor the replicas in the cluster change. It does
// not wrap around the ring.
type piece struct {
	token.Range
	replicas []helenus.HostID // the replicas that take part in the run; not empty
	chains   []int            // the chains of its replicas in the backup, as indexes into Point.Chains
	// takers has for each of chains the replica that downloads its SSTables. Every chain needs one, because it may have
	// the only copy of a write.
	takers []helenus.HostID
}

// division is the pieces of the tables that have the same replicas, both in the backup and in the cluster.
type division struct {
	pieces    []*piece // in token order
	byReplica map[helenus.HostID][]*piece
}

// divisions are by the new IDs of the tables.
type divisions map[schema.TableID]*division

// divide divides the tables of some staged keyspaces into pieces, which have no takers yet.
func (r *request) divide(
	s *meta.State, keyspaces map[string]*schema.Keyspace, ownerships map[schema.TableID]*chain.Ownership, m mask,
) divisions {
	type key struct {
		replication string
		ownership   *chain.Ownership
	}
	out := divisions{}
	known := map[key]*division{}
	for _, t := range stagedTables(keyspaces) {
		ks := keyspaces[t.Keyspace]
		k := key{ks.Replication.Key(), ownerships[m.apply(t.ID)]}
		if known[k] == nil {
			known[k] = newDivision(s.StagedPlacement(ks), cmp.Or(k.ownership, &chain.Ownership{}), r.Sample)
		}
		out[t.ID] = known[k]
	}
	return out
}

func newDivision(placement *ring.Placement, owned *chain.Ownership, x *sample) *division {
	wanted := x.restrict([]token.Range{token.Whole()})
	borders := []token.Token{{}}
	for _, r := range placement.Ranges() {
		borders = append(borders, r.Range.Right)
	}
	for _, r := range append(slices.Concat(owned.Ranges...), wanted...) {
		borders = append(borders, r.Left, r.Right)
	}
	slices.SortFunc(borders, token.Token.Compare)
	borders = slices.Compact(borders)

	d := &division{byReplica: map[helenus.HostID][]*piece{}}
	for i, left := range borders {
		p := &piece{Range: token.Range{Left: left, Right: borders[(i+1)%len(borders)]}}
		workers := x.workers(placement.Replicas(p.Right))
		if len(workers) == 0 || within(wanted, p.Range) == nil {
			continue
		}
		for _, n := range workers {
			p.replicas = append(p.replicas, n.HostID)
			d.byReplica[n.HostID] = append(d.byReplica[n.HostID], p)
		}
		for c, ranges := range owned.Ranges {
			if within(ranges, p.Range) != nil {
				p.chains = append(p.chains, c)
			}
		}
		d.pieces = append(d.pieces, p)
	}
	return d
}

// distinct returns each division once, in an order that all nodes agree on.
func (di divisions) distinct() (out []*division) {
	byID := func(a, b schema.TableID) int { return slices.Compare(a[:], b[:]) }
	for _, id := range slices.SortedFunc(maps.Keys(di), byID) {
		if !slices.Contains(out, di[id]) {
			out = append(out, di[id])
		}
	}
	return out
}

// chooseTakers completes the pieces, once the attempt has its readers.
func (di divisions) chooseTakers(a *attempt) {
	for _, d := range di.distinct() {
		latest := map[int]helenus.HostID{}
		for _, p := range d.pieces {
			p.chooseTakers(a, latest)
		}
	}
}

// chooseTakers spreads the chains evenly over the replicas. The best taker of a chain is its reader, which has the rows
// of its log. The next best is the chain's latest taker, because an SSTable that spans both pieces then stays whole.
func (p *piece) chooseTakers(a *attempt, latest map[int]helenus.HostID) {
	p.takers = make([]helenus.HostID, len(p.chains))
	loadMax := (len(p.chains) + len(p.replicas) - 1) / len(p.replicas)
	leastLoaded := func(int) helenus.HostID {
		return slices.MinFunc(p.replicas, func(x, y helenus.HostID) int { return cmp.Compare(p.load(x), p.load(y)) })
	}
	latestTaker := func(c int) helenus.HostID { return latest[c] }
	for _, propose := range []func(chain int) helenus.HostID{a.reader, latestTaker, leastLoaded} {
		for i, c := range p.chains {
			host := propose(c)
			isFree := slices.Contains(p.replicas, host) && p.load(host) < loadMax
			if isFree && p.takers[i] == (helenus.HostID{}) {
				p.takers[i] = host
				latest[c] = host
			}
		}
	}
}

// takenBy returns the chains of which a replica is the taker.
func (p *piece) takenBy(host helenus.HostID) (chains []int) {
	for i, taker := range p.takers {
		if taker == host {
			chains = append(chains, p.chains[i])
		}
	}
	return chains
}

func (p *piece) load(host helenus.HostID) int { return len(p.takenBy(host)) }

// collector returns the replica that streams the piece from a reader, or the zero ID if the reader is a replica itself.
// Even a reader of none of the piece's chains can have rows of it, from a logged batch.
func (p *piece) collector(a *attempt, reader helenus.HostID) helenus.HostID {
	if slices.Contains(p.replicas, reader) {
		return helenus.HostID{}
	}
	if i := slices.IndexFunc(p.chains, func(c int) bool { return a.reader(c) == reader }); i >= 0 {
		return p.takers[i]
	}
	return p.replicas[0]
}

// rangesOf returns the tokens of some pieces, normalized.
func rangesOf(pieces []*piece) (out []token.Range) {
	for _, p := range pieces {
		out = append(out, p.Range)
	}
	return token.Normalize(out)
}

// portion is what one node downloads of one chain's SSTables of a table.
type portion struct {
	chain  int
	table  *chain.TablePart
	ranges []token.Range // normalized, and within table.Ranges
}

// portionsOf returns the portions of a table that host restores as a replica of the given pieces. tablePart returns nil
// for a chain that has no data of the table.
//
// Where a replica is assigned no chain, or its chain lacks a base backup, it shares another replica's chain. The repair
// would otherwise have to send it every row.
func portionsOf(pieces []*piece, host helenus.HostID, tablePart func(chain int) *chain.TablePart) []portion {
	byChain := map[int]*portion{}
	take := func(c int, r token.Range) (found []token.Range) {
		t := tablePart(c)
		if t == nil {
			return nil
		}
		if byChain[c] == nil {
			byChain[c] = &portion{chain: c, table: t}
		}
		found = within(t.Ranges, r)
		byChain[c].ranges = append(byChain[c].ranges, found...)
		return found
	}

	for _, p := range pieces {
		missing := []token.Range{p.Range}
		for _, c := range p.takenBy(host) {
			missing = token.Subtract(missing, take(c, p.Range))
		}
		for _, c := range p.chains {
			var found []token.Range
			for _, r := range missing {
				found = append(found, take(c, r)...)
			}
			missing = token.Subtract(missing, found)
		}
	}

	var out []portion
	for _, c := range slices.Sorted(maps.Keys(byChain)) {
		x := *byChain[c]
		x.ranges = token.Normalize(x.ranges)
		out = append(out, x)
	}
	return out
}

// tableOf returns what a chain has of a table, or nil.
func tableOf(part *chain.Part, id schema.TableID) *chain.TablePart {
	i := slices.IndexFunc(part.Tables, func(t chain.TablePart) bool { return t.ID == id })
	if i < 0 {
		return nil
	}
	return &part.Tables[i]
}

// filesIn returns the SSTables that can have rows in some normalized ranges.
func filesIn(t *chain.TablePart, ranges []token.Range) (out []chain.File) {
	for _, f := range t.Files {
		if within(f.Restrict(ranges), f.Span) != nil {
			out = append(out, f)
		}
	}
	return out
}

// space estimates how many bytes of a download stay on disk, and how many more are needed until it has been trimmed.
type space struct{ kept, temporary int64 }

func (s space) peak() int64 { return s.kept + s.temporary }

// space returns what an SSTable needs. It may have to be trimmed even if all of the chain's ranges are wanted, because
// its node may have owned more when it wrote the SSTable.
func (po *portion) space(p token.Partitioner, f chain.File) space {
	wanted, all := within(f.Restrict(po.ranges), f.Span), within(po.table.Ranges, f.Span)
	if slices.Equal(wanted, []token.Range{f.Span}) {
		return space{kept: f.Size}
	}
	return space{kept: int64(float64(f.Size) * fraction(p, wanted, all)), temporary: f.Size}
}

// downloadOrder puts the largest temporary copies first, so that they can use the space of the later SSTables.
func downloadOrder(a, b space) int { return cmp.Compare(b.temporary, a.temporary) }

// peakSpace returns the most space that some SSTables take while they are downloaded one by one. It sorts them.
func peakSpace(files []space) (peak int64) {
	slices.SortStableFunc(files, downloadOrder)
	var kept int64
	for _, f := range files {
		peak = max(peak, kept+f.peak())
		kept += f.kept
	}
	return peak
}

// fraction returns how much of the normalized ranges in all is in part, which they contain.
func fraction(p token.Partitioner, part, all []token.Range) float64 {
	return share(p, part) / cmp.Or(share(p, all), 1)
}

// comparison is some normalized ranges with the same replicas. The replica that compares them is the first.
type comparison struct {
	replicas []helenus.HostID
	ranges   []token.Range
}

// comparisonsOf returns the comparisons by which a replica of some pieces gets the rows of the other replicas.
//
// The replicas of a range each start at another place. The first to get to a segment then leaves saved hashes on all of
// them, where otherwise they would all have it read at the same time.
func comparisonsOf(pieces []*piece, self helenus.HostID) (out []comparison) {
	var groups []comparison // with sorted replicas
	for _, p := range pieces {
		replicas := slices.SortedFunc(slices.Values(p.replicas),
			func(a, b helenus.HostID) int { return slices.Compare(a[:], b[:]) })
		i := slices.IndexFunc(groups, func(g comparison) bool { return slices.Equal(g.replicas, replicas) })
		if i < 0 {
			i = len(groups)
			groups = append(groups, comparison{replicas: replicas})
		}
		groups[i].ranges = append(groups[i].ranges, p.Range)
	}
	for _, g := range groups {
		at := slices.Index(g.replicas, self)
		replicas := slices.Concat(g.replicas[at:], g.replicas[:at])
		start := at * len(g.ranges) / len(g.replicas)
		for _, ranges := range [][]token.Range{g.ranges[start:], g.ranges[:start]} {
			if len(ranges) > 0 && len(replicas) > 1 {
				out = append(out, comparison{replicas, token.Normalize(ranges)})
			}
		}
	}
	return out
}
