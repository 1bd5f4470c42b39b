package harness

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/ctl/adminclient"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/test/sim"
)

// This file has the helpers that call the admin API.

// AdminClient returns a client of the admin API that runs on the node's machine.
func AdminClient(n *sim.Node, address string) *adminclient.Client {
	options := adminclient.Options{Dial: n.Host().Dial}
	options.Username, options.Password = n.Sim().Credentials()
	return adminclient.New(address).With(options)
}

// Operate calls a node's admin API. The request must succeed.
func (r *Cluster) Operate(n *sim.Node, path, body string) (out string) {
	r.Do("operator", func(*sim.Actor) (err error) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		out, err = n.Operate(ctx, path, body)
		return err
	})
	return out
}

// Admin calls a node's admin API and decodes the response.
func Admin[T any](r *Cluster, n *sim.Node, path, body string) (out T) {
	if err := json.Unmarshal([]byte(r.Operate(n, path, body)), &out); err != nil {
		r.Errorf("%s: %v", path, err)
	}
	return out
}

// AdminContains checks that an admin API response, which may be an error, contains all the given words.
func (r *Cluster) AdminContains(n *sim.Node, path, body string, words ...string) {
	r.Do("operator", func(*sim.Actor) error {
		got, _ := n.Operate(context.Background(), path, body)
		for _, w := range words {
			if !strings.Contains(got, w) {
				return fmt.Errorf("%s of %s does not contain %q: %s", path, n.Name(), w, got)
			}
		}
		return nil
	})
}

// TryAdmin is like Admin for a request that may fail. It then returns the zero value.
func TryAdmin[T any](r *Cluster, n *sim.Node, path, body string) (out T) {
	r.Do("operator", func(*sim.Actor) error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		text, err := n.Operate(ctx, path, body)
		if err != nil || body != "" {
			r.Note("%s %s at %s: %v", path, body, n.Name(), err)
		}
		_ = json.Unmarshal([]byte(text), &out) // not every response is a T
		return nil
	})
	return out
}

// TryJob sends a request that may fail. It returns the job that the request has started, if any.
func (r *Cluster) TryJob(n *sim.Node, path, body string) report.Job {
	return TryAdmin[report.Job](r, n, path, body)
}

// RunJob starts a job and waits for it. The job must fail with an error that contains words, or succeed if words is
// empty.
func (r *Cluster) RunJob(n *sim.Node, path, body, words string) {
	r.AwaitJob(n, Admin[report.Job](r, n, path, body), words)
}

// JobSummary runs a job that must succeed, and returns its summary.
func (r *Cluster) JobSummary(n *sim.Node, path, body string) string {
	j := Admin[report.Job](r, n, path, body)
	r.AwaitJob(n, j, "")
	return Admin[report.Job](r, n, "/jobs/"+j.ID, "").Summary
}

// AwaitJob waits for a job. The job must fail with an error that contains words, or succeed if words is empty.
func (r *Cluster) AwaitJob(n *sim.Node, j report.Job, words string) {
	for i := 0; i < 120 && Admin[report.Job](r, n, "/jobs/"+j.ID, "").State == report.Running; i++ {
		r.RunFor(time.Second)
	}
	if j = Admin[report.Job](r, n, "/jobs/"+j.ID, ""); (j.State == report.Done) != (words == "") ||
		!strings.Contains(j.Error, words) {
		r.Errorf("%+v, want %q\n%s", j, words, sim.Tail(n.Log()))
	}
}

// Throttle sets the streaming throughput of all nodes.
func (r *Cluster) Throttle(rate string) {
	for _, n := range r.Nodes {
		r.Operate(n, "/settings", fmt.Sprintf(`{"name": "stream_throughput_outbound", "value": %q}`, rate))
	}
}

// TableStats returns a node's statistics of one table.
func (r *Cluster) TableStats(n *sim.Node, keyspace, table string) report.TableStats {
	all := Admin[report.TableList](r, n, "/tables", "").Tables
	if i := slices.IndexFunc(all,
		func(t report.TableStats) bool { return t.Keyspace == keyspace && t.Table == table }); i >= 0 {
		return all[i]
	}
	return report.TableStats{}
}

// JSON encodes a request to the admin API.
func JSON(request any) string {
	text, _ := json.Marshal(request)
	return string(text)
}

