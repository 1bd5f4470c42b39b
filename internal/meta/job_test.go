package meta

import (
	"reflect"
	"strings"
	"testing"
)

func TestJobs(t *testing.T) {
	s := threeNodes(t, "1")
	s = must(t, s, SetJob{Job: Job{Kind: "b", Request: "r"}})
	first := *s.Job("b")
	if first.Changed != s.Epoch || s.Job("a") != nil {
		t.Errorf("jobs = %+v, want b changed at epoch %d, and no job a", s.Jobs, s.Epoch)
	}
	s = must(t, s, SetJob{Job: Job{Kind: "a", Request: "r"}})
	for _, late := range []Epoch{0, first.Changed - 1, s.Epoch} {
		if _, err := Apply(s, SetJob{Job{Kind: "b", Cursor: "2"}, late}); err == nil ||
			!strings.Contains(err.Error(), "changed concurrently") {
			t.Errorf("a change of what was at epoch %d: %v", late, err)
		}
	}
	s = must(t, s, SetJob{Job{Kind: "b", Cursor: "2"}, first.Changed})
	if got := s.Job("b"); got.Cursor != "2" || got.Changed != s.Epoch {
		t.Errorf("updated job = %+v, want cursor 2, changed at epoch %d", got, s.Epoch)
	}
	read, err := DecodeState(EncodeState(nil, s), nil)
	if err != nil || !reflect.DeepEqual(read.Jobs, s.Jobs) {
		t.Errorf("state after a round trip = %+v, %v, want the jobs %+v", read, err, s.Jobs)
	}
	if _, err := Apply(s, SetJob{Job{Kind: "c", Request: strings.Repeat("x", jobBytesMax+1)}, 0}); err == nil {
		t.Error("a job of any size is taken")
	}
}
