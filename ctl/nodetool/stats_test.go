package nodetool

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"helenus/ctl/adminclient"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// recordedNode serves, as admin API responses, the data behind the Cassandra 5.0.9 nodetool output in testdata/work.
// nodetool prints tables in hash order; the recorded ones have been sorted.
func recordedNode(t *testing.T) func(string) operation.Node {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		file := "testdata/work/" + strings.ReplaceAll(strings.TrimPrefix(r.URL.Path, "/v1/"), "/", "-") + ".json"
		text, err := os.ReadFile(file)
		if err != nil {
			t.Error(err)
		}
		if wanted := r.URL.Query()["tables"]; len(wanted) > 0 {
			text = only(t, text, wanted)
		}
		_, _ = w.Write(text)
	}))
	t.Cleanup(server.Close)
	return func(string) operation.Node { return adminclient.New(strings.TrimPrefix(server.URL, "http://")) }
}

func only(t *testing.T, text []byte, names []string) []byte {
	t.Helper()
	var list report.TableList
	if err := json.Unmarshal(text, &list); err != nil {
		t.Fatal(err)
	}
	list.Tables = slices.DeleteFunc(list.Tables,
		func(s report.TableStats) bool { return !slices.Contains(names, s.Table) })
	text, err := json.Marshal(list)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// TestRecordedStatistics compares with what nodetool printed, byte for byte.
func TestRecordedStatistics(t *testing.T) {
	t.Setenv("TZ", "UTC")
	dial := recordedNode(t)
	for file, line := range map[string]string{
		"tablestats": "tablestats tour", "tablestats-s": "tablestats -s reads -t 1 tour",
		"tablehistograms": "tablehistograms tour wide", "tablehistograms-empty": "tablehistograms tour.empty",
		"proxyhistograms": "proxyhistograms",
		"tpstats":         "tpstats", "compactionstats": "compactionstats", "compactionstats-H": "compactionstats -H",
		"compactionstats-V": "compactionstats -V",
		"compactionhistory": "compactionhistory", "netstats": "netstats", "clientstats": "clientstats",
		"gcstats": "gcstats", "gettimeout": "gettimeout read",
		"getcompactionthroughput": "getcompactionthroughput", "getcompactionthroughput-d": "getcompactionthroughput -d",
		"getconcurrentcompactors": "getconcurrentcompactors", "getlogginglevels": "getlogginglevels",
		"statusautocompaction":   "statusautocompaction tour",
		"statusautocompaction-a": "statusautocompaction -a tour", "datapaths": "datapaths tour",
		"getsstables": "getsstables tour t 1",
		"profileload": "profileload tour empty 200",
	} {
		want, err := os.ReadFile("testdata/work/" + file + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		code := cli.Run(context.Background(), cli.Env{Args: strings.Fields(line), Out: &out, Err: &out, Dial: dial},
			Module())
		if code != 0 || out.String() != unmeasured(file, string(want)) {
			t.Errorf("%s: code %d\n%s\nwant\n%s", line, code, out.String(), unmeasured(file, string(want)))
		}
	}
}

// unmeasured adjusts recorded output for values that Helenus does not measure.
func unmeasured(file, text string) string {
	switch file {
	case "compactionstats-H", "compactionstats-V": // recorded a moment later
		return regexp.MustCompile(`74\.\d\d/hour`).ReplaceAllString(text, "74.75/hour")
	case "profileload":
		text, _, _ = strings.Cut(text, "Frequency of CAS contention")
	}
	return text
}

// TestAbsentFigures checks that a figure that the node does not report is never printed as a number.
func TestAbsentFigures(t *testing.T) {
	var out bytes.Buffer
	printInfo(&out, report.Info{Caches: []report.Cache{{Name: "key"}, {Name: "chunk"}, {Name: "network"}}}, false)
	printCompaction(&out, report.CompactionStats{}, false, false)
	printHistory(&out, report.CompactionHistory{Compactions: []report.Compacted{{}}}, false)
	printPools(&out, report.Pools{Dropped: []report.Dropped{{Kind: "READ_REQ"}}}, false)
	for _, text := range []string{"save period", "miss latency", "overflow", "failed", "reduced", "sstables dropped",
		"{} ", " 0.0 "} {
		if strings.Contains(out.String(), text) {
			t.Errorf("%q is in\n%s", text, &out)
		}
	}
}

func (f *fakeNode) switchBinary(_ context.Context, r report.Switch) (report.Service, error) {
	return report.Service{Running: r.On}, f.ask(r)
}

func (f *fakeNode) profile(_ context.Context, r report.ProfileRequest) (report.Profile, error) {
	return report.Profile{Samplers: map[string][]report.Sampled{"reads": {{Table: "ks.t", Partition: "a:1", Count: 12,
		Error: 2}}}}, f.ask(r)
}

func (f *fakeNode) settings(context.Context, report.Empty) (report.Settings, error) {
	return report.Settings{Settings: []report.Setting{{Name: "cluster_name", Value: "lab", From: "default"},
		{Name: "read_request_timeout", Value: "5000ms", From: "default", Hot: true, Amount: ptr(int64(5000))}}}, f.err
}

func (f *fakeNode) persist(_ context.Context, r report.SettingChange) (report.Settings, error) {
	return report.Settings{}, f.ask([]any{"persist", r})
}

func (f *fakeNode) clients(context.Context, report.Empty) (report.Clients, error) {
	return report.Clients{Clients: []report.Client{
		{Address: "127.0.0.1:5000", Version: 5, User: "anonymous", Keyspace: "ks", Requests: 7, DriverName: "gocql",
			DriverVersion: "2.1"},
		{Address: "127.0.0.1:5001", Version: 4, User: "anonymous"}}}, f.err
}

// TestRequestsAndOutput checks the request, output and usage errors of each command.
func TestRequestsAndOutput(t *testing.T) {
	for _, tt := range []struct {
		line  string
		code  int
		asked string
		out   string // the whole output, or a prefix followed by "..."
		err   string
	}{
		{"drain", 0, "{}", "", ""},
		{"stopdaemon", 0, "{false 0}", "Cassandra has shutdown.\n", ""},
		{"disablegossip", 0, "{}", "", ""},
		{"enablegossip", 0, "{}", "", ""},
		{"enablebinary", 0, "{true}", "", ""},
		{"disablebinary -o json", 0, "{false}", "{\n  \"running\": false\n}\n", ""},
		{"disableautocompaction ks a b", 0, "{ks [a b] false}", "", ""},
		{"enableautocompaction", 0, "{ [] true}", "", ""},
		{"invalidatekeycache", 0, "{key }", "", ""},
		{"invalidatecache", 0, "{ }", "", ""},
		{"stop compaction", 0, "{ COMPACTION}", "", ""},
		{"stop -id x-1", 0, "{x-1 }", "", ""},
		{"stop", 1, "", "", "stop requires a compaction type or -id"},
		{"settimeout read 10000", 0, "{read_request_timeout 10000ms}", "", ""},
		{"settimeout read", 1, "", "", "Timeout type followed by value in ms must be specified"},
		{"settimeout x 5", 1, "", "",
			"Timeout type requires one of (cascontention, counterwrite, misc, range, read, truncate, write)"},
		{"settimeout read -- -5", 1, "", "", `"-5" is not a number`},
		{"setcompactionthroughput 16", 0, "{compaction_throughput 16MiB/s}", "", ""},
		{"setconcurrentcompactors", 1, "", "", "Required parameters are missing: value"},
		{"setstreamthroughput 200", 0, "{stream_throughput_outbound 25000000B/s}", "", ""},
		{"setstreamthroughput 0", 0, "{stream_throughput_outbound 0B/s}", "", ""},
		{"setstreamthroughput -m 24", 0, "{stream_throughput_outbound 24MiB/s}", "", ""},
		{"setinterdcstreamthroughput 8", 0, "{inter_dc_stream_throughput_outbound 1000000B/s}", "", ""},
		{"setinterdcstreamthroughput -e 8", 1, "", "", "omit -e"},
		{"setinterdcstreamthroughput", 1, "", "", "Required parameters are missing: value_in_mb"},
		{"getstreamthroughput -e -m", 1, "", "", "You cannot use more than one flag with this command"},
		{"setlogginglevel cql DEBUG", 0, "{cql DEBUG}", "", ""},
		{"setlogginglevel", 0, "{ }", "", ""},
		{"settraceprobability 0.25", 0, "{0.25}", "", ""},
		{"settraceprobability 2", 1, "", "", "Trace probability must be between 0 and 1"},
		{"disableoldprotocolversions", 0, "{native_transport_allow_older_protocols false}", "", ""},
		{"enablebackup", 0, "{incremental_backups true}", "", ""},
		{"disablebackup", 0, "{incremental_backups false}", "", ""},
		{"statusbackup", 0, "", "not running\n", ""},
		{"refreshsizeestimates", 0, "{}", "", ""},
		{"reloadssl", 0, "{}", "", ""},
		{"config set read_request_timeout 7s", 0, "{read_request_timeout 7s}", "", ""},
		{"config set --persist read_request_timeout 7s", 0, "[persist {read_request_timeout 7s}]", "", ""},
		{"config unset read_request_timeout", 0, "{read_request_timeout false}", "", ""},
		{"config unset --persist read_request_timeout", 0, "{read_request_timeout true}", "", ""},
		{"config get --hot", 0, "",
			"name                  value   from     \nread_request_timeout  5000ms  default  \n", ""},
		{"config get nope", 1, "", "", "no setting starts with nope"},
		{"config bogus", 1, "", "", `unknown config command "bogus"; use one of: get, set, unset`},
		{"profileload ks t 500 -a reads", 0, "{ks [t] 500 256 10}",
			"Frequency of reads by partition:\n   Table Partition Count +/-\n   ks.t  a:1       12    2  \n\n", ""},
		{"toppartitions * * -k 3", 0, "{ [] 10000 256 3}", "Frequency...", ""},
		{"profileload -k 256", 1, "", "", "must be smaller"},
		{"profileload -a bogus", 1, "", "", "not available"},
		{"clientstats", 0, "", "Total connected clients: 2\n\nUser      Connections\nanonymous 2          \n", ""},
		{"clientstats --all", 0, "",
			"Address         SSL   Cipher    Protocol  Version User      Keyspace Requests Driver-Name " +
				"Driver-Version\n" +
				"/127.0.0.1:5000 false undefined undefined 5       anonymous ks       7        gocql       2.1    " +
				"       \n...", ""},
		{"tablestats -F xml", 1, "", "", "arguments for -F are json,yaml only."},
		{"tablestats -t 3", 1, "", "", "cannot filter top K tables without specifying a sort key."},
	} {
		f := &fakeNode{}
		code, out, errs := run(f, tt.line)
		want, open := strings.CutSuffix(tt.out, "...")
		if code != tt.code || !strings.HasPrefix(out, want) || (!open && out != want) ||
			!strings.Contains(errs, tt.err) || (tt.err == "" && errs != "") {
			t.Errorf("%s: code %d\n%s%s", tt.line, code, out, errs)
		}
		if tt.asked != "" && (len(f.asked) != 2 || fmt.Sprint(f.asked[1]) != tt.asked) {
			t.Errorf("%s: asked %v, want %s", tt.line, f.asked, tt.asked)
		}
	}
}

// TestFormats checks that -F uses nodetool's field names.
func TestFormats(t *testing.T) {
	dial := recordedNode(t)
	for line, want := range map[string]string{
		"tablestats -F json tour": `"sstable_count": 3`, "tpstats -F json": `"ActiveTasks": 0,`,
		"compactionhistory -F yaml": "columnfamily_name: tables",
		"datapaths -F json tour":    `"big": [`,
	} {
		var out bytes.Buffer
		if code := cli.Run(context.Background(), cli.Env{Args: strings.Fields(line), Out: &out, Err: &out, Dial: dial},
			Module()); code != 0 || !strings.Contains(out.String(), want) {
			t.Errorf("%s: code %d, %s is not in\n%s", line, code, want, out.String())
		}
	}
}

// TestCompletion checks shell completion of keyspaces and tables. It uses virtual time, because completion has a short
// timeout.
func TestCompletion(t *testing.T) {
	node := operation.Handlers{operation.TableStats.By(func(context.Context, report.TablesRequest) (report.TableList,
		error) {
		return report.TableList{Tables: []report.TableStats{{Keyspace: "tour", Table: "big"},
			{Keyspace: "tour", Table: "wide"}}}, nil
	})}
	for line, want := range map[string]string{"__complete flush ''": "tour\n", "__complete flush tour w": "wide\n",
		"__complete tablestats tour.b": "tour.big\n"} {
		args := strings.Fields(strings.ReplaceAll(line, "''", ""))
		if strings.HasSuffix(line, "''") {
			args = append(args, "")
		}
		synctest.Test(t, func(t *testing.T) {
			var out, errs bytes.Buffer
			if code := cli.Run(t.Context(),
				cli.Env{Args: args, Out: &out, Err: &errs, Dial: func(string) operation.Node { return node }},
				Module()); code != 0 || !strings.Contains(out.String(), want) {
				t.Errorf("%s: code %d, %q is not in\n%s%s", line, code, want, out.String(), errs.String())
			}
		})
	}
}
