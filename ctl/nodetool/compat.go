package nodetool

import (
	"strings"

	"github.com/spf13/cobra"

	"helenus/internal/report"
)

// This file accepts the parts of nodetool's syntax that cobra cannot express.

// longFlags maps nodetool's single-dash flags of several letters to their long forms.
var longFlags = map[string]string{
	"-pp":         "--print-port",
	"-cf":         "--table",
	"-kt":         "--kt-list",
	"-kc":         "--kt-list",
	"-ks":         "--keyspace",
	"-ts":         "--tokens",
	"-sf":         "--skip-flush",
	"-nt":         "--no-ttl",
	"-id":         "--compaction-id",
	"-cd":         "--copy-data",
	"-ri":         "--require-index-components",
	"-niv":        "--no-index-validation",
	"-pw":         "--password",
	"-pwf":        "--password-file",
	"-pr":         "--partitioner-range",
	"-st":         "--start-token",
	"-et":         "--end-token",
	"-dc":         "--in-dc",
	"-hosts":      "--in-hosts",
	"-local":      "--in-local-dc",
	"-force":      "--force",
	"-full":       "--full",
	"-prv":        "--preview",
	"-vd":         "--validate",
	"-pl":         "--pull",
	"-seq":        "--sequential",
	"-dcpar":      "--dc-parallel",
	"-os":         "--optimise-streams",
	"-iuk":        "--ignore-unreplicated-keyspaces",
	"-skip-paxos": "--skip-paxos",
	"-paxos-only": "--paxos-only",
	"-tr":         "--trace",
}

// expandShortFlags replaces each flag in longFlags with its long form. pflag would otherwise read -pr, for example, as
// -p followed by -r.
func expandShortFlags(args []string) []string {
	out := make([]string, len(args))
	for i, a := range args {
		if long, ok := longFlags[a]; ok {
			a = long
		}
		out[i] = a
	}
	return out
}

// nodetoolCommands lists every command of nodetool in Cassandra 5.0.9.
const nodetoolCommands = `assassinate autorepairstatus bootstrap checktokenmetadata cidrfilteringstats cleanup clearsnapshot clientstats compact compactionhistory
compactionstats datapaths decommission describecluster describering disableauditlog disableautocompaction disablebackup disablebinary disablefullquerylog
disablegossip disablehandoff disablehintsfordc disableoldprotocolversions drain dropcidrgroup enableauditlog enableautocompaction enablebackup enablebinary
enablefullquerylog enablegossip enablehandoff enablehintsfordc enableoldprotocolversions failuredetector flush forcecompact garbagecollect gcstats getauditlog
getauthcacheconfig getautorepairconfig getbatchlogreplaythrottle getcidrgroupsofip getcolumnindexsize getcompactionthreshold getcompactionthroughput
getconcurrency getconcurrentcompactors getconcurrentviewbuilders getdefaultrf getendpoints getfullquerylog getguardrailsconfig getinterdcstreamthroughput
getlogginglevels getmaxhintwindow getseeds getsnapshotthrottle getsstables getstreamthroughput gettimeout gettraceprobability gossipinfo import info
invalidatecidrpermissionscache invalidatecountercache invalidatecredentialscache invalidatejmxpermissionscache invalidatekeycache
invalidatenetworkpermissionscache invalidatepermissionscache invalidaterolescache invalidaterowcache join listcidrgroups listpendinghints listsnapshots move
netstats pausehandoff profileload proxyhistograms rangekeysample rebuild rebuild_index recompress_sstables refresh refreshsizeestimates reloadcidrgroupscache
reloadlocalschema reloadseeds reloadssl reloadtriggers relocatesstables removenode repair repair_admin replaybatchlog resetfullquerylog resetlocalschema
resumehandoff ring scrub setauthcacheconfig setautorepairconfig setbatchlogreplaythrottle setcachecapacity setcachekeystosave setcolumnindexsize
setcompactionthreshold setcompactionthroughput setconcurrency setconcurrentcompactors setconcurrentviewbuilders setdefaultrf setguardrailsconfig
sethintedhandoffthrottlekb setinterdcstreamthroughput setlogginglevel setmaxhintwindow setsnapshotthrottle setstreamthroughput settimeout
settraceprobability sjk snapshot sstablerepairedset status statusautocompaction statusbackup statusbinary statusgossip statushandoff stop stopdaemon
tablehistograms tablestats toppartitions tpstats truncatehints updatecidrgroup upgradesstables verify version viewbuildstatus`

// alternatives explains what to use instead of an unsupported nodetool command, or why it is not needed. A key can list
// several commands, separated by spaces.
var alternatives = map[string]string{
	"autorepairstatus getautorepairconfig setautorepairconfig": "repair is automatic; see ctl repair status and ctl repair schedule",
	"checktokenmetadata reloadlocalschema resetlocalschema":    "all nodes follow a single log of schema and topology changes",
	"forcecompact garbagecollect":                              "use ctl compact, which rewrites all SSTables of a table",
	"getauthcacheconfig setauthcacheconfig invalidatecidrpermissionscache " +
		"invalidatecredentialscache invalidatenetworkpermissionscache " +
		"invalidatepermissionscache invalidaterolescache reloadcidrgroupscache": "changes to roles and permissions take effect immediately",
	"getcompactionthreshold setcompactionthreshold": "use ALTER TABLE ... WITH compaction = {'class': ..., " +
		"'min_threshold': ..., 'max_threshold': ...}",
	"invalidatejmxpermissionscache sjk": "it applies only to the JVM; use ctl top to monitor nodes",
	"join":                              "a node joins the ring when it starts",
	"reloadtriggers":                    "Helenus has no triggers",
}

// unsupportedCommands returns a hidden stub for each nodetool command that is not implemented. A stub accepts any flags
// and fails with an explanation.
func unsupportedCommands(implemented []*cobra.Command) (stubs []*cobra.Command) {
	why := map[string]string{}
	for names, text := range alternatives {
		for _, name := range strings.Fields(names) {
			why[name] = text
		}
	}
	known := map[string]bool{}
	for _, cmd := range implemented {
		known[cmd.Name()] = true
		for _, alias := range cmd.Aliases {
			known[alias] = true
		}
	}
	for _, name := range strings.Fields(nodetoolCommands) {
		if known[name] {
			continue
		}
		stubs = append(stubs, &cobra.Command{
			Use: name, Hidden: true, DisableFlagParsing: true,
			RunE: func(*cobra.Command, []string) error {
				if text := why[name]; text != "" {
					return report.Errorf(report.Unsupported, "%s is not supported: %s", name, text)
				}
				return report.Errorf(report.Unsupported,
					"%s is not implemented yet (planned for release 0.3); ctl help lists the available commands", name)
			},
		})
	}
	return stubs
}
