package durability

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// These tests are about backups of which a lifecycle rule has moved objects to an archive storage class.

func (r restoring) archiveObjects(words string) {
	if r.Objects.Archive(func(url string) bool { return strings.Contains(url, words) }) == 0 {
		r.T.Fatalf("no object has %s in its name", words)
	}
}

func (r restoring) backupHealth() *report.BackupHealth {
	return harness.Admin[report.BackupStatus](r.Cluster, r.Nodes[1], "/backup", "").Health
}

// affectedTimes returns the first and the last restore time that the status names.
func (r restoring) affectedTimes() (from, to time.Time) {
	h := r.backupHealth()
	match := regexp.MustCompile(`from (\S+) to (\S+);`).FindStringSubmatch(h.ArchivedObjects)
	if match == nil {
		r.T.Fatalf("the status names no times: %+v", h)
	}
	from, _ = time.Parse(time.RFC3339, match[1]) // the caller rejects the zero time
	to, _ = time.Parse(time.RFC3339, match[2])
	return from, to
}

func TestArchivedSSTablesAreUploadedAgain(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		r.Operate(r.Nodes[0], "/backup/sync", "{}")
		r.archiveObjects(r.Nodes[0].HostID().String() + "/sstables/")
		if h := r.backupHealth(); h.Restorable == nil || h.ArchivedObjects == "" {
			t.Errorf("with the SSTables of one replica archived, the health is %+v", h)
		}
		r.AdminContains(r.Nodes[2], "/doctor", "", "archive storage class")

		r.archiveObjects("/sstables/")
		if h := r.backupHealth(); h.Restorable != nil || !strings.Contains(h.Problem, "Z on; ") {
			t.Errorf("with all SSTables archived, the health is %+v", h)
		}
		r.RunJob(r.Nodes[2], "/backup/verify", `{"quick": true}`, "archive storage class")
		r.wantRefused(report.RestoreRequest{}, "archive storage class")

		r.RunJob(r.Nodes[2], "/backup/now", "{}", "")
		if h := r.backupHealth(); h.Problem+h.Missing+h.ArchivedObjects != "" {
			t.Errorf("after a new base backup, the health is %+v", h)
		}
		r.wantRestored(report.RestoreRequest{}, r.SortedRows(allRows))
	})
}

// The nodes no longer have the archived objects, so only a retrieval brings back the times that need them.
func TestArchivedObjectsAffectOlderTimes(t *testing.T) {
	testenv.Slow(t)
	for _, kind := range []string{"/sstables/", "-log-"} {
		t.Run(strings.Trim(kind, "/-"), func(t *testing.T) {
			inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
				rows := r.SortedRows(allRows)
				r.RunFor(time.Minute)
				old := *r.backupHealth().Restorable
				r.archiveObjects(kind)
				r.Define("TRUNCATE ks.t")
				r.RunJob(r.Nodes[2], "/backup/now", "{}", "")
				replaced := r.Nodes[2].Now()
				r.RunFor(time.Minute)

				if from, to := r.affectedTimes(); from.IsZero() || from.After(old) || to.Before(old) ||
					to.After(replaced) {
					t.Errorf("the affected times are %v to %v; want %v among them, and none after %v", from, to, old,
						replaced)
				}
				if h := r.backupHealth(); h.Problem+h.Missing != "" {
					t.Errorf("the newest time is affected: %+v", h)
				}
				r.RunJob(r.Nodes[2], "/backup/verify", `{"quick": true}`, "archive storage class")
				request := report.RestoreRequest{Time: old.Unix()}
				r.wantRefused(request, "archive storage class")

				r.RunJob(r.Nodes[2], "/backup/prune", "{}", "")
				r.Objects.Retrieve()
				if h := r.backupHealth(); h.Problem+h.Missing+h.ArchivedObjects != "" {
					t.Errorf("after the retrieval, the health is %+v", h)
				}
				r.wantRestored(request, rows)
			})
		})
	}
}

// Without its manifests, the SSTables of a node look unused.
func TestArchivedManifestStopsPruning(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		stored := len(r.ObjectsWith("/sstables/"))
		r.archiveObjects(r.Nodes[0].HostID().String() + "/sequence/")
		if h := r.backupHealth(); h.Restorable != nil || !strings.Contains(h.Problem, "all times are affected") {
			t.Errorf("the health is %+v", h)
		}
		r.RunJob(r.Nodes[2], "/backup/prune", "{}", "archive storage class")
		if left := len(r.ObjectsWith("/sstables/")); left != stored {
			t.Errorf("%d of %d SSTables are left", left, stored)
		}

		r.Objects.Retrieve()
		r.wantRestored(report.RestoreRequest{}, r.SortedRows(allRows))
	})
}