// MetricsPage returns the metrics page of a node.
func (r *Cluster) MetricsPage(n *sim.Node) (page string) {
	r.Do("prometheus", func(*sim.Actor) error {
		text, err := adminclient.New(fmt.Sprint("127.0.0.1:", n.Config().AdminPort)).
			With(adminclient.Options{Dial: n.Host().Dial}).Metrics(context.Background())
		page = string(text)
		return err
	})
	return page
}

// SumMetric adds up a metric over the nodes that are up.
func (r *Cluster) SumMetric(metric string) (sum int) {
	for _, n := range r.Nodes {
		if n.Up() {
			value, _ := n.Metrics().Number(metric)
			sum += int(value)
		}
	}
	return sum
}

// WantServing ends the test unless a node serves clients, or does not, as wanted.
func (r *Cluster) WantServing(n *sim.Node, want bool) {
	r.T.Helper()
	if serves := Admin[report.Service](r, n, "/native/status", "").Running; serves != want {
		r.T.Fatalf("%s serves clients: %t, want %t", n.Name(), serves, want)
	}
}

// SuspendedWithin is how long a node that stays behind the metadata may keep serving clients.
const SuspendedWithin = 45 * time.Second

// FlushAll flushes all tables on all nodes.
func (r *Cluster) FlushAll() {
	for _, n := range r.Nodes {
		r.Operate(n, "/flush", "{}")
	}
}

// RepairAt advances the clocks, and repairs all ranges of ks.t.
func (r *Cluster) RepairAt(skew time.Duration) {
	r.JumpTo(skew)
	for _, n := range r.Nodes {
		r.MustCtl(n, "repair ks t -pr")
	}
	r.RunFor(15 * time.Second)
}

// BalanceRun returns the balance run recorded in a node's metadata.
func BalanceRun(n *sim.Node) (run report.Balancing) {
	if s := n.State(); s != nil && s.Job("balance") != nil {
		_ = json.Unmarshal([]byte(s.Job("balance").Cursor), &run) // an undecodable cursor counts as no run
	}
	return run
}

// queued describes the first queue of a node that is not empty, or returns "".
func (r *Cluster) queued(n *sim.Node) string {
	for _, h := range Admin[report.HintList](r, n, "/hints", "").Hints {
		if h.SizeBytes > 0 {
			return fmt.Sprintf("%s has hints: %+v", n.Name(), h)
		}
	}
	// This includes view updates. Those without a version belong to a write that has failed, and are never sent.
	versions, err := r.Query(n, helenus.One, "SELECT version FROM system.batches")
	if count := strings.Count(versions, fmt.Sprint(replica.BatchVersion)); count > 0 || err != nil {
		return fmt.Sprintf("%s has %d batches (error: %v)", n.Name(), count, err)
	}
	if count, err := n.Metrics().Number("partition_lock_waiters"); count > 0 || err != nil {
		return fmt.Sprintf("%s has %v waiters for partition locks (error: %v)", n.Name(), count, err)
	}
	return ""
}

// AwaitEmptyQueues waits until no node has hints, batches, view updates or waiters for partition locks.
func (r *Cluster) AwaitEmptyQueues(within time.Duration) {
	for end := r.Elapsed() + within; !r.T.Failed(); r.RunFor(5 * time.Second) {
		left := ""
		for _, n := range r.Nodes {
			if left == "" {
				left = r.queued(n)
			}
		}
		if left == "" {
			return
		}
		if r.Elapsed() > end {
			r.Errorf("after %v, %s", within, left)
		}
	}
}

// RestoreURL is the bucket of the tests that back up and restore a cluster.
const RestoreURL = "s3://bucket/restore"

// BackupBucket returns the bucket at RestoreURL.
func (r *Cluster) BackupBucket() bucket.Bucket {
	u, _ := bucket.ParseURL(RestoreURL)
	return r.Objects.Bucket(u)
}

// ObjectsWith returns the names of the objects at RestoreURL that contain words.
func (r *Cluster) ObjectsWith(words string) (names []string) {
	_ = r.BackupBucket().List(context.Background(), "", "", func(o bucket.Object) error {
		if strings.Contains(o.Name, words) {
			names = append(names, o.Name)
		}
		return nil
	})
	return names
}
