package meta

import (
	"fmt"
	"slices"
	"strings"

	"helenus"
)

// Job is a long-running cluster-wide operation, such as rebalancing the ring. The metadata stores its request and
// progress, so that another member can resume it if the leader dies. Request and Cursor are opaque to this package,
// except for the leases in LeasesJob.
type Job struct {
	// Kind identifies the job. There is at most one job of each kind, and a finished job stays in the metadata until
	// the next job of its kind starts.
	Kind    string
	Request string // the job's parameters
	Cursor  string // how far the job has come, so that it can be resumed
	Changed Epoch  // the epoch of the last SetJob
}

// The kinds of the jobs whose Requests define the changefeeds and their Kafka topics. Unlike other jobs, those Requests
// are part of a backup.
const FeedsJob, FeedTopicsJob = "feeds", "feed_topics"

// BackupJob is the kind of the job whose Request has the backup's settings.
const BackupJob = "backup"

// Feeds returns the jobs of changefeeds without their progress, as a backup stores them.
func (s *State) Feeds() (jobs []Job) {
	for _, j := range s.Jobs {
		if j.Kind == FeedsJob || j.Kind == FeedTopicsJob {
			jobs = append(jobs, Job{Kind: j.Kind, Request: j.Request, Cursor: "{}"})
		}
	}
	return jobs
}

// The kinds of the jobs that restore a backup, and a sample of it.
const RestoreJob, DrillJob = "restore", "restore_drill"

const (
	// jobBytesMax limits the combined size of a job's Request and Cursor, because every member keeps them in memory.
	jobBytesMax = 64 << 10
	// restoreJobBytesMax takes its place for restores and drills, which need up to 200 bytes for each node of the
	// backup. It is half of what an entry of the metadata log can hold.
	restoreJobBytesMax = 4 << 20
)

func (j *Job) bytesMax() int {
	if j.Kind == RestoreJob || j.Kind == DrillJob {
		return restoreJobBytesMax
	}
	return jobBytesMax
}

// SetJob starts a job or stores its progress. It is a compare-and-set: it fails unless the stored job of this kind was
// last changed in epoch Was.
type SetJob struct {
	Job Job   // Changed is ignored
	Was Epoch // the expected Job.Changed; zero if no such job is expected
}

// Kind implements Change.
func (SetJob) Kind() string { return "set_job" }

// Job returns the latest job of a kind, or nil if there has been none.
func (s *State) Job(kind string) *Job {
	i, ok := s.findJob(kind)
	if !ok {
		return nil
	}
	return &s.Jobs[i]
}

func (s *State) findJob(kind string) (int, bool) {
	return slices.BinarySearchFunc(s.Jobs, kind, func(j Job, kind string) int { return strings.Compare(j.Kind, kind) })
}

func (j SetJob) apply(s *State) (*State, error) {
	if n := len(j.Job.Request) + len(j.Job.Cursor); j.Job.Kind == "" || n > j.Job.bytesMax() {
		return nil, fmt.Errorf("meta: job %q has %d bytes; the limit is %d", j.Job.Kind, n, j.Job.bytesMax())
	}
	at, there := s.findJob(j.Job.Kind)
	var was Epoch
	if there {
		was = s.Jobs[at].Changed
	}
	if was != j.Was {
		return nil, helenus.Invalid("job %s was changed concurrently; check its status and retry", j.Job.Kind)
	}
	n := s.clone()
	n.Jobs = slices.Clone(s.Jobs)
	if !there {
		n.Jobs = slices.Insert(n.Jobs, at, Job{})
	}
	n.Jobs[at] = j.Job
	n.Jobs[at].Changed = s.Epoch + 1
	return n, nil
}
