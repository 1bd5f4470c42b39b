package terraform

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
)

// TestImageWithoutProgram runs the step that installs a missing program with a real apt, which has its own directories
// and knows no package. Only a failure that can pass may make the unit try again.
func TestImageWithoutProgram(t *testing.T) {
	testenv.Need(t, testenv.Cloud, "apt-get", "apt-cache")
	blocked := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		panic(http.ErrAbortHandler)
	}))
	defer blocked.Close()
	empty := t.TempDir()
	check(t, os.WriteFile(filepath.Join(empty, "Packages"), nil, 0o644))
	unit, err := os.ReadFile("../../../cloud/terraform/files/helenus-setup.service")
	check(t, err)

	for _, c := range []struct {
		name, program, repository, message string
		succeeds, stops                    bool
	}{
		{name: "present", program: "bash", repository: blocked.URL, succeeds: true},
		{name: "HTTP", program: "absent", repository: blocked.URL, message: "need HTTP", stops: true},
		{name: "no package", program: "absent", repository: "file:" + empty, message: "no package", stops: true},
		{name: "outage", program: "absent", repository: "https://" + blocked.Listener.Addr().String()},
	} {
		t.Run(c.name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "bash", "../../../cloud/terraform/files/helenus-need", c.program,
				"absent-package")
			cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "APT_CONFIG=" + aptConfig(t, c.repository)}
			out, err := cmd.CombinedOutput()

			stops := strings.Contains(string(unit),
				fmt.Sprintf("RestartPreventExitStatus=%d\n", cmd.ProcessState.ExitCode()))
			if (err == nil) != c.succeeds || stops != c.stops || !strings.Contains(string(out), c.message) {
				t.Errorf("got %v, which stops the unit: %t\n%s", err, stops, out)
			}
		})
	}
}

// aptConfig returns the configuration file of an apt that has one repository, and uses no directory of this machine.
func aptConfig(t *testing.T, repository string) string {
	root := t.TempDir()
	for name, text := range map[string]string{
		"apt.conf":             `Dir "` + root + `"; Acquire::Retries "0"; APT::Sandbox::User "root";`,
		"etc/apt/sources.list": "deb [trusted=yes] " + repository + " ./\n",
		"var/lib/dpkg/status":  "",
	} {
		check(t, os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o755))
		check(t, os.WriteFile(filepath.Join(root, name), []byte(text), 0o644))
	}
	for _, dir := range []string{"etc/apt/apt.conf.d", "var/lib/apt/lists/partial", "var/cache/apt/archives/partial"} {
		check(t, os.MkdirAll(filepath.Join(root, dir), 0o755))
	}
	return filepath.Join(root, "apt.conf")
}
