package sizing

import (
	"context"
	"io"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/stress"
	"helenus/stress/capacity"
	"helenus/stress/classic"
)

// verifierOf returns a verifier on three nodes for a candidate with large disks.
func verifierOf(t *testing.T, table *Table, perZone int) *verifier {
	catalog := &Catalog{Machines: []Machine{
		{Name: "m", VCPUs: 8, Speed: 1, MemoryGiB: 32, NetworkGbps: 10, Disk: Disk{1000, 1e6, 1e4}}}}
	need := needOf(table)
	a, err := Candidate(need, catalog, Choice{NodesPerZone: perZone, Datacenter: need.datacenters()[0]})
	if err != nil {
		t.Fatal(err)
	}
	v := &verifier{Extent: Extent{Density: 1}, cluster: &Cluster{nodes: make([]operation.Node, 3)}, candidate: a.node}
	v.Duration = DurationFull
	v.Env.Now = time.Now
	v.Env.Err = io.Discard
	return v
}

func TestNodesGetReplicaWorkOfCandidate(t *testing.T) {
	table := tableOf(savedMeasurement(t), 0, 1e9) // insert=1,get=4
	table.Rates = ByDatacenter{"east": 100_000, "west": 50_000}
	verified, err := verifierOf(t, table, 10).newTable(0)
	if err != nil {
		t.Fatal(err)
	}
	// Each of 30 nodes is a replica for a tenth of the datacenter's work, and each of 3 nodes for all of it.
	const tenth = 0.1 * imbalance
	checkNear(t, "partitions", float64(verified.wanted), tenth*1e9, 1e-6)
	for _, surge := range []float64{1, 1.5} {
		mix, rate := verified.replicaMix(surge)
		s, err := verified.settings(classic.Workload{Mix: mix})
		if err != nil {
			t.Fatal(err)
		}
		toRate := rate / (s.Mix[0].Share + s.Mix[1].Share)
		checkNear(t, "inserts, which come from both datacenters", s.Mix[0].Share*toRate, tenth*30_000, 1e-6)
		checkNear(t, "reads, which come from one", s.Mix[1].Share*toRate, tenth*80_000*surge, 1e-6)
	}
}

func TestVerdicts(t *testing.T) {
	missed := []string{"p99<10ms: 30ms"}
	sustains := func(times float64) margin {
		return margin{load: 100, Estimate: capacity.Estimate{Rate: 100 * times, High: 105 * times}}
	}
	erratic := sustains(2)
	erratic.erratic = true
	atLeast := func(times float64) margin {
		m := sustains(times)
		m.lowerBound = true
		return m
	}
	for name, c := range map[string]struct {
		last      outcome
		margin    margin
		rows      float64
		shortened bool
		verdict   Verdict
		perZone   int // the candidate has 10
	}{
		"exactly the utilization":    {outcome{}, sustains(1 / 0.7), 1e9, false, Pass, 10},
		"less than the utilization":  {outcome{}, sustains(1.1), 1e9, false, Pass, 13},
		"too large":                  {outcome{}, sustains(4), 1e9, false, Pass, 4},
		"small lower bound":          {outcome{}, atLeast(1.1), 1e9, false, Pass, 0},
		"large lower bound":          {outcome{}, atLeast(4), 1e9, false, Pass, 4},
		"too large but for the data": {outcome{}, sustains(4), 12e9, false, Pass, 9},
		"too large when shortened":   {outcome{}, sustains(4), 1e9, true, Pass, 10},
		"pass that does not repeat":  {outcome{}, sustains(0.8), 1e9, false, Inconclusive, 0},
		"too small":                  {outcome{reasons: missed}, sustains(0.5), 1e9, false, Fail, 29},
		"only short trials pass":     {outcome{reasons: missed}, sustains(3), 1e9, false, Fail, 11},
		"objective out of reach":     {outcome{reasons: missed}, sustains(0), 1e9, false, Fail, 0},
		"busy client":                {outcome{reasons: missed, doubt: "client"}, sustains(0.5), 1e9, false, Inconclusive, 0},
		"noise":                      {outcome{reasons: missed}, erratic, 1e9, false, Inconclusive, 0},
	} {
		v := verifierOf(t, tableOf(savedMeasurement(t), 1e5, c.rows), 10)
		if c.shortened {
			v.shorten("less data")
		}
		v.conclude(&c.last, c.margin)
		if v.result.Verdict != c.verdict || v.result.NodesPerZone != c.perZone {
			var text strings.Builder
			v.result.WriteText(&text)
			t.Errorf("%s: want %s and %d per zone, got\n%s", name, c.verdict, c.perZone, &text)
		}
	}
}

