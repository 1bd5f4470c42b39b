package durability

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	gotoken "go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"helenus/internal/test/testenv"
)

// plant is a deliberate bug that removes one rule of a protocol from the code.
type plant struct {
	name, rule string // rule is its number or topic in its design
	found      string // the test that must fail: a subtest of TestMovementRules, "directory:pattern", or trials
	want       string // a regular expression for the failure, so that an unrelated panic is not taken for a detection
	edits      []edit
}

// edit replaces old, which must occur exactly once in the file, and within the body of a function.
type edit struct{ file, old, new string }

// trials returns a plant's found for a bug that TestFeaturesUnderFaults must detect, with any seed that has the needed
// features and faults. If schemaChanges is one of them, the seeds are those of TestSchemaChangesUnderFaults.
func trials(needs ...string) string { return trialsPrefix + strings.Join(needs, ":") }

// careless is trials for TestCarelessOperator. needs may also name the mistake.
func careless(needs string) string { return carelessPrefix + needs }

// enduring is trials for TestLiveness. needs may also name the outage.
func enduring(needs ...string) string { return livenessPrefix + strings.Join(needs, ":") }

const (
	livenessPrefix = "liveness:"
	trialsPrefix   = "trials:"
	carelessPrefix = "careless:"
)

// trialSeeds returns the seeds to try for a result of trials, careless or enduring, the cheapest first.
func trialSeeds(found, forced string) (seeds []string) {
	needs := strings.Split(found, ":")[1:]
	var suitable []*trial
	for seed := range uint64(500) {
		x := newTrial(seed, forced)
		lacks := func(name string) bool {
			return !x.has(name) && x.mistake().name != name && x.outageKind().name != name
		}
		if !slices.ContainsFunc(needs, lacks) {
			suitable = append(suitable, x)
		}
	}
	slices.SortStableFunc(suitable, func(a, b *trial) int { return len(a.chosen) - len(b.chosen) })
	for _, x := range suitable {
		seeds = append(seeds, fmt.Sprint(x.seed))
	}
	return seeds
}

// These match the failures that several plants expect.
const (
	lostWrite       = `was acknowledged at QUORUM, but`
	lostRows        = `writes were acknowledged, but \d+ rows exist`
	wrongView       = `SELECT v, k, c(, w)? FROM ks\.b:\n`
	wrongPartitions = `in the live cluster, \d+ partitions are wrong`
	wrongRestore    = `the restore of .* partitions are wrong`
)

// noDonors removes rule 13, which would otherwise make up for some violations of rule 8.
var noDonors = edit{"internal/meta/movement.go", "Roles{Donors: s.Movement.Donors, ", "Roles{"}

// noSettling removes rule 16 of lightweight transactions.
var noSettling = edit{"agent/coord/lwt/run.go", " && f.ballot.Micros() >= r.settleAt", ""}

// noReadBarrier removes rule 3 for reads.
var noReadBarrier = edit{"agent/replica/replica.go",
	"r.admit(planned, readersEpoch,", "r.admit(planned, func(*meta.State) meta.Epoch { return 0 },"}

