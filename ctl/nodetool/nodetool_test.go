package nodetool

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// fakeNode responds like the Cassandra node whose nodetool output is in testdata.
type fakeNode struct {
	asked []any
	err   error
	jobs  []report.Job // successive responses to Job
	// members is the response to Status. If it is nil, the recorded node is the only member.
	members  []report.Member
	metadata report.Metadata
}

const hostID = "aada2338-38ed-4753-a09a-de486fb8d6e7"

func ptr[T any](v T) *T { return &v }

var ringTokens = strings.Fields(
	`-8460145693087416137 -6681511392263829008 -5585469492028890719 -4494172381336678459 -3649795733845516703
	-2209527503942933463 -1138026887602900651 -120175482860473635 697496449751877158 1773252330977456697 2509168023688350338
	3588540831135951996 4832060836816543968 5799425079895079467 7389429632408978105 9008452928106021402`)

func member() report.Member {
	return report.Member{Address: "127.0.9.1", Port: 7000, HostID: hostID, Datacenter: "datacenter1", Rack: "rack1",
		Liveness: report.Up,
		Movement: report.Normal, LoadBytes: ptr(int64(117443)), TokenCount: 16, Owns: ptr(1.0)}
}

// Do implements operation.Node. Operations without a handler get a zero response.
func (f *fakeNode) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	for _, h := range (operation.Handlers{operation.Status.By(f.status), operation.Ring.By(f.ring),
		operation.Info.By(f.info), operation.DescribeCluster.By(f.cluster),
		operation.Version.By(f.version), operation.GetEndpoints.By(f.endpoints), operation.Compact.By(f.compact),
		operation.Repair.By(f.repair), operation.Job.By(f.job), operation.Jobs.By(f.listJobs),
		operation.Metadata.By(f.metadataStatus), operation.SwitchBinary.By(f.switchBinary),
		operation.Settings.By(f.settings), operation.PersistSetting.By(f.persist), operation.ProfileLoad.By(f.profile),
		operation.ClientStats.By(f.clients), operation.RepairProve.By(f.proofs), operation.PendingRepairs.By(f.pending),
		operation.EndPendingRepairs.By(f.pending), operation.Identity.By(f.identity)}) {
		if h.Name == s.Name {
			return h.Run(ctx, request)
		}
	}
	return reflect.Zero(s.Response).Interface(), f.ask(request)
}

func (f *fakeNode) ask(what any) error {
	f.asked = append(f.asked, what)
	return f.err
}

func (f *fakeNode) status(_ context.Context, r report.KeyspaceRequest) (report.Ring, error) {
	f.asked = append(f.asked, r.Keyspace)
	if f.members != nil {
		return report.Ring{Members: f.members}, f.err
	}
	return report.Ring{Effective: true, Members: []report.Member{member()}}, f.err
}

func (f *fakeNode) ring(_ context.Context, r report.KeyspaceRequest) (report.Ring, error) {
	f.asked = append(f.asked, r.Keyspace)
	m := member()
	m.Tokens = append(m.Tokens, ringTokens...)
	return report.Ring{Effective: true, Members: []report.Member{m}}, f.err
}

func (f *fakeNode) info(context.Context, report.Empty) (report.Info, error) {
	return report.Info{HostID: hostID, GossipActive: true, NativeActive: true, LoadBytes: 117443,
		UncompressedLoadBytes: 155566,
		Generation:            1795252906, UptimeSeconds: 420, HeapUsedBytes: 761759007, HeapMaxBytes: 1 << 30,
		Datacenter: "datacenter1", Rack: "rack1",
		Caches: []report.Cache{
			{Name: "key", Entries: 8, SizeBytes: 640, CapacityBytes: 51 << 20, Hits: 70, Requests: 77,
				SavePeriodSeconds: new(int64(14400))},
			{Name: "row", SavePeriodSeconds: new(int64)},
			{Name: "counter", CapacityBytes: 25 << 20, SavePeriodSeconds: new(int64(7200))},
			{Name: "network", SizeBytes: 8 << 20, CapacityBytes: 64 << 20, OverflowBytes: new(int64)},
		},
		Repaired: 1, Tokens: ringTokens, BootstrapState: "COMPLETED", BootstrapFailed: new(false),
		DecommissionFailed: new(false)}, f.err
}

