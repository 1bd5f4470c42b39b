package sim

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	gotoken "go/token"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
)

// plant is a deliberate bug that removes one rule of a protocol from the code.
type plant struct {
	name, rule string // rule is its number or topic in docs/design
	found      string // the test that must fail: a subtest of TestMovementRules, "directory:pattern", or trials
	edits      []edit
}

// edit replaces old, which must occur exactly once in the file, and within the body of a function.
type edit struct{ file, old, new string }

// trials returns a plant's found for a bug that TestFeaturesUnderFaults must detect. known is a seed that does. Any
// change of the code may change that, so the other seeds that have the needed features and faults are tried next.
// If schemaChanges is one of them, the seeds are those of TestSchemaChangesUnderFaults.
func trials(known uint64, needs ...string) string {
	return fmt.Sprintf("%s%d:%s", trialsPrefix, known, strings.Join(needs, ":"))
}

// careless is trials for TestCarelessOperator. needs may also name the mistake.
func careless(known uint64, needs string) string {
	return fmt.Sprintf("%s%d:%s", carelessPrefix, known, needs)
}

const (
	trialsPrefix   = "trials:"
	carelessPrefix = "careless:"
)

// trialSeeds returns the seeds to try for a result of trials or careless, the cheapest first.
func trialSeeds(found, forced string) (seeds []string) {
	fields := strings.Split(found, ":")[1:]
	var others []*trial
	for seed := range uint64(500) {
		x := newTrial(seed, forced)
		lacks := func(name string) bool { return !x.has(name) && x.mistake().name != name }
		if !slices.ContainsFunc(fields[1:], lacks) {
			others = append(others, x)
		}
	}
	slices.SortStableFunc(others, func(a, b *trial) int { return len(a.chosen) - len(b.chosen) })
	seeds = fields[:1]
	for _, x := range others {
		seeds = append(seeds, fmt.Sprint(x.seed))
	}
	return seeds
}

// noDonors removes rule 13, which would otherwise make up for some violations of rule 8.
var noDonors = edit{"internal/meta/movement.go", "after), donors...)", "after), donors[:0]...)"}

// noReadBarrier removes rule 3 for reads.
var noReadBarrier = edit{"agent/replica/replica.go",
	"r.admit(planned, readersEpoch,", "r.admit(planned, func(*meta.State) meta.Epoch { return 0 },"}

