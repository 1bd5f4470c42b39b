package peer

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
)

// Previous is an earlier release of Helenus, from which tests upgrade.
type Previous struct {
	Build  string // as ctl version -v prints it
	Commit string
	Level  int // its feature level
}

// The releases of Helenus.
var (
	Helenus030 = Previous{Build: "0.3.0", Commit: "dc3a6c761a7de57d12aff3ca453176b4613007e6", Level: 1}
	Helenus040 = Previous{Build: "0.4.0", Commit: "255cd33f792fc2ffa891692bfeff868716330775", Level: 2}
	Helenus041 = Previous{Build: "0.4.1", Commit: "8c4fe334b1dc04fbdf8d4802049536b3375995f7", Level: 2}
)

// Programs returns a directory with helenus-agent and ctl of the release. It builds them from the repository's history
// on first use, and skips the test if that lacks the release.
func (p Previous) Programs(t testing.TB) string {
	t.Helper()
	testenv.Need(t, testenv.Previous, "git", "tar")
	dir := cacheDir(t, "helenus-"+p.Commit)
	once(t, dir, func() {
		if out, err := exec.Command("git", "cat-file", "-e", p.Commit).CombinedOutput(); err != nil {
			t.Skipf("needs commit %.8s; in a shallow clone, run git fetch --unshallow: %v %s", p.Commit, err, out)
		}
		root := strings.TrimSpace(output(t, exec.Command("git", "rev-parse", "--show-toplevel")))
		source, archive := t.TempDir(), filepath.Join(t.TempDir(), "source.tar")
		output(t, exec.Command("git", "-C", root, "archive", "-o", archive, p.Commit))
		output(t, exec.Command("tar", "-xf", archive, "-C", source))
		output(t, exec.Command("go", "build", "-C", source, "-ldflags", "-s -w -X main.version="+p.Build,
			"-o", dir, "./cmd/helenus-agent", "./cmd/ctl"))
	})
	return dir
}
