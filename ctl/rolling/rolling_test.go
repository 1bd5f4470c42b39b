package rolling

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

// racks is a fake cluster that is reached through node a. Nodes a and b are in racks r1 and r2, and c and d in r3. Only
// nodes of one rack may be leased together. The real check is tested in agent/lifecycle/lease and internal/test/sim.
type racks struct {
	hints     int    // number of checks that still find hints
	blocked   string // the node that shares a range with one that is down
	stays     string // the node that comes back with its old build
	upgraded  string // the node that already has the new build
	down      string
	crashes   string // the node that does not start again
	broken    string // the node whose configuration is invalid
	edited    string // the node whose configuration awaits a restart
	installed string // the build that is installed on all nodes; if set, systemd runs them
	noLeader  bool
	slow      string // the node on which all quorums depend

	mu       sync.Mutex // guards all fields during an operation
	restarts map[string]int64
	leases   map[string]string // the owners
	did      []string
}

var rackOf = map[string]string{"a": "r1", "b": "r2", "c": "r3", "d": "r3"}

func (r *racks) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	return r.To("a").Do(ctx, s, request)
}

func (r *racks) To(id string) operation.Node { return fakeNode{r, id} }

type fakeNode struct {
	*racks
	id string
}

func (n fakeNode) Do(_ context.Context, s *operation.Spec, request any) (any, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	hasRestarted := n.restarts[n.id] > 0
	if n.id == n.down || (n.id == n.crashes && hasRestarted) {
		return nil, report.Errorf(report.Unreachable, "%s is not responding", n.id)
	}
	switch s {
	case operation.Info.Spec:
		return report.Info{HostID: n.id}, nil
	case operation.Condition.Spec:
		return report.Condition{Generation: 1 + n.restarts[n.id], Mode: report.Serving}, nil
	case operation.Version.Spec:
		if (hasRestarted && n.id != n.stays) || n.id == n.upgraded {
			return report.Version{Build: "v2"}, nil
		}
		return report.Version{Build: "v1"}, nil
	case operation.CheckRestart.Spec:
		if n.id == n.broken {
			return nil, report.Errorf(report.Conflict, "unknown setting")
		}
		return report.RestartCheck{Build: cmp.Or(n.installed, "v1"), Supervised: n.installed != ""}, nil
	case operation.PreviewRestart.Spec:
		if n.id == n.edited {
			return report.RestartPreview{Settings: []string{"memory_limit"}}, nil
		}
		return report.RestartPreview{}, nil
	case operation.Drain.Spec:
		n.did = append(n.did, "drain "+n.id)
		return report.Empty{}, nil
	case operation.StopDaemon.Spec:
		if request == (report.StopRequest{Drain: true, Generation: 1 + n.restarts[n.id]}) {
			n.restarts[n.id]++
		}
		return report.Empty{}, nil
	}
	return n.serveCluster(s, request)
}

func (r *racks) serveCluster(s *operation.Spec, request any) (any, error) {
	switch s {
	case operation.Status.Spec:
		var out report.Ring
		for id, rack := range rackOf {
			m := report.Member{Address: "fd00::" + id, HostID: id, Rack: rack}
			if id == r.slow {
				m.Slow = []report.Slowness{{Resource: report.SlowCPU}}
			}
			out.Members = append(out.Members, m)
		}
		return out, nil
	case operation.Metadata.Spec:
		return report.Metadata{Level: uint64(meta.CurrentLevel)}, nil
	case operation.Leases.Spec:
		var out report.Leases
		for id, owner := range r.leases {
			out.Leases = append(out.Leases, report.Lease{HostID: id, Address: "fd00::" + id, Owner: owner})
		}
		return out, nil
	case operation.CheckMaintenance.Spec:
		return r.verdict(request.(report.MaintenanceRequest)), nil
	}
	if r.noLeader {
		return nil, report.Errorf(report.Conflict, "no majority")
	}
	switch request := request.(type) {
	case report.LeaseRequest:
		for _, id := range request.Maintenance.Members {
			r.leases[id] = request.Maintenance.Owner
		}
		r.did = append(r.did, "lease "+strings.Join(request.Maintenance.Members, ""))
	case report.LeaseRelease:
		maps.DeleteFunc(r.leases, func(id, owner string) bool {
			return slices.Contains(request.Members, id) && owner == cmp.Or(request.Owner, owner)
		})
	}
	return report.Empty{}, nil
}

