package job

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/vfs/vfstest"
)

// TestHandlers starts, shows and cancels a job through the admin operations.
func TestHandlers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem()
		if err := fs.MkdirAll("/d"); err != nil {
			t.Fatal(err)
		}
		journal, err := Open(Options{FS: fs, Dir: "/d", Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer journal.Close()
		node := append(journal.Handlers(),
			Handle(journal, operation.Compact, func(ctx context.Context, r report.CompactRequest, p *Progress) error {
				p.Begin(10, "bytes")
				p.Add(4)
				<-ctx.Done()
				return ctx.Err()
			}))
		begun, err := operation.Compact.Ask(t.Context(), node,
			report.CompactRequest{Keyspace: "ks", Tables: []string{"a", "b"}})
		if err != nil || begun.Kind != "compact" || begun.Target != "ks.a,ks.b" {
			t.Fatalf("Compact = %+v, %v, want a compact job for ks.a,ks.b", begun, err)
		}
		synctest.Wait()
		if one, err := operation.Job.Ask(t.Context(), node, report.JobRequest{ID: begun.ID}); err != nil ||
			one.State != report.Running || one.Done != 4 {
			t.Errorf("Job = %+v, %v, want running with Done 4", one, err)
		}
		if _, err := operation.CancelJob.Ask(t.Context(), node, report.JobRequest{ID: begun.ID}); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		if list, err := operation.Jobs.Ask(t.Context(), node, report.Empty{}); err != nil || len(list.Jobs) != 1 ||
			list.Jobs[0].State != report.Cancelled {
			t.Errorf("Jobs after CancelJob = %+v, %v, want one cancelled job", list, err)
		}
	})
}

// A job interrupted by shutdown resumes from its request; a cancelled job does not.
func TestResumesAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem()
		life := func(work func(context.Context, report.CleanupRequest, *Progress) error) (*Runner, operation.Handler) {
			j := open(t, fs)
			return j, HandleResumable(j, operation.Cleanup, work)
		}
		j, cleanup := life(func(ctx context.Context, _ report.CleanupRequest, p *Progress) error {
			return untilCancelled(ctx, p)
		})
		var ids []string
		for _, ks := range []string{"kept", "cancelled"} {
			answer, err := cleanup.Run(t.Context(), report.CleanupRequest{Keyspace: ks})
			if err != nil {
				t.Fatal(err)
			}
			ids = append(ids, answer.(report.Job).ID)
		}
		if _, err := j.Cancel(ids[1]); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		j.Close()

		var did []string
		j, _ = life(func(_ context.Context, r report.CleanupRequest, _ *Progress) error {
			did = append(did, r.Keyspace)
			return nil
		})
		if state := get(t, j, ids[0]).State; state != report.Interrupted {
			t.Errorf("before Resume it is %s", state)
		}
		j.Resume()
		synctest.Wait()
		if one := get(t, j, ids[0]); !slices.Equal(did, []string{"kept"}) || one.State != report.Done ||
			get(t, j, ids[1]).State != report.Cancelled {
			t.Errorf("did %v, %+v", did, one)
		}
		j.Close()
		j, _ = life(func(context.Context, report.CleanupRequest, *Progress) error { t.Error("it is done"); return nil })
		j.Resume()
		synctest.Wait()
		j.Close()
	})
}
