package jmxadmin

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	"helenus/ctl/cassandra/jmx"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/token"
)

// repairPollPeriod is how long a repair may be silent before its status is requested.
const repairPollPeriod = 5 * time.Second

// The types of a repair's notifications that decide its outcome.
const (
	eventError    = 2
	eventAbort    = 3
	eventSuccess  = 4
	eventComplete = 5
)

func (n *Node) repair(ctx context.Context, r report.RepairRequest) (report.Job, error) {
	options, err := n.repairOptions(ctx, r)
	if err != nil {
		return report.Job{}, err
	}
	keyspaces, err := n.keyspaces(ctx, r.Keyspace, replicatedKeyspaces)
	if err != nil {
		return report.Job{}, err
	}

	return n.jobs.start(ctx, operation.Repair.Spec, r.Target(),
		func(ctx context.Context, show progress) (string, error) {
			// Subscribe first, because a short repair can finish before its number is known.
			events, err := n.server.Subscribe(ctx, storageBean)
			if err != nil {
				return "", n.connectionError(ctx, err)
			}
			defer events.Close()

			var outcomes []string
			for i, keyspace := range keyspaces {
				run := repairRun{Node: n, events: events, show: show}
				if len(keyspaces) > 1 {
					show(int64(i), int64(len(keyspaces)), "keyspaces")
					run.show = func(int64, int64, string) {}
				}
				outcome, err := run.wait(ctx, keyspace, options)
				if err != nil {
					return "", err
				}
				outcomes = append(outcomes, keyspace+": "+outcome)
			}
			return strings.Join(outcomes, "; "), nil
		}), nil
}

func (n *Node) cancelRepairs(ctx context.Context, r report.RepairCancel) (report.Empty, error) {
	if r.ID != report.AllRepairs {
		return report.Empty{}, n.lacks("canceling a single repair; the ID " + report.AllRepairs + " cancels all")
	}
	return report.Empty{}, n.storage(ctx, nil, "forceTerminateAllRepairSessions")
}

// repairOptions translates a request as nodetool does. In particular, a repair is incremental unless it is full.
func (n *Node) repairOptions(ctx context.Context, r report.RepairRequest) (map[string]string, error) {
	known := "keyspace tables primary start_token end_token datacenters hosts local full pull sequential dc_parallel " +
		"jobs trace"
	if n.version >= v4_0 {
		known += " force preview validate"
	}
	if n.version >= v4_1 {
		known += " skip_paxos paxos_only"
	}
	if err := n.accept(r, known); err != nil {
		return nil, err
	}

	if r.Local {
		r.Datacenters = []string{""}
		b := n.batch()
		b.get(&r.Datacenters[0], snitchBean, "Datacenter")
		if err := b.run(ctx); err != nil {
			return nil, err
		}
	}

	preview, text := r.Preview || r.Validate, strconv.FormatBool
	options := map[string]string{
		"parallelism": "parallel", "primaryRange": text(r.Primary), "jobThreads": strconv.Itoa(max(r.Jobs, 1)),
		"incremental": text(!r.Full && !r.PaxosOnly && !r.Validate), "trace": text(r.Trace), "pullRepair": text(r.Pull),
		"forceRepair": text(r.Force), "repairPaxos": text(!r.SkipPaxos && !preview), "paxosOnly": text(r.PaxosOnly),
		"columnFamilies": strings.Join(r.Tables, ","), "dataCenters": strings.Join(r.Datacenters, ","),
		"hosts": strings.Join(r.Hosts, ","),
		// If no keyspace is given, keyspaces without replicas in the node's datacenter are not an error.
		"ignoreUnreplicatedKeyspaces": text(r.Keyspace == ""),
	}

	switch {
	case r.Sequential:
		options["parallelism"] = "sequential"
	case r.DCParallel:
		options["parallelism"] = "dc_parallel"
	}

	switch {
	case r.Validate:
		options["previewKind"] = "REPAIRED"
	case r.Preview && r.Full:
		options["previewKind"] = "ALL"
	case r.Preview:
		options["previewKind"] = "UNREPAIRED"
	}

	switch {
	case r.StartToken+r.EndToken == "":
	case r.Primary:
		return nil, n.lacks("repairing only the primary part of a token range; run the command on one of its replicas")
	case r.StartToken == "" || r.EndToken == "":
		end, err := n.minimumToken(ctx)
		options["ranges"] = cmp.Or(r.StartToken, end) + ":" + cmp.Or(r.EndToken, end)
		return options, err
	default:
		options["ranges"] = r.StartToken + ":" + r.EndToken
	}
	return options, nil
}

