package nodetool

import (
	"strings"

	"github.com/spf13/cobra"

	"helenus/internal/adminapi/report"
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
	"-ns":         "--no-snapshot",
	"-hf":         "--hex-format",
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

// acceptAlways adds a flag of nodetool that asks for what Helenus does in any case. what describes that.
func acceptAlways(cmd *cobra.Command, name, shorthand, what string) {
	cmd.Flags().BoolP(name, shorthand, false, alwaysPrefix+what)
}

const alwaysPrefix = "Always on: "

// reject adds a hidden flag of nodetool that Helenus has no equivalent for. Using it fails with the given reason.
func reject(cmd *cobra.Command, name, shorthand, why string) {
	cmd.Flags().StringP(name, shorthand, "", "Not supported: "+why)
	flag := cmd.Flags().Lookup(name)
	flag.Hidden, flag.NoOptDefVal = true, "true" // with or without a value
	others := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if cmd.Flags().Changed(name) {
			return report.Errorf(report.Unsupported, "%s --%s is not supported: %s", cmd.Name(), name, why)
		}
		if others == nil {
			return nil
		}
		return others(cmd, args)
	}
}

// alternatives explains what to use instead of an unsupported nodetool command, or why it is not needed. A key can list
// several commands, separated by spaces.
var alternatives = map[string]string{
	"autorepairstatus getautorepairconfig setautorepairconfig": "repair is automatic; see ctl repair status and ctl repair schedule",
	"checktokenmetadata reloadlocalschema resetlocalschema":    "all nodes follow a single log of schema and topology changes",
	"getauthcacheconfig setauthcacheconfig invalidatecidrpermissionscache " +
		"invalidatecredentialscache invalidatenetworkpermissionscache " +
		"invalidatepermissionscache invalidaterolescache reloadcidrgroupscache": "changes to roles and permissions take effect immediately",
	"invalidatejmxpermissionscache sjk": "it applies only to the JVM; use ctl top to monitor nodes",
	"join":                              "a node joins the ring when it starts",
	"cidrfilteringstats":                "CIDR checks use no cache and are not counted; see ctl listcidrgroups",
	"getconcurrency setconcurrency": "requests do not run in thread pools; concurrent_reads is set in the " +
		"configuration",
	"getconcurrentviewbuilders setconcurrentviewbuilders": "each node builds one view at a time",
	"getsnapshotthrottle setsnapshotthrottle":             "the hard links of a snapshot are not throttled",
	"relocatesstables": "data directories are not tied to token ranges, so no SSTable is in the wrong one",
	"setcachecapacity": "caches get their memory at startup; set key_cache_size or row_cache_size and " +
		"restart the node",
	"setcachekeystosave": "caches are not saved to disk",
	"sstablerepairedset": "repair does not skip SSTables that are marked as repaired; ctl repair -full " +
		"reads all of them",
	"reloadtriggers": "Helenus has no triggers",
}

// unsupportedCommands returns a hidden stub for each nodetool command that is not implemented. A stub accepts any flags
// and fails with an explanation.
func unsupportedCommands() (stubs []*cobra.Command) {
	for names, why := range alternatives {
		for _, name := range strings.Fields(names) {
			stubs = append(stubs, &cobra.Command{
				Use: name, Hidden: true, DisableFlagParsing: true,
				RunE: func(*cobra.Command, []string) error {
					return report.Errorf(report.Unsupported, "%s is not supported: %s", name, why)
				},
			})
		}
	}
	return stubs
}
