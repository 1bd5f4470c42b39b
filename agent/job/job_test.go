package job

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

func open(t *testing.T, fs vfs.FS) *Runner {
	t.Helper()
	if err := fs.MkdirAll("/d"); err != nil {
		t.Fatal(err)
	}
	j, err := Open(Options{FS: fs, Dir: "/d", Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return j
}

// start starts a job, and fails the test if it is rejected.
func start(t *testing.T, j *Runner, kind string, run func(context.Context, *Progress) error) report.Job {
	t.Helper()
	one, err := j.Start(kind, "ks.t", run)
	if err != nil {
		t.Fatal(err)
	}
	return one
}

func get(t *testing.T, j *Runner, id string) report.Job {
	t.Helper()
	one, err := j.Get(id)
	if err != nil {
		t.Fatal(err)
	}
	return one
}

func untilCancelled(ctx context.Context, _ *Progress) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := open(t, vfstest.NewMem())
		step := make(chan struct{})
		one := start(t, j, "compact", func(_ context.Context, p *Progress) error {
			p.Begin(100, "bytes")
			<-step
			p.Add(25)
			<-step
			p.Add(75)
			return nil
		})
		if one.State != report.Running || one.Kind != "compact" || one.Target != "ks.t" {
			t.Errorf("started job = %+v, want a running compact job for ks.t", one)
		}
		time.Sleep(10 * time.Second)
		step <- struct{}{}
		synctest.Wait()
		one = get(t, j, one.ID)
		if one.Done != 25 || one.Total != 100 || one.Unit != "bytes" || one.ETASeconds == nil || *one.ETASeconds != 30 {
			t.Errorf("a quarter done after 10 s: %+v", one)
		}
		step <- struct{}{}
		synctest.Wait()
		one = get(t, j, one.ID)
		if one.State != report.Done || one.Done != 100 || one.Ended == nil || one.ETASeconds != nil {
			t.Errorf("ended: %+v", one)
		}
		long := start(t, j, "compact", func(ctx context.Context, p *Progress) error {
			p.Begin(1<<50, "bytes")
			p.Add(1)
			return untilCancelled(ctx, p)
		})
		time.Sleep(time.Minute)
		if one = get(t, j, long.ID); one.ETASeconds != nil {
			t.Errorf("got an estimate of %d seconds after one byte of a petabyte, want none", *one.ETASeconds)
		}
		j.Close()
	})
}

func TestProgressNeverRunsBackwards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := open(t, vfstest.NewMem())
		defer j.Close()
		var progress *Progress
		one := start(t, j, "repair", func(ctx context.Context, p *Progress) error {
			progress = p
			return untilCancelled(ctx, p)
		})
		synctest.Wait()
		for _, step := range []struct{ done, total, want int64 }{{50, 100, 50}, {60, 200, 100}, {0, 200, 100},
			{150, 200, 150}} {
			progress.Begin(step.total, "bytes")
			progress.Set(step.done)
			if got := get(t, j, one.ID); got.Done != step.want {
				t.Errorf("%d of %d is reported as %d, want %d", step.done, step.total, got.Done, step.want)
			}
		}
	})
}

func TestFinalStates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := open(t, vfstest.NewMem())
		failed := start(t, j, "a", func(context.Context, *Progress) error {
			return report.Errorf(report.Overloaded, "disk full")
		})
		cancelled := start(t, j, "b", untilCancelled)
		synctest.Wait()
		if _, err := j.Cancel(cancelled.ID); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if one := get(t, j, failed.ID); one.State != report.Failed || one.Error != "disk full" ||
			one.ErrorKind != report.Overloaded {
			t.Errorf(`failed job = %+v, want state failed with the error "disk full" of kind overloaded`, one)
		}
		if one := get(t, j, cancelled.ID); one.State != report.Cancelled {
			t.Errorf("cancelled job = %+v, want state cancelled", one)
		}
		if _, err := j.Cancel(cancelled.ID); report.KindOf(err) != report.Conflict {
			t.Errorf("cancelling twice: %v", err)
		}
		if _, err := j.Cancel("none"); report.KindOf(err) != report.NotFound {
			t.Errorf("cancelling nothing: %v", err)
		}
		if _, err := j.Get("none"); report.KindOf(err) != report.NotFound {
			t.Errorf("getting nothing: %v", err)
		}
		j.Close()
		if _, err := j.Start("c", "", untilCancelled); report.KindOf(err) != report.Conflict {
			t.Errorf("starting after the end: %v", err)
		}
	})
}

func TestRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem()
		j := open(t, fs)
		done := start(t, j, "done", func(context.Context, *Progress) error { return nil })
		synctest.Wait()
		cut := start(t, j, "cut", untilCancelled)
		after := open(t, fs.CrashNone())
		jobs := after.List()
		if len(jobs) != 2 {
			t.Fatalf("%d jobs after a crash, want 2: %+v", len(jobs), jobs)
		}
		if one := get(t, after, cut.ID); one.State != report.Interrupted || one.Kind != "cut" {
			t.Errorf(`job that was running at the crash = %+v, want kind "cut" and state interrupted`, one)
		}
		if one := get(t, after, done.ID); one.State != report.Done || one.Ended == nil {
			t.Errorf("job that finished before the crash = %+v, want state done and an end time", one)
		}
		j.Close()
		if one := get(t, open(t, fs), cut.ID); one.State != report.Interrupted {
			t.Errorf("after an orderly end: %+v", one)
		}
	})
}

func TestBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := open(t, vfstest.NewMem())
		for i := range endedMax + 5 {
			start(t, j, fmt.Sprint("short", i), func(context.Context, *Progress) error { return nil })
			time.Sleep(time.Second)
		}
		jobs := j.List()
		if len(jobs) != endedMax || jobs[0].Kind != fmt.Sprint("short", endedMax+4) {
			t.Errorf("%d jobs, the first %s", len(jobs), jobs[0].Kind)
		}
		for range runningMax {
			start(t, j, "long", untilCancelled)
		}
		if _, err := j.Start("one more", "", untilCancelled); report.KindOf(err) != report.Overloaded {
			t.Errorf("error %v", err)
		}
		j.Close()
	})
}

func TestCorruptJournalIsRenamed(t *testing.T) {
	newer := envelope
	newer.Version = 99
	for _, text := range []string{"", "{}", string(envelope.Seal([]byte("{"))), string(newer.Seal([]byte("{}"))),
		strings.Repeat(" ", int(envelope.MaxBytes)+1)} {
		fs := vfstest.NewMem()
		if err := fs.MkdirAll("/d"); err != nil {
			t.Fatal(err)
		}
		f, err := fs.Create("/d/" + fileName)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Write([]byte(text)); err != nil {
			t.Fatal(err)
		}
		f.Close()
		if n := len(open(t, fs).List()); n != 0 {
			t.Errorf("%d jobs from %.20q", n, text)
		}
		if _, err := fs.Stat("/d/" + fileName + ".bad"); err != nil {
			t.Errorf("%.20q is not set aside: %v", text, err)
		}
	}
}

// Jobs keep running when the journal cannot be written.
func TestFailingDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
			if strings.Contains(op.Name, fileName+".tmp") {
				return vfstest.Fault{Err: errors.New("no space")}
			}
			return vfstest.Fault{}
		})
		j := open(t, fs)
		one := start(t, j, "a", func(context.Context, *Progress) error { return nil })
		synctest.Wait()
		if got := get(t, j, one.ID); got.State != report.Done {
			t.Errorf("job on a failing disk = %+v, want state done", got)
		}
		j.Close()
	})
}

func FuzzJournal(f *testing.F) {
	good, _ := json.Marshal(file{[]record{{Job: report.Job{ID: "a", State: report.Running}}}})
	f.Add(good)
	f.Add([]byte(`{"jobs":[{"id":"a","eta_seconds":1e99}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		fs := vfstest.NewMem()
		if err := fs.MkdirAll("/d"); err != nil {
			t.Fatal(err)
		}
		w, err := fs.Create("/d/" + fileName)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(envelope.Seal(text)); err != nil {
			t.Fatal(err)
		}
		w.Close()
		for _, one := range open(t, fs).List() {
			if one.State == report.Running {
				t.Errorf("%+v runs after a restart", one)
			}
		}
	})
}
