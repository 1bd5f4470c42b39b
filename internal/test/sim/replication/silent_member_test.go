package replication

import (
	"fmt"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// TestRepairKeepsWritesOfCutOffNodes cuts two of five nodes off, and has them acknowledge writes at ANY and logged
// batches for ranges that only the other three replicate. Those three repair the ranges automatically meanwhile.
func TestRepairKeepsWritesOfCutOffNodes(t *testing.T) {
	testenv.Slow(t)
	layout := sim.Layout{Nodes: 5, Tokens: []string{"-6000000000000000000", "-2000000000000000000",
		"1000000000000000000",
		"4000000000000000000", "7000000000000000000"}, Settings: map[string]string{"num_tokens": "1"}}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		const count = 12
		r.Define("CREATE TABLE ks.b (k text PRIMARY KEY, v int)")
		majority, minority := r.Nodes[:3], r.Nodes[3:]
		through := minority[1]
		far := r.KeysOf(count, majority...)
		near := r.KeysOf(count, minority[0], through, majority[0])
		r.CutApart(majority, minority, true)
		r.RunFor(harness.ConvictionTime)

		const insert = "INSERT INTO ks.%s (k, v) VALUES ('%s', 1);"
		for i := range count {
			batch := fmt.Sprintf("BEGIN BATCH "+insert+insert+" APPLY BATCH", "b", near[i], "b", far[i])
			r.Must(through, helenus.Any, batch, fmt.Sprintf(insert, "r", far[i]))
		}

		began := time.Now().Unix()
		isRepaired := func(table string) bool {
			s := majority[0].State()
			return s.RepairedAt(s.Schema.Find("ks", table).ID, s.Partitioner.Token([]byte(far[0]))) > began
		}
		if !r.RunUntil(15*time.Minute, func() bool { return isRepaired("r") && isRepaired("b") }) {
			r.Errorf("the majority has not repaired its ranges")
		}

		r.CutApart(majority, minority, false)
		r.RunFor(3 * time.Minute)
		if got := r.Count(majority[0], helenus.All, "SELECT k FROM ks.r"); got != count {
			r.Errorf("got %d of %d rows that were acknowledged at ANY", got, count)
		}
		if got := r.Count(majority[0], helenus.All, "SELECT k FROM ks.b"); got != 2*count {
			r.Errorf("got %d of the %d rows of the logged batches", got, 2*count)
		}
	})
}

// TestRestartCostsNoCycleOfPurging has a node restart while the other nodes' ranges are due for their repair.
func TestRestartCostsNoCycleOfPurging(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 5, Settings: map[string]string{"num_tokens": "1"}}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		table := n.State().Schema.Find("ks", "r").ID
		ahead := func(seconds int64) time.Duration { return time.Until(time.Unix(seconds, 0)) }
		jumpUntilRepaired(r, harness.Day)
		r.RunFor(3 * time.Minute) // until all ranges are repaired

		restarted := r.Nodes[4]
		host := restarted.HostID()
		r.StopAndWait(restarted)
		r.SetClocks(7 * harness.Day)
		if !r.RunUntil(5*time.Minute, func() bool {
			return ahead(n.State().RepairedTimes(table).Most()) > 6*harness.Day
		}) {
			r.Errorf("no range has got a repair time while %s was down", restarted.Name())
		}
		if got := ahead(n.State().ReleasedTimes(table).Most()); got > harness.Day {
			r.Errorf("a repair has released tombstones from %v ahead without the report of %s", got, restarted.Name())
		}
		if got := n.State().SilentMember; got != host {
			r.Errorf("the silent member is %v, want %s", got, host)
		}
		r.RestartAndWait(restarted)
		r.RunFor(8 * time.Minute)

		r.SetClocks(8*harness.Day + 7*time.Hour) // the next regular repair is almost four days away
		hasReleased := func() bool { return ahead(n.State().ReleasedTimes(table).Least(token.Whole())) > 6*harness.Day }
		if !r.RunUntil(5*time.Minute, hasReleased) {
			r.Errorf("the ranges that were repaired during the restart have still released nothing")
		}
	})
}