func (f *fakeNode) cluster(context.Context, report.Empty) (report.Cluster, error) {
	simple := func(name, factor string) report.Keyspace {
		return report.Keyspace{Name: name, Class: "SimpleStrategy",
			Options: map[string]string{"replication_factor": factor}}
	}
	return report.Cluster{Name: "peer", Snitch: "org.apache.cassandra.locator.GossipingPropertyFileSnitch",
		DynamicSnitch: true,
		Partitioner:   "org.apache.cassandra.dht.Murmur3Partitioner",
		Schemas: []report.SchemaVersion{{Version: "d03783d7-b468-3c1a-82f1-8e30b2edde8b",
			Addresses: []string{"127.0.9.1"}}},
		Live: 1, Datacenters: []report.DatacenterCount{{Name: "datacenter1", Nodes: 1}},
		Releases: []report.ReleaseCount{{Release: "5.0.9", Endpoints: []string{"127.0.9.1:7000"}}},
		Keyspaces: []report.Keyspace{simple("system_traces", "2"), simple("system_distributed", "3"),
			simple("system_auth", "1"),
			{Name: "system_schema", Class: "LocalStrategy"}, {Name: "system", Class: "LocalStrategy"}}}, f.err
}

func (f *fakeNode) version(context.Context, report.Empty) (report.Version, error) {
	return report.Version{Release: "5.0.9", Build: "abc"}, f.err
}

func (f *fakeNode) endpoints(_ context.Context, r report.KeyRequest) (report.Endpoints, error) {
	return report.Endpoints{Addresses: []string{"127.0.9.1", "127.0.9.2"}}, f.ask(r)
}

func (f *fakeNode) compact(context.Context, report.CompactRequest) (report.Job, error) {
	return report.Job{ID: "j1", Kind: "compact", Target: "ks", State: report.Running}, f.err
}

func (f *fakeNode) repair(_ context.Context, r report.RepairRequest) (report.Job, error) {
	text, err := json.Marshal(r)
	f.asked = append(f.asked, string(text))
	return report.Job{ID: "j1", Kind: "repair", Target: r.Target(), State: report.Done,
		Summary: "5 partitions compared"}, errors.Join(err, f.err)
}

func (f *fakeNode) proofs(context.Context, report.RepairQuery) (report.RepairProofs, error) {
	return report.RepairProofs{Ranges: []report.RepairProof{{Keyspace: "ks", Table: "a", Start: "-5", End: "5",
		Since: ptr(time.Unix(7, 0))},
		{Keyspace: "ks", Table: "a", Start: "5", End: "-5"}}}, f.err
}

func (f *fakeNode) pending(context.Context, report.RepairQuery) (report.RepairsPending, error) {
	return report.RepairsPending{Tables: []report.RepairPending{{Keyspace: "ks", Table: "a", Bytes: 2048, Files: 3,
		Sessions: 1}}}, f.err
}

func (f *fakeNode) job(context.Context, report.JobRequest) (report.Job, error) {
	one := f.jobs[0]
	f.jobs = f.jobs[1:]
	return one, nil
}

// identity is not recorded, because ctl asks for it before every job.
func (f *fakeNode) identity(context.Context, report.Empty) (report.Identity, error) {
	return report.Identity{}, nil
}

func (f *fakeNode) listJobs(context.Context, report.Empty) (report.Jobs, error) {
	return report.Jobs{Jobs: f.jobs}, f.err
}

// run executes a command line against a fake node.
func run(f *fakeNode, line string) (code int, out, errs string) {
	var stdout, stderr bytes.Buffer
	code = cli.Run(context.Background(), cli.Env{Args: strings.Fields(line), Out: &stdout, Err: &stderr,
		Dial: func(address string) operation.Node {
			f.asked = append(f.asked, address)
			return f
		},
		NameOf: func(address string) string { return "of-" + address }}, Module())
	return code, stdout.String(), stderr.String()
}

// TestNodetoolLayouts compares with what nodetool printed, byte for byte.
func TestNodetoolLayouts(t *testing.T) {
	for _, verb := range []string{"status", "info", "ring", "describecluster", "version"} {
		want, err := os.ReadFile("testdata/" + verb + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		if code, got, errs := run(&fakeNode{}, verb); code != 0 || got != string(want) || errs != "" {
			t.Errorf("%s: code %d, %s\n%s\nwant\n%s", verb, code, errs, got, want)
		}
	}
}

func TestStatusShowsClockSkew(t *testing.T) {
	ahead, behind := member(), member()
	ahead.ClockSkewMillis = 90_000
	behind.Address, behind.ClockSkewMillis = "127.0.9.2", -1500
	var out bytes.Buffer
	printStatus(&cli.Context{}, &out, report.Ring{Members: []report.Member{ahead, behind}})
	for _, want := range []string{"Clock skew at 127.0.9.1: 1m30s ahead of", "Clock skew at 127.0.9.2: 1.5s behind"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in\n%s", want, out.String())
		}
	}
}

