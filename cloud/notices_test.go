package cloud

import (
	"fmt"
	"testing"
	"testing/synctest"
)

func TestNotices(t *testing.T) {
	const events = "events/maintenance/scheduled"
	for _, c := range []struct {
		values map[string]string
		want   string
		fails  bool
	}{
		{map[string]string{events: "[]", "autoscaling/target-lifecycle-state": "InService"}, "{false false []}", false},
		{map[string]string{"autoscaling/target-lifecycle-state": "Terminated"}, "{false true []}", false},
		{map[string]string{events: `[
			{"EventId": "e1", "Code": "instance-stop", "State": "canceled", "NotBefore": "1 Jan 2030 09:00:00 GMT"},
			{"EventId": "e2", "Code": "system-reboot", "State": "active", "NotBefore": "21 Jan 2030 09:00:43 GMT"}]`},
			"{false false [{e2 system-reboot 2030-01-21 09:00:43 +0000 UTC}]}", false},
		{map[string]string{"spot/instance-action": `{"action": "stop"}`, events: "{"}, "{true false []}", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			i, err := NewInstance(InstanceOptions{Dial: (&service{values: c.values}).dial})
			if err != nil {
				t.Fatal(err)
			}
			if got, err := i.Notices(t.Context()); fmt.Sprint(got) != c.want || (err != nil) != c.fails {
				t.Errorf("%v: got %v, %v; want %s", c.values, got, err, c.want)
			}
		})
	}
}
