package health

import (
	"testing"
	"time"

	"helenus/internal/meta"
)

func TestLag(t *testing.T) {
	var l lag
	for i, step := range []struct {
		second int64
		own    meta.Epoch
		peers  []meta.Epoch
		stops  bool
	}{
		{0, 5, nil, false},
		{40, 5, nil, false},
		// The node keeps up with a stream of changes.
		{50, 5, []meta.Epoch{6, 6}, false},
		{70, 6, []meta.Epoch{7, 7}, false},
		{90, 7, []meta.Epoch{9, 9}, false},
		// It advances, but not to the epoch that it is behind.
		{119, 8, []meta.Epoch{10, 10}, false},
		{120, 8, []meta.Epoch{10, 10}, true},
		{122, 10, []meta.Epoch{10, 10}, false},
		// Half of its peers are stuck too.
		{130, 10, []meta.Epoch{11, 10, 11, 10}, false},
		{170, 10, []meta.Epoch{11, 10, 11, 10}, false},
		{180, 10, []meta.Epoch{11, 10, 11}, false},
		{210, 10, []meta.Epoch{11, 10, 11}, true},
		// No other node is left to serve its clients.
		{220, 10, nil, false},
	} {
		if stops := l.observe(step.own, reachedByMost(step.peers), time.Unix(step.second, 0)); stops != step.stops {
			t.Errorf("step %d, %+v: stops is %t", i, step, stops)
		}
	}
}
