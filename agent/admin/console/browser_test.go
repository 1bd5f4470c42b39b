package console

import (
	"bytes"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// TestBrowser has a real Chromium open the pages: its script must run, and the policy that
// keeps everything foreign out must not stop the page's own files.
func TestBrowser(t *testing.T) {
	browser := needBrowser(t)
	s := httptest.NewServer(mux(t, cluster()))
	defer s.Close()
	for _, page := range []string{"/", "/node?id=one", "/table?name=shop.orders", "/events"} {
		cmd := exec.CommandContext(t.Context(), browser,
			browserFlags(t, "--enable-logging=stderr", "--dump-dom", s.URL+page)...)
		var out, log bytes.Buffer
		cmd.Stdout, cmd.Stderr = &out, &log
		if err := cmd.Run(); err != nil {
			t.Fatalf("loading %s in the browser: %v\n%s", page, err, log.String())
		}
		if !strings.Contains(out.String(), `<span id="live" role="status">live</span>`) {
			t.Errorf("%s: the script did not run\n%s", page, out.String())
		}
		for line := range strings.Lines(log.String()) {
			if strings.Contains(line, ":CONSOLE") {
				t.Errorf("%s: %s", page, line)
			}
		}
	}
}

// needBrowser returns the path of Chromium, or skips the test.
func needBrowser(t *testing.T) string {
	t.Helper()
	browser, err := exec.LookPath("chromium")
	if err != nil || testing.Short() {
		t.Skip("needs chromium; runs in make test-long")
	}
	return browser
}

func browserFlags(t *testing.T, more ...string) []string {
	out := []string{"--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking",
		"--disable-component-update",
		"--disable-sync", "--user-data-dir=" + t.TempDir()}
	if os.Geteuid() == 0 { // then it starts only without a sandbox of its own
		out = append(out, "--no-sandbox")
	}
	return append(out, more...)
}
