package nodetool

import (
	"bytes"
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// repairGateway is a gateway whose members repair until they are released.
type repairGateway struct {
	gateway
	release chan struct{}

	mu    sync.Mutex
	begun []report.RepairRequest
}

func (g *repairGateway) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	if s == operation.Version.Spec {
		return report.Version{Helenus: "1.0"}, nil
	}
	return g.gateway.Do(ctx, s, request)
}

func (g *repairGateway) To(string) operation.Node {
	return operation.Handlers{operation.Repair.By(func(_ context.Context, r report.RepairRequest) (report.Job, error) {
		g.mu.Lock()
		g.begun = append(g.begun, r)
		g.mu.Unlock()
		<-g.release
		return report.Job{ID: "j1", Kind: "repair", State: report.Done}, nil
	})}
}

// TestRepairOnSeveralMembers checks that members repair concurrently only if their ranges are disjoint, and that no
// range is skipped.
func TestRepairOnSeveralMembers(t *testing.T) {
	for _, tt := range []struct {
		flags   string
		atOnce  int
		primary bool
	}{
		{"--all", 4, true},
		{"--all -local", 1, true},
		{"--all -st 1 -et 5", 4, true},
		{"--dc dc1 -local", 3, true},
		{"--dc dc1 -pr", 3, true},
		{"--dc dc1", 1, false},
		{"--all --dc dc1", 1, false},
		{"--rack r1 -local", 1, false},
		{"--all -dc dc1,dc2", 1, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := &repairGateway{release: make(chan struct{})}
			var out bytes.Buffer
			ended := make(chan int)
			go func() {
				ended <- cli.Run(t.Context(),
					cli.Env{Args: strings.Fields("repair --parallel-racks " + tt.flags), Out: &out, Err: &out,
						Dial: func(string) operation.Node { return g }}, Module())
			}()
			synctest.Wait()
			if len(g.begun) != tt.atOnce || g.begun[0].Primary != tt.primary {
				t.Errorf("%s begins %+v, want %d with primary ranges %v", tt.flags, g.begun, tt.atOnce, tt.primary)
			}
			close(g.release)
			if code := <-ended; code != cli.ExitOK {
				t.Errorf("%s ends with %d: %s", tt.flags, code, &out)
			}
		})
	}
}

// TestTokenRangeOverridesPrimary checks that, as in nodetool, -st and -et repair the whole range despite -pr.
func TestTokenRangeOverridesPrimary(t *testing.T) {
	if takesPrimaryRanges(report.RepairRequest{Primary: true, StartToken: "1", EndToken: "5"}, &cli.Selection{}) {
		t.Error("-pr leaves out parts of the range")
	}
}
