package nodetool

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// changeLog is a gateway that records when each change begins. A change takes a second, and only the nodes of one rack
// get leases together.
type changeLog struct {
	began time.Time
	mu    sync.Mutex
	lines []string
}

type loggedNode struct {
	log    *changeLog
	member string
}

func (n loggedNode) To(member string) operation.Node { return loggedNode{n.log, member} }

func (n loggedNode) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	if !s.Changes {
		return new(gateway).Do(ctx, s, request)
	}
	if r, ok := request.(report.LeaseRequest); ok && len(r.Maintenance.Members) > 2 {
		return nil, report.Errorf(report.Conflict, "no quorum would be left")
	}
	n.log.mu.Lock()
	n.log.lines = append(n.log.lines, time.Since(n.log.began).String()+" "+s.Name+" "+n.member)
	n.log.mu.Unlock()
	time.Sleep(time.Second)
	switch s {
	case operation.Cleanup.Spec:
		return report.Job{State: report.Done}, nil
	case operation.SwitchBinary.Spec:
		return report.Service{}, nil
	case operation.UnsetSetting.Spec, operation.PersistSetting.Spec:
		return report.Settings{}, nil
	}
	return report.Empty{}, nil
}

func TestKindsOfOperations(t *testing.T) {
	const rack = " --dc dc1 --rack r1"
	for _, tt := range []struct{ line, changes, refusal string }{
		{"config set --persist read_request_timeout 7s" + rack, "", "applies to the whole cluster"},
		{"config unset --persist read_request_timeout --all", "", "applies to the whole cluster"},
		{"config unset read_request_timeout" + rack, "0s unsetsetting a, 0s unsetsetting b", ""},
		{"drain --all", "", "no quorum would be left"},
		{"stopdaemon --dc dc1", "", "--force"},
		{"disablebinary --all", "", "--force"},
		{"disablethrift --all", "", "--force"},
		{"disablegossip --all", "", "--force"},
		{"enablebinary --dc dc1", "0s switchbinary a, 0s switchbinary b, 0s switchbinary c", ""},
		{"disablebinary --dc dc1 --force", "0s switchbinary a, 0s switchbinary b, 0s switchbinary c", ""},
		{"drain --dc dc2", "0s drain d", ""},
		{"drain" + rack, "0s maintenance_begin host, 1s drain a, 1s drain b, 2s maintenance_end host", ""},
		{"cleanup --all", "0s cleanup a, 0s cleanup b, 1s cleanup c, 2s cleanup d", ""},
		{"cleanup --all --parallel-racks", "0s cleanup a, 0s cleanup b, 0s cleanup c, 0s cleanup d", ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			log := &changeLog{began: time.Now()}
			var out, errs bytes.Buffer
			code := cli.Run(t.Context(), cli.Env{Args: strings.Fields(tt.line), Out: &out, Err: &errs,
				Dial: func(string) operation.Node { return loggedNode{log, "host"} }}, Module())
			slices.Sort(log.lines)
			isAsExpected := code == 0
			if tt.refusal != "" {
				isAsExpected = code == cli.ExitUsage && strings.Count(errs.String(), tt.refusal) == 1
			}
			if changes := strings.Join(log.lines, ", "); changes != tt.changes || !isAsExpected {
				t.Errorf("%s: code %d, changes %q\n%s", tt.line, code, changes, errs.String())
			}
		})
	}
}
