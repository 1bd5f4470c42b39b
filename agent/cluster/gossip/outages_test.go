package gossip

import (
	"reflect"
	"testing"
	"time"

	"helenus/agent/network/wire"
)

func TestOutagesAreRemembered(t *testing.T) {
	const period = 2 * time.Minute
	peer := named("b")
	c := newCore(named("a"), 1, phiConvict)
	c.setPeers([]wire.Target{peer})

	var now time.Duration
	var version uint64
	hear := func(generation int64, values ...value) {
		now += time.Second
		version++
		for i := range values {
			values[i].version = version
		}
		d := &delta{id: peer.ID, generation: generation, heartbeat: version, values: values}
		c.apply(c.byID[peer.ID], d, true /* direct */, now)
	}
	check := func(step string, want ...Outages) {
		t.Helper()
		if got := c.outages(now, period); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, want %+v", step, got, want)
		}
		now += period
	}

	hear(1)
	check("first contact")

	c.mark(c.byID[peer.ID], Down, "silent", now)
	hear(1)
	check("partition", Outages{Host: peer.ID, WasDown: true})
	check("after the period")

	hear(1, value{key: KeyImpaired, text: "true"})
	hear(1, value{key: KeyImpaired, text: "false"})
	check("hung disk", Outages{Host: peer.ID, WasImpaired: true})

	hear(1, value{key: KeyStatus, text: StatusShutdown})
	hear(2)
	check("planned restart", Outages{Host: peer.ID, WasDown: true})

	hear(3)
	hear(4)
	check("crashes", Outages{Host: peer.ID, WasDown: true, CrashAges: []time.Duration{time.Second, 0}})

	for generation := range int64(2 * crashesMax) {
		hear(5 + generation)
	}
	if got := len(c.outages(now, period)[0].CrashAges); got != crashesMax {
		t.Errorf("%d crashes are kept, want %d", got, crashesMax)
	}
}
