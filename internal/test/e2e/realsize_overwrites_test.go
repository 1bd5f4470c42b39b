//go:build linux

package e2e

import (
	"flag"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

var overwritesFlag = flag.Duration("overwrites", 0, "how long TestRealOverwrites overwrites rows on full disks")

const (
	overwritesNeededPercent = 70
	overwritesWritePercent  = 50
	overwritesWarmUp        = 5 * time.Second
)

// TestRealOverwrites overwrites rows on ext4 volumes that are 70% needed data. No node may refuse a write, and all rows
// must be exact. It reports the clients' p99 while space is reclaimed, and that of the same load on roomy disks.
func TestRealOverwrites(t *testing.T) {
	if *overwritesFlag == 0 {
		t.Skip("runs in make test-overwrites")
	}

	s := newRealSize(t, 3, realSizeBytes())
	s.install()
	s.createEvents()
	s.load.onlyOverwrites = true

	// Overwriting a tenth of the rows leaves the garbage within both budgets.
	s.loadNeeded(overwritesNeededPercent / 2)
	idle := s.overwrite("without reclaiming", s.turnoverTime()/10)
	if steps := s.reclaimSteps(); slices.Max(steps) > 0 {
		t.Fatalf("the nodes have run %v steps of reclaiming on roomy disks", steps)
	}

	s.loadNeeded(overwritesNeededPercent)
	busy := s.overwrite("with reclaiming", *overwritesFlag)
	steps := s.reclaimSteps()
	if slices.Min(steps) == 0 {
		t.Errorf("the nodes have run %v steps of reclaiming; use a longer run", steps)
	}

	s.checkAll(s.load.events, "events", "tag", "owner", "payload")
	for _, m := range s.members {
		s.checkAgent(m)
	}

	t.Logf("%.1f turnovers with %v steps of reclaiming\n%s", s.load.events.turnovers(), steps, s.report())
	for i, name := range []string{"reads", "writes", "index queries"} {
		t.Logf("p99 of %s: %.1f ms with reclaiming, %.1f ms without; ratio %.1f, target 3", name, busy.p99[i],
			idle.p99[i], busy.p99[i]/idle.p99[i])
	}
}

// turnoverTime returns the time in which the load writes as many rows as there are.
func (s *realSize) turnoverTime() time.Duration {
	return time.Duration(len(s.load.events)) * time.Second * 100 / time.Duration(*soakRateFlag*overwritesWritePercent)
}

// turnovers returns how often a row has been overwritten on average.
func (all events) turnovers() float64 {
	var overwrites int
	for _, e := range all {
		overwrites += int(e.revision - 1)
	}
	return float64(overwrites) / float64(len(all))
}

// overwrite runs the load, and measures it as a step after a warm-up, in which the clients also log in.
func (s *realSize) overwrite(name string, length time.Duration) stepResult {
	stop := make(chan struct{})
	var load sync.WaitGroup
	defer load.Wait()
	defer close(stop)
	load.Go(func() { s.load.serve(s.t.Context(), *soakRateFlag, overwritesWritePercent, stop) })
	wait(overwritesWarmUp)

	s.step(name, func() {
		for began := time.Now(); time.Since(began) < length && !s.t.Failed(); {
			wait(250 * time.Millisecond)
			s.notePeaks(s.diskBytes())
			s.checkNoneRefused()
		}
	})
	return s.steps[len(s.steps)-1]
}

// checkNoneRefused also reads the logs, because a write at QUORUM succeeds although one replica refuses it.
func (s *realSize) checkNoneRefused() {
	if why := s.load.failures(); len(why) > 0 {
		s.t.Errorf("requests have failed: %v", why)
	}

	for _, m := range s.members {
		log := m.Log.String()
		if strings.Contains(log, "writes were refused") || strings.Contains(log, "refusing writes") {
			s.t.Errorf("%s has refused writes:\n%s", m.Address, m.Run("sudo ctl diskusage"))
		}
	}
}

// reclaimSteps returns how many compactions each node has run for garbage.
func (s *realSize) reclaimSteps() (steps []float64) {
	for _, m := range s.members {
		values, err := s.scrape(m)
		if err != nil {
			s.t.Fatal(err)
		}
		steps = append(steps, values["helenus_reclaims_total"])
	}
	return steps
}