// minimumToken returns the token that stands for both ends of the ring.
func (n *Node) minimumToken(ctx context.Context) (string, error) {
	name, err := attribute[string](ctx, n, "PartitionerName")
	if err != nil {
		return "", err
	}
	p, err := token.ByName(name)
	if err != nil {
		return "", err
	}
	return p.Format(token.Token{}), nil
}

// repairRun follows the repair of one keyspace.
type repairRun struct {
	*Node
	events jmx.Subscription
	show   progress

	number   int
	problem  string // the first error that the node has reported
	findings string // of a preview
	finished bool
	// unsure means that notifications were lost, and that no success has been reported since. The notification that
	// ends a repair is the same for a failure, so the error may have been among them.
	unsure bool
}

// wait starts the repair, and returns its outcome in words.
func (r *repairRun) wait(ctx context.Context, keyspace string, options map[string]string) (string, error) {
	if err := r.storage(ctx, &r.number, "repairAsync", keyspace, options); err != nil {
		return "", err
	}
	if r.number == 0 {
		return "nothing to repair", nil // there is only one replica
	}
	for !r.finished {
		list, lost, err := r.events.Next(ctx, repairPollPeriod)
		if err != nil {
			return "", r.connectionError(ctx, err)
		}
		r.unsure = r.unsure || lost
		r.observe(list)
		switch {
		case r.version >= v4_0 && (r.unsure || len(list) == 0):
			if err := r.poll(ctx); err != nil {
				return "", err
			}
		case r.unsure:
			return "", fmt.Errorf("the outcome of repair #%d is unknown, because Cassandra dropped notifications; "+
				"run it again", r.number)
		}
	}
	if r.problem != "" {
		return "", fmt.Errorf("repair #%d of %s: %s", r.number, keyspace, r.problem)
	}
	return cmp.Or(r.findings, "repaired"), nil
}

func (r *repairRun) observe(list []jmx.Notification) {
	for _, one := range list {
		var event struct {
			Type  int   `jmx:"type"`
			Done  int64 `jmx:"progressCount"`
			Total int64 `jmx:"total"`
		}
		if one.Source != "repair:"+strconv.Itoa(r.number) || assign(reflect.ValueOf(&event).Elem(), one.Data) != nil {
			continue
		}
		r.show(event.Done, event.Total, "steps")
		switch event.Type {
		case eventError, eventAbort:
			r.problem = cmp.Or(r.problem, one.Message, "failed")
		case eventSuccess:
			r.unsure = false
		case eventComplete:
			r.finished = true
		}
		if strings.HasPrefix(one.Message, "Preview") || strings.HasPrefix(one.Message, "Repaired data is") {
			r.findings = strings.TrimSpace(r.findings + "\n" + one.Message)
		}
	}
}

// poll requests the status, which unlike a notification cannot get lost.
func (r *repairRun) poll(ctx context.Context) error {
	var status []string // the state, followed by messages
	if err := r.storage(ctx, &status, "getParentRepairStatus", r.number); err != nil {
		return err
	}
	switch {
	case len(status) == 0 && r.unsure:
		return fmt.Errorf("the node no longer knows repair #%d; run it again", r.number)
	case len(status) == 0: // it is still queued, or has run for more than a day; a restart would end the subscription
	case status[0] == "FAILED":
		r.problem = cmp.Or(r.problem, strings.Join(status[1:], "; "), "failed")
		r.finished = true
	case status[0] == "COMPLETED":
		r.finished = true
	}
	return nil
}
