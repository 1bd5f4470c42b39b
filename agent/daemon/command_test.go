package daemon

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestHelp(t *testing.T) {
	for line, wants := range map[string][]string{
		"--help":            {"Available Commands:\n", "\n  recover ", "      --config file ", "Examples:\n  helenus-agent"},
		"-h":                {"Available Commands:\n"},
		"-help":             {"Available Commands:\n"},
		"help join":         {"helenus-agent join ADDRESS TOKEN", "      --replace address "},
		"init --ec2 --help": {"      --bucket bucket ", "tag helenus:cluster=NAME"},
	} {
		out, err := setUp(t, strings.Fields(line)...)
		for _, want := range wants {
			if err != nil || !strings.Contains(out, want) {
				t.Errorf("%s: got %v, and no %q in\n%s", line, err, want, out)
			}
		}
	}
}

func TestFlagsWithOneDash(t *testing.T) {
	for line, want := range map[string]string{
		"-config a -check -set=x=1 -version":  "--config a --check --set=x=1 --version",
		"--config -check":                     "--config -check",
		"-config config -h":                   "--config config -h",
		"join a - -no-start -rack -dc -dc b":  "join a - --no-start --rack -dc --dc b",
		"init -insecure=false -- -data":       "init --insecure=false -- -data",
		"recover -keep-data -lost /a -absent": "recover --keep-data --lost /a -absent",
	} {
		got := withDoubleDashes(testProgram.command(nil), strings.Fields(line))
		if !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%s: got %q", line, got)
		}
	}

	if out, err := setUp(t, "-version"); err != nil || out != formatVersion("test") {
		t.Errorf("-version: %q, %v", out, err)
	}
}

func TestContradictoryFlags(t *testing.T) {
	for line, want := range map[string]string{
		"--all":                     "--all needs --check",
		"int":                       "did you mean init",
		"--chek":                    "unknown flag: --chek; see helenus-agent --help",
		"init --bucket b -":         "--bucket needs --ec2",
		"init --ec2 --bucket b -":   "--ec2 needs --cluster and --bucket",
		"init --ec2 --insecure -":   "--insecure cannot be combined with --ec2",
		"join --ec2 --replace a -":  "--replace cannot be combined with --ec2",
		"join a b --cluster shop -": "--cluster needs --ec2",
	} {
		if _, err := setUp(t, strings.Fields(line)...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}

func TestCompletion(t *testing.T) {
	for line, want := range map[string]string{
		"rec":                    "recover\t",
		"init --ra":              "--rack\t",
		"--set num_to":           "num_tokens=\n:6\n",
		"join a b --set num_to":  "num_tokens=\n:6\n",
		"recover --set log_leve": "log_level=\n",
	} {
		if out, err := setUp(t, strings.Fields("__complete "+line)...); err != nil || !strings.HasPrefix(out, want) {
			t.Errorf("%s: got %q and %v, want %q", line, out, err, want)
		}
	}
}

func TestManPages(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "man")
	if _, err := setUp(t, "man", dir); err != nil {
		t.Fatal(err)
	}
	for page, want := range map[string]string{
		"helenus-agent.1":      ".B \\-\\-config file\nRead the configuration from this file",
		"helenus-agent-join.1": ".SH EXAMPLES\n.nf\n  helenus\\-agent join",
	} {
		if text, err := os.ReadFile(filepath.Join(dir, page)); err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s: got %v, and no %q in\n%s", page, err, want, text)
		}
	}
}
