// Package nodetool implements the ctl commands of Cassandra's nodetool, and Helenus's own commands of the same kind:
// each sends an operation to a node and prints the response.
//
// Where nodetool has the command, its flags, text output, error messages and exit codes are reproduced exactly, typos
// included, because scripts depend on them. The tests compare them with output recorded from Cassandra 5.0.9.
//
// This file lists every top-level command with its help; the other files hold their flags and output.
package nodetool

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// Module returns the nodetool commands.
func Module() cli.Module { return cli.Module{Commands: commands, RewriteArgs: expandShortFlags} }

// singleNode lists the commands that do not accept --all, --dc and --rack. They apply to the whole cluster, or change
// the ring, which must happen one node at a time, or read only local files.
var singleNode = strings.Fields("metadata decommission removenode assassinate move movement replication datacenter " +
	"join-token cert dumpfullquerylog")

// The commands that have a flag with which to lift the rule of their operation.Kind.
var (
	disruptive = strings.Fields("drain stopdaemon disablebinary disablethrift disablegossip")
	heavy      = strings.Fields("compact forcecompact garbagecollect cleanup scrub upgradesstables verify repair " +
		"rebuild rebuild_index verifyview recover")
)

func commands(c *cli.Context) []*cobra.Command {
	all := slices.Concat(
		cli.InTopic(cli.TopicCluster, clusterCommands(c)...),
		cli.InTopic(cli.TopicStatistics, statisticsCommands(c)...),
		cli.InTopic(cli.TopicLifecycle, lifecycleCommands(c)...),
		cli.InTopic(cli.TopicTopology, topologyCommands(c)...),
		cli.InTopic(cli.TopicRepair, repairCommands(c)...),
		cli.InTopic(cli.TopicSSTables, sstableCommands(c)...),
		cli.InTopic(cli.TopicCompaction, compactionCommands(c)...),
		cli.InTopic(cli.TopicBackup, backupCommands(c)...),
		cli.InTopic(cli.TopicHints, hintCommands(c)...),
		cli.InTopic(cli.TopicGossip, gossipCommands(c)...),
		cli.InTopic(cli.TopicCaches, cacheCommands(c)...),
		cli.InTopic(cli.TopicSettings, settingCommands(c)...),
		cli.InTopic(cli.TopicSecurity, securityCommands(c)...),
		cli.InTopic(cli.TopicSecurity, auditCommands(c)...),
		cli.InTopic(cli.TopicStatistics, queryLogCommands(c)...),
	)

	for _, cmd := range all {
		if !slices.Contains(singleNode, cmd.Name()) {
			c.Selection.AddFlags(cmd)
		}
		if slices.Contains(disruptive, cmd.Name()) {
			c.Selection.AddForceFlag(cmd)
		}
		if slices.Contains(heavy, cmd.Name()) {
			c.Selection.AddParallelFlag(cmd)
		}
		if strings.Contains(cmd.Use, "keyspace") {
			cmd.ValidArgsFunction = tableCompleter(c)
		}
		acceptQualifiedTables(cmd)
	}

	return slices.Concat(all, unsupportedCommands())
}

func clusterCommands(c *cli.Context) []*cobra.Command {
	return []*cobra.Command{
		cli.Define("status [keyspace]", "Print the state, load and ownership of every node",
			"ctl status\nctl status shop", statusCmd(c)),
		cli.Define("ring [keyspace]", "Print the token ring", "ctl ring shop", ringCmd(c)),
		cli.Define("info", "Print the node's load, uptime, memory use and cache statistics", "ctl info --tokens",
			infoCmd(c)),
		cli.Define("describecluster", "Print the cluster's name, snitch, partitioner, schema versions and keyspaces",
			"ctl describecluster", call(c, operation.DescribeCluster, noArgs, withContext(c, printCluster))),
		cli.Define("describering <keyspace>", "Print the token ranges of a keyspace and their replicas",
			"ctl describering shop", describeRingCmd(c)),
		cli.Define("getendpoints <keyspace> <table> <key>", "Print the replicas of a partition key",
			"ctl getendpoints shop orders 42", getEndpointsCmd(c)),
		cli.Define("version", "Print the node's version", "ctl version --verbose", versionCmd(c)),
		cli.Define("metadata", "Inspect or recover the Raft log that stores schema and topology", "ctl metadata status",
			metadataCmd(c)),
		cli.Define("jobs", "List the node's running and recent jobs", "ctl jobs\nctl jobs watch", jobsCmd(c)),
	}
}

