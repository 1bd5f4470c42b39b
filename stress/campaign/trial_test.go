package campaign

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"helenus/stress"
	"helenus/stress/classic"
	"helenus/stress/profile"
	"helenus/stress/report"
)

// start starts a campaign for a command line, which the caller must close.
func (b *bench) start(line string, scratch classic.Scratch) *Campaign {
	s, err := classic.Parse(strings.Fields(line + " -node file=nodes"))
	if err != nil {
		b.t.Fatal(err)
	}
	s.Scratch = scratch
	c, err := Start(b.t.Context(), s, b.env)
	if err != nil {
		b.t.Fatal(err)
	}
	return c
}

// try runs a trial of 200 operations, without goals.
func (b *bench) try(line string, scratch classic.Scratch) *report.Series {
	c := b.start(line, scratch)
	defer c.Close()
	run, err := c.Try(b.t.Context(), nil, 2*time.Second, report.Trial{Rate: 100})
	if err != nil {
		b.t.Fatal(err)
	}
	return run
}

func TestTrialPassesOnlyWithAllOperations(t *testing.T) {
	withNode(t, func(b *bench) {
		const user = "user profile=../profile/testdata/readings.yaml "
		for line, want := range map[string]report.Verdict{
			"ops(last=1,all=1)":                            report.Passed, // the ring has fewer than 100 ranges
			"ops(last=1) -pop seq=1..50 no-wrap":           report.Failed,
			"ops(last=1) -pop read-lookback=uniform(1..9)": report.Failed,
		} {
			run := b.try(user+line, classic.Scratch{})
			if run.Trial.Verdict != want || (want == report.Passed && run.Result.Operations != 200) {
				t.Errorf("%s: %s after %d operations", line, run.Trial, run.Result.Operations)
			}
		}
	})
}

func TestStalledTrialFails(t *testing.T) {
	var trial report.Trial
	Evaluate(nil, &stress.Result{Abandoned: 1, Schedule: &stress.ScheduleResult{Due: 1e6}}, &trial)
	if trial.Verdict != report.Failed {
		t.Errorf("a trial that stalled: %s", &trial)
	}
}

func TestConditionalInsertsApplyIfSampleGrows(t *testing.T) {
	withNode(t, func(b *bench) {
		b.files["lwt"] = bytes.NewBufferString(string(profile.Example("lwt")) + `
  register: INSERT INTO users (name, version) VALUES (?, ?) IF NOT EXISTS
  never: UPDATE users SET version = 1 WHERE name = ? IF email = ''
`)
		b.good("user profile=lwt ops(insert=1) n=20 -pop seq=1..20 -rate threads=1")
		const line = "user profile=lwt ops(insert=1,register=1,never=1,change=1,get=1) clustering=fixed(1) " +
			"-pop dist=uniform(1..20)"
		for grows, failing := range map[bool]string{false: "insert register never", true: "never"} {
			for _, kind := range b.try(line, classic.Scratch{Grows: grows}).Result.Tallies {
				want := int64(0)
				if strings.Contains(failing, kind.Kind) {
					want = kind.Operations
				}
				if kind.Operations == 0 || kind.NotApplied != want {
					t.Errorf("grows %t: %d of %d %s did not apply", grows, kind.NotApplied, kind.Operations, kind.Kind)
				}
			}
		}
	})
}
