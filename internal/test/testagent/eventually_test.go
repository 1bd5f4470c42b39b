package testagent

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// A wait that never ends must leave enough of the timeout of go test for the next test. The test runs itself in another
// process, because it expects a failure.
func TestStuckWaitFailsOnlyItsTest(t *testing.T) {
	const isChild = "TESTAGENT_CHILD"
	if os.Getenv(isChild) != "" {
		t.Run("stuck", func(t *testing.T) {
			Eventually(t, "a leader", func() string { return "there are no voters" })
		})
		t.Run("later", func(t *testing.T) {
			polls := 0
			Eventually(t, "the second poll", func() string {
				polls++
				if polls < 2 {
					return "this is the first"
				}
				return ""
			})
		})
		return
	}

	cmd := exec.Command(os.Args[0], "-test.v", "-test.timeout=8s", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), isChild+"=1")
	out, err := cmd.CombinedOutput()
	for _, want := range []string{
		"waiting for a leader: there are no voters",
		"--- FAIL: " + t.Name() + "/stuck",
		"--- PASS: " + t.Name() + "/later",
	} {
		if !strings.Contains(string(out), want) {
			t.Errorf("want %q in the output (%v):\n%s", want, err, out)
		}
	}
}