func statisticsCommands(c *cli.Context) []*cobra.Command {
	return []*cobra.Command{
		cli.Define("tablestats [keyspace[.table]...]", "Print table statistics",
			"ctl tablestats shop.orders -H\nctl tablestats --sort space_used_live --top 5", tableStatsCmd(c)),
		cli.Define("diskusage", "Print how much of each volume is needed data, garbage, snapshots and free space",
			"ctl diskusage\nctl diskusage --all -o json", call(c, operation.DiskUsage, noArgs, printDiskUsage)),
		cli.Define("tablehistograms [keyspace table | keyspace.table]",
			"Print latency, SSTables-per-read and partition size histograms of tables",
			"ctl tablehistograms shop orders", tableHistogramsCmd(c)),
		cli.Define("proxyhistograms", "Print coordinator latency histograms", "ctl proxyhistograms",
			proxyHistogramsCmd(c)),
		cli.Define("profileload [keyspace table] [duration in ms]", "Sample requests to find hot partitions",
			"ctl profileload shop orders 5000", profileLoadCmd(c)),
		cli.Define("tpstats", "Print thread pool and dropped message statistics", "ctl tpstats", tpStatsCmd(c)),
		cli.Define("clientstats", "Print statistics about connected CQL clients", "ctl clientstats --all",
			clientStatsCmd(c)),
		cli.Define("netstats", "Print streaming, read repair and internode message statistics", "ctl netstats",
			netStatsCmd(c)),
		cli.Define("gcstats", "Print garbage collection statistics since the last call", "ctl gcstats", gcStatsCmd(c)),
	}
}

func lifecycleCommands(c *cli.Context) []*cobra.Command {
	return []*cobra.Command{
		cli.Define("drain", "Stop serving requests and flush all tables, in preparation for shutdown", "ctl drain",
			call(c, operation.Drain, noArgs, printNothing)),
		cli.Define("stopdaemon", "Shut down the node", "ctl stopdaemon", stopDaemonCmd(c)),
		cli.Define("enablebinary", "Start accepting CQL clients (native transport)", "ctl enablebinary",
			call(c, operation.SwitchBinary, fixed(report.Switch{On: true}), printNothing)),
		cli.Define("disablebinary", "Stop accepting CQL clients (native transport)", "ctl disablebinary",
			disableBinaryCmd(c)),
		cli.Define("statusbinary", "Print whether the node accepts CQL clients (native transport)", "ctl statusbinary",
			call(c, operation.StatusBinary, noArgs, printService)),
		cli.Define("enablethrift", "Start accepting Thrift clients", "ctl enablethrift",
			call(c, operation.SwitchThrift, fixed(report.Switch{On: true}), printNothing)),
		cli.Define("disablethrift", "Stop accepting Thrift clients", "ctl disablethrift",
			call(c, operation.SwitchThrift, fixed(report.Switch{On: false}), printNothing)),
		cli.Define("statusthrift", "Print whether the node accepts Thrift clients", "ctl statusthrift",
			call(c, operation.StatusThrift, noArgs, printService)),
	}
}

