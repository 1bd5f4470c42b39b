package stress

import (
	"os"
	"strings"
	"testing"
)

// TestSizeFromRefuses checks the errors that come before any connection, and that no file is overwritten.
func TestSizeFromRefuses(t *testing.T) {
	dir := t.TempDir()
	if err := writeNew(dir+"/need.yaml", "edited"); err != nil {
		t.Fatal(err)
	}
	for flags, want := range map[string]string{
		"p.yaml --rate 5k --dir x":  "require --from HOST",
		"--from a p.yaml":           "takes no file",
		"--from a --host b":         "takes the place of --host",
		"--from a --rate 5k":        "--rate does not apply to --from",
		"--from a -o tfvars":        "use text, json or yaml",
		"--from a --interval 0s":    "at least 1s",
		"--from a --cql-username u": "give both",
		"--from a:jmx":              "must be HOST or HOST:PORT",
		"--from a --dir " + dir:     "is not empty",
	} {
		if code, out, errs := run("size " + flags); code == 0 || out != "" || !strings.Contains(errs, want) {
			t.Errorf("%s: code %d, want an error with %q:\n%s%s", flags, code, want, out, errs)
		}
	}
	err := writeNew(dir+"/need.yaml", "new")
	if text, _ := os.ReadFile(dir + "/need.yaml"); err == nil || string(text) != "edited" {
		t.Errorf("writing an existing file = %v, and it has %q", err, text)
	}
}
