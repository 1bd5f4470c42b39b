package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus/ctl/adminclient"
	"helenus/internal/adminapi/report"
)

// This file has the helpers that call the admin API and run ctl.

// adminClient returns a client of the admin API that runs on the node's machine.
func (n *Node) adminClient(address string) *adminclient.Client {
	options := adminclient.Options{Dial: n.host.Dial}
	options.Username, options.Password = n.sim.credentials()
	return adminclient.New(address).With(options)
}

// operate calls a node's admin API. The request must succeed.
func (r *testCluster) operate(n *Node, path, body string) (out string) {
	r.do("operator", func(*Actor) (err error) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		out, err = n.Operate(ctx, path, body)
		return err
	})
	return out
}

// admin calls a node's admin API and decodes the response.
func admin[T any](r *testCluster, n *Node, path, body string) (out T) {
	if err := json.Unmarshal([]byte(r.operate(n, path, body)), &out); err != nil {
		r.Errorf("%s: %v", path, err)
	}
	return out
}

// adminContains checks that an admin API response, which may be an error, contains all the given words.
func (r *testCluster) adminContains(n *Node, path, body string, words ...string) {
	r.do("operator", func(*Actor) error {
		got, _ := n.Operate(context.Background(), path, body)
		for _, w := range words {
			if !strings.Contains(got, w) {
				return fmt.Errorf("%s of %s does not contain %q: %s", path, n.name, w, got)
			}
		}
		return nil
	})
}

// tryAdmin is like admin for a request that may fail. It then returns the zero value.
func tryAdmin[T any](r *testCluster, n *Node, path, body string) (out T) {
	r.do("operator", func(*Actor) error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		text, err := n.Operate(ctx, path, body)
		if err != nil || body != "" {
			r.Note("%s %s at %s: %v", path, body, n.name, err)
		}
		_ = json.Unmarshal([]byte(text), &out) // not every response is a T
		return nil
	})
	return out
}

// try sends a request that may fail. It returns the job that the request has started, if any.
func (r *testCluster) try(n *Node, path, body string) report.Job {
	return tryAdmin[report.Job](r, n, path, body)
}

// runJob starts a job and waits for it. The job must fail with an error that contains words, or succeed if words is
// empty.
func (r *testCluster) runJob(n *Node, path, body, words string) {
	r.awaitJob(n, admin[report.Job](r, n, path, body), words)
}

// forcedJob runs a job that must succeed, and returns its summary.
func (r *testCluster) forcedJob(n *Node, path, body string) string {
	j := admin[report.Job](r, n, path, body)
	r.awaitJob(n, j, "")
	return admin[report.Job](r, n, "/jobs/"+j.ID, "").Summary
}

// awaitJob waits for a job. The job must fail with an error that contains words, or succeed if words is empty.
func (r *testCluster) awaitJob(n *Node, j report.Job, words string) {
	for i := 0; i < 120 && admin[report.Job](r, n, "/jobs/"+j.ID, "").State == report.Running; i++ {
		r.RunFor(time.Second)
	}
	if j = admin[report.Job](r, n, "/jobs/"+j.ID, ""); (j.State == report.Done) != (words == "") ||
		!strings.Contains(j.Error, words) {
		r.Errorf("%+v, want %q\n%s", j, words, tail(n.Log()))
	}
}

// awaitProgress waits until a job reports an ETA.
func (r *testCluster) awaitProgress(n *Node, j report.Job) {
	for i := 0; i < 120 && j.ETASeconds == nil && j.State == report.Running; i++ {
		r.RunFor(time.Second)
		j = admin[report.Job](r, n, "/jobs/"+j.ID, "")
	}
	if j.ETASeconds == nil {
		r.Errorf("no progress: %+v", j)
	}
}

// throttle sets the streaming throughput of all nodes.
func (r *testCluster) throttle(rate string) {
	for _, n := range r.nodes {
		r.operate(n, "/settings", fmt.Sprintf(`{"name": "stream_throughput_outbound", "value": %q}`, rate))
	}
}

// tableAt returns a node's statistics of one table.
func (r *testCluster) tableAt(n *Node, keyspace, table string) report.TableStats {
	all := admin[report.TableList](r, n, "/tables", "").Tables
	if i := slices.IndexFunc(all,
		func(t report.TableStats) bool { return t.Keyspace == keyspace && t.Table == table }); i >= 0 {
		return all[i]
	}
	return report.TableStats{}
}

// mustCtl runs a nodetool command that must succeed, and returns its output.
func (r *testCluster) mustCtl(n *Node, line string) string {
	run := &scriptRun{testCluster: r, ctx: context.Background()}
	if err := run.ctl(n, strings.Fields(line)); err != nil {
		r.t.Fatalf("ctl %s: %v\n%s", line, err, run.out)
	}
	return run.out
}

// failingCtl runs a nodetool command that must fail, and returns its output.
func (r *testCluster) failingCtl(n *Node, line string) string {
	run := &scriptRun{testCluster: r, ctx: context.Background()}
	if run.ctl(n, strings.Fields(line)) == nil {
		r.t.Fatalf("ctl %s has succeeded:\n%s", line, run.out)
	}
	return run.out
}

// wantsAdvice ends the test unless a message contains all words.
func (r *testCluster) wantsAdvice(message string, words ...string) {
	r.t.Helper()
	for _, w := range words {
		if !strings.Contains(message, w) {
			r.t.Fatalf("want %q in: %s", w, message)
		}
	}
}