func topologyCommands(c *cli.Context) []*cobra.Command {
	return []*cobra.Command{
		cli.Define("bootstrap", "Preview or wait for the bootstrap of new nodes",
			"ctl bootstrap --dry-run --racks rack1,rack2,rack3\nctl bootstrap --dry-run --replace 10.0.0.7",
			bootstrapCmd(c)),
		cli.Define("decommission", "Remove this node from the cluster, streaming its data to other nodes",
			"ctl decommission --dry-run\nctl -h 10.0.0.7 decommission", decommissionCmd(c)),
		cli.Define("removenode <host id>", "Remove a dead node from the cluster and re-replicate its data",
			"ctl removenode 2f1c6b0e-7a54-4d1b-9c3e-5b8a0d6e4f21", removeNodeCmd(c)),
		cli.Define("assassinate <address>...", "Forcibly remove dead nodes, even if data is lost (last resort)",
			"ctl assassinate 10.0.0.7 10.0.0.8 --dry-run\nctl assassinate 10.0.0.7 --confirm 10.0.0.7",
			assassinateCmd(c)),
		cli.Define("move <new token>", "Move this node to a new token and wait for streaming to finish",
			"ctl move -3074457345618258603\nctl move --from 1000 --to 2000", moveCmd(c)),
		cli.Define("rebuild [<source datacenter>]", "Stream this node's data again from other replicas",
			"ctl rebuild dc1 --keyspace shop", rebuildCmd(c)),
		cli.Define("recover [<keyspace>]", "Bring this node back into service after it has lost data",
			"ctl recover --lose-writes", recoverCmd(c)),
		cli.Define("replication <keyspace> <factors>",
			"Change a keyspace's replication factors and wait for streaming to finish",
			"ctl replication shop dc1:3,dc2:2  # NetworkTopologyStrategy\n"+
				"ctl replication shop 3            # SimpleStrategy", replicationCmd(c)),
		cli.Define("datacenter", "Add or remove a datacenter", "ctl datacenter add dc2", datacenterCmd(c)),
		cli.Define("movement", "Print the progress of the current topology change", "ctl movement", movementCmd(c)),
	}
}

func repairCommands(c *cli.Context) []*cobra.Command {
	return []*cobra.Command{
		cli.Define("repair [keyspace [table...]]", "Repair the node's token ranges, or manage automatic repair",
			"ctl repair shop orders\nctl repair --all -full\nctl repair status", repairCmd(c)),
		cli.Define("repair_admin [keyspace [table...]]", "List and manage repair sessions", "ctl repair_admin --all",
			repairAdminCmd(c)),
		cli.Define("rebuild_index <keyspace> <table> <index>...", "Rebuild secondary indexes of a table",
			"ctl rebuild_index shop orders orders_by_status", rebuildIndexCmd(c)),
		cli.Define("viewbuildstatus <keyspace view | keyspace.view>",
			"Print the build status of a materialized view",
			"ctl viewbuildstatus shop orders_by_customer", viewBuildStatusCmd(c)),
		cli.Define("verifyview <keyspace view | keyspace.view>",
			"Verify a materialized view against its base table",
			"ctl verifyview shop orders_by_customer --fix", verifyViewCmd(c)),
	}
}

func sstableCommands(c *cli.Context) []*cobra.Command {
	return []*cobra.Command{
		cli.Define("flush [keyspace [table...]]", "Flush memtables to SSTables",
			"ctl flush shop orders\nctl flush --all", call(c, operation.Flush, parseTables, printNothing)),
		cli.Define("cleanup [keyspace [table...]]", "Remove data that the node no longer owns", "ctl cleanup shop",
			cleanupCmd(c)),
		cli.Define("verify [keyspace [table...]]",
			"Check SSTables for corruption and for partitions outside the node's token ranges",
			"ctl verify shop orders --extended-verify", verifyCmd(c)),
		cli.Define("scrub [keyspace [table...]]", "Rewrite corrupt SSTables, keeping the data that is still readable",
			"ctl scrub shop orders", scrubCmd(c)),
		cli.Define("upgradesstables [keyspace [table...]]",
			"Rewrite SSTables whose compression differs from the table's current options",
			"ctl upgradesstables shop orders -a", upgradeSSTablesCmd(c)),
		cli.Define("import <keyspace> <table> <directory>...", "Import SSTables from directories on the node's host",
			"ctl import shop orders /backups/shop/orders --copy-data", importCmd(c)),
		cli.Define("refresh <keyspace> <table>", "Load SSTables that were copied into a table's data directory",
			"ctl refresh shop orders", refreshCmd(c)),
		cli.Define("endload <keyspace> <table>", "End a table's abandoned loads, so that it purges tombstones again",
			"ctl endload shop orders", endLoadCmd(c)),
		cli.Define("getsstables <keyspace> <table> <key>", "Print the SSTables that may contain a partition key",
			"ctl getsstables shop orders 42", getSSTablesCmd(c)),
		cli.Define("rangekeysample", "Print the tokens of a sample of the partitions in the node's primary ranges",
			"ctl rangekeysample", call(c, operation.KeySample, noArgs, printKeySample)),
		cli.Define("datapaths [keyspace[.table]...]", "Print the data directories of tables",
			"ctl datapaths shop.orders", dataPathsCmd(c)),
		cli.Define("refreshsizeestimates", "Refresh system.size_estimates (a no-op: estimates are computed when read)",
			"ctl refreshsizeestimates", call(c, operation.RefreshSizes, noArgs, printNothing)),
	}
}

