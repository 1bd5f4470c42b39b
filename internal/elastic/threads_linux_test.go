package elastic

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// TestThreadPriority checks that only the work's own thread is slowed down, and that its CPU time is visible meanwhile.
func TestThreadPriority(t *testing.T) {
	priority := func() unix.SchedAttr {
		a, err := unix.SchedGetAttr(0, 0)
		if err != nil {
			panic(err)
		}
		return *a
	}
	s, before := New(OS{}, 2, 2), priority()
	for range 10 {
		used := s.Usage()[Repair].CPUTime
		s.Run(Repair, func() {
			if a := priority(); a.Nice < niceMax {
				t.Errorf("the work has %+v", a)
			}
			if u := s.Usage()[Repair]; u.CPUTime <= used || u.Tasks != 1 {
				t.Errorf("%+v, after %v", u, used)
			}
		})
		if after := priority(); after != before {
			t.Errorf("the caller has %+v, and had %+v", after, before)
		}
	}
}

func TestPanicReachesCaller(t *testing.T) {
	s := New(OS{}, 2, 2)
	defer func() {
		text := fmt.Sprint(recover())
		if !strings.Contains(text, "planted") || !strings.Contains(text, "TestPanicReachesCaller.func2") {
			t.Errorf("recovered %s", text)
		}
		if n := s.Usage()[Repair].Tasks; n != 0 {
			t.Errorf("%d tasks are left", n)
		}
	}()
	s.Run(Repair, func() { panic("planted") })
}