func (r *racks) verdict(q report.MaintenanceRequest) report.MaintenanceVerdict {
	inOtherRack := func(id string) bool { return rackOf[id] != rackOf[q.Members[0]] }
	for id, owner := range r.leases {
		if inOtherRack(id) || owner != q.Owner {
			return report.MaintenanceVerdict{Obstacle: id + " is leased", Outlook: report.OutlookWait}
		}
	}
	switch {
	case slices.ContainsFunc(q.Members, inOtherRack):
		return report.MaintenanceVerdict{Obstacle: "two racks", Outlook: report.OutlookNever}
	case r.noLeader || slices.Contains(q.Members, r.blocked):
		return report.MaintenanceVerdict{Obstacle: "x is down", Outlook: report.OutlookOutage}
	case r.hints > 0:
		r.hints--
		return report.MaintenanceVerdict{Obstacle: "a has hints", Outlook: report.OutlookWait}
	case r.slow != "" && !slices.Contains(q.Members, r.slow):
		return report.MaintenanceVerdict{Slow: r.slow + " is slow"}
	}
	return report.MaintenanceVerdict{}
}

// step is a command line with its expected result.
type step struct {
	line   string // an underscore is a space within an argument
	before func(*racks)
	types  string // if not empty, the input is a terminal
	code   int
	did    string // the leases taken and the drains, in order
	// restarted has a letter for each restart so far, and leased one for each node that is leased afterwards.
	restarted, leased string
	prints            string
}

func (r *racks) play(t *testing.T, home string, s step) {
	if s.before != nil {
		s.before(r)
	}
	r.did = nil
	args := strings.Fields(s.line)
	for i := range args {
		args[i] = strings.ReplaceAll(args[i], "_", " ")
	}
	var out bytes.Buffer
	env := cli.Env{Args: args, Out: &out, Err: &out, Dial: func(string) operation.Node { return r },
		Getenv: func(name string) string { return map[string]string{"XDG_STATE_HOME": home}[name] }}
	if s.types != "" {
		env.Terminal, env.In = true, strings.NewReader(s.types+"\n")
	}
	code := cli.Run(t.Context(), env, Module())

	var restarted string
	for _, id := range slices.Sorted(maps.Keys(r.restarts)) {
		restarted += strings.Repeat(id, int(r.restarts[id]))
	}
	did := strings.Join(r.did, ", ")
	leased := strings.Join(slices.Sorted(maps.Keys(r.leases)), "")
	if code != s.code || did != s.did || restarted != s.restarted || leased != s.leased ||
		!strings.Contains(out.String(), s.prints) {
		t.Errorf("%s: code %d, did %q, restarted %q, leased %q; want %+v\n%s", s.line, code, did, restarted, leased, s,
			out.String())
	}
}