func compactionCommands(c *cli.Context) []*cobra.Command {
	return []*cobra.Command{
		cli.Define("compact [keyspace [table...]]", "Merge all or some SSTables of tables, and wait for that to finish",
			"ctl compact shop orders\nctl compact shop orders --partition 42\n"+
				"ctl compact --user-defined nb-1-big-Data.db nb-7-big-Data.db", compactCmd(c)),
		cli.Define("forcecompact <keyspace> <table> <key>...", "Compact partitions to remove their tombstones",
			"ctl forcecompact shop orders 42 43", forceCompactCmd(c)),
		cli.Define("garbagecollect [keyspace [table...]]", "Remove deleted data from SSTables without merging them",
			"ctl garbagecollect shop orders -g CELL", garbageCollectCmd(c)),
		cli.Define("getcompactionthreshold <keyspace> <table>",
			"Print how many SSTables an automatic compaction of a table merges",
			"ctl getcompactionthreshold shop orders", getCompactionThresholdCmd(c)),
		cli.Define("setcompactionthreshold <keyspace> <table> <minthreshold> <maxthreshold>",
			"Set how many SSTables an automatic compaction of a table merges (not persisted across restarts)",
			"ctl setcompactionthreshold shop orders 2 16", setCompactionThresholdCmd(c)),
		cli.Define("stop [compaction type]", "Stop running compactions", "ctl stop COMPACTION", stopCmd(c)),
		cli.Define("compactionstats", "Print running and pending compactions", "ctl compactionstats -H",
			compactionStatsCmd(c)),
		cli.Define("compactionhistory", "Print completed compactions, newest first", "ctl compactionhistory -H",
			compactionHistoryCmd(c)),
		cli.Define("enableautocompaction [keyspace [table...]]", "Enable automatic compaction",
			"ctl enableautocompaction shop orders", autoCompactionCmd(c, true)),
		cli.Define("disableautocompaction [keyspace [table...]]", "Disable automatic compaction",
			"ctl disableautocompaction shop orders", autoCompactionCmd(c, false)),
		cli.Define("statusautocompaction [keyspace [table...]]", "Print whether automatic compaction is enabled",
			"ctl statusautocompaction shop --all", statusAutoCompactionCmd(c)),
		cli.Define("getcompactionthroughput", "Print the compaction throughput limit", "ctl getcompactionthroughput",
			getCompactionThroughputCmd(c)),
		cli.Define("setcompactionthroughput <value_in_mb>",
			"Set the compaction throughput limit in MiB/s (0 for unlimited)", "ctl setcompactionthroughput 128",
			setNumberCmd(c, "compaction_throughput", func(n int64) string { return fmt.Sprintf("%dMiB/s", n) })),
		cli.Define("getconcurrentcompactors", "Print the maximum number of concurrent compactions",
			"ctl getconcurrentcompactors", getSettingCmd(c, "concurrent_compactors", func(n int64) string {
				return fmt.Sprintf("Current concurrent compactors in the system is: \n%d", n)
			})),
		cli.Define("setconcurrentcompactors <value>", "Set the maximum number of concurrent compactions",
			"ctl setconcurrentcompactors 4", setNumberCmd(c, "concurrent_compactors", decimal)),
	}
}