func TestShortDurationAdvisesNoFewerNodes(t *testing.T) {
	v := verifierOf(t, tableOf(savedMeasurement(t), 1e5, 1e9), 10)
	v.Duration = 10 * time.Minute
	v.conclude(&outcome{}, margin{load: 100, Estimate: capacity.Estimate{Rate: 400, High: 420}})
	if v.result.NodesPerZone != 10 || len(v.result.NotShown) != 1 {
		t.Errorf("%d nodes per zone, want 10; not shown: %q", v.result.NodesPerZone, v.result.NotShown)
	}
}

func TestCompactionTrend(t *testing.T) {
	for _, c := range []struct {
		trend          compactionTrend
		steady, behind bool
	}{
		{compactionTrend{true, flushesMin, []int{0, 9, 0, 5}, nil}, true, false},
		{compactionTrend{true, flushesMin, []int{0, 0, 0}, nil}, false, false},
		{compactionTrend{true, 30, []int{1, 2, 2, 2}, nil}, false, false},
		{compactionTrend{true, 30, []int{0, 2, 10, 20}, nil}, false, false},
		{compactionTrend{true, flushesMin - 1, []int{0, 0, 0, 0, 0, 0}, nil}, false, false},
		{compactionTrend{false, 0, []int{0, 0, 0, 0}, nil}, true, false},
		{compactionTrend{true, 50, []int{1, 3, 4, 6, 5, 8, 9}, nil}, false, true},
		{compactionTrend{true, 50, []int{9, 9, 8, 6, 5, 4}, nil}, false, false},
	} {
		if c.trend.steady() != c.steady || c.trend.fallsBehind() != c.behind {
			t.Errorf("%+v: steady %t, falls behind %t", c, c.trend.steady(), c.trend.fallsBehind())
		}
	}
}

func TestHeadroomEndsAtDiskLimit(t *testing.T) {
	on := func(machine string, free int64) host {
		return host{
			report.Host{Data: report.DataSpace{TotalBytes: 1000, FreeBytes: free}},
			report.Usage{Machine: machine},
		}
	}
	for want, hosts := range map[float64][]host{
		300: {on("a", 900), on("b", 500)},
		350: {on("a", 900), on("a", 900), on("b", 900)},
		-50: {on("a", 150)},
	} {
		if free, _ := headroom(hosts); math.Abs(free-want) > 1e-6 {
			t.Errorf("%v bytes of headroom, want %v", free, want)
		}
	}
}

func verifiedTableOf(t *testing.T, v *verifier) *verifiedTable {
	verified, err := v.newTable(0)
	if err != nil {
		t.Fatal(err)
	}
	return verified
}

func TestLargeRowsAreLoadedOnce(t *testing.T) {
	for rows, want := range map[float64]int{1: 1, 3: 3} {
		m := savedMeasurement(t)
		m.RowBytes = mib
		m.PartitionRows = rows
		if got := verifiedTableOf(t, verifierOf(t, tableOf(m, 100, 1e5), 10)).passes; got != want {
			t.Errorf("%v rows of 1 MiB are loaded in %d passes, want %d", rows, got, want)
		}
	}
}

func TestQueryWithoutPartitionKeyReachesEveryNode(t *testing.T) {
	const tenth = 0.1 * imbalance
	for where, c := range map[string]struct {
		part  float64 // of the candidate's 80,000 reads per second
		noted bool
	}{
		"k = ?":                   {tenth, false},
		"k IN (?, ?) AND v = ?":   {tenth, false},
		"token(k) > ? LIMIT 10":   {tenth, false},
		"v = ?":                   {1, false},
		"v = ? ALLOW FILTERING ;": {1, false},
		"v = ? LIMIT 10":          {tenth, true},
	} {
		m := savedMeasurement(t)
		m.ProfileText = strings.Replace(m.ProfileText, "k = ?", where, 1)
		v := verifierOf(t, tableOf(m, 100_000, 1e9), 10)
		verified := verifiedTableOf(t, v)
		_, rate := verified.replicaMix(1)
		checkNear(t, "the rate with WHERE "+where, rate, tenth*20_000+c.part*80_000, 1e-6)
		v.noteLimitedSearches(verified)
		if (len(v.result.NotShown) > 0) != c.noted {
			t.Errorf("WHERE %s: not shown: %q", where, v.result.NotShown)
		}
	}
}

