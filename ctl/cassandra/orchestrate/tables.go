package orchestrate

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"helenus"
	"helenus/agent/repair/plan"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/token"
)

// once is the repair interval that the planner is given. A range that has been repaired is then never due again.
const once = 100 * 365 * 24 * time.Hour

// repairScope is what there is to repair, and how much of it has been repaired.
type repairScope struct {
	partitioner token.Partitioner
	tokens      []token.Token // of all nodes, sorted
	wanted      token.Range   // the whole ring, unless the request names tokens
	tables      []plan.Table  // RepairedAt is not zero where a table has been repaired
	byID        map[[16]byte]tableName
	sizes       map[[16]byte]int64 // of one full replica of each table
	basis       string             // the ring and the schema version that the above were read for
}

// tableName identifies a table. One whose replication changes counts as a new table, because its earlier repairs did
// not include the new replicas.
type tableName struct{ keyspace, table, replication string }

func (n tableName) String() string { return n.keyspace + "." + n.table }

// id stands in for the table's ID, which JMX does not report.
func (n tableName) id() [16]byte {
	sum := sha256.Sum256([]byte(n.String() + " " + n.replication))
	return [16]byte(sum[:])
}

// readTables reads the ring, and the tables too if the ring or the schema has changed. Repaired ranges stay repaired.
func (re *repairer) readTables(ctx context.Context) error {
	n, err := re.readRing(ctx)
	if err != nil {
		return err
	}
	about, err := ask(ctx, n, operation.DescribeCluster, report.Empty{})
	if err != nil {
		return err
	}

	next := repairScope{byID: map[[16]byte]tableName{}, sizes: map[[16]byte]int64{}, basis: layout(re.members)}
	for _, s := range about.Schemas {
		if _, err := uuid.Parse(s.Version); err == nil { // nodes that are down are listed as UNREACHABLE
			next.basis += s.Version
		}
	}
	if next.basis == re.basis {
		return nil
	}

	next.partitioner, err = token.ByName(about.Partitioner)
	if err != nil {
		return err
	}
	next.wanted, err = token.ParseRange(next.partitioner, re.request.StartToken, re.request.EndToken)
	if err != nil {
		return report.Errorf(report.Invalid, "%v", err)
	}
	if err := next.readTokens(re.members); err != nil {
		return err
	}

	keyspaces, err := selectKeyspaces(about.Keyspaces, re.request.Keyspace)
	if err != nil {
		return err
	}
	for _, k := range keyspaces {
		if err := re.readKeyspace(ctx, n, k, &next); err != nil {
			return fmt.Errorf("keyspace %s: %w", k.Name, err)
		}
	}

	repairedAt := map[[16]byte]token.Times{}
	for _, t := range re.tables {
		repairedAt[t.ID] = t.RepairedAt
	}
	for i := range next.tables {
		next.tables[i].RepairedAt = repairedAt[next.tables[i].ID]
	}
	re.repairScope = next
	return nil
}

// selectKeyspaces returns the named keyspace. Without a name it returns all keyspaces except the node-local ones and
// the ones that hold traces and the repair history, which repairs themselves write to.
func selectKeyspaces(all []report.Keyspace, name string) (out []report.Keyspace, err error) {
	skipped := []string{"system", "system_schema", "system_traces", "system_distributed", "system_cluster_metadata",
		"system_accord"}
	for _, k := range all {
		if k.Name == name || (name == "" && !slices.Contains(skipped, k.Name)) {
			out = append(out, k)
		}
	}
	if name != "" && out == nil {
		err = report.Errorf(report.NotFound, "Keyspace [%s] does not exist.", name)
	}
	return out, err
}

func (rs *repairScope) readTokens(members []report.Member) error {
	for _, m := range members {
		for _, text := range m.Tokens {
			t, err := rs.partitioner.Parse(text)
			if err != nil {
				return fmt.Errorf("token of %s: %w", m.Address, err)
			}
			rs.tokens = append(rs.tokens, t)
		}
	}
	slices.SortFunc(rs.tokens, token.Token.Compare)
	return nil
}