func backupCommands(c *cli.Context) []*cobra.Command {
	return []*cobra.Command{
		cli.Define("snapshot [keyspace...]", "Take a snapshot of keyspaces or tables",
			"ctl snapshot shop --tag before-upgrade --ttl 7d", snapshotCmd(c)),
		cli.Define("listsnapshots", "List snapshots and their sizes", "ctl listsnapshots", listSnapshotsCmd(c)),
		cli.Define("clearsnapshot [keyspace...]", "Delete snapshots",
			"ctl clearsnapshot --tag before-upgrade\nctl clearsnapshot --all --older-than 30d", clearSnapshotCmd(c)),
		cli.Define("enablebackup", "Enable incremental backups", "ctl enablebackup",
			switchSettingCmd(c, "incremental_backups", "true")),
		cli.Define("disablebackup", "Disable incremental backups", "ctl disablebackup",
			switchSettingCmd(c, "incremental_backups", "false")),
		cli.Define("statusbackup", "Print whether incremental backups are enabled", "ctl statusbackup",
			statusBackupCmd(c)),
	}
}

func hintCommands(c *cli.Context) []*cobra.Command {
	yes, no := true, false
	change := func(r report.HintChange) *cobra.Command {
		return call(c, operation.ChangeHints, fixed(r), printNothing)
	}

	return []*cobra.Command{
		cli.Define("statushandoff", "Print whether hinted handoff is enabled", "ctl statushandoff",
			statusHandoffCmd(c)),
		cli.Define("enablehandoff", "Enable hinted handoff", "ctl enablehandoff",
			change(report.HintChange{Enabled: &yes})),
		cli.Define("disablehandoff", "Disable hinted handoff", "ctl disablehandoff",
			change(report.HintChange{Enabled: &no})),
		cli.Define("pausehandoff", "Pause hint delivery (new hints are still stored)", "ctl pausehandoff",
			change(report.HintChange{Paused: &yes})),
		cli.Define("resumehandoff", "Resume hint delivery", "ctl resumehandoff",
			change(report.HintChange{Paused: &no})),
		cli.Define("enablehintsfordc <datacenter>", "Enable hinted handoff for a datacenter",
			"ctl enablehintsfordc dc2", hintsForDCCmd(c, "enablehintsfordc", true)),
		cli.Define("disablehintsfordc <datacenter>", "Disable hinted handoff for a datacenter",
			"ctl disablehintsfordc dc2", hintsForDCCmd(c, "disablehintsfordc", false)),
		cli.Define("sethintedhandoffthrottlekb <value_in_kb_per_sec>",
			"Set the hint delivery throttle in KiB/s (0 for unlimited)", "ctl sethintedhandoffthrottlekb 2048",
			hintsNumberCmd(c, "throttle_in_kb", func(n int64) report.HintChange {
				return report.HintChange{ThrottleKiBPerSec: &n}
			})),
		cli.Define("getmaxhintwindow", "Print how long hints are stored for a node that is down",
			"ctl getmaxhintwindow", getMaxHintWindowCmd(c)),
		cli.Define("setmaxhintwindow <value_in_ms>",
			"Set how long hints are stored for a node that is down, in milliseconds", "ctl setmaxhintwindow 21600000",
			hintsNumberCmd(c, "max_hint_window",
				func(n int64) report.HintChange { return report.HintChange{WindowMillis: &n} })),
		cli.Define("listpendinghints", "List pending hints by target node", "ctl listpendinghints",
			listPendingHintsCmd(c)),
		cli.Define("truncatehints [address...]", "Delete all pending hints, or those for the given nodes",
			"ctl truncatehints 10.0.0.7", truncateHintsCmd(c)),
		cli.Define("replaybatchlog", "Replay the node's batchlog now", "ctl replaybatchlog",
			call(c, operation.ReplayBatches, noArgs, printNothing)),
		cli.Define("getbatchlogreplaythrottle", "Print the batchlog replay throttle", "ctl getbatchlogreplaythrottle",
			getSettingCmd(c, "batchlog_replay_throttle", func(n int64) string {
				return fmt.Sprintf("Batchlog replay throttle: %d KB/s", n>>10)
			})),
		cli.Define("setbatchlogreplaythrottle <value_in_kb_per_sec>",
			"Set the batchlog replay throttle in KiB/s, divided among all nodes (0 for unlimited)",
			"ctl setbatchlogreplaythrottle 2048",
			setNumberCmd(c, "batchlog_replay_throttle", func(n int64) string { return fmt.Sprintf("%dKiB", n) })),
	}
}

