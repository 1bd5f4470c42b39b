package rolling

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

// racks is a fake cluster of nodes a to c in racks r1 to r3, reached through a.
type racks struct {
	generation map[string]int64
	did        []string
	hints      int    // number of polls that still find hints
	needed     string // the node without which some range would be unavailable
	stays      string // the node that comes back with its old build
	upgraded   string // the node that already has the new build
	down       string
	blocked    string     // a node that accepts no connections
	broken     string     // the node whose configuration is invalid
	installed  string     // the build that is installed on all nodes; if set, systemd runs them
	level      meta.Level // that of the cluster; 0 means the current one
}

func (r *racks) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	return r.To("a").Do(ctx, s, request)
}

func (r *racks) To(id string) operation.Node {
	did := func(what string) (report.Empty, error) {
		r.did = append(r.did, what+" "+id)
		return report.Empty{}, nil
	}
	return operation.Handlers{
		operation.Status.By(func(context.Context, report.KeyspaceRequest) (out report.Ring, _ error) {
			for i, host := range []string{"a", "b", "c"} {
				m := report.Member{Address: "fd00::" + host, HostID: host, Rack: fmt.Sprint("r", i+1),
					Datacenter: "dc", Liveness: report.Up, Movement: report.Normal, Unreachable: host == r.blocked}
				if host == r.down {
					m.Liveness = report.Down
				}
				out.Members = append(out.Members, m)
			}
			return out, nil
		}),
		operation.Metadata.By(func(context.Context, report.Empty) (report.Metadata, error) {
			return report.Metadata{Level: uint64(cmp.Or(r.level, meta.CurrentLevel))}, nil
		}),
		operation.Info.By(func(context.Context, report.Empty) (report.Info, error) {
			return report.Info{HostID: id, Generation: r.generation[id], NativeActive: true}, nil
		}),
		operation.Availability.By(func(_ context.Context,
			q report.AvailabilityRequest) (out report.AvailabilityResponse, _ error) {
			if q.Members[len(q.Members)-1] == r.needed || len(q.Members) > 1 {
				out.Unavailable = append(out.Unavailable,
					report.UnavailableRange{Keyspace: "ks", Start: "1", End: "2", Why: "1 of 3 replicas would be up"})
			}
			return out, nil
		}),
		operation.ListPendingHints.By(func(context.Context, report.Empty) (out report.HintList, _ error) {
			if r.hints > 0 {
				r.hints--
				out.Hints = append(out.Hints, report.PendingHints{HostID: "b", Address: "fd00::b", SizeBytes: 1})
			}
			return out, nil
		}),
		operation.Version.By(func(context.Context, report.Empty) (report.Version, error) {
			if (r.generation[id] > 0 && id != r.stays) || id == r.upgraded {
				return report.Version{Build: "v2"}, nil
			}
			return report.Version{Build: "v1"}, nil
		}),
		operation.CheckRestart.By(func(context.Context, report.Empty) (report.RestartCheck, error) {
			if id == r.broken {
				return report.RestartCheck{}, report.Errorf(report.Conflict, "unknown setting")
			}
			return report.RestartCheck{Build: cmp.Or(r.installed, "v1"), Supervised: r.installed != ""}, nil
		}),
		operation.Drain.By(func(context.Context, report.Empty) (report.Empty, error) { return did("drain") }),
		operation.StopDaemon.By(func(context.Context, report.Empty) (report.Empty, error) {
			r.generation[id]++
			return did("stop")
		}),
	}
}

func TestRolling(t *testing.T) {
	for _, tt := range []struct {
		line    string
		cluster racks
		did     string
		errs    string
	}{
		{"restart --all", racks{}, "drain b, stop b, drain c, stop c, drain a, stop a", ""},
		{"restart --rack r3,r1", racks{hints: 5}, "drain c, stop c, drain a, stop a", ""},
		{"restart --all", racks{needed: "c"}, "drain b, stop b",
			"stopped at fd00::c after 1 of 3 nodes: keyspace ks would be unavailable: in range (1, 2], 1 of 3 " +
				"replicas would be up"},
		{"restart --all --timeout 5m", racks{hints: 1e6}, "", "waited 5m0s for hints: fd00::a has hints for fd00::b"},
		{"drain --rack r2", racks{down: "a"}, "", "fd00::a is down"},
		{"drain --rack r2", racks{blocked: "a"}, "", "fd00::a is up, but other nodes cannot connect to it"},
		{"drain --rack r2", racks{blocked: "b"}, "drain b", ""},
		{"drain --rack r2", racks{}, "drain b", ""},
		{"drain --all --dry-run", racks{}, "", "would stop at fd00::c, after 1 of 3 nodes"},
		{"restart --all --dry-run", racks{}, "", ""},
		{"drain", racks{}, "", "select nodes with"},
		{"upgrade --all", racks{}, "drain b, stop b, drain c, stop c, drain a, stop a", ""},
		{"upgrade --all --install false --skip-check", racks{level: meta.MinLevel - 1}, "", meta.ErrTooOld.Error()},
		{"upgrade --all --to v2", racks{upgraded: "b"}, "drain c, stop c, drain a, stop a", ""},
		{"upgrade --all", racks{stays: "c"}, "drain b, stop b, drain c, stop c",
			"stopped at fd00::c after 1 of 3 nodes: waited 10m0s for the node to come back: it runs v1 instead of " +
				"v2; replace its binary"},
		{"restart --all", racks{broken: "c"}, "drain b, stop b", "might not start again: unknown setting"},
		{"restart --all --dry-run", racks{broken: "a"}, "", "would stop at fd00::a"},
		{"restart --rack r3 --skip-check", racks{broken: "c"}, "drain c, stop c", ""},
		{"drain --rack r3", racks{broken: "c"}, "drain c", ""},
		{"upgrade --all", racks{installed: "v1"}, "", "already runs the installed build v1"},
		{"upgrade --all --to v3", racks{installed: "v2"}, "", "has v2 installed instead of v3"},
		{"upgrade --all --install true", racks{}, "", "already runs the installed build v1"},
		{"upgrade --all --install false", racks{installed: "v2"}, "", "false: exit status 1"},
		{"upgrade --all --install false --dry-run", racks{installed: "v1"}, "", ""},
		{"upgrade --rack r3 --install true", racks{installed: "v2"}, "drain c, stop c", ""},
		{"upgrade --rack r3", racks{stays: "c"}, "drain c, stop c",
			"it still runs v1; replace its binary and restart it"},
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := tt.cluster
			cluster.generation = map[string]int64{}
			var out, errs bytes.Buffer
			code := cli.Run(t.Context(),
				cli.Env{Args: strings.Fields("rolling " + tt.line), Out: &out, Err: &errs,
					Dial: func(string) operation.Node { return &cluster }}, Module())
			if did := strings.Join(cluster.did, ", "); did != tt.did || !strings.Contains(errs.String(), tt.errs) ||
				(code == 0) != (tt.errs == "") {
				t.Errorf("%s: code %d, did %s\n%s%s", tt.line, code, did, out.String(), errs.String())
			}
			if n := strings.Count(out.String(),
				"for hints to be delivered: fd00::a has hints for fd00::b"); n != min(tt.cluster.hints, 1) {
				t.Errorf("%s: reported waiting for hints %d times\n%s", tt.line, n, out.String())
			}
		})
	}
}
