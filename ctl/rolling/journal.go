package rolling

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"helenus/ctl/cli"
	"helenus/internal/vfs"
)

// journal is the progress of a rolling command. There is one for each cluster, action and selection. See
// ctl/FORMAT.md.
//
// Its lock proves that the earlier run has ended, which makes it safe to take over that run's leases.
type journal struct {
	progress
	file cli.ProgressFile
	lock io.Closer // nil if nothing is saved
}

// progress is the content of a journal.
type progress struct {
	Format int    `json:"format"`
	Owner  string `json:"owner"` // of the leases
	// Work is a digest of the arguments that say what is done with each node. A command line can have secrets.
	Work  string    `json:"work"`
	Saved time.Time `json:"saved"`
	Build string    `json:"build,omitempty"` // the target of an upgrade, once it is known
	// Begun has the nodes whose leases the run may hold, by host ID.
	Begun map[string]before `json:"begun"`
	Done  []string          `json:"done"` // host IDs
}

// before describes a node before the run has touched it.
type before struct {
	Generation int64  `json:"generation"`
	Build      string `json:"build"`
	// Troubled is set if the node was running with a problem, which a restart need not cure.
	Troubled bool `json:"troubled,omitempty"`
}

const journalFormat = 1

// progressAgeMax is for how long finished nodes are skipped. A run that leaves out a dead node never completes, and
// next month's patches must not be taken for its continuation.
const progressAgeMax = 24 * time.Hour

func digest(values ...any) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", values))
	return fmt.Sprintf("%x", sum[:8])
}

// openJournal locks and loads the journal of this run, or starts one. The caller must close it.
func (r *rolling) openJournal(clusterID string) (*journal, error) {
	j := &journal{progress: progress{Format: journalFormat, Owner: cli.NewLeaseOwner("rolling-" + string(r.action))}}
	dir := r.cli.StateDir()
	if dir == "" {
		r.printf("This run cannot be resumed, because neither HOME nor XDG_STATE_HOME is set.")
	} else {
		name := digest(clusterID, slices.Sorted(slices.Values(r.which.Datacenters)),
			slices.Sorted(slices.Values(r.which.Racks)))
		if err := j.open(filepath.Join(dir, fmt.Sprintf("rolling-%s-%s.json", r.action, name))); err != nil {
			return nil, err
		}
	}
	// The owner stays the same in any case. An operator who has corrected the command still needs the failed node.
	work := digest(r.command, r.build)
	isOutdated := j.Work != work || time.Since(j.Saved) > progressAgeMax
	// A drained node may have been restarted, and draining it twice costs nothing.
	if r.startOver || isOutdated || r.action == drain {
		j.Work = work
		j.Build = r.build
		j.Done = nil
		j.Begun = nil
	}
	if j.Begun == nil {
		j.Begun = map[string]before{}
	}
	return j, nil
}

func (j *journal) open(path string) (err error) {
	j.file = cli.ProgressFile{FS: vfs.NewReal(), Path: path, Format: journalFormat}
	if err = j.file.FS.MkdirAll(filepath.Dir(path)); err == nil {
		j.lock, err = j.file.FS.Lock(path + ".lock")
	}
	if errors.Is(err, vfs.ErrLocked) {
		return cli.Errorf("the same rolling command is already running on this machine")
	}
	if err != nil {
		return cli.Errorf("cannot keep the progress: %v; set XDG_STATE_HOME to a writable directory", err)
	}
	if _, err := j.file.Load(&j.progress); err != nil {
		j.close()
		return err
	}
	return nil
}

func (j *journal) save() error {
	if j.lock == nil {
		return nil
	}
	j.Saved = time.Now()
	return j.file.Save(j.progress)
}

// remove deletes the journal of a run that is complete.
func (j *journal) remove() error {
	if j.lock == nil {
		return nil
	}
	return vfs.RemoveAll(j.file.FS, j.file.Path)
}

func (j *journal) close() {
	if j.lock != nil {
		_ = j.lock.Close() // it has no content
	}
}
