package nodetool

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"
	"sync"
	"testing"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// gateway relays operations in a four-node cluster, one member of which is down.
type gateway struct {
	mu    sync.Mutex
	asked []string // the nodes that received a version request
}

func (g *gateway) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	return g.To("here").Do(ctx, s, request)
}

func (g *gateway) To(member string) operation.Node {
	return operation.Handlers{
		operation.Status.By(func(context.Context, report.KeyspaceRequest) (report.Ring, error) {
			var out report.Ring
			for _, m := range []struct{ id, address, dc, rack string }{
				{"a", "10.0.0.10", "dc1", "r1"}, {"b", "10.0.0.9", "dc1", "r1"}, {"c", "10.0.0.3", "dc1", "r2"},
				{"d", "10.0.0.4", "dc2", "r1"}} {
				out.Members = append(out.Members,
					report.Member{Address: m.address, Port: 7000, HostID: m.id, Datacenter: m.dc, Rack: m.rack})
			}
			return out, nil
		}),
		operation.Version.By(func(context.Context, report.Empty) (report.Version, error) {
			g.mu.Lock()
			defer g.mu.Unlock()
			g.asked = append(g.asked, member)
			if member == "c" {
				return report.Version{}, report.Errorf(report.Unreachable, "10.0.0.3 does not answer: no route")
			}
			return report.Version{Release: "of-" + member}, nil
		}),
	}
}

func runGateway(line string) (code int, out, errs string) {
	var stdout, stderr bytes.Buffer
	code = cli.Run(context.Background(),
		cli.Env{Args: strings.Fields(line), Out: &stdout, Err: &stderr,
			Dial: func(string) operation.Node { return &gateway{} }}, Module())
	return code, stdout.String(), stderr.String()
}

func TestOnSeveralMembers(t *testing.T) {
	noMatch := func(what string) string {
		return "ctl: no node matches " + what + "; ctl status lists the nodes\nSee 'ctl help' or 'ctl help " +
			"<command>'.\n"
	}
	for _, tt := range []struct {
		line      string
		code      int
		out, errs string
	}{
		{"version", 0, "ReleaseVersion: of-here\n", ""},
		{"version --rack r1 --dc dc1", 0,
			"== 10.0.0.9 (dc1, r1)\nReleaseVersion: of-b\n== 10.0.0.10 (dc1, r1)\nReleaseVersion: of-a\n", ""},
		{"version --dc dc2", 0, "== 10.0.0.4 (dc2, r1)\nReleaseVersion: of-d\n", ""},
		{"version --dc dc2,dc3", 1, "", noMatch("datacenter dc3, rack *")},
		{"version --rack r1,r33", 1, "", noMatch("datacenter *, rack r33")},
		{"version --dc dc1,dc2 --rack r2", 1, "", noMatch("datacenter dc2, rack r2")},
		{"version --rack r2", 1, "", "10.0.0.3: ctl: 10.0.0.3 does not answer: no route\n"},
		{"version --rack r9", 1, "",
			"ctl: no node matches datacenter *, rack r9; ctl status lists the nodes\nSee 'ctl help' or 'ctl help " +
				"<command>'.\n"},
		{"decommission --all", 1, "", "ctl: unknown flag: --all\nSee 'ctl help' or 'ctl help <command>'.\n"},
	} {
		if code, out, errs := runGateway(tt.line); code != tt.code || out != tt.out || errs != tt.errs {
			t.Errorf("%s: %d\n%s%s", tt.line, code, out, errs)
		}
	}
	code, out, errs := runGateway("version --all -o json")
	var answers []struct {
		Answer any
		Error  string
	}
	if err := json.Unmarshal([]byte(out), &answers); err != nil || code != 1 || errs != "" || len(answers) != 4 ||
		!strings.Contains(answers[2].Error, "no route") || answers[3].Answer == nil {
		t.Errorf("version --all: decoding error %v, exit code %d, stderr %q; want exit code 1, "+
			"no stderr and 4 results, the third \"no route\" and the fourth a response:\n%s", err, code, errs, out)
	}
}