func gossipCommands(c *cli.Context) []*cobra.Command {
	return []*cobra.Command{
		cli.Define("gossipinfo", "Print the gossip state of every node", "ctl gossipinfo", gossipInfoCmd(c)),
		cli.Define("failuredetector", "Print the failure detector's phi value for every other node",
			"ctl failuredetector", failureDetectorCmd(c)),
		cli.Define("enablegossip", "Enable gossip", "ctl enablegossip",
			call(c, operation.EnableGossip, noArgs, printNothing)),
		cli.Define("disablegossip", "Disable gossip, so that other nodes consider this one down", "ctl disablegossip",
			call(c, operation.DisableGossip, noArgs, printNothing)),
		cli.Define("statusgossip", "Print whether gossip is running", "ctl statusgossip",
			call(c, operation.StatusGossip, noArgs, printService)),
		cli.Define("getseeds", "Print the seed nodes, excluding this node", "ctl getseeds",
			call(c, operation.GetSeeds, noArgs, seedsPrinter("Current list of seed node IPs"))),
		cli.Define("reloadseeds", "Reload the seed list from the configuration", "ctl reloadseeds",
			call(c, operation.ReloadSeeds, noArgs, seedsPrinter("Updated seed node IP list"))),
	}
}

func cacheCommands(c *cli.Context) []*cobra.Command {
	invalidate := func(cache string) *cobra.Command {
		return call(c, operation.InvalidateCache, fixed(report.CacheRequest{Name: cache}), printNothing)
	}
	return []*cobra.Command{
		cli.Define("invalidatecache [chunk|key|row|counter|page]", "Invalidate one cache, or all but the page cache",
			"ctl invalidatecache chunk", invalidateCmd(c)),
		cli.Define("invalidatekeycache", "Invalidate the key cache", "ctl invalidatekeycache", invalidate("key")),
		cli.Define("invalidaterowcache", "Invalidate the row cache", "ctl invalidaterowcache", invalidate("row")),
		cli.Define("invalidatecountercache", "Invalidate the counter cache", "ctl invalidatecountercache",
			invalidate("counter")),
	}
}