// readKeyspace adds the requested tables of a keyspace to into. It estimates their sizes from one replica's share.
func (re *repairer) readKeyspace(ctx context.Context, n operation.Node, k report.Keyspace, into *repairScope) error {
	described, err := ask(ctx, n, operation.DescribeRing, report.KeyspaceRequest{Keyspace: k.Name})
	if err != nil {
		return err
	}
	ring, shares, err := into.replicaSets(described.Ranges)
	if err != nil || len(ring.Sets) == 0 {
		return err
	}

	i := slices.IndexFunc(re.members, func(m report.Member) bool {
		return m.Liveness == report.Up && shares[m.HostID] > 0
	})
	if i < 0 {
		return report.Errorf(report.Unreachable, "all its replicas are down")
	}
	sample := re.members[i].HostID
	stats, err := ask(ctx, re.node(sample), operation.TableStats,
		report.TablesRequest{Keyspace: k.Name, Tables: re.request.Tables})
	if err != nil {
		return err
	}

	for i := range stats.Tables {
		t := &stats.Tables[i]
		if isIndex(t.Table) {
			continue
		}
		name := tableName{k.Name, t.Table, fmt.Sprint(k.Class, " ", k.Options)}
		into.byID[name.id()] = name
		into.sizes[name.id()] = int64(float64(t.LiveBytes) / shares[sample])
		// Without FirstSeen the table would be overdue, and the nodes would get no rest.
		into.tables = append(into.tables, plan.Table{ID: name.id(), Ring: ring, Interval: once, FirstSeen: re.started})
	}
	return nil
}

// isIndex reports whether a name belongs to an index's own table, such as users.by_email. Index tables are not
// repaired.
func isIndex(table string) bool { return strings.Contains(table, ".") }

// replicaSets groups the wanted ranges that have several replicas by those replicas. It also returns the fraction of
// the tokens that each node replicates, by host ID.
func (rs *repairScope) replicaSets(ranges []report.TokenRange) (*plan.Ring, map[string]float64, error) {
	ring := &plan.Ring{}
	shares := map[string]float64{}
	sets := map[string]*plan.Set{}
	unwanted := token.Complement([]token.Range{rs.wanted})

	for _, one := range ranges {
		if len(one.Replicas) < 2 {
			continue
		}
		r, err := token.ParseRange(rs.partitioner, one.Start, one.End)
		if err != nil {
			return nil, nil, err
		}

		var hosts []helenus.HostID
		for _, replica := range one.Replicas {
			if err := uuid.Validate(replica.HostID); err != nil {
				return nil, nil, fmt.Errorf("host ID of %s: %w", replica.Address, err)
			}
			hosts = append(hosts, hostOf(replica.HostID))
			shares[replica.HostID] += rs.partitioner.Share(r.Left, r.Right)
		}

		parts := token.Subtract([]token.Range{r}, unwanted)
		if len(parts) == 0 {
			continue
		}
		slices.SortFunc(hosts, func(a, b helenus.HostID) int { return slices.Compare(a[:], b[:]) })
		key := fmt.Sprint(hosts)
		if sets[key] == nil {
			sets[key] = &plan.Set{Hosts: hosts}
			ring.Sets = append(ring.Sets, sets[key])
		}
		sets[key].Ranges = append(sets[key].Ranges, parts...)
	}

	for _, s := range ring.Sets {
		s.Ranges = token.Normalize(s.Ranges)
	}
	return ring, shares, nil
}

// planInput returns the cluster as the planner needs it.
func (re *repairer) planInput() *plan.Cluster {
	c := &plan.Cluster{Now: time.Now(), Tables: re.tables, Busy: re.busy,
		Intensity: intensity, Nodes: map[helenus.HostID]plan.Node{}}
	if re.blockedErr != nil {
		c.PauseReason = re.blockedErr.Error()
	}
	for _, m := range re.members {
		c.Nodes[hostOf(m.HostID)] = plan.Node{Name: m.Address, Alive: m.Liveness == report.Up}
	}
	return c
}

// hostOf parses a host ID. It returns zero for a node that has none yet, which is not a replica.
func hostOf(text string) helenus.HostID {
	id, _ := uuid.Parse(text)
	return helenus.HostID(id)
}

// names returns the keyspace and the names of tables that share a session.
func (rs *repairScope) names(ids [][16]byte) (keyspace string, tables []string) {
	for _, id := range ids {
		keyspace = rs.byID[id].keyspace
		tables = append(tables, rs.byID[id].table)
	}
	return keyspace, tables
}

// cut divides normalized ranges at the tokens of the nodes.
func (rs *repairScope) cut(ranges []token.Range) (out []token.Range) {
	for _, r := range ranges {
		i, _ := slices.BinarySearchFunc(rs.tokens, r.Left, token.Token.Compare)
		for _, t := range rs.tokens[i:] {
			if !r.Right.IsMin() && !t.Less(r.Right) {
				break
			}
			if t != r.Left {
				out = append(out, token.Range{Left: r.Left, Right: t})
				r.Left = t
			}
		}
		out = append(out, r)
	}
	return out
}

