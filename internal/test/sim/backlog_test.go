package sim

import (
	"testing"
	"time"

	"helenus"
)

func TestBacklogIsShown(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: roomyLog}, func(r *testCluster) {
		n, down := r.nodes[0], r.nodes[2]
		r.die(down)
		r.must(n, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('k', 1)")
		r.RunFor(20 * time.Second)

		r.matches(r.mustCtl(n, "tpstats --backlog"), `hints +1 +[1-9]\d* +2\ds`, true)
		r.matches(r.mustCtl(n, "tpstats"), `HintsDispatcher +n/a +1 `, true)
		r.matches(r.mustCtl(n, "listpendinghints --size"), `(?s)Bytes.*,\d{3} +[1-9]\d*`, true)
		if age := r.total("backlog_age"); age < 20 {
			r.Errorf("the hint is %d seconds old", age)
		}

		r.restart(down)
		r.awaitEmptyQueues(time.Minute)
		for _, metric := range []string{"backlog_items", "backlog_size", "backlog_age"} {
			if got := r.total(metric); got != 0 {
				r.Errorf("%s is %d after the delivery", metric, got)
			}
		}
	})
}