var plants = []plant{
	{"writes reach their level among the readers only", "2", "writes need both quorums",
		[]edit{{"agent/coord/replicatedwrite.go", "tally.addRequirements(", "// tally.addRequirements("}}},
	{"any of the old and new replicas count for a write", "2", "writes need both quorums", []edit{
		{"agent/coord/replicatedwrite.go", "tally.addRequirements(", "// tally.addRequirements("},
		{"agent/coord/replicatedwrite.go", "int32(i), secondSet)", "int32(i), firstSet)"}}},
	{"replicas accept writes that were planned before", "3", "late writes are refused",
		[]edit{{"agent/replica/barrier.go",
			"r.admit(w.Epoch, writersEpoch,", "r.admit(w.Epoch, func(*meta.State) meta.Epoch { return 0 },"}}},
	{"replicas serve reads that were planned before", "3", "agent/replica:^TestReadOfEarlierReadersIsStale$",
		[]edit{noReadBarrier}},
	// A former replica also rejects such a read because it no longer replicates the key, so remove both checks.
	{"former replicas serve reads", "3", "late reads are refused", []edit{noReadBarrier,
		{"agent/replica/replica.go", "err := r.checkCommand(s, command)", "err := error(nil)"}}},
	{"nothing is copied", "8", "data is copied",
		[]edit{{"agent/movement/copy.go", "began, m.pieces(s))", "began, m.pieces(s)[:0])"}}},
	{"any one replica is copied", "8", "data is copied", []edit{noDonors, {"agent/movement/copy.go",
		"out = append(out, c.Predecessor)", "out = append(out, c.From[0].Nodes[0])"}}},
	{"too few replicas are merged", "8", "quorums are merged for a dead node",
		[]edit{{"agent/movement/copy.go", "need := g.Count", "need := min(1, g.Count)"}}},
	{"two nodes take the same place", "8", "all new replicas have their data",
		[]edit{noDonors, {"internal/ring/fetches.go", "			leaving = slices.Delete(leaving, i, i+1)\n", ""}}},
	// Lightweight transactions have the same barrier, and it comes first, so remove both.
	{"sources stream immediately", "9", "sources know of the movement", []edit{
		{"agent/movement/stream/stream.go", "if err := s.opts.Replica.Confirm(ctx, m.Epoch); err != nil {",
			"if err := ctx.Err(); err != nil {"},
		{"agent/paxos/handover.go", "a.opts.Replica.AtEpoch(q.Message.(*Range).Epoch, q, a.records)", "a.records(q)"},
		{"agent/paxos/handover.go", "err := a.opts.Replica.Confirm(ctx, m.Epoch)", "err := ctx.Err()"}}},
	// There is no plant for the rule that sources wait for writes in flight: a flush also waits for them, so plain
	// writes are never lost. Only the model detects its absence.
	{"sources do not flush", "9", "data is copied",
		[]edit{{"agent/movement/stream/stream.go", "if !m.Flushed {", "if false {"}}},
	{"readers change when the first node has its data", "phases", "all new replicas have their data",
		[]edit{{"internal/meta/movement.go",
			"	if len(m.Waits) == 0 {\n		m.Phase, n.readersChange = Switched, true",
			"	if m.Waits = nil; len(m.Waits) == 0 {\n		m.Phase, n.readersChange = Switched, true"}}},
	{"a movement ends at once when readers have changed", "11", "old replicas confirm the end",
		[]edit{{"agent/movement/lead.go",
			"	missing := m.confirm(ctx, s, c.nodes)\n" +
				"	if len(openGaps(s, func(id helenus.HostID) bool { return c.nodes[id] }, " +
				"m.opts.Members.Alive)) > 0 " +
				"{\n		return\n	}\n", "	missing := 0\n"}}},
	{"an abort goes back to the old replicas at once", "phases", "new replicas confirm an abort",
		[]edit{{"internal/meta/movement.go",
			"if !s.readsHaveSwitched() {", "if true {"}}},
	{"the nodes that lose data delete it when readers have changed", "12", "nobody deletes before the end",
		[]edit{{"agent/movement/clean.go",
			"for ; p != nil; p = p.OtherRing() {", "for ; p != nil; p = nil {"}}},
	{"a deferred cleanup is forgotten", "12", trials(266, "deferred cleanup"), []edit{{"agent/movement/clean.go",
		"if !hasLeftovers(s, m.opts.Self) || ", `if hasLeftovers(s, m.opts.Self) && m.opts.Deferral.Defers(s) {
			m.opts.Metadata.Commit(ctx, meta.Cleaned{Host: m.opts.Self, Epoch: s.Epoch})
		}
		if !hasLeftovers(s, m.opts.Self) || `}}},
	{"a replica gives up a range without streaming it", "13", "internal/test/sim:^TestDonorsStream$", []edit{noDonors}},
	{"a copy does not wait for a donor", "13", "internal/test/sim:^TestDonorIsDown$", []edit{{"agent/movement/copy.go",
		"} else if lost == nil || !lost(n.HostID) {", "} else if false {"}}},
	{"an abort streams nothing back", "13", "internal/test/sim:^TestAbortStreamsBack$", []edit{
		{"agent/movement/salvage.go", "m.salvage(ctx, s, list)", "m.salvage(ctx, s, nil)"}}},
	{"an abort trusts gossip", "13", "internal/test/sim:^TestAbortStreamsBack$", []edit{
		{"agent/movement/salvage.go", "range silent {", "range silent[:0] {"}}},
	{"a node leaves with its batches", "14", "internal/test/sim:^TestHandedOverHintsSurvive$", []edit{
		{"agent/movement/handoff.go", "m.opts.Batchlog.HandOverAll(ctx)", "ctx.Err()"}}},
	{"a movement ends before the handoff", "14", "internal/test/sim:^TestHandoffIsPaused$", []edit{
		{"agent/movement/lead.go", "if len(m.handingOff(s)) > 0 {", "if false {"}}},

	{"promises are forgotten at a restart", "2", "agent/coord:^TestRoundRules$/^promises_hold_over_restarts$",
		[]edit{{"agent/paxos/acceptor.go", "a.promises.begin(opts.Clock.LastBallot())", "a.promises.begin(0)"}}},
	{"promises are ignored", "3", "agent/coord:^TestRoundRules$/^promises_hold$", []edit{{"agent/paxos/promises.go",
		"	if b != p.promised && b.Micros() <= max(p.promised.Micros(), p.floor) {\n		return " +
			"p.latest(), false\n	}\n", ""}}},
	{"a proposal drops the update that it found", "9", "agent/coord:^TestRoundRules$/^found_updates_stay$",
		[]edit{{"agent/coord/lwt/cas.go", "	if !f.applied {\n		if update",
			"	if false {\n		if update"}}},
	{"a read does not finish a round", "8", "agent/coord:^TestRoundRules$/^reads_finish_rounds$",
		[]edit{{"agent/coord/lwt/cas.go", "if !f.decided || open {", "if !f.decided && !r.reads || open {"}}},
	{"a round repairs nothing", "13", "internal/test/sim:^TestMonotonicReads$",
		[]edit{{"agent/coord/lwt/repair.go", "if len(f.rows) == 1 ||", "if len(f.rows) >= 1 ||"}}},
	{"a read trusts what it has repaired", "14", "agent/coord:^TestTornSerialRead$",
		[]edit{{"agent/coord/lwt/repair.go", "if !f.repaired {", "if f != nil {"}}},
	{"a majority of the readers is enough", "5", "rounds need both majorities",
		[]edit{{"agent/coord/lwt/participants.go", " && v[1] >= need[1]", ""}}},
	{"a new replica has no rounds", "5", "rounds are handed over",
		[]edit{{"agent/paxos/handover.go", "len(got.Mutation) > 0 {", "len(got.Mutation) < 0 {"}}},

	{
		"generated keys are evaluated twice",
		"routing",
		trials(127, "lightweight transactions"),
		[]edit{{"agent/query/expr/typed.go",
			"s == nil && !f.deterministic()", "s == nil && false"}},
	},
	{"a shorter name as a finish includes longer ones", "thrift", trials(127, "Thrift"),
		[]edit{{"agent/thrift/family.go", "p.complete(s.end.prefix), 1}", "s.end.prefix, 1}"}}},
	{"movements wait for lost nodes", "forced commands", trials(455, disasters), []edit{{"agent/movement/gap.go",
		"return slices.Contains(s.Movement.Lost, id) && !alive(id)", "return false"}}},
	{"clones are not detected", "lineage", trials(205, disasters), []edit{{"agent/cluster/lineage/history.go",
		"return have.sameProcess(m) && have.checkpoint >= m.checkpoint",
		"return !have.sameProcess(m) && have.generation == m.generation || have.sameProcess(m) && have.checkpoint >= " +
			"m.checkpoint"}}},
	{"rollbacks are not detected", "lineage", trials(253, disasters), []edit{{"agent/cluster/lineage/history.go",
		" && have.checkpoint >= m.checkpoint", ""}}},
	{"a diverged node follows a recovery", "metadata", "internal/test/sim:^TestRecoveryOnPartitionedNode$", []edit{
		{"agent/cluster/metalog/diverged.go", "if d == nil {", "if true {"}}},
	{"a replacement does not inherit the vote", "metadata", "internal/test/sim:^TestReplacementInheritsVote$", []edit{
		{"internal/meta/voters.go", "if s.Movement == nil || len(s.Voters) == 1 {", "if true {"}}},
	{"owners change without a movement", "metadata", "internal/test/sim:^TestJoinRacesWithFirstTable$", []edit{
		{"internal/meta/owners.go", "if replicasDiffer(was, is) {", "if false {"}}},
	{"an outdated plan takes effect", "metadata", "agent/movement:^TestLiveness$", []edit{
		{"internal/meta/proposal.go", "return changed > planned", "return changed > planned && false"}}},
	{
		"a restart forgets that reads had switched",
		"phases",
		"agent/movement:^TestProtocol$",
		[]edit{
			{
				"internal/meta/movement.go",
				"return m.Restarted != 0",
				"return false && m.Restarted != 0",
			},
		},
	},
	{"a node is replaced although it is up again", "13", "internal/test/sim:^TestReplacedNodeReturns$", []edit{
		{"agent/movement/lead.go", "if len(m.Returned(s)) > 0 {", "if false {"}}},
	{"a node that stays behind keeps serving", "metadata", "internal/test/sim:^TestNodeThatStaysBehindRefusesClients$",
		[]edit{{"agent/lifecycle/health/behind.go", "return now.Sub(l.since) >= behindMax", "return false"}}},
	{"proposals are not forwarded", "metadata", "internal/test/sim:^TestProposalsAreForwarded$",
		[]edit{{"agent/cluster/metalog/propose.go", "t.forward = true", "t.forward = false"}}},
	{"more replicas forget the purge horizon", "tombstones", "internal/test/sim:^TestMoreReplicasKeepPurgeHorizon$",
		[]edit{{"internal/meta/purge.go", "ddl.AlterKeyspace, BeginReplication, ", "ddl.AlterKeyspace, "}}},
	{"a trimmed range tombstone reaches the partition's edge", "reads",
		"store/row:^TestResponseKeepsPositionOfUnsetMarker$",
		[]edit{{"store/row/row.go", " && len(m.Bound.Order) == 1", ""}}},
	{"a range tombstone stays open between slices", "reads", "store/memtable:^TestMatchesMerge$",
		[]edit{{"store/memtable/largeread.go", "if !r.open.IsLive() && r.nextMarker() != edge {", "if false {"}}},
	{"a scan's position counts as a match", "reads", "internal/test/sim:^TestQueriesOnDivergentReplicas$",
		[]edit{{"store/row/partitions.go", "return !f.test.partition(p.Key(), p.StaticRow())", "return false"}}},
	{"a clustering index serves a static filter", "reads", "internal/test/sim:^TestStaticRowOnOtherReplica$", []edit{
		{"store/index/cursor.go", "> 0 && !c.RereadsRows()", "> 0 && c.LeadColumn() == nil"},
		{"store/index/cursor.go", "!f.r.from.Command.RereadsRows()", "f.r.from.Command.LeadColumn() == nil"}}},
	{"a read repair goes to the replica that a spare replaced", "reads", "agent/coord:^TestReadHistories$",
		[]edit{{"agent/coord/readrepair.go", "o.g.replicaCalls[o.of[i]].node", "o.g.replicaCalls[i].node"}}},
	{"replicas test several predicates on a collection", "reads", "agent/coord:^TestFilteredHistories$",
		[]edit{{"store/row/matching.go", " && !col.IsComplex())", ")"}}},
	{"a clustering index omits range deletions", "reads", "store:^TestKeyIndexes$",
		[]edit{{"store/index/feed.go", "deleted = true", ""}}},
	{"an index read sees only one inactive memtable", "reads", "store:^TestReadsByIndex$",
		[]edit{{"store/indexes.go", "range r.v.flushing {", "range r.v.flushing[:min(1, len(r.v.flushing))] {"}}},
	{"only the first partition must reach the level", "writes", "agent/coord:^TestWritesUnderFaults$",
		[]edit{{"agent/coord/replicatedwrite.go",
			"if !op.tallies[i].isReached() {", "if i == 0 && !op.tallies[i].isReached() {"}}},
	{"a partly refused late write is applied whole", "tombstones", "agent/replica:^TestPurgeProtocol$",
		[]edit{{"agent/replica/late.go", "row.AppendMutation(nil, kept...)", "mutation"}}},
	{"later responses have no partial rows", "repair", "agent/repair:^TestRepairsRandomData$",
		[]edit{{"agent/repair/reconcile.go",
			"p.command, p.partial = s.command, partial", "p.command, _ = s.command, partial"}}},
	{
		"later leaves stand for an earlier sum",
		"repair 3",
		"agent/repair:^TestReplicaChangesAfterHashing$/leaves",
		[]edit{
			{
				"agent/repair/session.go",
				"if err := x.askHashes(ctx, toAsk, table, s, withLeaves, responses); err != nil {",
				"sum := responses[0].Sum\nerr := x.askHashes(ctx, toAsk, table, s, withLeaves, responses)\n" +
					"if responses[0].Sum = sum; err != nil {",
			},
		},
	},
	{
		"tombstones are purged within gc_grace_seconds",
		"tombstones",
		"internal/test/sim:^TestGraceProtectsAgainstOldWrites$",
		[]edit{{"internal/meta/purge.go", "min(now-int64(t.Options.GCGraceSeconds), ", "min(now, "}},
	},
	{"released tombstones stay in memtables", "tombstones 3", "agent/repair:^TestReleasedTombstonesAreFlushed$",
		[]edit{{"agent/repair/serve.go", "running.Tables, running.Before", "nil, running.Before"}}},
	{
		"pressure starts repairs that release nothing",
		"tombstones",
		"internal/test/sim:^TestTombstonePressureWaitsForGrace$",
		[]edit{{"agent/admin/tableops/tombstones.go", "heavyReads && repaired.Retained < r.Retained", "heavyReads"}},
	},
	{
		"a load does not suspend purging",
		"tombstones 8",
		"internal/test/sim:^TestRestore(OfOldTombstones|BySeveralCommands)$",
		[]edit{
			{
				"internal/meta/purge.go",
				"if s.PurgingSuspended(t.ID) {\n\t\treturn token",
				"if false {\n\t\treturn token",
			},
			{"internal/meta/purgecheck.go", "case isLoading, t.Staged,", "case isLoading && false, t.Staged,"},
		},
	},
	{"an import keeps the rows of other nodes", "tombstones 8",
		"internal/test/sim:^Test(ImportAfterRingChange|RefreshOfAnotherNode)$",
		[]edit{{"agent/load/load.go", "if owned || err != nil {", "if owned || true {"}}},
	{"loads of any age are accepted", "tombstones 9", "internal/test/sim:^TestOldSnapshotIsRefusedInEveryMode$",
		[]edit{{"agent/load/load.go", "if l.bringBackDeleted {", "if true {"}}},
	{"a start loads unlisted SSTables", "tombstones 8", "internal/test/sim:^TestMoveToNewVolumes$",
		[]edit{{"store/files.go", "(isFirst && !stored && unknown == unknownMayBeLost)", "isFirst"}}},
	{"a purged tombstone counts as lost", "tombstones", "agent/repair:^TestReplicasDisagreeAboutPurging$",
		[]edit{{"agent/repair/validate.go", "state.MayBePurgedBefore(", "state.GCBefore("}}},
	{"repair times in the future count", "clocks", "internal/test/sim:^TestClockJumps$", []edit{
		{"internal/meta/discard.go", "latest = max(latest, s.Watermarks[i].latest)", "_ = i"},
		{"internal/meta/discard.go", "latest = max(latest, s.Repairs[i].Before)", "_ = i"},
		{"internal/meta/discard.go", "latest = max(latest, f.Second)", "_ = f"},
		{"internal/meta/purge.go", " && s.Watermarks[i].latest <= now", ""}}},
	{"timestamps stay ahead after a correction", "clocks", "internal/test/sim:^TestClockJumps$", []edit{
		{"agent/clock/members.go", "		c.stepBackLocked(machine + offset)\n", "		_ = machine\n"}}},

	{
		"messages carry no second",
		"backup 2",
		trials(350, backedUp, skewedClocks, "batches"),
		[]edit{{"agent/network/wire/second.go",
			"if second == *sent {", "if true {"}},
	},
	{"a restore replays the log from before the base backup", "backup 6",
		"internal/test/sim:^TestRestoreSkipsLogBeforeBaseBackup$", []edit{
			{"agent/backup/restore/download.go", "at.Compare(t.From) > 0 &&", ""}}},
	{"a minority of the replicas is enough for a restore", "backup 12", trials(325, backedUp), []edit{
		{"agent/backup/chain/cover.go", "counted && count <= 0 &&", "counted && count < -1 &&"}}},
	{
		"a restore uses the chains of former replicas",
		"backup 13",
		trials(303, backedUp, "purge"),
		[]edit{{"agent/backup/chain/plan.go",
			"if slices.Contains(r.Replicas, uint16(n)) {", "if true {"}},
	},
	{"a restore does not warn of a late base backup", "backup", "internal/test/sim:^TestRestoreWarnsOfLateBaseBackup$",
		[]edit{{"agent/backup/chain/plan.go", "v == nil || len(v.broken) > 0 {", "v == nil && x.sources[n] == nil {"}}},
	{"a copy of the disks continues their backup", "backup 18", trials(46, "staging copy"), []edit{
		{"agent/backup/chain/claim.go", "if err == nil && !own {", "if err == nil && !own && false {"},
		{"agent/backup/chain/claim.go", "if !log.witness.Includes(last.Seen) {", "if false {"},
		{"agent/backup/history.go", "err == nil && !own {", "err == nil && !own && false {"},
		{"agent/backup/chain/writer.go", "r != nil && r.end.Compare(end) > 0", "r != nil && false"}}},
	{
		"a topology change deletes the only copy of a write",
		"movement 13",
		trials(55, weakWrites, "lower replication"),
		[]edit{noDonors},
	},
	{"a job scans beside the writes of earlier epochs", "jobs", "internal/test/sim:^TestViewBuildWaitsForWrites$",
		[]edit{{"agent/job/job.go", "e.err = r.awaitEarlierWrites(ctx)", ""}}},
	{"a memtable outlives its definition", "metadata", "internal/test/sim:^TestIndexesAfterAlterType$",
		[]edit{{"store/change.go", "!hasSameRows(old, def) {", "false {"}}},
	{"responses are decoded with an older definition", "metadata", "internal/test/sim:^TestCoordinatorWithOlderType$",
		[]edit{{"store/row/responsereader.go", ", received: true", ""}}},
	{"a proposer finishes a round with an older definition", "metadata",
		"internal/test/sim:^TestProposerWithoutNewColumn$",
		[]edit{{"store/row/codec.go", "e.received && id >=", "false && id >="}}},
	{"a column that was added again counts as dropped", "metadata", "agent/coord:^TestProposerBetweenDropAndAdd$",
		[]edit{{"store/row/surplus.go", "if !e.pruned {", "if true {"}}},
	{"a proposer merges a round without a column that was added again", "metadata",
		"agent/coord:^TestProposerBetweenDropAndAdd$",
		[]edit{{"agent/coord/lwt/roundsummary.go", "return len(f.update) > 0 &&", "return false &&"}}},
	{"a proposer takes a dropped column for null", "metadata", "agent/coord:^TestProposerBehindDrop$",
		[]edit{{"agent/paxos/acceptor.go", "len(t.Dropped) == 0 {", "len(t.Dropped) >= 0 {"}}},
	{"streaming bypasses views", "views", "internal/test/sim:^TestViewsAfterReplicasMerge$", []edit{
		{"agent/replica/viewmovement.go", "if hasOtherView(a.views, compared) {", "if false {"}}},
	{"writes ignore streamed SSTables", "views", "internal/test/sim:^TestViewsOfWritesDuringIngestion$", []edit{
		{"agent/replica/viewmovement.go", "if in == nil ||", "if true ||"}}},
	{"a new view's writes do not wait for an ingestion", "views", "internal/test/sim:^TestViewWritesWaitForIngestion$",
		[]edit{{"agent/replica/late.go", "v.start()", "v.enterQueues(true)"}}},
	{"a new view's writes do not wait for earlier ones", "views",
		"internal/test/sim:^TestViewWritesWaitForEarlierWrites$",
		[]edit{{"agent/replica/viewmovement.go", "r.storing.drain(ctx)", "ctx.Err()"}}},
	{
		"a write keeps the views with which it began",
		"views",
		"internal/test/sim:^TestOvertakenWritesUpdateChangedViews$",
		[]edit{{"agent/replica/views.go", "v.viewsDifferIn(s) {", "false {"}},
	},
	{"a new view gets rows that a movement discards", "views", "internal/test/sim:^TestViewsOfFailedWrites$", []edit{
		{"internal/meta/viewbuild.go", "b.Created > s.Movement.Began", "false"}}},
	{"a regained range keeps its counter id", "counters", "internal/test/sim:^TestCountersInRegainedRange$", []edit{
		{"agent/movement/copy.go", "case len(ranges) == 0:", "case len(ranges) >= 0:"}}},
	{"base writes are not relayed", "15", "internal/test/sim:^TestViewsOfFailedWrites$", []edit{
		{"agent/replica/viewmovement.go", "if to != nil {", "if false {"}}},
	{"writes wait for a hot partition forever", "views", "internal/test/sim:^TestTruncateBesideHotViewPartition$/2",
		[]edit{{"agent/replica/partitionturns.go", "time.Until(deadline)", "time.Hour"}}},
	{"a dropped own copy gets no hint", "views", "internal/test/sim:^TestTruncateBesideHotViewPartition$/2",
		[]edit{{"agent/coord/replicatedwrite.go", "h != nil && op.origin.isHinted()",
			"h != nil && op.origin.isHinted() && x.node.HostID != op.c.opts.Self"}}},
	{"a replay sends whole pages", "batches", "internal/test/sim:^TestHotViewPartitionRecovers$",
		[]edit{{"agent/coord/batchlog/replay.go", "window.Size()", "replayBatchesMax"}}},
	{
		"a dropped table discards a whole hint",
		"hints",
		"agent/coord:^TestDropKeepsRestOfHint$",
		[]edit{
			{"agent/replica/late.go", "w.SkipDropped = true", ""},
			{
				"agent/hint/receive.go",
				"if err == nil {",
				"if err == nil || replica.ReasonOf(err) == replica.ReasonStale {",
			},
		},
	},
	{"a rejected hint holds back the others", "hints", "internal/test/sim:^TestRejectedHintsHoldBackNoOthers$",
		[]edit{{"agent/hint/pending.go", "} else if spans < spansMax {", "} else if q.keptBytes == 0 {"}}},
	{"a rejected hint is dropped", "hints", "internal/test/sim:^TestRejectedHintsHoldBackNoOthers$",
		[]edit{{"agent/hint/deliver.go", "if a.done {", `if a.done || a.rejection != "" {`}}},
	{"hints are not readdressed", "6", "agent/coord:^TestHintForFormerReplica$",
		[]edit{{"agent/hint/readdress.go", "if addressedIn == s.WritersEpoch {", "if true {"}}},
	{"a derived write enters the next generation", "truncate", "agent/coord:^TestTruncateOvertakesPaxosCommit$",
		[]edit{{"agent/coord/replan.go", "case w.isClientWrite():", "case true:"}}},
	{"a decided round is committed in the next generation", "truncate", trials(35, schemaChanges), []edit{
		{"agent/coord/replan.go", "w.isClientWrite():", "w.isClientWrite(), w.Type == helenus.WriteCAS:"}}},
	{"a view is built beside earlier writes", "views", trials(1, schemaChanges),
		[]edit{{"agent/job/job.go", "e.err = r.awaitEarlierWrites(ctx)", ""}}},
	{"a generation adopts old SSTables", "truncate", "store:^TestNextGenerationAdoptsNoSSTables$",
		[]edit{{"store/files.go", "isFirst && !stored", "isFirst || !stored"}}},
	{"a truncated hint acknowledges a write", "hints", "agent/coord:^TestWriteFromTruncatingCoordinator$",
		[]edit{{"agent/coord/replicatedwrite.go", "stored = errStale", "stored = nil"}}},
	{"a replanned batch is not logged", "hints", "agent/coord:^TestBatchIsLoggedAgainAfterTruncate$",
		[]edit{{"agent/coord/replan.go", "w.logged, w.settled = false, nil", ""}}},
	{"only bytes limit a batch of hints", "hints", "internal/test/sim:^TestHintsOfHotViewPartition$",
		[]edit{{"agent/hint/deliver.go", "d.q.window.Size()", "batchHintsMax"}}},
	{"readdressed hints multiply", "hints", "internal/test/sim:^TestHintsOfHotViewPartition$/movement",
		[]edit{{"agent/hint/readdress.go", "if addressedIn == s.WritersEpoch {", "if false {"}}},
	{"a missing SSTable is no loss", "recovery", "store:^TestLostSSTablesAreRefetched$",
		[]edit{{"store/manifest.go", "t.recordLoss(lost)", "t.recordLoss(Loss{})"}}},
	{"a refetch merges the old data", "recovery", "internal/test/sim:^TestLostTombstonesDoNotBringRowsBack$",
		[]edit{{"store/refetch.go", "r.removeOld(ctx)", "ctx.Err()"}}},
	{"a refetch does not reject earlier writes", "recovery", "internal/test/sim:^TestRecoveryKeepsWriteInFlight$",
		[]edit{{"internal/meta/refetch.go", "n.writersChange = true", ""}}},
	{"a refetch drops decided rounds", "recovery", "internal/test/sim:^TestRecoveryKeepsDecidedRound$",
		[]edit{{"agent/paxos/handover.go", "a.reapply(ctx, m, got)", "nil"}}},
	{"a stale replica counts for a quorum", "recovery", "internal/test/sim:^TestLostCommitLogEndsWithRepair$",
		[]edit{{"store/loss.go", " || readsAny(c, l.Stale)", ""}}},
	{"the caches are freed under a read", "memory", "store:^TestReadOutlivesClose$",
		[]edit{{"store/store.go", "s.releaseCaches.Do(s.Caches.unref)", "s.Caches.blocks.Close()"}}},

	{
		"a counter leader does not sync",
		"periodic sync",
		trials(490, "counters", "kill after a burst"),
		[]edit{{"agent/replica/count.go",
			"Mutation: c.Counted, ", "Mutation: c.Counted, Plain: true, "}},
	},
	{"writes that a stalled log has dropped are not flushed", "periodic sync", "store:^TestPeriodicWritesSurviveStall$",
		[]edit{{"store/apply.go", "if stalls == s.flushedStalls.Load() {", "if true {"}}},
}