var plants = []plant{
	{"writes reach their level among the readers only", "2", "writes need both quorums",
		lostWrite, []edit{{"agent/coord/replicatedwrite.go", "tally.addRequirements(", "// tally.addRequirements("}}},
	{"any of the old and new replicas count for a write", "2", "writes need both quorums",
		lostWrite, []edit{
			{"agent/coord/replicatedwrite.go", "tally.addRequirements(", "// tally.addRequirements("},
			{"agent/coord/replicatedwrite.go", "int32(i), secondSet)", "int32(i), firstSet)"}}},
	{"replicas accept writes that were planned before", "3", "late writes are refused",
		lostWrite, []edit{{"agent/replica/write.go",
			"r.admit(w.Epoch, writersEpoch,", "r.admit(w.Epoch, func(*meta.State) meta.Epoch { return 0 },"}}},
	{"replicas serve reads that were planned before", "3", "agent/replica:^TestReadOfEarlierReadersIsStale$",
		`want a stale read`, []edit{noReadBarrier}},
	// A former replica also rejects such a read because it no longer replicates the key, so remove both checks.
	{"former replicas serve reads", "3", "late reads are refused",
		lostWrite, []edit{noReadBarrier,
			{"agent/replica/replica.go", "err := r.checkCommand(s, command)", "err := error(nil)"}}},
	{"nothing is copied", "8", "data is copied",
		`no movement reached phase copying`,
		[]edit{{"agent/movement/copy.go", "began, m.pieces(s))", "began, m.pieces(s)[:0])"}}},
	{"any one replica is copied", "8", "data is copied",
		lostWrite, []edit{noDonors, {"agent/movement/copy.go",
			"out = append(out, c.Predecessor)", "out = append(out, c.From[0].Nodes[0])"}}},
	{"too few replicas are merged", "8", "quorums are merged for a dead node",
		lostWrite, []edit{{"agent/movement/copy.go", "need := g.Count", "need := min(1, g.Count)"}}},
	{"the differences of sources are dropped", "8",
		"internal/test/sim/operations:^TestReplacementHasWritesOfAllSources$/three",
		`FROM ks.plain on n4`, []edit{{"agent/repair/reconcile.go", "return se.keep(mutation)", "return nil"}}},
	{"the old versions of a donor are left out", "13", "internal/test/sim/replication:^TestViewsAfterDonorsMerge$",
		`FROM ks.byv:`, []edit{{"agent/repair/sources.go", "x.unmerged = unmerged", "x.unmerged = false"}}},
	{"a stale source is compared", "8", "internal/test/sim/operations:^TestStaleReplicaBesideDeadOne$",
		`does not wait for the stale replica`, []edit{{"agent/repair/sources.go",
			"r.checkNothingLost(q.Message); err != nil", "ctx.Err(); err != nil"}}},
	{"two nodes take the same place", "8", "all new replicas have their data",
		lostWrite,
		[]edit{noDonors, {"internal/ring/fetches.go", "			leaving = slices.Delete(leaving, i, i+1)\n", ""}}},
	// Lightweight transactions have the same barrier, and it comes first, so remove both.
	{"sources stream immediately", "9", "sources know of the movement",
		lostWrite, []edit{
			{"agent/movement/stream/stream.go", "if err := s.opts.Replica.Confirm(ctx, m.Epoch); err != nil {",
				"if err := ctx.Err(); err != nil {"},
			{"agent/paxos/handover.go", "a.opts.Replica.AtEpoch(q.Message.(*Range).Epoch, q, a.records)",
				"a.records(q)"},
			{"agent/paxos/handover.go", "err := a.opts.Replica.Confirm(ctx, m.Epoch)", "err := ctx.Err()"}}},
	// There is no plant for the rule that sources wait for writes in flight: a flush also waits for them, so plain
	// writes are never lost. Only the model detects its absence.
	{"sources do not flush", "9", "data is copied",
		lostWrite, []edit{{"agent/movement/stream/stream.go", "if !m.Flushed {", "if false {"}}},
	{"readers change when the first node has its data", "phases", "all new replicas have their data",
		lostWrite, []edit{{"internal/meta/movement.go",
			"	if len(m.Waits) == 0 {\n		m.Phase, n.readersChange = Switched, true",
			"	if m.Waits = nil; len(m.Waits) == 0 {\n		m.Phase, n.readersChange = Switched, true"}}},
	{"a movement ends at once when readers have changed", "11", "old replicas confirm the end",
		lostWrite, []edit{{"agent/movement/lead.go",
			"	missing := m.confirm(ctx, s, c.nodes)\n" +
				"	if len(openGaps(s, func(id helenus.HostID) bool { return c.nodes[id] }, " +
				"m.opts.Members.Alive)) > 0 " +
				"{\n		return\n	}\n", "	missing := 0\n"}}},
	{"an abort goes back to the old replicas at once", "phases", "new replicas confirm an abort",
		lostWrite, []edit{{"internal/meta/movement.go",
			"if !s.readsHaveSwitched() {", "if true {"}}},
	{"the nodes that lose data delete it when readers have changed", "12", "nobody deletes before the end",
		`refused step cleanup`, []edit{{"agent/movement/clean.go",
			"for ; p != nil; p = p.OtherRing() {", "for ; p != nil; p = nil {"}}},
	{"a deferred cleanup is forgotten", "12", trials("deferred cleanup"),
		wrongPartitions, []edit{{"agent/movement/clean.go",
			"if !isDue {", `if m.opts.Deferral.Defers(s) {
			m.opts.Metadata.Commit(ctx, meta.Cleaned{Host: m.opts.Self, Epoch: s.Epoch})
		}
		if !isDue {`}}},
	{"a replica gives up a range without streaming it", "13", "internal/test/sim/operations:^TestDonorsStream$",
		lostRows, []edit{noDonors}},
	{"a copy does not wait for a donor", "13", "internal/test/sim/operations:^TestDonorIsDown$",
		`does not contain "copying"`, []edit{{"agent/movement/copy.go",
			"} else if lost == nil || !lost(n.HostID) {", "} else if false {"}}},
	{"an abort streams nothing back", "13", "internal/test/sim/operations:^TestAbortStreamsBack$",
		lostRows, []edit{
			{"agent/movement/salvage.go", "m.salvage(ctx, s, list)", "m.salvage(ctx, s, nil)"}}},
	{"an abort trusts gossip", "13", "internal/test/sim/operations:^TestAbortStreamsBack$",
		lostRows, []edit{
			{"agent/movement/salvage.go", "range silent {", "range silent[:0] {"}}},
	{"a node leaves with its batches", "14", "internal/test/sim/operations:^TestHandedOverHintsSurvive$",
		lostRows, []edit{
			{"agent/movement/handoff.go", "m.opts.Batchlog.HandOverAll(ctx)", "ctx.Err()"}}},
	{"a movement ends before the handoff", "14", "internal/test/sim/operations:^TestHandoffIsPaused$",
		`does not contain "switched"`, []edit{
			{"agent/movement/lead.go", "if len(m.handingOff(s)) > 0 {", "if false {"}}},

	{"promises are forgotten at a restart", "2", "agent/coord:^TestRoundRules$/^promises_hold_over_restarts$",
		`two have added to`,
		[]edit{{"agent/paxos/acceptor.go", "a.promises.begin(opts.Clock.LastBallot())", "a.promises.begin(0)"}}},
	{"promises are ignored", "3", "agent/coord:^TestRoundRules$/^promises_hold$",
		`two have added to`, []edit{{"agent/paxos/promises.go",
			"	if b != p.promised && b.Micros() <= max(p.promised.Micros(), p.floor) {\n		return " +
				"p.latest(), false\n	}\n", ""}}},
	{"a proposal drops the update that it found", "9", "agent/coord:^TestRoundRules$/^found_updates_stay$",
		`after .* there is`, []edit{{"agent/coord/lwt/cas.go", "	if !f.applied {\n		if update",
			"	if false {\n		if update"}}},
	{"a read does not finish a round", "8", "agent/coord:^TestRoundRules$/^reads_finish_rounds$",
		`after .* there is`,
		[]edit{{"agent/coord/lwt/cas.go", "if r.isSettled(f) {", "if r.isSettled(f) || r.reads {"}}},
	{"no statement settles a timeout", "16", trials("interrupted coordinator"),
		`(?s)partitions are wrong.*reported absent`, []edit{noSettling}},
	{"no statement settles a timeout in a history", "16", "internal/test/sim/replication:^TestConditionalStatements$",
		`is not linearizable`, []edit{noSettling}},
	{"a false condition settles no timeout", "16", "agent/coord:^TestTimedOutWriteIsSettled$",
		`the delayed proposals have made it`, []edit{{"agent/coord/lwt/run.go", "f.ballot.Micros() >= r.settleAt",
			"(!r.reads || f.ballot.Micros() >= r.settleAt)"}}},
	{"a restart is no promise to a writer", "16", "agent/coord:^TestTimedOutWriteIsSettled$",
		`the delayed proposals have made it`, []edit{{"agent/paxos/promises.go", "s.writerFloor = floor", ""}}},
	{"a new replica has no promises to writers", "16",
		"internal/test/sim/durability:^TestTimedOutWritesStaySettled$/^decommission$", `keys have changed`, []edit{
			{"agent/paxos/promises.go", "return max(s.writerFloor, s.mark)", "return s.writerFloor"},
			{"agent/paxos/promises.go", "promised := max(at.writer, s.mark)", "promised := at.writer"}}},
	{"a round repairs nothing", "13", "internal/test/sim/replication:^TestMonotonicReads$",
		`FROM ks\.w .* at SERIAL .*<nil>; want`,
		[]edit{{"agent/coord/lwt/repair.go", "if len(f.rows) == 1 ||", "if len(f.rows) >= 1 ||"}}},
	{"a read trusts what it has repaired", "14", "agent/coord:^TestTornSerialRead$",
		`the read returned`, []edit{{"agent/coord/lwt/repair.go", "if !f.repaired {", "if f != nil {"}}},
	{"a majority of the readers is enough", "5", "rounds need both majorities",
		`one of three new replicas was enough`, []edit{{"agent/coord/lwt/participants.go", " && v[1] >= need[1]", ""}}},
	{"a new replica has no rounds", "5", "rounds are handed over",
		`FROM ks\.r .* at SERIAL .*<nil>; want`,
		[]edit{{"agent/paxos/handover.go", "m.Epoch, fetched, p)", "m.Epoch, nil, p)"}}},

	{
		"generated keys are evaluated twice",
		"routing",
		trials("lightweight transactions"),
		`Kind:repair .*State:failed|outside this node's token ranges`,
		[]edit{{"agent/query/expr/typed.go",
			"s == nil && !f.deterministic()", "s == nil && false"}},
	},
	{"a shorter name as a finish includes longer ones", "thrift", trials("Thrift"),
		`partitions are wrong|get_range_slices returns`,
		[]edit{{"agent/thrift/family.go", "p.complete(s.end.prefix), 1}", "s.end.prefix, 1}"}}},
	{"movements wait for lost nodes", "forced commands", trials(disasters),
		`(assassinate|removenode) did not finish`, []edit{{"agent/movement/gap.go",
			"return slices.Contains(s.Movement.Lost, id) && !alive(id)", "return false"}}},
	{"clones are not detected", "lineage", trials(disasters),
		`processes run on copies of the directories`, []edit{{"agent/cluster/lineage/history.go",
			"return have.sameProcess(m) && have.checkpoint >= m.checkpoint",
			"return !have.sameProcess(m) && have.generation == m.generation || " +
				"have.sameProcess(m) && have.checkpoint >= m.checkpoint"}}},
	{"rollbacks are not detected", "lineage", trials(disasters),
		`processes run on copies of the directories`, []edit{{"agent/cluster/lineage/history.go",
			" && have.checkpoint >= m.checkpoint", ""}}},
	{"a diverged node follows a recovery", "metadata",
		"internal/test/sim/operations:^TestRecoveryOnPartitionedNode$/^keep_the_original",
		`column b was never written`, []edit{
			{"agent/cluster/metalog/diverged.go", "case e.Divergence != nil:", "case false:"}}},
	{"a replacement does not inherit the vote", "metadata",
		"internal/test/sim/operations:^TestReplacementInheritsVote$",
		`voters during the replacement`, []edit{
			{"internal/meta/voters.go", "if s.Movement == nil || len(s.Voters) == 1 {", "if true {"}}},
	{"owners change without a movement", "metadata", "internal/test/sim/operations:^TestJoinRacesWithFirstTable$",
		lostRows, []edit{
			{"internal/meta/owners.go", "if replicasDiffer(was, is) {", "if false {"}}},
	{"an outdated plan takes effect", "metadata", "agent/movement:^TestLiveness$",
		`that was planned before the last step takes effect`, []edit{
			{"internal/meta/proposal.go", "return changed > planned", "return changed > planned && false"}}},
	{
		"a restart forgets that reads had switched",
		"phases",
		"agent/movement:^TestProtocol$",
		`a write is lost`,
		[]edit{
			{
				"internal/meta/movement.go",
				"return m.Restarted != 0",
				"return false && m.Restarted != 0",
			},
		},
	},
	{"a node is replaced although it is up again", "13", "internal/test/sim/operations:^TestReplacedNodeReturns$",
		`does not contain "switched"`, []edit{
			{"agent/movement/lead.go", "if len(m.Returned(s)) > 0 {", "if false {"}}},
	{"a node that stays behind keeps serving", "metadata",
		"internal/test/sim/operations:^TestNodeThatStaysBehindRefusesClients$",
		`serves clients: true, want false`,
		[]edit{{"agent/lifecycle/health/behind.go", "return now.Sub(l.since) >= behindMax", "return false"}}},
	{"proposals are not forwarded", "metadata", "internal/test/sim/operations:^TestProposalsAreForwarded$",
		`metadata cannot be changed now`,
		[]edit{{"agent/cluster/metalog/propose.go", "t.forward = true", "t.forward = false"}}},
	{"more replicas forget the purge horizon", "tombstones",
		"internal/test/sim/operations:^TestMoreReplicasKeepPurgeHorizon$",
		`accepts a hint that is older than gc_grace_seconds`,
		[]edit{{"internal/meta/purgerecord.go", "ddl.AlterKeyspace, BeginReplication, ", "ddl.AlterKeyspace, "}}},
	{"a trimmed range tombstone reaches the partition's edge", "reads",
		"store/response:^TestResponseKeepsPositionOfUnsetMarker$",
		`the range starts at`, []edit{{"store/row/row.go", " && len(m.Bound.Order) == 1", ""}}},
	{"a range tombstone stays open between slices", "reads", "store/memtable:^TestMatchesMerge$",
		`merging slices .* into the partition gives`,
		[]edit{{"store/memtable/largeread.go", "if !r.open.IsLive() && r.nextMarker() != edge {", "if false {"}}},
	{"a scan's position counts as a match", "reads", "internal/test/sim/replication:^TestQueriesOnDivergentReplicas$",
		`(?s): got\n.* but [^\n]* has\n`,
		[]edit{{"store/row/partitions.go", "return !c.test.partition(p.Key(), p.StaticRow())", "return false"}}},
	{
		"a clustering index serves a static filter",
		"reads",
		"internal/test/sim/replication:^TestStaticRowOnOtherReplica$",
		`WHERE s = 1 AND b = 1 .*<nil>; want`,
		[]edit{
			{"store/index/plan.go", "> 0 && !c.RereadsRows()", "> 0 && c.LeadColumn() == nil"},
			{
				"store/index/cursor.go",
				"!f.cursor.from.Command.RereadsRows()",
				"f.cursor.from.Command.LeadColumn() == nil",
			},
		},
	},
	{"a read repair goes to the replica that a spare replaced", "reads", "agent/coord:^TestReadHistories$",
		`read by node \d+ without node`,
		[]edit{{"agent/coord/readrepair.go", "o.part.replicaCalls[o.of[i]].node", "o.part.replicaCalls[i].node"}}},
	{"replicas test several predicates on a collection", "reads", "agent/coord:^TestFilteredHistories$",
		`read by node \d+ without node`, []edit{{"store/row/matching.go", " && !col.IsComplex())", ")"}}},
	{"a clustering index omits range deletions", "reads", "store:^TestKeyIndexes$",
		`several \w+: by index`, []edit{{"store/index/feed.go", "deleted = true", ""}}},
	{
		"an index read sees only one inactive memtable",
		"reads",
		"store:^TestReadsByIndex$",
		`by index \(-\), of all \(\+\)`,
		[]edit{
			{
				"store/indexes.go",
				"range r.version.flushing {",
				"range r.version.flushing[:min(1, len(r.version.flushing))] {",
			},
		},
	},
	{"only the first partition must reach the level", "writes", "agent/coord:^TestWritesUnderFaults$",
		`has acknowledged partition .* which is only on`, []edit{{"agent/coord/replicatedwrite.go",
			"if !r.tallies[i].isReached() {", "if i == 0 && !r.tallies[i].isReached() {"}}},
	{"a partly refused late write is applied whole", "tombstones", "agent/replica:^TestPurgeProtocol$",
		`a deleted row returns`, []edit{{"agent/replica/late.go", "row.AppendMutation(nil, kept...)", "mutation"}}},
	{"later responses have no partial rows", "repair", "agent/repair:^TestRepairsRandomData$",
		`: replica \d+ has\n`, []edit{{"agent/repair/reconcile.go",
			"p.command, p.partial = s.command, a.partial", "p.command = s.command"}}},
	{
		"later leaves stand for an earlier sum",
		"repair 3",
		"agent/repair:^TestReplicaChangesAfterHashing$/leaves",
		`after the repair: replica \d+ has`,
		[]edit{
			{
				"agent/repair/session.go",
				"if err := se.askHashes(ctx, toAsk, table, s, withLeaves, responses); err != nil {",
				"sum := responses[0].Sum\nerr := se.askHashes(ctx, toAsk, table, s, withLeaves, responses)\n" +
					"if responses[0].Sum = sum; err != nil {",
			},
		},
	},
	{
		"tombstones are purged within gc_grace_seconds",
		"tombstones",
		"internal/test/sim/replication:^TestGraceProtectsAgainstOldWrites$",
		`step=purge_tombstones`,
		[]edit{{"internal/meta/purge.go", "NoLaterThan(min(now-p.grace(), ", "NoLaterThan(min(now, "}},
	},
	{
		"a silent member counts as having reported",
		"tombstones",
		"internal/test/sim/replication:^TestRepairKeepsWritesOfCutOffNodes$",
		`got 0 of 12 rows that were acknowledged at ANY`,
		[]edit{{"agent/repair/reports.go", "if failed.member == nil {", "if failed.err == nil {"}},
	},
	{"a repair ignores a member that is down", "tombstones", trials("hints", strandedRepair), wrongPartitions,
		[]edit{{"agent/repair/reports.go", "if failed.member == nil {", "if failed.err == nil {"}}},
	{"a hint from before a repair acknowledges its write", "tombstones", "agent/coord:^TestWriteAtAnyOutlastsRepair$",
		`the acknowledged write is lost`,
		[]edit{{"agent/coord/replicatedwrite.go", "kept && r.precedesRepair(x)", "false"}}},
	{"released tombstones stay in memtables", "tombstones 3", "agent/repair:^TestReleasedTombstonesAreFlushed$",
		`has 0 SSTables, want 1`,
		[]edit{{"agent/repair/serve.go", "FlushTombstones(ctx, running.Tables,", "FlushTombstones(ctx, nil,"}}},
	{
		"pressure starts repairs that release nothing",
		"tombstones",
		"internal/test/sim/operations:^TestTombstonePressureWaitsForGrace$",
		`within gc_grace_seconds: repaired at`,
		[]edit{{"agent/admin/tableops/tombstones.go", "heavyReads && repaired.Retained < r.Retained", "heavyReads"}},
	},
	{
		"a load does not suspend purging",
		"tombstones 8",
		"internal/test/sim/replication:^TestRestore(OfOldTombstones|BySeveralCommands)$",
		`finds \d+ rows in ks\.t, want 0`,
		[]edit{
			{"internal/meta/purge.go", "loadCap := p.record().loadCap()", "loadCap := int64(Never)"},
			{"internal/meta/purgecheck.go", "latest = min(latest, l.Cap)", "_ = l"},
			{"internal/meta/purgecheck.go", "latest = min(latest, c.Before)", "_ = c"},
		},
	},
	{"an import keeps the rows of other nodes", "tombstones 8",
		"internal/test/sim/replication:^Test(ImportAfterRingChange|RefreshOfAnotherNode)$",
		`finds \d+ rows in ks\.t, want`,
		[]edit{{"agent/load/load.go", "if owned || err != nil {", "if owned || true {"}}},
	{"loads of any age are accepted", "tombstones 9",
		"internal/test/sim/replication:^TestOldSnapshotIsRefusedInEveryMode$",
		`ctl refresh ks t has succeeded`, []edit{{"agent/load/load.go", "if l.bringBackDeleted {", "if true {"}}},
	{"a start loads unlisted SSTables", "tombstones 8", "internal/test/sim/replication:^TestMoveToNewVolumes$",
		`finds 1 rows of k\d+ at \w+, want 0`,
		[]edit{{"store/files.go", "isFirstGeneration && !hasManifest && wasInSchema", "isFirstGeneration"}}},
	{"a purged tombstone counts as lost", "tombstones", "agent/repair:^TestReplicasDisagreeAboutPurging$",
		`none that is lost`, []edit{{"agent/repair/validate.go", ".MissingBefore(",
			".Horizon(se.about.Now).At(at)\n_ = state.PurgePolicy(t).MissingBefore("}}},
	{"repair times in the future count", "clocks", "internal/test/sim/replication:^TestClockJumps$",
		`has a repair time .* in the future`, []edit{
			{"internal/meta/discard.go", "i := range s.RepairRecords {", "i := range s.RepairRecords[:0] {"},
			{"internal/meta/discard.go", "range s.Repairs {", "range s.Repairs[:0] {"},
			{"internal/meta/discard.go", "range s.Cutoffs {", "range s.Cutoffs[:0] {"},
			{"internal/meta/purge.go", "<= latestPlausible(now) {", "<= Never {"}}},
	{"timestamps stay ahead after a correction", "clocks", "internal/test/sim/replication:^TestClockJumps$",
		`the timestamp of .* ahead`, []edit{
			{"agent/clock/members.go", "		c.stepBackLocked(machine + offset)\n", "		_ = machine\n"}}},

	{
		"messages carry no second",
		"backup 2",
		trials(backedUp, skewedClocks, "batches"),
		`can no longer be restored|the restore of .* partitions are wrong`,
		[]edit{{"agent/network/wire/second.go",
			"if second == *sent {", "if true {"}},
	},
	{"a restore replays the log from before the base backup", "backup 6",
		"internal/test/sim/durability:^TestRestoreSkipsLogBeforeBaseBackup$",
		`SELECT \* FROM ks\.r\d+ returns`, []edit{
			{"agent/backup/restore/download.go", " && t.Replays(at, tok)", ""}}},
	{"a restore uses an SSTable outside the ranges of its base backups", "backup",
		"internal/test/sim/durability:^TestBaseBackupEndsUnderOverwrites$/half", `FROM large\.restored returns`, []edit{
			{"agent/backup/restore/download.go", "file.Trim(ctx, f.Restrict(x.ranges))", "file.Trim(ctx, x.ranges)"}}},
	{"a minority of the replicas is enough for a restore", "backup 12", trials(backedUp),
		wrongRestore, []edit{
			{"agent/backup/chain/cover.go", "counted && count <= 0 &&", "counted && count < -1 &&"}}},
	{
		"a restore uses the chains of former replicas",
		"backup 13",
		trials(backedUp, "purge"),
		wrongRestore,
		[]edit{{"agent/backup/chain/plan.go",
			"if slices.Contains(r.Replicas, uint16(n)) {", "if true {"}},
	},
	{"a restore does not warn of a late base backup", "backup",
		"internal/test/sim/durability:^TestRestoreWarnsOfLateBaseBackup$",
		`does not contain "no backup of some of its data"`,
		[]edit{{"agent/backup/chain/plan.go", "v == nil || len(v.broken) > 0 {", "v == nil && c.sources[n] == nil {"}}},
	{"a copy of the disks continues their backup", "backup 18", trials("staging copy"),
		`the backup has diverged: true, want false`, []edit{
			{"agent/backup/chain/claim.go", "if !own {", "if !own && false {"},
			{"agent/backup/chain/claim.go", "if !log.witness.Includes(last.Seen) {", "if false {"},
			{"agent/backup/history.go", "err == nil && !own {", "err == nil && !own && false {"},
			{"agent/backup/chain/writer.go", "r != nil && r.end.Compare(end) > 0", "r != nil && false"}}},
	{
		"a topology change deletes the only copy of a write",
		"movement 13",
		trials(weakWrites, "lower replication"),
		wrongPartitions,
		[]edit{noDonors},
	},
	{"a job scans beside the writes of earlier epochs", "jobs", "agent/job:^TestJobsWaitForEarlierWrites$",
		`did not wait for the confirmer`, []edit{{"agent/job/job.go", "e.err = r.awaitEarlierWrites(ctx)", ""}}},
	{"a memtable outlives its definition", "metadata", "internal/test/sim/replication:^TestIndexesAfterAlterType$",
		`WHERE a = \{city.*<nil>; want`, []edit{{"store/change.go", "!hasSameRows(old, def) {", "false {"}}},
	{"responses are decoded with an older definition", "metadata",
		"internal/test/sim/replication:^TestCoordinatorWithOlderType$",
		`the request through the node with the older type`,
		[]edit{{"store/row/trimmed.go", ", received: true", ""}}},
	{"a proposer finishes a round with an older definition", "metadata",
		"internal/test/sim/replication:^TestProposerWithoutNewColumn$",
		`the transaction through the node with the older table`,
		[]edit{{"store/row/codec.go", "e.received && id >=", "false && id >="}}},
	{"a column that was added again counts as dropped", "metadata", "agent/coord:^TestProposerBetweenDropAndAdd$",
		`the second transaction found 0 rows`, []edit{{"store/row/surplus.go", "if !e.pruned {", "if true {"}}},
	{"a proposer merges a round without a column that was added again", "metadata",
		"agent/coord:^TestProposerBetweenDropAndAdd$",
		`the first transaction is lost`,
		[]edit{{"agent/coord/lwt/roundsummary.go", "return len(r.update) > 0 &&", "return false &&"}}},
	{"a proposer takes a dropped column for null", "metadata", "agent/coord:^TestProposerBehindDrop$",
		`the statement ran with the old definition`,
		[]edit{{"agent/paxos/acceptor.go", "len(t.Dropped) == 0 {", "len(t.Dropped) >= 0 {"}}},
	{"streaming bypasses views", "views", "internal/test/sim/replication:^TestViewsAfterReplicasMerge$",
		wrongView, []edit{
			{"agent/replica/viewmovement.go", "if hasOtherView(a.views, compared) {", "if false {"}}},
	{"writes ignore streamed SSTables", "views", "internal/test/sim/replication:^TestViewsOfWritesDuringIngestion$",
		wrongView, []edit{
			{"agent/replica/viewmovement.go", "if in == nil ||", "if true ||"}}},
	{"a new view's writes do not wait for an ingestion", "views",
		"internal/test/sim/replication:^TestViewWritesWaitForIngestion$",
		wrongView, []edit{{"agent/replica/write.go", "v.start()", "v.enterQueues(true)"}}},
	{"a new view's writes do not wait for earlier ones", "views",
		"internal/test/sim/replication:^TestViewWritesWaitForEarlierWrites$",
		wrongView, []edit{{"agent/replica/viewmovement.go", "r.storing.drain(ctx)", "ctx.Err()"}}},
	{
		"a write keeps the views with which it began",
		"views",
		"internal/test/sim/replication:^TestOvertakenWritesUpdateChangedViews$",
		wrongView,
		[]edit{{"agent/replica/views.go", "v.viewsDifferIn(s) {", "false {"}},
	},
	{"a value that loses within a group gets no dead marker", "views", "agent/coord:^TestGroupMarksOverwrittenValues$",
		`the view has`,
		[]edit{{"store/matview/feed.go", "range c.writes {", "range []*row.Row{c.written} {"}}},
	{"a view's only replica ignores a joining one", "views",
		"internal/test/sim/replication:^TestViewsOfOnlyReplicaDuringJoin$",
		wrongView, []edit{{"agent/replica/ownership.go", " && p.SecondWriteSet(tok) == nil", ""}}},
	{"a new view gets rows that a movement discards", "views", "internal/test/sim/operations:^TestViewsOfFailedWrites$",
		wrongView, []edit{
			{"internal/meta/viewbuild.go", "b.Created > s.Movement.Began", "false"}}},
	{"a regained range keeps its counter id", "counters", "internal/test/sim/operations:^TestCountersInRegainedRange$",
		`the counters are`, []edit{
			{"agent/movement/copy.go", "if len(ranges) == 0 {", "if len(ranges) >= 0 {"}}},
	{"base writes are not relayed", "15", "internal/test/sim/operations:^TestViewsOfFailedWrites$",
		wrongView, []edit{
			{"agent/replica/viewmovement.go", "if to != nil {", "if false {"}}},
	// The coordinator's window keeps the queue of a flood short, so this needs a holder that keeps the lock for long.
	{"writes wait for a hot partition forever", "views", "agent/replica:^TestWaitersLeaveAtTheirDeadline$",
		`4 waiters are left, want 2`,
		[]edit{{"agent/replica/partitionturns.go", "time.Until(deadline)", "time.Hour"}}},
	{"a dropped own copy gets no hint", "views", "internal/test/sim/replication:^TestTruncateBesideHotViewPartition$/2",
		`count\(\*\) FROM ks\.b .*<nil>; want`,
		[]edit{{"agent/coord/replicatedwrite.go", "h != nil && r.origin.isHinted()",
			"h != nil && r.origin.isHinted() && x.node.HostID != r.coord.opts.Self"}}},
	{"a replay sends whole pages", "batches", "internal/test/sim/replication:^TestHotViewPartitionRecovers$",
		`writes wait for a partition`, []edit{{"agent/coord/batchlog/replay.go", "window.Size()", "replayBatchesMax"}}},
	{
		"a dropped table discards a whole hint",
		"hints",
		"agent/coord:^TestDropKeepsRestOfHint$",
		`has lost the row of the table that was not dropped`,
		[]edit{
			{"agent/replica/write.go", "w.SkipDropped = true", ""},
			{
				"agent/hint/receive.go",
				"if err == nil {",
				"if err == nil || replica.ReasonOf(err) == replica.ReasonOutdated {",
			},
		},
	},
	{"a rejected hint holds back the others", "hints",
		"internal/test/sim/replication:^TestRejectedHintsHoldBackNoOthers$",
		`the node that was down has \d+ rows of h`,
		[]edit{{"agent/hint/pending.go", "} else if spans < spansMax {", "} else if q.keptBytes == 0 {"}}},
	{"a rejected hint is dropped", "hints", "internal/test/sim/replication:^TestRejectedHintsHoldBackNoOthers$",
		`want "has rejected hints`,
		[]edit{{"agent/hint/deliver.go", "if a.done {", `if a.done || a.rejection != "" {`}}},
	{"hints are not readdressed", "6", "agent/coord:^TestHintForFormerReplica$",
		`held by ""`, []edit{{"agent/hint/readdress.go", "if addressedIn == s.WritersEpoch {", "if true {"}}},
	{"a derived write enters the next generation", "truncate", "agent/coord:^TestTruncateOvertakesPaxosCommit$",
		`nodes [\d ]+ have the row`, []edit{{"agent/coord/replan.go", "case w.isClientWrite():", "case true:"}}},
	{"a decided round is committed in the next generation", "truncate", trials(schemaChanges),
		`of ks\.contended: no client wrote`, []edit{
			{"agent/coord/replan.go", "w.isClientWrite():", "w.isClientWrite(), w.Type == helenus.WriteCAS:"}}},
	// A build also has all members confirm its epoch, which waits for the same writes, so remove both waits.
	{"a view is built beside earlier writes", "views", trials(schemaChanges),
		`has \d+ rows and the table \d+; missing`,
		[]edit{{"agent/job/job.go", "e.err = r.awaitEarlierWrites(ctx)", ""},
			{"agent/views/build.go", "b.opts.Confirm(ctx, s)", "ctx.Err()"}}},
	{"a generation adopts old SSTables", "truncate", "store:^TestNextGenerationAdoptsNoSSTables$",
		`after the TRUNCATE: the table has`,
		[]edit{{"store/files.go", "isFirstGeneration && !hasManifest && wasInSchema",
			"isFirstGeneration || !hasManifest"}}},
	{
		"a truncated hint acknowledges a write",
		"hints",
		"agent/coord:^TestWriteFromTruncatingCoordinator$",
		`nodes "" have the row`,
		[]edit{{"agent/coord/replicatedwrite.go", "storedErr = errOutdated", "storedErr = nil"}},
	},
	{"a replanned batch is not logged", "hints", "agent/coord:^TestBatchIsLoggedAgainAfterTruncate$",
		`have the first row, and nodes "" the second`,
		[]edit{{"agent/coord/replan.go", "w.logged, w.settled = false, nil", ""}}},
	{"only bytes limit a batch of hints", "hints", "internal/test/sim/replication:^TestHintsOfHotViewPartition$",
		`writes wait for a partition`, []edit{{"agent/hint/deliver.go", "d.queue.window.Size()", "batchHintsMax"}}},
	{"readdressed hints multiply", "hints", "internal/test/sim/replication:^TestHintsOfHotViewPartition$/movement",
		`delivering \d+ hints has stored`,
		[]edit{{"agent/hint/readdress.go", "if addressedIn == s.WritersEpoch {", "if false {"}}},
	{"a missing SSTable is no loss", "recovery", "store:^TestLostSSTablesAreRefetched$",
		`an SSTable deleted: key \d+ has`,
		[]edit{{"store/manifest.go", "if _, isPresent := entries[name]; isPresent {", "if true {"}}},
	{"a refetch merges the old data", "recovery", "internal/test/sim/operations:^TestLostTombstonesDoNotBringRowsBack$",
		`checksum mismatch`, []edit{{"store/refetch.go", "r.removeOld(ctx)", "ctx.Err()"}}},
	{"a refetch does not reject earlier writes", "recovery",
		"internal/test/sim/operations:^TestRecoveryKeepsWriteInFlight$",
		`FROM ks\.r .* at QUORUM .*<nil>; want`,
		[]edit{{"internal/meta/refetch.go", "TableRefetch{re.Table, s.Epoch + 1}", "TableRefetch{}"}}},
	{"a refetch drops decided rounds", "recovery", "internal/test/sim/operations:^TestRecoveryKeepsDecidedRound$",
		`FROM ks\.r .* at ONE .*<nil>; want`, []edit{
			{"agent/paxos/handover.go", "a.reapply(ctx, m, page.Last.Key, fetched, p)", "ctx.Err()"}}},
	{"a stale replica counts for a quorum", "recovery",
		"internal/test/sim/operations:^TestLostCommitLogEndsWithRepair$",
		`a read at QUORUM returns ""`, []edit{{"store/loss/loss.go", " || ReadsAny(c, l.Stale)", ""}}},
	{"the caches are freed under a read", "memory", "store:^TestReadOutlivesClose$",
		`(?s)unexpected fault address.*store/sstable`,
		[]edit{{"store/store.go", "s.releaseCaches.Do(s.Caches.unref)", "s.Caches.blocks.Close()"}}},

	{
		"a counter leader does not sync",
		"periodic sync",
		trials("counters", "kill after a burst"),
		wrongPartitions,
		[]edit{{"agent/replica/count.go",
			"Mutation: c.stored, ", "Mutation: c.stored, Plain: true, "}},
	},
	{"writes that a stalled log has dropped are not flushed", "periodic sync", "store:^TestPeriodicWritesSurviveStall$",
		`\d+ rows of \d+`, []edit{{"store/apply.go", "if stalls == s.flushedStalls.Load() {", "if true {"}}},

	{
		"DDL without effect needs a majority",
		"liveness",
		enduring(cutOffDatacenter),
		`had enough replicas has failed: CREATE`,
		[]edit{
			{
				"internal/meta/schema.go",
				"return ok && s.catalog().Satisfies(",
				"return false && ok && s.catalog().Satisfies(",
			},
		},
	},
	{"a change without a majority is refused late", "liveness", enduring(cutOffDatacenter), `is refused only after`,
		[]edit{{"agent/cluster/metalog/propose.go", "l.State().Node(l.self) != nil &&", "false &&"}}},
	{"a local repair needs a majority", "liveness", enduring(cutOffDatacenter), `-local on \w+ has all that it needs`,
		[]edit{{"agent/repair/manual/manual.go", "if !r.Local {", "if true {"}}},
	{
		"a DROP does not warn",
		"liveness",
		enduring(cutOffDatacenter),
		`gave no warning`,
		[]edit{
			{
				"agent/cluster/catalog/reuse.go",
				"len(ks.Tables) == 0 || len(down) == 0 {",
				"len(ks.Tables) == 0 || len(down) >= 0 {",
			},
		},
	},
	{"a blocked ALTER is not shown", "liveness", enduring(deadDatacenter), `does not say why the ALTER`,
		[]edit{{"agent/admin/ringops/movement.go", `range s.PendingReplications("") {`, `range []string(nil) {`}}},
	{"only voters know the leader", "liveness", enduring(deadDatacenter), `but ctl metadata status says`,
		[]edit{{"agent/cluster/metalog/admin.go", "st.Leader = a.Log.leader(ctx)", "_ = ctx"}}},
	{"reads rely on a replica with a full disk", "liveness", enduring(exhaustedDisk),
		`did not acknowledge the read repair`,
		[]edit{{"agent/coord/coord.go", "return c.opts.Liveness == nil ||", "return true ||"}}},
	{"writes do not resume after a brief lack of space", "liveness", enduring(brieflyFullDisks, deadNode),
		`had enough replicas has failed|keeps failing`,
		[]edit{{"store/health.go", "if time.Now().Before(f.retryAt) {", "if !f.log {"}}},
}

