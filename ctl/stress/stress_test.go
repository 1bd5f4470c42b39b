package stress

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/ctl/cli"
	"helenus/stress/preset"
	"helenus/stress/profile"
)

func run(line string) (code int, out, errs string) {
	var stdout, stderr bytes.Buffer
	code = cli.Run(context.Background(), cli.Env{Args: strings.Fields(line), Out: &stdout, Err: &stderr}, Module())
	return code, stdout.String(), stderr.String()
}

func TestStressUsageErrors(t *testing.T) {
	for line, want := range map[string]string{
		"stress nothing":                                                           `Found unexpected parameters`,
		"stress builtin write --rate fast":                                         `--rate: "fast" is not a number such as 5000, 20k, 3m or 1b`,
		"stress builtin write -n 99999999999b":                                     `--operations: "99999999999b" is not a number`,
		"stress builtin read --cl some":                                            `--cl: unknown consistency level "some": expected one of ANY, ONE`,
		"stress builtin read --cl any":                                             `consistency level ANY cannot be used for reads`,
		"stress builtin read --compression zip":                                    `--compression "zip"; use none or lz4`,
		"stress builtin read --order random":                                       `--order "random"; use sequential or uniform`,
		"stress builtin read --missing --slice 3 --rows 9":                         `--missing and --slice cannot be used together`,
		"stress builtin read --slice 10":                                           `slices of 10 rows: must be 1 to 1, the number of rows per partition`,
		"stress builtin read --window 5":                                           `--window requires --order sequential`,
		"stress builtin mixed --reads 101":                                         `--reads 101: must be between 0 and 100`,
		"stress builtin write --table a-b":                                         `use up to 48 letters, digits and underscores`,
		"stress builtin write --depth 0":                                           `4 connections with 0 in flight`,
		"stress builtin write --no-verify":                                         `unknown flag: --no-verify`,
		"stress builtin read --replication x":                                      `unknown flag: --replication`,
		"stress builtin read --driver gocql --unprepared":                          `which prepares all statements`,
		"-h 10.0.0.1 stress builtin write --depth 1":                               `--host is for the admin API`,
		"-p 7 stress write n=5":                                                    `--port is for the admin API`,
		"-o json stress write n=5":                                                 `-o json is not supported with cassandra-stress syntax; use --json FILE`,
		"stress init shop.orders -node a --html x":                                 `--html does not apply to init`,
		"stress init shop.orders duration=5s":                                      `duration=5s does not apply to init`,
		"stress capacity --slo p99<9ms write -rate fixed=5/s":                      `-rate fixed= cannot be used with a capacity search: the search chooses the rates`,
		"stress capacity --slo p99<9ms write duration=5s":                          `--trial sets the duration of each trial`,
		"stress capacity --slo p99<9ms write -pop seq=1..5 no-wrap":                `-pop no-wrap cannot be used with`,
		"stress compare --nodes a --nodes b write -rate threads=5 --prometheus :1": `--prometheus cannot be used with a comparison of two clusters: there are two loads`,
		"stress capacity --slo p99<9ms --target 5k write":                          `--target was removed; ctl size`,
		"stress writ n=5":                                                          `Unknown command "writ"; use write, read,`,
		"stress write n=5 -rat 5":                                                  "See 'ctl stress help'\n",
		"stress builtin write --duration -1s":                                      `duration -1s`,
	} {
		code, out, errs := run(line)
		if code != cli.ExitUsage || out != "" || !strings.Contains(errs, want) {
			t.Errorf("%s: code %d\n%s%s", line, code, out, errs)
		}
	}
}

// TestStressDefaults checks that a run without a limit gets a default one.
func TestStressDefaults(t *testing.T) {
	complete := func(kind string, change func(*stressFlags)) *stressFlags {
		f := &stressFlags{rate: "0", operations: "0", partitions: "20k", level: "local_quorum", compression: "LZ4"}
		f.cfg.Workload.Table.Rows = 7
		change(f)
		if err := f.complete(kind); err != nil {
			t.Fatal(err)
		}
		return f
	}
	f := complete("write", func(*stressFlags) {})
	if f.cfg.Operations != 140_000 || f.cfg.Duration != 0 || !f.cfg.LZ4 || f.cfg.Consistency != helenus.LocalQuorum ||
		f.cfg.Workload.Table.Name != "wide" || f.cfg.Workload.Order != preset.Sequential {
		t.Errorf("write: %+v", f.cfg)
	}
	f = complete("read", func(*stressFlags) {})
	if f.cfg.Operations != 0 || f.cfg.Duration != 30*time.Second || f.cfg.Workload.Order != preset.Uniform {
		t.Errorf("read: %+v", f.cfg)
	}
	f = complete("mixed", func(f *stressFlags) { f.reads, f.operations = 20, "5" })
	if f.cfg.Operations != 5 || f.cfg.Duration != 0 || f.cfg.Workload.Mix[preset.Select] != 20 ||
		f.cfg.Workload.Mix[preset.Insert] != 80 {
		t.Errorf("mixed: %+v", f.cfg)
	}
}

// TestStressExplain checks that explain accepts a bare profile, with or without further arguments.
func TestStressExplain(t *testing.T) {
	file := filepath.Join(t.TempDir(), "orders.yaml")
	if err := os.WriteFile(file, profile.Example("orders"), 0o600); err != nil {
		t.Fatal(err)
	}
	for words, want := range map[string]string{"": "100.0%  insert", " ops(recent=1,insert=3) n=5": "25.0%  recent",
		" n=7 -pop seq=1..7": "total: up to"} {
		if code, out, errs := run("stress explain " + file + words); code != 0 || !strings.Contains(out, want) {
			t.Errorf("%q: code %d, no %q in\n%s%s", words, code, want, out, errs)
		}
	}
}

// TestStressCompareFiles checks that an invalid result file is named in the error.
func TestStressCompareFiles(t *testing.T) {
	for _, text := range []string{"", "null", "[]", "{}", `{"runs":[]}`, `{"runs":[null]}`, `{"runs":[{}]`} {
		file := filepath.Join(t.TempDir(), "runs.json")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if code, _, errs := run("stress compare " + file + " " + file); code == 0 ||
			!strings.Contains(errs, "runs.json is not a result file written by ctl stress --json") {
			t.Errorf("%q: code %d, %s", text, code, errs)
		}
	}
}