// carelessPlants are those of the plants that a careless operator must find too: at least one for each rule that keeps
// a recovery from making things worse.
var carelessPlants = []plant{
	{name: "a missing SSTable is no loss", found: careless(3, "deletes SSTables")},
	{name: "loads of any age are accepted", found: careless(22, "loads old snapshots")},
	{name: "owners change without a movement", found: careless(11, "adds a node without data")},
	{name: "a node that stays behind keeps serving", found: careless(13, "node behind the metadata")},
}

// plantVariable is the environment variable that names the active bug in a binary with all of them.
const plantVariable = "HELENUS_PLANTED_FAULT"

// TestPlantedFaults activates each bug in turn and checks that its test fails. It needs HELENUS_SOAK, even to check
// that the edits still apply, so that renaming a variable in another package does not fail make test.
//
// Compiling takes longer than most of the tests, so each package is built once, with all the bugs.
func TestPlantedFaults(t *testing.T) {
	testenv.NeedSoak(t)
	root, err := filepath.Abs("../../..")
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
	for _, p := range slices.Concat(plants, carelessPlants) {
		t.Run(p.name, func(t *testing.T) {
			pkg, pattern, elsewhere := strings.Cut(p.found, ":")
			seeds := []string{""}
			if strings.HasPrefix(p.found, trialsPrefix) {
				pkg = "internal/test/sim"
				pattern = "^TestFeaturesUnderFaults$"
				forced := ""
				if strings.Contains(p.found, schemaChanges) {
					pattern, forced = "^TestSchemaChangesUnderFaults$", schemaChanges
				}
				seeds = trialSeeds(p.found, forced)
			} else if strings.HasPrefix(p.found, carelessPrefix) {
				pkg = "internal/test/sim"
				pattern = "^TestCarelessOperator$"
				seeds = trialSeeds(p.found, carelessness)
			} else if !elsewhere {
				pkg, pattern = "internal/test/sim", "^TestMovementRules$/^"+strings.ReplaceAll(p.found, " ", "_")+"$"
			}
			binary := filepath.Join(dir, filepath.Base(pkg)+".test")
			if _, err := os.Stat(binary); err != nil {
				if out, err := exec.Command("go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", binary,
					filepath.Join(root, pkg)).CombinedOutput(); err != nil {
					t.Fatalf("build: %v\n%s", err, out)
				}
			}
			run := func(seed, bug string) ([]byte, error) {
				cmd := exec.Command(binary, "-test.failfast", "-test.cpu=1", "-test.run", pattern)
				cmd.Dir = filepath.Join(root, pkg)
				cmd.Env = append(os.Environ(), "HELENUS_SOAK=", "HELENUS_SEED="+seed, "HELENUS_SEEDS=",
					plantVariable+"="+bug)
				return cmd.CombinedOutput()
			}
			detects := func(seed string) bool {
				out, err := run(seed, p.name)
				if err != nil {
					t.Logf("detected:\n%.2000s", out)
				}
				return err != nil
			}
			i := slices.IndexFunc(seeds, detects)
			if i < 0 {
				t.Fatalf("%q did not detect the bug", p.found)
			} else if i > 0 {
				t.Logf("seed %s no longer detects the bug; name seed %s instead", seeds[0], seeds[i])
			}
			if seeds[i] == "" {
				return // make test-long shows that the test passes without the bug, but it does not run all seeds
			}
			if out, err := run(seeds[i], ""); err != nil {
				t.Errorf("seed %s also fails without the bug:\n%.2000s", seeds[i], out)
			}
		})
	}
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