// carelessPlants are those of the plants that a careless operator must find too: at least one for each rule that keeps
// a recovery from making things worse.
var carelessPlants = []plant{
	{name: "a missing SSTable is no loss", found: careless("deletes SSTables"), want: wrongPartitions},
	{name: "loads of any age are accepted", found: careless("loads old snapshots"), want: wrongPartitions},
	{name: "owners change without a movement", found: careless("adds a node without data"),
		want: `partitions are wrong|outside this node's token ranges`},
	{name: "a node that stays behind keeps serving", found: careless("node behind the metadata"),
		want: `serves clients: true, want false`},
}

// notePrefix begins a line that .ci/summary.awk prints even if its test passes.
const notePrefix = "=== NOTE "

// plantVariable is the environment variable that names the active bug in a binary with all of them.
const plantVariable = "HELENUS_PLANTED_FAULT"

// TestPlantedFaults activates each bug in turn and checks that its test fails as expected. It needs HELENUS_SOAK, even
// to check that the edits still apply, so that renaming a variable in another package does not fail make test.
//
// Compiling takes longer than most of the tests, so each package is built once, with all the bugs.
func TestPlantedFaults(t *testing.T) {
	testenv.NeedSoak(t)
	root, err := filepath.Abs("../../../..")
	if err != nil {
		t.Fatal(err)
	}
	sources := plantAll(t, root)
	for _, p := range carelessPlants {
		if !slices.ContainsFunc(plants, func(other plant) bool { return other.name == p.name }) {
			t.Errorf("there is no plant %q", p.name)
		}
	}
	dir := t.TempDir()
	overlay := writeOverlay(t, dir, sources)
	builds := map[string]func() ([]byte, error){}
	for _, p := range slices.Concat(plants, carelessPlants) {
		pkg, pattern, seeds := p.test()
		binary := filepath.Join(dir, strings.ReplaceAll(pkg, "/", "_")+".test")
		if builds[pkg] == nil {
			builds[pkg] = sync.OnceValues(exec.Command("go", "test", "-c", "-vet=off", "-overlay", overlay,
				"-o", binary, filepath.Join(root, pkg)).CombinedOutput)
		}
		build := builds[pkg]
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			if out, err := build(); err != nil {
				t.Fatalf("build: %v\n%s", err, out)
			}
			p.detect(t, seeds, func(seed, bug string) ([]byte, error) {
				cmd := exec.Command(binary, "-test.failfast", "-test.cpu=1", "-test.run", pattern)
				cmd.Dir = filepath.Join(root, pkg)
				cmd.Env = append(os.Environ(), "HELENUS_SOAK=", "HELENUS_SEED="+seed, "HELENUS_SEEDS=",
					plantVariable+"="+bug)
				return cmd.CombinedOutput()
			})
		})
	}
}

