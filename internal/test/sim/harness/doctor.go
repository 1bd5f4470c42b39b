package harness

import (
	"fmt"
	"strings"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
)

// This file has the helpers that read the doctor's findings.

// Finding returns the text of the doctor's findings under a rule.
func (r *Cluster) Finding(n *sim.Node, rule string) (text string) {
	for _, f := range Admin[report.Diagnosis](r, n, "/doctor", "").Findings {
		if f.Rule == rule {
			text += fmt.Sprintln(f.Problem, f.Why, f.Fix)
		}
	}
	return text
}

// AwaitFinding waits until a rule of the doctor has a finding, and returns its text.
func (r *Cluster) AwaitFinding(n *sim.Node, rule string) string {
	for range 12 {
		if text := r.Finding(n, rule); text != "" {
			return text
		}
		r.RunFor(15 * time.Second)
	}
	r.T.Fatalf("the doctor does not report %s:\n%s", rule, r.MustCtl(n, "diskusage"))
	return ""
}

// IsAboutRequests reports whether one of the doctor's findings is about failing or slow requests.
func IsAboutRequests(f report.Finding) bool {
	return f.Rule == "failing-requests" || f.Rule == "slow-requests"
}

// RequestFindings returns the doctor's findings about failing and slow requests.
func RequestFindings(d report.Diagnosis) (found string) {
	for _, f := range d.Findings {
		if IsAboutRequests(f) {
			found += fmt.Sprintln(f.Rule, f.Nodes, f.Problem)
		}
	}
	return found
}

// WantRequestFinding checks how the findings about requests begin. If want is empty, there must be none.
func (r *Cluster) WantRequestFinding(want string) {
	got := RequestFindings(Admin[report.Diagnosis](r, r.Nodes[0], "/doctor", ""))
	if !strings.HasPrefix(got, want) || (want == "" && got != "") {
		r.Errorf("the doctor reports %q, want %q", got, want)
	}
}

// SlowNodes returns the doctor's findings about slow nodes.
func (r *Cluster) SlowNodes() (found string) {
	for _, f := range Admin[report.Diagnosis](r, r.Nodes[0], "/doctor", "").Findings {
		if f.Rule == "slow-node" {
			found += fmt.Sprintln(f.Nodes, f.Problem)
		}
	}
	return found
}
