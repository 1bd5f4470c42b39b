package stress

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"helenus/stress/sizing/survey"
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

// TestSizeFromNextSteps checks that the printed commands have enough nodes, and ask for a failure that can be survived.
func TestSizeFromNextSteps(t *testing.T) {
	const profile = "keyspace: ks\ntable: t\ntable_definition: CREATE TABLE t (k int PRIMARY KEY)\n"
	for _, c := range []struct {
		replicas     map[string]int
		level        string
		nodes, flags string
	}{
		{map[string]int{"a": 3}, "LOCAL_QUORUM", "3", ""},
		{map[string]int{"a": 3, "idle: #dc": 1}, "LOCAL_QUORUM", "3", ""},
		{map[string]int{"a": 2}, "LOCAL_ONE", "3", ""},
		{map[string]int{"a": 2}, "LOCAL_QUORUM", "3", " --survive none"},
		{map[string]int{"a": 4}, "LOCAL_QUORUM", "4", " --survive node"},
	} {
		table := &survey.Table{File: "ks.t.yaml", Profile: profile, Writes: 5, Rates: map[string]float64{"a": 5},
			Replicas: c.replicas, Consistency: c.level}
		s := &survey.Survey{Datacenters: slices.Sorted(maps.Keys(c.replicas)), Tables: []*survey.Table{table}}
		f := fromFlags{dir: t.TempDir()}
		if err := f.write(s); err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(f.dir, survey.NeedFile)
		want := "    ctl up --nodes " + c.nodes + "\n    ctl size '" + file + "'" + c.flags + "\n"
		withLog := "    ctl size '" + file + "' logs/* -h COPY" + c.flags + "\n"
		if got, err := nextSteps(file); err != nil || !strings.Contains(got, want) || !strings.HasSuffix(got, withLog) {
			t.Errorf("%v at %s: %v\n%swant\n%s", c.replicas, c.level, err, got, want)
		}
	}
}
