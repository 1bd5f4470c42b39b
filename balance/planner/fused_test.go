package planner

import (
	"os"
	"os/exec"
	"regexp"
	"testing"

	"helenus/internal/test/testenv"
)

// TestNoFusedProducts compiles for a platform with fused multiply-add and checks that no such instruction is used,
// since it would make plans differ between machines.
func TestNoFusedProducts(t *testing.T) {
	testenv.NeedSoak(t)
	cmd := exec.CommandContext(t.Context(), "go", "build", "-gcflags=-S", "../...")
	cmd.Env = append(os.Environ(), "GOARCH=arm64", "CGO_ENABLED=0")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %.2000s", err, out)
	}
	lines := regexp.MustCompile(`(?m)^.*\bFN?M(ADD|SUB)[DS]\b.*$`).FindAll(out, -1)
	for _, line := range lines {
		t.Errorf("arm64 build has a fused multiply-add, want none: %s", line)
	}
	if !regexp.MustCompile(`\bFMULD\b`).Match(out) {
		t.Error("no multiplication at all: the compiler writes something else")
	}
}
