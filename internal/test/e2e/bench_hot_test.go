//go:build linux

package e2e

import (
	"fmt"
	"math"
	"testing"

	"helenus"
)

// TestBenchHotPartition offers a server three times its capacity on one partition. The same connections also carry
// requests for other partitions, which alone would keep the server a quarter or a half busy.
func TestBenchHotPartition(t *testing.T) {
	benchWanted(t)
	const (
		flood      = 3
		partitions = 20
	)
	others := newFigure(t, "hot-partition", "A hot partition: goodput of the other partitions in percent")
	latency := newFigure(t, "hot-partition-latency", "A hot partition: p99 of the other partitions, in ms")
	total := newFigure(t, "hot-partition-total", "A hot partition: all goodput in percent of the capacity")
	eachServer(t, table("disk", partitions, 500), func(b *latencyBench) {
		hotShare := 0.0
		isHot := func(number int64) bool { return math.Mod(float64(number)*math.Phi, 1) < hotShare }

		// The read is cheap for the clients, which share the CPUs, and expensive for the nodes.
		kind := stormKind{statement: "SELECT row FROM bench.disk WHERE key = ? AND c0 = '' ALLOW FILTERING",
			timeout: javaPatience, depth: 64, key: func(number int64) int64 {
				if isHot(number) {
					return b.data.Key(0)
				}
				return b.data.Key(uint64(1 + number%(partitions-1)))
			}}
		s := newStorm(b.t, kind, helenus.One,
			stormOptions{addresses: b.s.addresses(), connections: 64 / b.nodes, streams: 1 << 15})
		defer s.close()

		defer setPriority(b.t, 0)
		setPriority(b.t, -10) // so that requests are sent on time however busy the server is
		if b.s.warmDepth > 0 && b.round == 0 {
			b.repeatUntilWarm("hot partition", b.s, func() int64 { return s.count(warmRound, 1) })
		}
		capacity := s.capacity(b.size.cell)

		for _, load := range []float64{0.25, 0.5} {
			row := fmt.Sprintf("others at %.0f %% of the capacity", 100*load)
			hotShare = flood / (flood + load)
			p := s.offer(stormOnset+b.size.paced, capacity*(flood+load)).after(stormOnset)
			all := s.collect()
			cold := all.dueIn(p).where(func(r stormResult) bool { return !isHot(r.number) })
			others.add(row, b.s.name, cold.percentInTime(javaPatience))
			latency.add(row, b.s.name, cold.inTime(javaPatience).p99Millis())
			total.add(row, b.s.name, 100*all.goodput(p, javaPatience)/capacity)
		}
	})
}
