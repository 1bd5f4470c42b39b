package chain_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
)

// The model checks the rules of doc.go and agent/backup/doc.go in every order of events around one second, T. It has
// four parts.
//
// modelnode_test.go shows that a chain which covers T gives what its node had at T, and that pruning keeps it so.
// modelrange_test.go shows the same for base backups that each cover a part of the ring.
// modelcluster_test.go assumes that result, and shows that merging the right chains keeps the promise of a restore.
// modelhistory_test.go shows that all chains of a history come from one copy of the cluster.
//
// It leaves out what a restore does with the merged rows (Paxos rounds, batches, views), holds, clock jumps, several
// replica sets or datacenters, replication factors other than 3, aborted movements, and the pruning of metadata
// entries.

// rowSet is a set of the writes that the model knows.
type rowSet uint8

const (
	theRow    rowSet = 1 << iota
	theDelete        // a tombstone that shadows theRow
	theNewRow        // a row with another key, written after the TRUNCATE
)

// visible returns the rows that a read returns.
func (r rowSet) visible() rowSet {
	if r&theDelete != 0 {
		return r & theNewRow
	}
	return r
}

func (r rowSet) String() string {
	return map[rowSet]string{theRow: "the row", theDelete: "the delete", theNewRow: "the new row"}[r]
}

// violation is a deliberate violation of one rule. Its text completes the sentence "The restore is wrong if ...". The
// zero value is the correct protocol.
type violation string

// modelScene is a bounded part of the model, with at most one violation.
type modelScene interface {
	// explore returns a shortest run that ends in a wrong restore, or nil, and the number of states that it visited.
	explore(v violation) (steps []string, states int)
	String() string
}

// successor receives a state that follows another, and a description of the step. In the description, $a and $b stand
// for nodes, and $r for rows.
type successor[S any] func(next S, step modelStep)

type modelStep struct {
	text string
	a, b nodeSet
	rows rowSet
}

func (s modelStep) String() string {
	return strings.NewReplacer("$a", s.a.String(), "$b", s.b.String(), "$r", s.rows.String()).Replace(s.text)
}

// exploreStates searches breadth-first, so the first state for which wrong returns a reason ends a shortest run.
func exploreStates[S comparable](start S, next func(S, successor[S]), wrong func(*S) string) (steps []string, n int) {
	states := []S{start}
	parents := []int{-1}
	seen := map[S]struct{}{start: {}}
	for i := 0; i < len(states); i++ {
		if reason := wrong(&states[i]); reason != "" {
			for steps = []string{reason}; i > 0; i = parents[i] {
				found := len(steps)
				next(states[parents[i]], func(s S, step modelStep) {
					if s == states[i] && len(steps) == found {
						steps = append(steps, step.String())
					}
				})
			}
			slices.Reverse(steps)
			break
		}
		next(states[i], func(s S, _ modelStep) {
			if _, ok := seen[s]; !ok {
				seen[s] = struct{}{}
				states, parents = append(states, s), append(parents, i)
			}
		})
	}
	return steps, len(states)
}

// TestModel checks that no order of events leads to a wrong restore. The largest scenes run only with HELENUS_SOAK.
func TestModel(t *testing.T) {
	scenes := []modelScene{purgeScene, ingestScene, leaveScene, truncateScene, lossScene, pruneScene, rangesScene,
		moveScene, returnScene, clusterTruncateScene, stoppedCopyScene, runningCopyScene, outageCopyScene}
	if !testing.Short() {
		scenes = append(scenes, reimportScene, longNodeScene)
	}
	if testenv.Soak() > 0 {
		scenes = append(scenes, longMoveScene, longTruncateScene)
	}
	for _, scene := range scenes {
		steps, states := scene.explore("")
		t.Logf("%s: %d states", scene, states)
		if steps != nil {
			t.Errorf("%s: a restore is wrong:\n%s", scene, strings.Join(steps, "\n"))
		}
	}
}

// TestModelRules violates one rule at a time, and compares the shortest run that then ends in a wrong restore with
// testdata/model.txt. To update that file, run: go test ./agent/backup/chain -run TestModelRules -rewrite
func TestModelRules(t *testing.T) {
	testenv.Slow(t)
	var text strings.Builder
	for _, group := range []struct {
		scene      modelScene
		violations []violation
	}{
		{purgeScene, []violation{positionEarly, positionLate, datedEarly, manifestFirst, ignoreSeal, ignoreGaps}},
		{ingestScene, []violation{noBreak, breakLate, baseAfterBreak}},
		{leaveScene, []violation{noEmptyBreak}},
		{truncateScene, []violation{useOldBase, oldBaseIsEmpty, baseWhileTruncating, alwaysEmptyBase}},
		{lossScene, []violation{ignoreHoles, useChunkAfterHole}},
		{pruneScene, []violation{pruneByAge, pruneLogByAge, pruneLastChunk, prunePending}},
		{reimportScene, []violation{pruneUnlocked}},
		{rangesScene, []violation{untrimmed, oldestPosition, newestPosition, rangeBeforeGap, oneRangeCovers, pruneByTable}},
		{moveScene, []violation{oneChain, newestMetadata, oldestMetadata, noteLate, noSeconds}},
		{returnScene, []violation{formerReplicas, shortChain}},
		{clusterTruncateScene, []violation{ignoreTruncation}},
		{stoppedCopyScene, []violation{noClaimCheck, claimOverwrites, noMajority}},
		{runningCopyScene, []violation{recordLate, noGrace}},
		{outageCopyScene, []violation{noWitness, noRecheck}},
	} {
		for _, v := range group.violations {
			steps, states := group.scene.explore(v)
			t.Logf("%s: %d states", v, states)
			if steps == nil {
				t.Errorf("no restore is wrong if %s", v)
			}
			fmt.Fprintf(&text, "The restore is wrong if %s.\n%s:\n\n    %s\n\n", v, group.scene,
				strings.Join(steps, "\n    "))
		}
	}
	const file = "testdata/model.txt"
	if testenv.Rewrite() {
		if err := os.WriteFile(file, []byte(text.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(file); err != nil || string(want) != text.String() {
		t.Errorf("%s differs (%v); got:\n%s", file, err, &text)
	}
}