func TestStatusOfSeveralDatacenters(t *testing.T) {
	a := member()
	b := member()
	d := member()
	a.Datacenter = "zurich"
	a.Liveness = report.Down
	a.Movement = report.Joining
	a.LoadBytes = nil
	a.Owns = nil
	b.Address, b.Rack = "127.0.9.10", "rack10"
	d.Address = "127.0.9.2"
	d.Liveness = report.Unknown
	d.Movement = report.Leaving
	d.Owns = ptr(0.3333)
	var out bytes.Buffer
	c := &cli.Context{PrintPort: true}
	printStatus(c, &out, report.Ring{Effective: true, Members: []report.Member{a, b, d}})
	want := `Datacenter: datacenter1
=======================
Status=Up/Down
|/ State=Normal/Leaving/Joining/Moving
--  Address          Load        Tokens  Owns (effective)  Host ID                               Rack  
?L  127.0.9.2:7000   114.69 KiB  16      33.3%             ` + hostID + `  rack1 
UN  127.0.9.10:7000  114.69 KiB  16      100.0%            ` + hostID + `  rack10

Datacenter: zurich
==================
Status=Up/Down
|/ State=Normal/Leaving/Joining/Moving
--  Address          Load        Tokens  Owns (effective)  Host ID                               Rack  
DJ  127.0.9.1:7000   ?           16      ?                 ` + hostID + `  rack1 

`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
	// Ownership is hidden unless it is effective ownership.
	out.Reset()
	printStatus(c, &out, report.Ring{Note: "no keyspaces", Members: []report.Member{d}})
	if got := out.String(); !strings.Contains(got, "Owns  Host ID") || !strings.Contains(got, " ?     "+hostID) ||
		!strings.HasSuffix(got, "\n\nNote: no keyspaces\n") {
		t.Errorf("got\n%s", got)
	}
}

func TestRingOrder(t *testing.T) {
	m, n := member(), member()
	m.Tokens, n.Tokens = []string{"-5", "10"}, []string{"9"}
	n.Address = "127.0.9.2"
	var got []string
	for _, o := range inRingOrder([]report.Member{m, n}) {
		got = append(got, o.token+"@"+o.owner.Address)
	}
	if want := "[-5@127.0.9.1 9@127.0.9.2 10@127.0.9.1]"; fmt.Sprint(got) != want {
		t.Errorf("%v, want %s", got, want)
	}
	m.Tokens = []string{"0a", "a0"}
	if got := inRingOrder([]report.Member{m, n}); got[0].token != "0a" || got[1].token != "9" {
		t.Errorf("byte-ordered: %v", got)
	}
}

func TestAddressOrder(t *testing.T) {
	for _, pair := range [][2]string{{"127.0.0.2", "127.0.0.10"}, {"127.0.0.2:7000", "127.0.0.10:7000"},
		{"127.0.0.1:999", "127.0.0.1:7000"}, {"a", "b"}} {
		if !addressLess(pair[0], pair[1]) || addressLess(pair[1], pair[0]) {
			t.Errorf("%s is not before %s", pair[0], pair[1])
		}
	}
}