// markRepaired records a repaired range. Tables that shared their times keep sharing them, which makes planning cheap.
func (re *repairer) markRepaired(ids [][16]byte, r token.Range) {
	updated := map[token.TimesID]token.Times{}
	for i := range re.tables {
		t := &re.tables[i]
		if !slices.Contains(ids, t.ID) {
			continue
		}
		before := t.RepairedAt.ID()
		if _, ok := updated[before]; !ok {
			updated[before] = t.RepairedAt.With([]token.Range{r}, re.began.Unix())
		}
		t.RepairedAt = updated[before]
	}
}

// unfinished reports whether any range is still to be repaired.
func (re *repairer) unfinished() bool {
	return slices.ContainsFunc(re.planInput().Review(), func(r plan.Review) bool { return r.Never > 0 })
}

// done returns the fraction of the work that is done, by the sizes of the tables.
func (re *repairer) done() float64 {
	// Even an empty table takes time.
	const emptyBytes = 1 << 20
	done := 0.0
	all := 1.0
	shares := map[token.TimesID]float64{}
	for _, t := range re.tables {
		if _, ok := shares[t.RepairedAt.ID()]; !ok {
			for _, r := range repairedRanges(t.RepairedAt) {
				shares[t.RepairedAt.ID()] += re.partitioner.Share(r.Left, r.Right)
			}
		}
		size := float64(re.sizes[t.ID] + emptyBytes)
		done = done + size*shares[t.RepairedAt.ID()]
		all = all + size
	}
	return done / all / max(re.partitioner.Share(re.wanted.Left, re.wanted.Right), math.SmallestNonzeroFloat64)
}

func repairedRanges(repairedAt token.Times) (out []token.Range) {
	for r, seconds := range repairedAt.Parts(token.Whole()) {
		if seconds != 0 {
			out = append(out, r)
		}
	}
	return out
}

// repairJournal is the journal of a repair.
type repairJournal struct {
	Began    time.Time        `json:"began"`
	Saved    time.Time        `json:"saved"`
	Repaired []repairedTables `json:"repaired"`
	// Replication has the replication of each keyspace, as an opaque text.
	Replication map[string]string `json:"replication,omitempty"`
}

// repairedTables lists ranges that have been repaired in all of some tables.
type repairedTables struct {
	Tables []string    `json:"tables"` // as keyspace.table
	Ranges [][2]string `json:"ranges"`
}

// checkpoint saves the journal if there has been progress.
func (re *repairer) checkpoint() error {
	if !re.unsaved {
		return nil
	}
	re.unsaved = false
	j := repairJournal{Began: re.began, Saved: time.Now(), Replication: map[string]string{}}
	index := map[token.TimesID]int{}
	for _, t := range re.tables {
		i, ok := index[t.RepairedAt.ID()]
		if !ok {
			var entry repairedTables
			for _, r := range repairedRanges(t.RepairedAt) {
				entry.Ranges = append(entry.Ranges,
					[2]string{re.partitioner.Format(r.Left), re.partitioner.Format(r.Right)})
			}
			i = len(j.Repaired)
			index[t.RepairedAt.ID()] = len(j.Repaired)
			j.Repaired = append(j.Repaired, entry)
		}
		name := re.byID[t.ID]
		j.Repaired[i].Tables = append(j.Repaired[i].Tables, name.String())
		j.Replication[name.keyspace] = name.replication
	}
	return re.save(re.file, &j)
}

// resume reads the journal of an earlier run, unless that is too old.
func (re *repairer) resume() error {
	re.began, re.unsaved = re.started, true
	var j repairJournal
	if found, err := re.load(re.file, &j); !found {
		return err
	}

	if idle := time.Since(j.Saved); idle.Abs() > resumeWithin {
		re.say("starting again, because the earlier run last made progress %s ago", idle.Round(time.Hour))
		return nil
	}

	re.began, re.unsaved = j.Began, false
	repairedAt := map[string]token.Times{}
	for _, entry := range j.Repaired {
		var ranges []token.Range
		for _, ends := range entry.Ranges {
			if ends[0] == ends[1] { // the whole ring, which ParseRange takes in this form
				ends = [2]string{}
			}
			r, err := token.ParseRange(re.partitioner, ends[0], ends[1])
			if err != nil {
				return fmt.Errorf("read the journal %s in %s: %w", re.file, re.dir, err)
			}
			ranges = append(ranges, r)
		}
		times := token.Times{}.With(token.Normalize(ranges), re.began.Unix())
		for _, name := range entry.Tables {
			repairedAt[name] = times
		}
	}

	for i := range re.tables {
		if name := re.byID[re.tables[i].ID]; j.Replication[name.keyspace] == name.replication {
			re.tables[i].RepairedAt = repairedAt[name.String()]
		}
	}

	re.say("resuming the repair that began at %s: %d%% done", re.began.UTC().Format(time.RFC3339), int(100*re.done()))
	return nil
}
