package nodetool

import (
	"context"
	"strings"
	"testing"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// nodetoolCommands lists the commands of nodetool in Cassandra 5.0.9.
const nodetoolCommands = `assassinate autorepairstatus bootstrap checktokenmetadata cidrfilteringstats cleanup
clearsnapshot clientstats compact compactionhistory compactionstats datapaths decommission describecluster
describering disableauditlog disableautocompaction disablebackup disablebinary disablegossip disablehandoff
disablehintsfordc disableoldprotocolversions drain dropcidrgroup enableauditlog enableautocompaction enablebackup
enablebinary enablegossip enablehandoff enablehintsfordc enableoldprotocolversions failuredetector flush forcecompact
garbagecollect gcstats getauditlog getauthcacheconfig getautorepairconfig getbatchlogreplaythrottle getcidrgroupsofip
getcolumnindexsize getcompactionthreshold getcompactionthroughput getconcurrency getconcurrentcompactors
getconcurrentviewbuilders getdefaultrf getendpoints getguardrailsconfig getinterdcstreamthroughput getlogginglevels
getmaxhintwindow getseeds getsnapshotthrottle getsstables getstreamthroughput gettimeout gettraceprobability
gossipinfo import info invalidatecidrpermissionscache invalidatecountercache invalidatecredentialscache
invalidatejmxpermissionscache invalidatekeycache invalidatenetworkpermissionscache invalidatepermissionscache
invalidaterolescache invalidaterowcache join listcidrgroups listpendinghints listsnapshots move netstats pausehandoff
profileload proxyhistograms rangekeysample rebuild rebuild_index recompress_sstables refresh refreshsizeestimates
reloadcidrgroupscache reloadlocalschema reloadseeds reloadssl reloadtriggers relocatesstables removenode repair
repair_admin replaybatchlog resetlocalschema resumehandoff ring scrub setauthcacheconfig setautorepairconfig
setbatchlogreplaythrottle setcachecapacity setcachekeystosave setcolumnindexsize setcompactionthreshold
setcompactionthroughput setconcurrency setconcurrentcompactors setconcurrentviewbuilders setdefaultrf
setguardrailsconfig sethintedhandoffthrottlekb setinterdcstreamthroughput setlogginglevel setmaxhintwindow
setsnapshotthrottle setstreamthroughput settimeout settraceprobability sjk snapshot sstablerepairedset status
statusautocompaction statusbackup statusbinary statusgossip statushandoff stop stopdaemon tablehistograms tablestats
toppartitions tpstats truncatehints updatecidrgroup upgradesstables verify version viewbuildstatus
disablefullquerylog enablefullquerylog getfullquerylog resetfullquerylog`

// Each command of nodetool is either implemented or explained, and not both.
func TestEveryCommandIsKnown(t *testing.T) {
	root, _ := cli.Build(cli.Env{}, Module())
	defined := map[string]int{}
	for _, cmd := range root.Commands() {
		for _, name := range append(cmd.Aliases, cmd.Name()) {
			defined[name]++
		}
	}
	for _, name := range strings.Fields(nodetoolCommands) {
		if defined[name] != 1 {
			t.Errorf("%s is defined %d times", name, defined[name])
		}
	}
}

// Scripts get only nodetool's lines through a link of that name.
func TestScripts(t *testing.T) {
	ring := report.Ring{Members: []report.Member{{Address: "10.0.0.1", Trouble: "disk full"}}, Note: "no owners",
		Repair: "node 10.0.0.1 is down"}
	for _, tt := range []struct {
		program, command, helenus string
		code                      int
		suffix                    string
	}{
		{"ctl", "status", "1.0", 0, "Repair: node 10.0.0.1 is down\nProblem on 10.0.0.1: disk full\n"},
		{"/usr/bin/nodetool", "status", "1.0", 0, "\nNote: no owners\n"},
		{"ctl", "version", "1.0", 0, "Helenus: 1.0\n"},
		{"nodetool", "version", "1.0", 0, "ReleaseVersion: 5.0.9\n"},
	} {
		node := operation.Handlers{
			operation.Status.By(func(context.Context, report.KeyspaceRequest) (report.Ring, error) {
				return ring, nil
			}),
			operation.Version.By(func(context.Context, report.Empty) (report.Version, error) {
				return report.Version{Release: "5.0.9", Helenus: tt.helenus}, nil
			})}
		var out strings.Builder
		code := cli.Run(t.Context(), cli.Env{Name: tt.program, Args: []string{tt.command}, Out: &out, Err: &out,
			Dial: func(string) operation.Node { return node }}, Module())
		if code != tt.code || !strings.HasSuffix(out.String(), tt.suffix) {
			t.Errorf("%s %s: code %d, want %d and the suffix %q:\n%s", tt.program, tt.command, code, tt.code,
				tt.suffix, &out)
		}
	}
}

func TestOnlyCtlReportsBytes(t *testing.T) {
	node := operation.Handlers{
		operation.Cleanup.By(func(context.Context, report.CleanupRequest) (report.Job, error) {
			return report.Job{Kind: "cleanup", Target: "ks", State: report.Running, Total: 2048, Unit: "bytes"}, nil
		}),
		operation.Job.By(func(context.Context, report.JobRequest) (report.Job, error) {
			return report.Job{State: report.Done, Summary: "Freed 1 KiB."}, nil
		})}
	for program, want := range map[string]string{"ctl": "cleanup of ks: 0% of 2 KiB\nFreed 1 KiB.\n", "nodetool": ""} {
		var out strings.Builder
		cli.Run(t.Context(), cli.Env{Name: program, Args: []string{"cleanup"}, Out: &out, Err: &out,
			Dial: func(string) operation.Node { return node }}, Module())
		if out.String() != want {
			t.Errorf("%s printed %q, want %q", program, &out, want)
		}
	}
}