func TestArguments(t *testing.T) {
	tests := []struct {
		line  string
		code  int
		asked string
		out   string
		err   string
	}{
		{"status ks", 0, "[127.0.0.1:7199 ks]", "UN", ""},
		{"-h 127.0.8.2 -p 7200 status", 0, "[127.0.8.2:7200 ]", "UN", ""},
		{"status -h ::1", 0, "[[::1]:7199 ]", "UN", ""},
		{"-pp status", 0, "[127.0.0.1:7199 ]", "127.0.9.1:7000", ""},
		{"getendpoints ks t a:b", 0, "[127.0.0.1:7199 {ks t a:b false}]", "127.0.9.1\n127.0.9.2\n", ""},
		{"getreplicas ks t a", 0, "[127.0.0.1:7199 {ks t a false}]", "127.0.9.1", ""},
		{"-h 127.0.8.2:7200 status", 0, "[127.0.8.2:7200 ]", "UN", ""},
		{"-h [::1]:7200 status", 0, "[[::1]:7200 ]", "UN", ""},
		{"-h 127.0.8.2:7200 -p 7201 status", 1, "", "", "different ports"},
		{"-h http://node status", 1, "", "", "HOST or HOST:PORT"},
		{"getendpoints ks.t -100 -p 7200", 0, "[127.0.0.1:7200 {ks t -100 false}]", "127.0.9.1", ""},
		{"getendpoints ks t -- -1", 0, "[127.0.0.1:7199 {ks t -1 false}]", "127.0.9.1", ""},
		{"flush ks.a ks.b", 0, "[127.0.0.1:7199 {ks [a b]}]", "", ""},
		{"flush", 0, "[127.0.0.1:7199 { []}]", "", ""},
		{"flush ks a b", 0, "[127.0.0.1:7199 {ks [a b]}]", "", ""},
		{"flush -o json", 0, "", "{}\n", ""},
		{"info -T", 0, "", "Token                  : 9008452928106021402\nBootstrap", ""},
		{"version -v", 0, "", "ReleaseVersion: 5.0.9\nGitSHA: abc\n", ""},
		{"version -o json", 0, "", "{\n  \"release\": \"5.0.9\",\n  \"build\": \"abc\"\n}\n", ""},
		{"version -o yaml", 0, "", "release: 5.0.9\nbuild: abc\n", ""},
		{"version -o xml", 1, "", "", "unknown output"},
		{"getendpoints ks", 1, "", "",
			"ctl: getendpoints requires keyspace, table and partition key arguments\nSee 'ctl help'"},
		{"status a b", 1, "", "", "Found unexpected parameters: [b]"},
		{"statsu", 1, "", "", "Found unexpected parameters: [statsu]; did you mean status?"},
		{"-u me -pw secret -Dcom.sun.jndi.rmiURLParsing=legacy status ks", 0, "[127.0.0.1:7199 ks]", "UN", ""},
		{"status --ssl ks -pwf file -u me -Dx=y", 0, "[127.0.0.1:7199 ks]", "UN", ""},
		{"reloadtriggers -x ks", 1, "[]", "", "ctl: reloadtriggers is not supported: Helenus has no triggers\n"},
		{"repair -pr", 0, `[127.0.0.1:7199 {"primary":true}]`,
			"Repair of all keyspaces completed: 5 partitions compared\n", ""},
		{
			"-p 7200 repair -full ks a b -local -seq -force",
			0,
			`[127.0.0.1:7200 {"keyspace":"ks","tables":["a","b"],"local":true,"force":true,"full":true,"sequential":true}]`,
			"",
			"",
		},
		{
			"repair ks -st -5 -et 7 -hosts localhost,127.0.0.2 -pl -prv -dcpar -os -j 4 -skip-paxos -iuk",
			0,
			`[127.0.0.1:7199 {"keyspace":"ks","start_token":"-5","end_token":"7","hosts":["127.0.0.1","127.0.0.2"],"preview":true,"pull":true,"dc_parallel":true,"skip_paxos":true,"jobs":4}]`,
			"",
			"",
		},
		{"repair -dc a -dc b", 0, `[127.0.0.1:7199 {"datacenters":["a","b"]}]`, "", ""},
		{"repair -vd ks", 0, `[127.0.0.1:7199 {"keyspace":"ks","validate":true}]`, "", ""},
		{"repair -tr ks", 0, `[127.0.0.1:7199 {"keyspace":"ks","trace":true}]`, "", ""},
		{"repair -paxos-only", 0, `[127.0.0.1:7199 {"paxos_only":true}]`, "", ""},
		{"repair -j 5", 1, "[]", "", "-j must be between 1 and 4"},
		{"repair_admin list", 0, "", "no sessions\n", ""},
		{"repair_admin cancel", 1, "[]", "", "cancel requires -s"},
		{"status --bogus", 1, "", "", "unknown flag: --bogus"},
		{"describering", 1, "", "", "ctl: Required parameters are missing: keyspace\nSee 'ctl help'"},
		{"enablehintsfordc", 1, "", "", "enablehintsfordc requires exactly one data center"},
		{"disablehintsfordc a b", 1, "", "", "disablehintsfordc requires exactly one data center"},
		{"setmaxhintwindow", 1, "", "", "Required parameters are missing: max_hint_window"},
		{"setmaxhintwindow x", 1, "", "", `max_hint_window: "x" is not a number from 0 to 2147483647`},
		{"setmaxhintwindow -- -5", 1, "", "", `"-5" is not a number`},
		{"sethintedhandoffthrottlekb 2147483648", 1, "", "", "throttle_in_kb: "},
		{"gossipinfo x", 1, "", "", "Found unexpected parameters: [x]"},
		{"metadata bogus", 1, "", "", `unknown metadata command "bogus"; use one of: recover, status`},
		{"metadata recover", 1, "", "", "then add --yes"},
		{"status -r", 0, "", "UN  of-127.0.9.1  114.69 KiB", ""},
		{"ring -r -pp", 0, "", "of-127.0.9.1:7000  rack1", ""},
		{"help all", 0, "", "describecluster", ""},
		{"jobs", 0, "", "There are no jobs.\n", ""},
	}
	for _, tt := range tests {
		t.Run(tt.line, func(t *testing.T) {
			f := &fakeNode{}
			code, out, errs := run(f, tt.line)
			if code != tt.code || !strings.Contains(out, tt.out) || !strings.Contains(errs, tt.err) {
				t.Errorf("code %d\n%s%s", code, out, errs)
			}
			if asked := fmt.Sprint(f.asked); tt.asked != "" && asked != tt.asked {
				t.Errorf("asked %s, want %s", asked, tt.asked)
			}
		})
	}
}

