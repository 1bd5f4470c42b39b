package classic

import (
	"fmt"
	"strings"
	"testing"
)

func TestWorkloadEqualsCommandLine(t *testing.T) {
	summary := func(s *Settings) string {
		p := s.Population
		return fmt.Sprint(s.Profiles, s.Mix, s.Level, s.Runs.String(), p.Low, p.High, p.Dist.String(), p.Once,
			p.Visits.String(), s.Insert.Partitions.String(), s.Insert.Select.Divisor, s.Rate, s.Errors)
	}
	for options, w := range map[string]Workload{
		"": {},
		"clustering=fixed(1) -pop dist=uniform(1..9) -errors ignore -rate threads=7": {Alternates: true,
			Dist: "uniform(1..9)", IgnoreErrors: true, Threads: 7},
		"-pop seq=3..9 no-wrap -insert visits=fixed(2) partitions=fixed(1) select-ratio=fixed(1)/1": {First: 3, Last: 9,
			Visits: 2, OnePartition: true},
	} {
		w.Profile = "p.yaml"
		w.Mix = "insert=1, day=3"
		w.Consistency = "quorum"
		got, err := w.Settings()
		if err != nil {
			t.Fatal(err)
		}
		want, err := Parse([]string{"user", "profile=p.yaml", "ops(insert=1,day=3) cl=QUORUM", options})
		if err != nil {
			t.Fatal(err)
		}
		if summary(got) != summary(want) {
			t.Errorf("%s:\n got %s\nwant %s", options, summary(got), summary(want))
		}
	}
}

func TestWorkloadAddsNoOptions(t *testing.T) {
	const injected = " -log file=x --html x"
	for _, w := range []Workload{
		{Profile: "p" + injected, Mix: "insert=1", Consistency: "ONE"},
		{Profile: "p", Mix: "insert=1)" + injected + " (", Consistency: "ONE"},
		{Profile: "p", Mix: "insert=1", Consistency: "ONE" + injected},
	} {
		if s, err := w.Settings(); err == nil && s.Log.File+s.Own.HTML != "" {
			t.Errorf("%+v writes a file", w)
		}
	}
}

func TestPrint(t *testing.T) {
	s, err := Parse(strings.Fields("write n=1500k cl=ONE -rate threads=3 -mode user=me password=hunter2"))
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	s.Print(&out)
	for _, want := range []string{"\nCommand:\n  Type: write\n  Count: 1,500,000\n", "\n  Consistency Level: ONE\n",
		"\nRate:\n  Auto: false\n  Thread Count: 3\n"} {
		if !strings.Contains(out.String(), want) || strings.Contains(out.String(), "hunter2") {
			t.Errorf("want %q and no password in:\n%s", want, &out)
		}
	}
}