// test returns the test that must detect p, and the seeds to try. The empty seed stands for the test's own seeds.
func (p plant) test() (pkg, pattern string, seeds []string) {
	const durability, operations = "internal/test/sim/durability", "internal/test/sim/operations"
	isTrial := strings.HasPrefix(p.found, trialsPrefix)
	switch {
	case isTrial && strings.Contains(p.found, schemaChanges):
		return durability, "^TestSchemaChangesUnderFaults$", trialSeeds(p.found, schemaChanges)
	case isTrial:
		return durability, "^TestFeaturesUnderFaults$", trialSeeds(p.found, "")
	case strings.HasPrefix(p.found, carelessPrefix):
		return durability, "^TestCarelessOperator$", trialSeeds(p.found, carelessness)
	case strings.HasPrefix(p.found, livenessPrefix):
		return durability, "^TestLiveness$", trialSeeds(p.found, liveness)
	}
	if pkg, pattern, elsewhere := strings.Cut(p.found, ":"); elsewhere {
		return pkg, pattern, []string{""}
	}
	return operations, "^TestMovementRules$/^" + strings.ReplaceAll(p.found, " ", "_") + "$", []string{""}
}

// detect tries seeds until one fails with the message that p expects. run runs p's test with the named bug.
func (p plant) detect(t *testing.T, seeds []string, run func(seed, bug string) ([]byte, error)) {
	want := regexp.MustCompile(p.want)
	for i, seed := range seeds {
		out, err := run(seed, p.name)
		if err == nil {
			continue
		}
		match := want.FindIndex(out)
		if match == nil {
			t.Logf("seed %q fails, but not with the expected message:\n%.4000s", seed, out)
			continue
		}
		t.Logf("detected: %.300s", out[match[0]:])
		if seed == "" {
			return // make test-long shows that the test passes without the bug, but it does not run all seeds
		}
		// This number measures the strength of the simulation.
		fmt.Printf("%sdetected after %d of %d seeds, by seed %s: %s\n", notePrefix, i+1, len(seeds), seed, p.name)
		if out, err := run(seed, ""); err != nil {
			t.Errorf("seed %s also fails without the bug:\n%.4000s", seed, out)
		}
		return
	}
	t.Errorf("%q did not fail with %#q in %d runs", p.found, p.want, len(seeds))
}

