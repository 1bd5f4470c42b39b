package peer

import (
	_ "embed"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
)

//go:embed requirements.txt
var requirements []byte

// Python is a virtual environment.
type Python struct{ dir string }

// Clients returns an environment with cqlsh, the driver and LZ4, creating it on first use.
func Clients(t testing.TB) Python {
	t.Helper()
	testenv.Need(t, testenv.Clients, "python3")
	return environment(t, requirements)
}

// Ansible returns the bin directory of an environment with the requirements of the Ansible role, which are in a file.
func Ansible(t testing.TB, file string) string {
	t.Helper()
	testenv.Need(t, testenv.Systemd, "python3", "ssh")
	pinned, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return environment(t, pinned).program("")
}

// environment returns the environment for a list of requirements, creating it on first use.
func environment(t testing.TB, requirements []byte) Python {
	t.Helper()
	p := Python{cacheDir(t, fmt.Sprintf("python-%08x", crc32.ChecksumIEEE(requirements)))}
	once(t, p.dir, func() {
		file := filepath.Join(p.dir, "requirements.txt")
		if err := os.WriteFile(file, requirements, 0o644); err != nil {
			t.Fatal(err)
		}
		if text, err := exec.Command("python3", "-m", "venv", p.dir).CombinedOutput(); err != nil {
			t.Skipf("cannot create a Python virtual environment: %v\n%s", err, text)
		}
		output(t, exec.Command(p.program("pip"), "install", "-q", "--disable-pip-version-check", "-r", file))
	})
	return p
}

func (p Python) program(name string) string { return filepath.Join(p.dir, "bin", name) }

// Run runs Python and returns its output.
func (p Python) Run(t testing.TB, args ...string) string {
	t.Helper()
	return output(t, exec.Command(p.program("python"), args...))
}

// Cqlsh runs cqlsh, for example with "127.0.0.1", port, "-e", statements.
func (p Python) Cqlsh(t testing.TB, args ...string) string {
	t.Helper()
	return output(t, p.CqlshCommand(args...))
}

// CqlshCommand returns the command that Cqlsh runs.
func (p Python) CqlshCommand(args ...string) *exec.Cmd {
	return exec.Command(p.program("cqlsh"), args...)
}

// PythonWith returns the bin directory of a Python environment with some packages, installing them on first use.
func PythonWith(t testing.TB, packages ...string) string {
	t.Helper()
	testenv.Need(t, testenv.Clients, "python3")
	return environment(t, []byte(strings.Join(packages, "\n"))).program("")
}
