package nodetool

import (
	"context"
	"strings"
	"testing"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// runWithGarbage runs a command of a program against a node that has measured only some of its garbage.
func runWithGarbage(t *testing.T, program, args string) string {
	const gib = 1 << 30
	node := operation.Handlers{
		operation.DiskUsage.By(func(context.Context, report.Empty) (report.Volumes, error) {
			return report.Volumes{Volumes: []report.Volume{
				{
					Directory:         "/a",
					TotalBytes:        200 * gib,
					NeededBytes:       140 * gib,
					GarbageBytes:      25 * gib,
					SnapshotBytes:     4 * gib,
					PinnedBytes:       3 * gib,
					HintBytes:         gib,
					CommitLogBytes:    2 * gib,
					FreeBytes:         25 * gib,
					TombstoneBytes:    9 * gib,
					StuckBytes:        5 * gib,
					GrowthBytesPerDay: new(int64(gib)),
				},
				{
					Directory:         "/b",
					TotalBytes:        10 * gib,
					NeededBytes:       6 * gib,
					FreeBytes:         4 * gib,
					GarbageUnmeasured: true,
				},
				{Directory: "/c", Error: "I/O error"},
			}}, nil
		}),
		operation.Status.By(func(context.Context, report.KeyspaceRequest) (report.Ring, error) {
			return report.Ring{Members: []report.Member{
				{Address: "10.0.0.1", Rack: "r1", Disk: &report.DiskFill{NeededPercent: new(70), UsedPercent: 85}},
				{Address: "10.0.0.2", Rack: "r2", Disk: &report.DiskFill{UsedPercent: 86}},
				{Address: "10.0.0.3", Rack: "r3"},
			}}, nil
		}),
		operation.TableStats.By(func(context.Context, report.TablesRequest) (report.TableList, error) {
			return report.TableList{Tables: []report.TableStats{
				{
					Keyspace:   "ks",
					Table:      "a",
					IndexBytes: new(int64(3 * gib)),
					Garbage:    &report.Garbage{Bytes: new(int64(gib)), TombstoneBytes: new(int64(7))},
				},
				{Keyspace: "ks", Table: "b", Garbage: &report.Garbage{}},
			}}, nil
		}),
	}

	var out strings.Builder
	env := cli.Env{Name: program, Args: strings.Fields(args), Out: &out, Err: &out,
		Dial: func(string) operation.Node { return node }}
	if code := cli.Run(t.Context(), env, Module()); code != 0 {
		t.Fatalf("%s %s: exit code %d:\n%s", program, args, code, &out)
	}
	return out.String()
}

func TestDiskUsage(t *testing.T) {
	const want = `Volume of /a: 200 GiB
  Needed data  140 GiB   70.0%
  Garbage      25 GiB    12.5%
  Snapshots    4 GiB      2.0%
  Backup pins  3 GiB      1.5%
  Hints        1 GiB      0.5%
  Commit log   2 GiB      1.0%
  Other        0 bytes    0.0%
  Free         25 GiB    12.5%
The needed data includes 9 GiB of tombstones that must be kept.
5 GiB of the garbage is not being reclaimed; ctl tablestats says why.
The used space grows by 1 GiB per day, not counting garbage.

Volume of /b: 10 GiB
  Needed data and garbage  6 GiB              60.0%
  Garbage                  not measured yet
`
	got := runWithGarbage(t, "ctl", "diskusage")
	if !strings.HasPrefix(got, strings.TrimSpace(want)) || !strings.HasSuffix(got, "\nVolume of /c: I/O error\n") {
		t.Errorf("got:\n%s\nwant it to begin with:\n%s", got, want)
	}
}

func TestOnlyCtlShowsGarbage(t *testing.T) {
	for _, tt := range []struct{ args, text string }{
		{"status", "Rack Needed Used"},
		{"status", "r1 70% 85%"},
		{"status", "r2 ? 86%"},
		{"status", "r3 ? ? "},
		{"tablestats -H", "Garbage (estimate): 1 GiB Tombstones that must be kept (estimate): 7 bytes"},
		{"tablestats", "Garbage (estimate): not measured yet"},
		{"tablestats -F json", `"1073741824"`},
		{"tablestats -H", "Space used by indexes: 3 GiB"},
		{"tablestats -F json", `"space_used_by_indexes"`},
	} {
		for _, program := range []string{"ctl", "nodetool"} {
			out := strings.Join(strings.Fields(runWithGarbage(t, program, tt.args)), " ") + " "
			if strings.Contains(out, tt.text) != (program == "ctl") {
				t.Errorf("%s %s: only ctl must print %q:\n%s", program, tt.args, tt.text, out)
			}
		}
	}
}