// plantAll returns source files, by absolute name, that have all the bugs. A function that a bug changes begins with a
// test of plantVariable, and a changed copy of its body.
func plantAll(t *testing.T, root string) map[string]string {
	type function struct {
		file  string
		index int
	}
	variants, originals := map[function]string{}, map[string]string{}
	for _, p := range plants {
		changed := map[string]string{}
		for _, e := range p.edits {
			file := filepath.Join(root, e.file)
			if changed[file] == "" {
				text, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				originals[file], changed[file] = string(text), string(text)
			}
			inBody := func(f functionText) bool { return strings.Contains(f.body, e.old) }
			if n := strings.Count(changed[file], e.old); n != 1 ||
				!slices.ContainsFunc(functionsOf(t, changed[file]), inBody) {
				t.Errorf("%s: %s contains the text to replace %d times, want once, in a function:\n%s", p.name, e.file,
					n, e.old)
			}
			changed[file] = strings.Replace(changed[file], e.old, e.new, 1)
		}
		for file, text := range changed {
			before := functionsOf(t, originals[file])
			for i, f := range functionsOf(t, text) {
				call := fmt.Sprintf("return func() %s %s()", f.results, f.body)
				if f.results == "" {
					call = fmt.Sprintf("func() %s(); return", f.body)
				}
				if f.body != before[i].body {
					variants[function{file, i}] += fmt.Sprintf("if plantedFault == %q { %s };", p.name, call)
				}
			}
		}
	}
	sources := map[string]string{}
	for file, text := range originals {
		for i, f := range slices.Backward(functionsOf(t, text)) {
			text = text[:f.offset+1] + variants[function{file, i}] + text[f.offset+1:]
		}
		sources[file] = text
		sources[filepath.Join(filepath.Dir(file), "plantedfault.go")] = fmt.Sprintf(
			"package %s\nimport \"os\"\nvar plantedFault = os.Getenv(%q)\n", filepath.Base(filepath.Dir(file)),
			plantVariable)
	}
	return sources
}

// functionText is the source text of a function.
type functionText struct {
	results, body string
	offset        int // of the body in the file
}

func functionsOf(t *testing.T, text string) (out []functionText) {
	file, err := parser.ParseFile(gotoken.NewFileSet(), "", text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	textOf := func(n ast.Node) string { return text[n.Pos()-file.FileStart : n.End()-file.FileStart] }
	for _, d := range file.Decls {
		if d, ok := d.(*ast.FuncDecl); ok && d.Body != nil {
			f := functionText{body: textOf(d.Body), offset: int(d.Body.Pos() - file.FileStart)}
			if d.Type.Results != nil {
				f.results = textOf(d.Type.Results)
			}
			out = append(out, f)
		}
	}
	return out
}

// writeOverlay writes source files into dir, and returns the name of a file for the -overlay flag of go build.
func writeOverlay(t *testing.T, dir string, sources map[string]string) string {
	replace := map[string]string{}
	for name, text := range sources {
		replace[name] = filepath.Join(dir, fmt.Sprint(len(replace), ".go"))
		if err := os.WriteFile(replace[name], []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	overlay := filepath.Join(dir, "overlay.json")
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err == nil {
		err = os.WriteFile(overlay, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return overlay
}
