package backup

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

// The tests of whole backups and restores need a cluster, and are in internal/test/sim.

const testURL = "s3://bucket/prefix"

func testState() *meta.State {
	return &meta.State{Nodes: []*meta.Node{{Datacenter: "east"}}}
}

func enabledSettings() report.BackupSettings {
	s := defaults
	s.Enabled, s.URL = true, testURL
	return s
}

func TestChangeKeepsOtherSettings(t *testing.T) {
	s, want := testState(), enabledSettings()
	want.ArchiveSeconds = 3
	got, err := changed(s, report.BackupSettings{}, report.BackupChange{URL: new(testURL),
		ArchiveSeconds: new(int64(3))})
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("first change: got %+v, %v; want %+v", got, err, want)
	}
	got.Enabled, want.BytesPerSecond = false, 0
	got, err = changed(s, got, report.BackupChange{BytesPerSecond: new(int64(0))})
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("after ctl backup disable: got %+v, %v; want %+v", got, err, want)
	}
}

func TestInvalidChangesAreRefused(t *testing.T) {
	for want, change := range map[string]report.BackupChange{
		"name where to store":  {URL: new("")},
		`no datacenter "west"`: {Datacenters: &[]string{"east", "west"}},
		"between 1s and 1h":    {ArchiveSeconds: new(int64(3601))},
		"at least 1m":          {DrillSeconds: new(int64(59))},
		"at most 100 years":    {RetentionSeconds: new(int64(secondsMax + 1))},
		"at least 1KiB":        {BytesPerSecond: new(int64(-1))},
		"at least 1MiB":        {LogBytes: new(int64(1<<20 - 1))},
		"needs no new one":     {NewHistory: true},
	} {
		_, err := changed(testState(), enabledSettings(), change)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestDivergedClusterNeedsNewHistoryOrURL(t *testing.T) {
	old := enabledSettings()
	old.Diverged = &report.BackupDivergence{}
	for _, c := range []struct {
		name    string
		change  report.BackupChange
		resumes bool
	}{
		{"same history", report.BackupChange{}, false},
		{"same URL with a slash", report.BackupChange{URL: new(testURL + "/")}, false},
		{"new history", report.BackupChange{NewHistory: true}, true},
		{"other URL", report.BackupChange{URL: new("s3://bucket/other")}, true},
	} {
		s := testState()
		if next, err := changed(s, old, c.change); (err == nil) != c.resumes || uploads(next, s.Nodes[0]) != c.resumes {
			t.Errorf("%s: got %+v, %v", c.name, next, err)
		}
	}
}

func TestOnlyMembersOfChosenDatacentersUpload(t *testing.T) {
	settings := enabledSettings()
	settings.Datacenters = []string{"east"}
	for n, want := range map[*meta.Node]bool{{Datacenter: "east"}: true, {Datacenter: "west"}: false, nil: false} {
		if got := uploads(settings, n); got != want {
			t.Errorf("node %v: got %t", n, got)
		}
	}
}