func TestErrorsFailTheLoad(t *testing.T) {
	// Of 100 inserts and 100,000 reads, these fail.
	for _, c := range []struct {
		slo           string
		inserts, gets int64
		passes        bool
	}{
		{"p99<10ms", 5, 900, true},
		{"p99<10ms", 0, 1100, false},
		{"insert.p99<10ms", 100, 0, false},
		{"errors<1%", 100, 0, false},
		{"errors<5%", 0, 4000, true},
		{"read.errors<5%", 0, 4000, true},
		{"read.errors<5%", 10, 0, false},
		{"write.errors<1%", 0, 40_000, false},
	} {
		verified := verifiedTableOf(t, verifierOf(t, tableOf(savedMeasurement(t), 1e5, 1e9), 10))
		goals, err := capacity.ParseGoals(c.slo)
		if err != nil || goals.Fit(verified.part.Operations) != nil {
			t.Fatal(c.slo, err)
		}
		verified.part.goals = goals
		failed := c.inserts + c.gets
		o := outcome{results: [][]*stress.Result{{{
			Schedule: &stress.ScheduleResult{},
			Errors:   map[string]int64{"timeout": failed},
			All:      stress.Tally{Operations: 100_100 - failed, Errors: failed},
			Tallies: []stress.Tally{
				{Kind: "insert", Operations: 100 - c.inserts, Errors: c.inserts},
				{Kind: "get", Operations: 100_000 - c.gets, Errors: c.gets},
			},
		}}}}
		o.evaluate(&replicaLoad{tables: []tableLoad{{verifiedTable: verified}}})
		if o.passed() != c.passes {
			t.Errorf("%+v: missed %q", c, o.reasons)
		}
	}
}

func TestRetriesDoNotHideErrorsFromGoal(t *testing.T) {
	for slo, retries := range map[string]bool{"p99<10ms": true, "p99<10ms,errors<0.01%": false} {
		verified := verifiedTableOf(t, verifierOf(t, tableOf(savedMeasurement(t), 1e5, 1e9), 10))
		var err error
		if verified.part.goals, err = capacity.ParseGoals(slo); err != nil {
			t.Fatal(err)
		}
		s, err := verified.runSettings(verified.Mix, 1)
		if err != nil {
			t.Fatal(err)
		}
		if (s.Errors.Retries > 0) != retries {
			t.Errorf("%s: %d retries", slo, s.Errors.Retries)
		}
	}
}

func TestSearchContradictsPass(t *testing.T) {
	for sustained, want := range map[float64]Verdict{0: Inconclusive, 1: Inconclusive, 30: Inconclusive, 200: Pass} {
		v := verifierOf(t, tableOf(savedMeasurement(t), 1e5, 1e9), 10)
		m, err := v.findMargin(100, func(rate float64) (*outcome, error) {
			if rate > sustained {
				return &outcome{reasons: []string{"too slow"}}, nil
			}
			return &outcome{}, nil
		})
		if got, _ := judge(&outcome{}, m); err != nil || got != want {
			t.Errorf("after a pass at 100 op/s, trials sustain %v: %s, %v", sustained, got, err)
		}
	}
}

func TestObjectiveIsOutOfReachOnlyAfterWholeSearch(t *testing.T) {
	for _, c := range []struct {
		trials int // until the disks are full
		doubt  string
		want   string
	}{
		{0, "", "unknown"},
		{2, "", "unknown"},
		{searchTrialsMax, "busy machines", "unknown"},
		{searchTrialsMax, "", "more nodes would not help"},
	} {
		v := verifierOf(t, tableOf(savedMeasurement(t), 1e5, 1e9), 10)
		tried := 0
		m, err := v.findMargin(100, func(float64) (*outcome, error) {
			if tried == c.trials {
				return nil, &diskLimitError{}
			}
			tried++
			return &outcome{reasons: []string{"too slow"}, doubt: c.doubt}, nil
		})
		v.conclude(&outcome{reasons: []string{"too slow"}}, m)
		var text strings.Builder
		v.result.WriteText(&text)
		if err != nil || !strings.Contains(text.String(), c.want) {
			t.Errorf("%+v: %v\n%s", c, err, &text)
		}
	}
}

func TestNoPassWithMostDataMissing(t *testing.T) {
	for density, want := range map[float64]Verdict{0.6: Pass, 0.1: Inconclusive} {
		v := verifierOf(t, tableOf(savedMeasurement(t), 1e5, 1e9), 10)
		v.Density = density
		v.result = Verification{PlannedBytes: 1000, LoadedBytes: 1000 * density}
		v.conclude(&outcome{}, margin{load: 100, Estimate: capacity.Estimate{Rate: 200, High: 210}})
		if v.result.Verdict != want {
			t.Errorf("with --density %s: %s", percent(density), v.result.Verdict)
		}
	}
}