func settingCommands(c *cli.Context) []*cobra.Command {
	return []*cobra.Command{
		cli.Define("config", "Print or change the node's settings",
			"ctl config get --hot\nctl config set read_request_timeout 7s", configCmd(c)),
		cli.Define("gettimeout <timeout_type>", "Print a request timeout", "ctl gettimeout read", getTimeoutCmd(c)),
		cli.Define("settimeout <timeout_type> <timeout_in_ms>", "Set a request timeout (not persisted across restarts)",
			"ctl settimeout read 10000", setTimeoutCmd(c)),
		cli.Define("getstreamthroughput", "Print the outbound streaming throughput limit",
			"ctl getstreamthroughput --mib", getStreamingCmd(c, "stream_throughput_outbound", "stream")),
		cli.Define("setstreamthroughput <value_in_mb>",
			"Set the outbound streaming throughput limit in megabits/s (0 for unlimited)",
			"ctl setstreamthroughput --mib 100", setStreamingCmd(c, "stream_throughput_outbound")),
		cli.Define("getinterdcstreamthroughput", "Print the inter-datacenter streaming throughput limit",
			"ctl getinterdcstreamthroughput --mib",
			getStreamingCmd(c, "inter_dc_stream_throughput_outbound", "inter-datacenter stream")),
		cli.Define("setinterdcstreamthroughput <value_in_mb>",
			"Set the inter-datacenter streaming throughput limit in megabits/s (0 for unlimited)",
			"ctl setinterdcstreamthroughput 200", setStreamingCmd(c, "inter_dc_stream_throughput_outbound")),
		cli.Define("getcolumnindexsize", "Print the distance between entries in the row index of a large partition",
			"ctl getcolumnindexsize", getSettingCmd(c, "column_index_size", func(n int64) string {
				return fmt.Sprintf("Current value for column_index_size: %d KiB", n>>10)
			})),
		cli.Define("setcolumnindexsize <value_in_kib>",
			"Set the distance in KiB between entries in the row index of a large partition, for new SSTables",
			"ctl setcolumnindexsize 16",
			setNumberCmd(c, "column_index_size", func(n int64) string { return fmt.Sprintf("%dKiB", n) })),
		cli.Define("getdefaultrf", "Print the replication factor of keyspaces that are created without one",
			"ctl getdefaultrf", getSettingCmd(c, "default_keyspace_rf", decimal)),
		cli.Define("setdefaultrf <value>", "Set the replication factor of keyspaces that are created without one",
			"ctl setdefaultrf 3 --all", setNumberCmd(c, "default_keyspace_rf", decimal)),
		cli.Define("getguardrailsconfig [guardrail]", "Print the guardrails",
			"ctl getguardrailsconfig -c thresholds", getGuardrailsCmd(c)),
		cli.Define("setguardrailsconfig <guardrail> <value>...", "Change a guardrail (not persisted across restarts)",
			"ctl setguardrailsconfig tables_threshold 200 150\nctl setguardrailsconfig allow_filtering_enabled false",
			setGuardrailsCmd(c)),
		cli.Define("getlogginglevels", "Print the log level of each component", "ctl getlogginglevels",
			getLoggingLevelsCmd(c)),
		cli.Define("setlogginglevel [component [level]]",
			"Set or reset the log level of a component (not persisted across restarts)",
			"ctl setlogginglevel compaction DEBUG", setLoggingLevelCmd(c)),
		cli.Define("gettraceprobability", "Print the probability that a request is traced", "ctl gettraceprobability",
			getTraceProbabilityCmd(c)),
		cli.Define("settraceprobability <value>",
			"Set the probability, from 0 to 1, that a request is traced (not persisted across restarts)",
			"ctl settraceprobability 0.01", setTraceProbabilityCmd(c)),
		cli.Define("enableoldprotocolversions", "Accept client connections with native protocol versions older than v5",
			"ctl enableoldprotocolversions", switchSettingCmd(c, "native_transport_allow_older_protocols", "true")),
		cli.Define("disableoldprotocolversions",
			"Reject new client connections with native protocol versions older than v5",
			"ctl disableoldprotocolversions", switchSettingCmd(c, "native_transport_allow_older_protocols", "false")),
	}
}

func securityCommands(c *cli.Context) []*cobra.Command {
	return []*cobra.Command{
		cli.Define("join-token", "Create, list and revoke the tokens with which nodes join", "ctl join-token create",
			joinTokenCmd(c)),
		cli.Define("cert", "Export and rotate the CA, and issue client certificates",
			"ctl cert ca\nctl cert issue orders orders.pem", certCmd(c)),
		cli.Define("reloadssl", "Reload TLS certificates for new connections", "ctl reloadssl",
			call(c, operation.ReloadSSL, noArgs, printNothing)),
		cli.Define("listcidrgroups [<cidrGroup>]", "List CIDR groups, or the CIDRs in one group",
			"ctl listcidrgroups office", listCIDRGroupsCmd(c)),
		cli.Define("getcidrgroupsofip <IP address>", "Print the CIDR groups that contain an IP address",
			"ctl getcidrgroupsofip 10.1.2.3", cidrGroupsOfIPCmd(c)),
		cli.Define("updatecidrgroup <cidrGroup> <cidr>...", "Create a CIDR group, or replace its CIDRs",
			"ctl updatecidrgroup office 10.1.0.0/16 10.2.0.0/16", updateCIDRGroupCmd(c)),
		cli.Define("dropcidrgroup <cidrGroup>", "Delete a CIDR group", "ctl dropcidrgroup office", dropCIDRGroupCmd(c)),
	}
}
