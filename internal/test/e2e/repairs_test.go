//go:build linux

package e2e

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testagent"
)

// TestRepairsAndKills starts a repair on a random node in each round, and kills a random node during it. No repair may
// get stuck, a final repair must fix what is left, the next must find nothing, and no temporary file may remain.
func TestRepairsAndKills(t *testing.T) {
	rounds := ringRounds(t)
	l := &lab{t: t, more: "read_request_timeout: 1s\nrange_request_timeout: 1s\nwrite_request_timeout: " +
		"1s\ncounter_write_request_timeout: 1s\ncas_contention_timeout: 1s\n"}
	l.begin(racks("datacenter1", 3)...)
	s := &scenario{t: t, of: l, keyspace: "repaired", undo: map[int]func(int){}}
	defer s.end()
	s.create("3", "")
	l.keepHints(false)
	for n := range rounds {
		runner, dies := l.nodes[rand.IntN(3)], rand.IntN(3)
		if err := runner.call("/repair", report.RepairRequest{Keyspace: s.keyspace}, &report.Job{}); err != nil {
			t.Fatal(err)
		}
		wait(time.Duration(rand.IntN(2000)) * time.Millisecond)
		l.kill(dies)
		// the killed node misses these rows
		s.fill((dies+1)%3, helenus.Quorum, fmt.Sprintf("%d-%d", 20*n, 20*n+19))
		l.start([]int{dies})
		l.keepHints(false)
	}
	quiet := func() bool {
		for _, p := range l.nodes {
			var running report.RepairSessions
			var jobs report.Jobs
			if p.call("/repairs", nil, &running) != nil || p.call("/jobs", nil, &jobs) != nil ||
				len(running.Sessions) > 0 {
				return false
			}
			for _, j := range jobs.Jobs {
				if j.State == report.Running {
					return false
				}
			}
		}
		return true
	}
	eventually(t, "all repairs to finish", quiet)
	awaitLiveness(t, l.nodes, l.nodes, true)
	for _, want := range []string{"", " 0 rows sent"} {
		if output := l.nodes[0].repair(report.RepairRequest{Keyspace: s.keyspace}); !strings.Contains(output, want) {
			t.Errorf("%q lacks %q", output, want)
		}
	}
	for _, p := range l.nodes {
		// files of interrupted repairs are removed after a while
		testagent.Eventually(t, "temporary files to be removed", func() string {
			left, err := filepath.Glob(p.dir + "/data/*/*/incoming/*")
			if err != nil {
				t.Fatal(err)
			}
			return strings.Join(left, " ")
		})
	}
}

// repair repairs a keyspace, and returns the summary of the job.
func (p *process) repair(request report.RepairRequest) string {
	p.t.Helper()
	return p.awaitJob(p.startJob("/repair", request))
}

func (p *process) startJob(path string, request any) (job report.Job) {
	p.t.Helper()
	if err := p.call(path, request, &job); err != nil {
		p.t.Fatal(err)
	}
	return job
}

// awaitJob waits for a job to succeed and returns its summary.
func (p *process) awaitJob(job report.Job) string {
	p.t.Helper()
	eventually(p.t, "the end of job "+job.ID, func() bool {
		wait(250 * time.Millisecond) // poll slowly, because benchmarks count the cost of responding
		return p.call("/jobs/"+job.ID, nil, &job) == nil && job.State != report.Running
	})
	if job.State != report.Done {
		p.t.Fatalf("job = %+v, want state done", job)
	}
	return job.Summary
}