func TestRolling(t *testing.T) {
	const all = "lease b, lease c, lease d, lease a"
	for name, steps := range map[string][]step{
		"restart": {
			{line: "rolling restart --all --dry-run", prints: "safe to stop"},
			{line: "rolling restart --all", did: all, restarted: "abcd", prints: "[4/4] fd00::a (, r1): done"},
			{line: "rolling restart --all --whole-racks", did: "lease b, lease cd, lease a", restarted: "aabbccdd"},
			{line: "rolling restart", code: 1, restarted: "aabbccdd", prints: "select nodes with"},
		},
		"hints": {
			{line: "rolling restart --rack r2", before: func(r *racks) { r.hints = 9 }, did: "lease b", restarted: "b",
				prints: "a has hints"},
			{line: "rolling restart --rack r1 --timeout 5m", before: func(r *racks) { r.hints = 1e6 }, code: 1,
				restarted: "b", prints: "waited 5m0s for the lease"},
		},
		"slow node": {
			{line: "rolling restart --all", before: func(r *racks) { r.slow = "b" }, types: "n", code: 1,
				prints: "Warning: b is slow\nGo on? [y/N]"},
			{line: "rolling restart --rack r2", types: "n", did: "lease b", restarted: "b"},
			{line: "rolling restart --all", types: "y", did: all, restarted: "abbcd"},
			{line: "rolling restart --all --yes", types: "n", did: all, restarted: "aabbbccdd", prints: "b is slow"},
			{line: "rolling restart --rack r1", did: "lease a", restarted: "aaabbbccdd", prints: "b is slow"},
		},
		"invalid configuration": {
			{line: "rolling restart --all", before: func(r *racks) { r.broken = "d" }, code: 1,
				prints: "unknown setting"},
			{line: "rolling run --all true", code: 1, prints: "no node was stopped"},
			{line: "rolling drain --rack r3", code: 1, prints: "no node was stopped"},
			{line: "rolling restart --all --skip-check", did: all, restarted: "abcd"},
		},
		"outage": {
			{line: "rolling restart --all --dry-run", code: 1, prints: "2 of 4 nodes could not be taken",
				before: func(r *racks) {
					r.down = "b"
					r.blocked = "c"
				}},
			{line: "rolling restart --all --whole-racks", code: 1, did: "lease a, lease d", restarted: "ad",
				prints: "2 of 4 nodes were left out"},
			{line: "rolling restart --all", did: "lease b, lease c, lease d", restarted: "abcdd",
				prints: "1 of 4 nodes",
				before: func(r *racks) {
					r.down = ""
					r.blocked = ""
					r.edited = "d"
				}},
		},
		"node does not return": {
			{line: "rolling restart --all", before: func(r *racks) { r.crashes = "c" }, code: 1,
				did: "lease b, lease c", restarted: "bc", leased: "c",
				prints: "after 1 of 4 nodes: waited 10m0s for fd00::c to come back"},
			{line: "rolling restart --all --exec false", code: 1, did: "lease c", restarted: "bc", leased: "c",
				prints: "false: exit status 1"},
			{line: "rolling restart --all", before: func(r *racks) { r.crashes = "" }, did: "lease c, lease d, lease a",
				restarted: "abcd"},
		},
		"node stays down": {
			{line: "rolling restart --all", before: func(r *racks) { r.crashes = "c" }, code: 1,
				did: "lease b, lease c", restarted: "bc", leased: "c", prints: " --force"},
			{line: "maintenance end --all --force", restarted: "bc"},
			{line: "rolling restart --all", code: 1, did: "lease d, lease a", restarted: "abcd",
				prints: "1 of 4 nodes were left out"},
			{line: "rolling restart --all", before: func(r *racks) { r.crashes = "" }, did: "lease c",
				restarted: "abcd"},
		},
		"node is down without a lease": {
			{line: "rolling restart --rack r2 --force", code: 1, restarted: "b", before: func(r *racks) {
				r.noLeader = true
				r.crashes = "b"
			}},
			{line: "rolling restart --rack r2 --force --exec false", code: 1, restarted: "b",
				prints: "false: exit status 1"},
		},
		"outage beside a failed node": {
			{line: "rolling run --all false", code: 1, did: "lease b", leased: "b"},
			{line: "rolling run --all true", before: func(r *racks) { r.blocked = "b" }, code: 1, leased: "b",
				prints: "ctl maintenance end"},
			{line: "maintenance end --all --force"},
			{line: "rolling run --all true", code: 1, did: "lease c, lease d, lease a",
				prints: "1 of 4 nodes were left out"},
		},
		"no majority": {
			{line: "rolling restart --rack r2", before: func(r *racks) { r.noLeader = true }, code: 1,
				prints: "--force"},
			{line: "rolling restart --rack r2 --force", restarted: "b", prints: "without a lease"},
		},
		"run": {
			{line: "rolling run --all test_{host}_!=_fd00::c", code: 1, did: "lease b, lease c", leased: "c",
				prints: "ctl maintenance end --all --owner rolling-run-"},
			{line: "rolling run --all test_{host}_!=_fd00::c", code: 1, did: "lease c", leased: "c",
				prints: "Resuming"},
			{line: "rolling run --all echo_at_{host}", did: "lease c, lease b, lease d, lease a",
				prints: "fd00::d | at fd00::d"},
		},
		"drain": {
			{line: "rolling drain --all", code: 1, prints: "no node was drained"},
			{line: "rolling drain --rack r3", did: "lease c, drain c, lease d, drain d", leased: "cd",
				prints: "ctl maintenance end"},
			{line: "rolling drain --rack r3", did: "lease c, drain c, lease d, drain d", leased: "cd"},
		},
		"upgrade": {{line: "rolling upgrade --all", did: all, restarted: "abcd"}},
		"upgrade of the rest": {{line: "rolling upgrade --all --to v2", before: func(r *racks) { r.upgraded = "b" },
			did: "lease c, lease d, lease a", restarted: "acd"}},
		"upgrade without effect": {
			{line: "rolling upgrade --rack r2", before: func(r *racks) { r.stays = "b" }, code: 1, did: "lease b",
				restarted: "b", leased: "b", prints: "it still runs v1; replace its binary and restart it"},
		},
		"resumed upgrade": {
			{line: "rolling upgrade --all", before: func(r *racks) { r.stays = "c" }, code: 1, did: "lease b, lease c",
				restarted: "bc", leased: "c", prints: "it runs v1 instead of v2"},
			{line: "rolling upgrade --all", before: func(r *racks) { r.stays = "" }, did: "lease c, lease d, lease a",
				restarted: "abcd"},
		},
		"installed builds": {
			{line: "rolling upgrade --all --install true", code: 1, prints: "already runs the installed build v1"},
			{line: "rolling upgrade --all", before: func(r *racks) { r.installed = "v1" }, code: 1,
				prints: "already runs the installed build v1"},
			{line: "rolling upgrade --all --install false --dry-run"},
			{line: "rolling upgrade --all --to v3", before: func(r *racks) { r.installed = "v2" }, code: 1,
				prints: "has v2 installed instead of v3"},
			{line: "rolling upgrade --all --install false", code: 1, prints: "false: exit status 1"},
			{line: "rolling upgrade --all --install true", did: all, restarted: "abcd"},
		},
		"maintenance": {
			{line: "maintenance begin", code: 1, prints: "--owner"},
			{line: "maintenance begin --owner x --all", code: 1, prints: "two racks"},
			{line: "maintenance begin --owner x --dry-run", prints: "safe to stop"},
			{line: "maintenance begin --owner x fd00::b", did: "lease b", leased: "b"},
			{line: "maintenance begin --owner y", code: cli.ExitNotYet, leased: "b", prints: "b is leased"},
			{line: "maintenance status", leased: "b", prints: "fd00::b"},
			{line: "maintenance end --owner y --all", leased: "b", prints: "no lease of y was found"},
			{line: "maintenance end --owner x --all", before: func(r *racks) { r.down = "b" }, code: cli.ExitNotYet,
				leased: "b", prints: "b is not responding"},
			{line: "maintenance end --force fd00::b", prints: "fd00::b (, r2): lease ended"},
			{line: "maintenance begin --owner x [fd00:0:0:0:0:0:0:b]:7000", did: "lease b", leased: "b"},
			{line: "maintenance end --force FD00::B", prints: "lease ended"},
			{line: "maintenance begin --owner y", did: "lease a", leased: "a"},
			{line: "maintenance end --owner y"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := &racks{restarts: map[string]int64{}, leases: map[string]string{}}
				home := t.TempDir()
				for _, s := range steps {
					cluster.play(t, home, s)
				}
			})
		})
	}
}