func TestFailures(t *testing.T) {
	notFound := report.Errorf(report.NotFound, "Keyspace [nope] does not exist.")
	tests := []struct {
		line     string
		err      error
		code     int
		out, msg string
	}{
		{"flush nope", notFound, 1, "",
			"ctl: Keyspace [nope] does not exist.\nSee 'ctl help' or 'ctl help <command>'.\n"},
		{"status nope", notFound, 1, "\nError: The keyspace nope, does not exist\n", ""},
		{"ring nope", notFound, 1, "\nError: The keyspace nope, does not exist\n", ""},
		{"status nope -o json", notFound, 1, "", "does not exist."},
		{"info", report.Errorf(report.Internal, "disk"), 2, "", "error: disk\n"},
		{"info", errors.New("strange"), 2, "", "error: strange\n"},
		{"info", &operation.Unreachable{Address: "h:1", Cause: errors.New("refused")}, 1, "",
			"ctl: Failed to connect to 'h:1': refused\n"},
	}
	for _, tt := range tests {
		code, out, errs := run(&fakeNode{err: tt.err}, tt.line)
		if code != tt.code || (out != tt.out && tt.out != "") || !strings.Contains(errs, tt.msg) {
			t.Errorf("%s: code %d, out %q, err %q", tt.line, code, out, errs)
		}
	}
}

func TestCompactWaits(t *testing.T) {
	running := report.Job{ID: "j1", Kind: "compact", Target: "ks", State: report.Running}
	done := running
	failed := running
	missing := running
	done.State = report.Done
	failed.State = report.Failed
	missing.State = report.Failed
	failed.Error, failed.ErrorKind = "disk full", report.Internal
	missing.Error, missing.ErrorKind = "no such table", report.NotFound
	const doneText = "id: j1\nkind: compact\ntarget: ks\nstate: done\n"
	tests := []struct {
		line string
		jobs []report.Job
		code int
		out  string
		msg  string
	}{
		{"compact ks", []report.Job{running, running, done}, 0, "", ""},
		{"compact ks -o yaml", []report.Job{running, done}, 0, doneText, ""},
		{"compact ks", []report.Job{failed}, 2, "", "error: compact of ks: failed: disk full"},
		{"compact ks -o yaml", []report.Job{missing}, 1, "", "no such table"},
	}
	for _, tt := range tests {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeNode{jobs: tt.jobs}
			code, out, errs := run(f, tt.line)
			if code != tt.code || !strings.Contains(errs, tt.msg) || len(f.jobs) != 0 ||
				!strings.HasPrefix(out, tt.out) || (tt.out == "" && out != "") {
				t.Errorf("code %d, %q, %q, %d responses left", code, out, errs, len(f.jobs))
			}
		})
	}
}

func TestJobsTable(t *testing.T) {
	f := &fakeNode{jobs: []report.Job{
		{ID: "j2", Kind: "compact", Target: "ks.t", State: report.Running, Done: 1, Total: 4,
			ETASeconds: ptr(int64(90))},
		{ID: "j1", Kind: "compact", Target: "all keyspaces", State: report.Failed, Error: "disk full"},
	}}
	_, out, _ := run(f, "jobs")
	want := `id  kind     target         state    progress  left   started               error      
j2  compact  ks.t           running  25.0%     1m30s  0001-01-01T00:00:00Z             
j1  compact  all keyspaces  failed                    0001-01-01T00:00:00Z  disk full  
`
	if out != want {
		t.Errorf("got\n%s\nwant\n%s", out, want)
	}
}

func TestUnlistedFileNamesAreEscaped(t *testing.T) {
	var out strings.Builder
	printTable(&out, &report.TableStats{UnlistedSSTables: []string{"/data/\x1b[2Ja\nb-Data.db"}}, "", "t", false)
	if text := out.String(); strings.ContainsRune(text, '\x1b') || strings.Contains(text, "\nb-Data.db") ||
		!strings.Contains(text, "b-Data.db") {
		t.Errorf("got %q", text)
	}
}
