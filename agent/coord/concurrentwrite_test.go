package coord

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
	"helenus/internal/test/testenv"
	"helenus/store/row"
)

// A write reaches some replicas between their responses to one read. Each row must be as it was before that write, or
// as it is afterwards.
func TestWritesBetweenResponses(t *testing.T) {
	for _, seed := range testenv.ShortSeedList(1, 3) {
		r := rand.New(rand.NewPCG(seed, 23))
		s := filteredSpec(seed)
		s.change = func(_ int, o *Options) {
			o.ResponseBytes = 1
			o.RereadRows = int(seed % 3)
		}
		for _, column := range []string{"c", "v", "w", "s", "m"} {
			if r.IntN(2) == 0 {
				s.more = append(
					s.more,
					ddl.CreateIndex{Keyspace: "ks", Table: "t", Index: schema.Index{Column: column}},
				)
			}
		}
		runServing(t, s, func(c *nodes) {
			h := &filteredHistory{history: newHistory(c, r), oldest: 1}
			h.write = h.lineOfMore
			c.table("ks").Options.ReadRepair = []string{"NONE", "BLOCKING"}[r.IntN(2)]
			const partitions = 200
			for round := range 5 {
				for k := range partitions {
					h.writeToMemtables(k)
				}
				if round < 4 {
					h.flushOne()
				}
			}
			for k := 0; k < partitions && !c.Failed(); k++ {
				h.round = fmt.Sprintf("seed %d, partition %d", seed, k)
				h.readDuringWrite(k)
			}
		})
	}
}

func (h *filteredHistory) readDuringWrite(k int) {
	cmd := h.command("ks", k)
	cmd.Filter.Reversed = h.r.IntN(2) == 0
	if h.r.IntN(2) == 0 { // only a range read uses indexes
		cmd = h.command("ks")
		cmd.Start = row.KeyBound(keyOf(k), true)
		cmd.End = cmd.Start
	}
	if h.r.IntN(3) == 0 {
		cmd.Predicates = append(cmd.Predicates, h.matchEverywhere(k))
	}
	for range h.r.IntN(3) {
		cmd.Predicates = append(cmd.Predicates, h.predicate(cmd))
	}
	before := h.model(cmd, k)
	text := fmt.Sprintf("partition %d\n%s", k, h.line())
	if h.r.IntN(2) == 0 {
		text = fmt.Sprintf("partition %d del=%d/999", k, 5+h.r.IntN(20))
	}
	h.said[k] = append(h.said[k], text)
	after, unfiltered := h.model(cmd, k), h.model(h.command("ks", k), k)
	reached := h.replicas(k)
	h.r.Shuffle(len(reached), func(i, j int) { reached[i], reached[j] = reached[j], reached[i] })
	reached = reached[:1+h.r.IntN(2)]
	shown := &shownRows{c: cmd, done: make(chan struct{}, 1)}
	r := &Read{State: h.state, Consistency: helenus.Quorum, Command: cmd}
	r.Done = &countdownRows{ReadOwner: shown, left: h.r.IntN(6), atZero: func() {
		for _, n := range reached {
			h.applyAt(n, "ks", text)
		}
	}}
	h.all[h.r.IntN(len(h.all))].coord.Read(r)
	<-shown.done
	for c := range 8 {
		got, was := lineOfRow(shown.text, c), lineOfRow(before, c)
		// The static row may have been tested before a deletion of the partition, and this row read after it.
		isLater := got == lineOfRow(after, c) || (was != "" && got == lineOfRow(unfiltered, c))
		if r.Err != nil || (got != was && !isLater) {
			h.Errorf("%s: row %d of %+v during %q at nodes %v:\n%s%v, want as in\n%sor in\n%s", h.round, c,
				cmd.Predicates, text, reached, shown.text, r.Err, before, after)
		}
	}
}

// matchEverywhere gives all rows a value that no other write replaces or deletes, and returns a predicate for it. The
// replicas then agree about which rows match, but not about their other columns.
func (h *filteredHistory) matchEverywhere(k int) row.Predicate {
	text := fmt.Sprintf("partition %d", k)
	for c := range 8 {
		text += fmt.Sprintf("\nrow %d v=a@30", c)
	}
	h.said[k] = append(h.said[k], text)
	for _, n := range h.replicas(k) {
		h.applyAt(n, "ks", text)
	}
	return row.Predicate{Column: h.table("ks").Column("v"), Values: [][]byte{{'a'}}}
}

// lineOfRow returns the line of the row with clustering c, or "".
func lineOfRow(text string, c int) string {
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, fmt.Sprintf("row %d ", c)) {
			return line
		}
	}
	return ""
}

// countdownRows calls atZero once, when its owner has asked for the given number of partitions and rows.
type countdownRows struct {
	ReadOwner
	left   int
	atZero func()
}

func (o *countdownRows) step() {
	if o.left == 0 {
		o.atZero()
	}
	o.left--
}

// Partitions implements ReadOwner.
func (o *countdownRows) Partitions(ps row.Partitions) error {
	return o.ReadOwner.Partitions(countdownPartitions{ps, o})
}

type countdownPartitions struct {
	row.Partitions
	o *countdownRows
}

// Next implements row.Partitions.
func (s countdownPartitions) Next() (row.Partition, error) {
	s.o.step()
	p, err := s.Partitions.Next()
	if p == nil {
		return nil, err
	}
	return countdownPartition{p, s.o}, err
}

type countdownPartition struct {
	row.Partition
	o *countdownRows
}

// Next implements row.Partition.
func (p countdownPartition) Next() (*row.Unfiltered, error) {
	p.o.step()
	return p.Partition.Next()
}