func TestVerdictOnOtherMachines(t *testing.T) {
	for _, c := range []struct {
		cores, memoryGiB int // the candidate has 8 and 32
		met, missed      Verdict
	}{
		{8, 31, Pass, Fail},
		{16, 32, Inconclusive, Fail},
		{8, 64, Inconclusive, Fail},
		{2, 32, Inconclusive, Inconclusive},
		{16, 16, Inconclusive, Inconclusive},
	} {
		for last, want := range map[*outcome]Verdict{{}: c.met, {reasons: []string{"too slow"}}: c.missed} {
			v := verifierOf(t, tableOf(savedMeasurement(t), 1e5, 1e9), 10)
			v.compareMachines(
				[]host{{report.Host{MemoryBytes: int64(c.memoryGiB) * gib}, report.Usage{Cores: c.cores}}},
			)
			v.conclude(last, margin{load: 100, Estimate: capacity.Estimate{Rate: 200, High: 210}})
			if v.result.Verdict != want {
				t.Errorf("%+v, missed %q: %s", c, last.reasons, v.result.Verdict)
			}
		}
	}
}

func TestGrowingDiskUseHasNotLeveledOff(t *testing.T) {
	for want, series := range map[bool][][]int64{
		true:  {{5, 9, 7, 8, 9}},
		false: {{5, 6, 7, 8, 9}, {9, 8, 7}, nil},
	} {
		for _, bytes := range series {
			if trend := (compactionTrend{writes: true, bytes: bytes, flushes: flushesMin}); trend.hasLeveledOff() != want {
				t.Errorf("%v has leveled off: %v", bytes, !want)
			}
		}
	}

	if unflushed := (compactionTrend{writes: true, bytes: []int64{5, 5, 5, 5, 5}}); unflushed.hasLeveledOff() {
		t.Error("the disk use has leveled off without a flush")
	}
}

func TestNoFullPassWithLastingBacklog(t *testing.T) {
	for backlog, want := range []Verdict{Pass, Inconclusive} {
		v := verifierOf(t, tableOf(savedMeasurement(t), 1e5, 1e9), 10)
		v.Duration = DurationFull
		v.trend = compactionTrend{writes: true, flushes: 40, backlogs: slices.Repeat([]int{backlog}, peakWindows)}
		v.conclude(&outcome{}, margin{load: 100, Estimate: capacity.Estimate{Rate: 200, High: 210}})
		if v.result.Verdict != want {
			t.Errorf("%d pending tasks after every window: %s", backlog, v.result.Verdict)
		}
	}
}

func TestNoPassWithOneLargeTableMissing(t *testing.T) {
	for rows, want := range map[float64]Verdict{1e9: Inconclusive, 1e6: Pass} {
		v := verifierOf(t, tableOf(savedMeasurement(t), 1e5, rows), 10)
		v.tables = []*verifiedTable{verifiedTableOf(t, v)}
		v.result = Verification{PlannedBytes: 1e12, LoadedBytes: 0.9e12}
		v.conclude(&outcome{}, margin{load: 100, Estimate: capacity.Estimate{Rate: 200, High: 210}})
		if v.result.Verdict != want {
			t.Errorf("an empty table that should have %g rows: %s", rows, v.result.Verdict)
		}
	}
}

func TestCandidateMustHoldItsData(t *testing.T) {
	catalog := &Catalog{Machines: []Machine{
		{Name: "m", VCPUs: 8, Speed: 1, MemoryGiB: 32, NetworkGbps: 10, Disk: Disk{1000, 1e6, 1e4}}}}
	_, err := Candidate(needOf(tableOf(savedMeasurement(t), 1e3, 2.5e9)), catalog, Choice{NodesPerZone: 1})
	if err == nil || !strings.Contains(err.Error(), "raise --nodes-per-zone") {
		t.Errorf("1.25 TB on a disk of 1000 GiB: %v", err)
	}
}

func TestOwnConsistencyLevelsMustSurviveFailure(t *testing.T) {
	for level, survives := range map[string]bool{"ONE": true, "SERIAL": true, "ALL": false} {
		for _, replacer := range []*strings.Replacer{
			strings.NewReplacer("cql:", "consistencyLevel: "+level+", cql:"),
			strings.NewReplacer("queries:", "insert: {consistencyLevel: "+level+"}\nqueries:"),
		} {
			m := savedMeasurement(t)
			m.ProfileText = replacer.Replace(m.ProfileText)
			// Both a prediction and a verification begin with this.
			if _, err := needOf(tableOf(m, 1e5, 1e9)).loads(); (err == nil) != survives {
				t.Errorf("%v for\n%s", err, m.ProfileText)
			}
		}
	}
}

func TestFewerNodesAreReplacedInTime(t *testing.T) {
	v := verifierOf(t, tableOf(savedMeasurement(t), 1e5, 1e9), 10)
	v.candidate.need.ReplaceMax = time.Duration(1.3 * v.candidate.replaceSeconds() * float64(time.Second))
	if perZone := v.correctedPerZone(4); perZone != 8 {
		t.Errorf("%d nodes per zone, want 8", perZone)
	}
}

func TestResumeKeepsSizeOfLaterTables(t *testing.T) {
	v := verifierOf(t, tableOf(savedMeasurement(t), 1e5, 1e9), 10)
	for _, fitting := range []float64{0.5, 1} {
		for _, done := range []int{0, 1, stepsMin / 2, stepsMin} {
			first, second := verifiedTableOf(t, v), verifiedTableOf(t, v)
			each := fitting * first.nodeBytes(first.wanted)
			first.done = done
			if done > 0 {
				first.total = int64(fitting * float64(first.wanted))
			}
			if err := fitTables([]*verifiedTable{first, second}, 2*each-each*float64(done)/stepsMin); err != nil {
				t.Fatal(err)
			}
			checkNear(t, sentence("the second table after %v steps", done), second.nodeBytes(second.total), each, 1e-6)
		}
	}
}

func TestFailedConditionsAreNoted(t *testing.T) {
	for notApplied, notes := range map[int64]int{10: 0, 90: 1} {
		v := verifierOf(t, tableOf(savedMeasurement(t), 1e5, 1e9), 10)
		run := &stress.Result{Tallies: []stress.Tally{{Kind: "insert", Operations: 100, NotApplied: notApplied}}}
		v.noteFailedConditions(&replicaLoad{tables: []tableLoad{{verifiedTable: verifiedTableOf(t, v)}}},
			&outcome{results: [][]*stress.Result{{run}}})
		if len(v.result.NotShown) != notes {
			t.Errorf("%d of 100 did not apply: not shown: %q", notApplied, v.result.NotShown)
		}
	}
}

// cannedNode has responses by the name of the operation, and gives the zero value for all others.
type cannedNode map[string]any

func (n cannedNode) Do(_ context.Context, s *operation.Spec, _ any) (any, error) {
	if response, known := n[s.Name]; known {
		return response, nil
	}
	return reflect.Zero(s.Response).Interface(), nil
}

func TestInspectFindsAllUserKeyspaces(t *testing.T) {
	node := cannedNode{
		operation.Status.Spec.Name:          report.Ring{Members: []report.Member{{Liveness: report.Up}}},
		operation.DescribeCluster.Spec.Name: report.Cluster{Keyspaces: []report.Keyspace{{Name: "only_functions"}}},
		operation.TableStats.Spec.Name: report.TableList{Tables: []report.TableStats{
			{Keyspace: "system", LiveBytes: 1}, {Keyspace: "system_events", LiveBytes: 1}}},
	}
	c, err := Inspect(t.Context(), node, func(string) operation.Node { return node })
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(c.InUse, []string{"system_events"}) || !slices.Contains(c.keyspaces, "only_functions") {
		t.Errorf("in use: %q, protected: %q", c.InUse, c.keyspaces)
	}
}

func TestDataInAnotherDatacenterIsRefused(t *testing.T) {
	nodes := map[string]cannedNode{
		"new": {operation.Status.Spec.Name: report.Ring{Members: []report.Member{
			{HostID: "new", Liveness: report.Up}, {HostID: "old", Datacenter: "east", Liveness: report.Up}}}},
		"old": {
			operation.TableStats.Spec.Name: report.TableList{Tables: []report.TableStats{{Keyspace: "shop", Reads: 1}}},
		},
	}
	c, err := Inspect(t.Context(), nodes["new"], func(id string) operation.Node { return nodes[id] })
	if err != nil {
		t.Fatal(err)
	}
	if err := c.CheckUnused(t.Context(), nil); err == nil || len(c.nodes) != 1 {
		t.Errorf("%d nodes are to be loaded, and the check returns %v", len(c.nodes), err)
	}
}
