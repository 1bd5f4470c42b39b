package operation

import (
	"time"

	"helenus/internal/adminapi/report"
)

// To add an operation, define it here, bind it in the Handlers of its subsystem, and add a ctl command that calls it.
// Operations are named after nodetool's commands where those exist. The first argument is the Level that a caller
// needs, and the second of a change or job is its Kind. Tag a top-level request field with secret:"true" to keep its
// value out of the audit log. A query that any member answers alike needs the option aboutCluster.

// Deadlines of the operations that need more than the default.
const (
	flushDeadline   = 10 * time.Minute
	profileDeadline = 11 * time.Minute
	repairDeadline  = 35 * time.Minute // scheduled sessions time out after 30
	bucketDeadline  = 5 * time.Minute  // a request to the bucket is repeated if it stalls
	listingDeadline = 12 * time.Hour   // a listing grows with the backup; it fails if it stalls
	loadDeadline    = 12 * time.Hour   // the client may throttle its upload
	abortDeadline   = 12 * time.Hour   // data may have to be streamed back first
	balanceDeadline = 5 * time.Minute  // planning a large ring is slow
	membersDeadline = 2 * time.Minute  // a recovery of the metadata waits for restored members
)

// A node and its cluster.
var (
	Ready  = query[report.Empty, report.Ready](Known, "ready", "/ready", "Check whether the node serves clients.")
	WhoAmI = query[report.Empty, report.Caller](Known, "whoami", "/whoami",
		"Show who the caller is, and the caller's access level.")
	Identity = query[report.Empty, report.Identity](Known, "identity", "/identity",
		"Show which node this is, and the ID, members and CA of its cluster.")
	Status = query[report.KeyspaceRequest, report.Ring](View, "status", "/status",
		"List all nodes with their state, load and ownership.", aboutCluster)
	Ring = query[report.KeyspaceRequest, report.Ring](View, "ring", "/ring", "List all nodes with their tokens.",
		aboutCluster)
	Info = query[report.Empty, report.Info](View, "info", "/info",
		"Show this node's load, uptime, memory and caches.")
	DescribeCluster = query[report.Empty, report.Cluster](View, "describecluster", "/cluster",
		"Show the cluster's name, snitch, partitioner, schema versions and keyspaces.", aboutCluster)
	DescribeRing = query[report.KeyspaceRequest, report.TokenRanges](View, "describering", "/ranges",
		"List the token ranges of a keyspace with their replicas.", aboutCluster)
	GetEndpoints = query[report.KeyRequest, report.Endpoints](View, "getendpoints", "/endpoints",
		"List the replicas of a partition key.", aboutCluster)
	Version = query[report.Empty, report.Version](View, "version", "/version", "Show this node's version.")
	Drain   = change[report.Empty, report.Empty](Operate, Disruptive, "drain", "/drain",
		"Stop serving clients and peers, and flush all memtables.", within(flushDeadline))
	StopDaemon = change[report.StopRequest, report.Empty](Operate, Disruptive, "stopdaemon", "/stop",
		"Shut the node down, optionally after draining it.")
	CheckRestart = step[report.Empty, report.RestartCheck](Operate, "check_restart", "/restart/check",
		"Check that the installed binary and configuration could start this node.", within(time.Minute))
	PreviewRestart = query[report.Empty, report.RestartPreview](View, "restart_plan", "/restart/preview",
		"Show whether this node would start again, and which changes await its restart.", within(time.Minute))
)

// Maintenance leases, which decide whether nodes may stop.
var (
	CheckMaintenance = query[report.MaintenanceRequest, report.MaintenanceVerdict](View, "maintenance_check",
		"/maintenance/check", "Check whether some nodes may stop now, without taking their leases.", aboutCluster)
	BeginMaintenance = change[report.LeaseRequest, report.Empty](Operate, ClusterWide, "maintenance_begin",
		"/maintenance/begin", "Take the maintenance leases of some nodes, if they may stop now.", within(time.Minute))
	EndMaintenance = change[report.LeaseRelease, report.Empty](Operate, ClusterWide, "maintenance_end",
		"/maintenance/end", "End the maintenance leases of some nodes.")
	Leases = query[report.Empty, report.Leases](View, "maintenance_status", "/maintenance",
		"List the maintenance leases.", aboutCluster)
	Condition = query[report.Empty, report.Condition](View, "maintenance_node", "/maintenance/node",
		"Report whether this node serves, which members it cannot use, and for which it has hints.")
)

// Changes of the ring. They continue if the node that received the request goes down.
var (
	Decommission = job[report.LeaveRequest](Operate, ClusterWide, "decommission", "/decommission",
		"Stream this node's data to its new replicas and leave the cluster.", aboutNode)
	RemoveNode = job[report.RemoveRequest](Operate, ClusterWide, "removenode", "/removenode",
		"Remove a dead node and restore the replication of its ranges.")
	Move = job[report.MoveRequest](Operate, ClusterWide, "move", "/move",
		"Change a token of this node and move the data.", aboutNode)
	Rebuild = job[report.RebuildRequest](Operate, Heavy, "rebuild", "/rebuild",
		"Stream this node's data again from other replicas.")
	Recover = job[report.RecoverRequest](Operate, Heavy, "recover", "/recover",
		"Bring this node back into service after it has lost SSTables or commit log records.")
	AcceptLoss = job[report.RecoverRequest](Administer, Heavy, "accept_loss", "/recover/accept",
		"Recover this node, and serve what is left of tables that have lost data, which can resurrect deleted rows.")
	Assassinate = job[report.AssassinateRequest](Administer, ClusterWide, "assassinate", "/assassinate",
		"Remove dead nodes even if data is lost with them.")
	Preview = query[report.PreviewRequest, report.Preview](View, "preview", "/movement/preview",
		"Estimate the data that each node would receive in a change of the ring.", aboutCluster)
	RebuildPlan = query[report.RebuildRequest, report.Preview](View, "rebuild_plan", "/rebuild/preview",
		"Estimate the data that this node would receive in a rebuild.")
	Resume = job[report.ResumeRequest](Operate, ClusterWide, "bootstrap_resume", "/bootstrap/resume",
		"Start aborted joins again and wait for them, or report why they are blocked.", aboutNode)
	ResumePlan = query[report.ResumeRequest, report.Preview](View, "bootstrap_resume_plan",
		"/bootstrap/resume/preview", "Estimate the data and the ranges at risk of a resumed bootstrap.")
	Movement = query[report.Empty, report.DataMovement](View, "movement", "/movement",
		"Show the progress of the current data movement.", aboutCluster)
	AbortMovement = change[report.Empty, report.DataMovement](Operate, ClusterWide, "abort_movement",
		"/movement/abort", "Abort the current data movement.", within(abortDeadline))
)

// Changes of replication, and the dry run for new nodes. Each job starts one movement; a repeated request waits for
// the same one.
var (
	Replicate = job[report.ReplicationRequest](Administer, ClusterWide, "replication", "/replication",
		"Change the replication factors of a keyspace and move its data.")
	ReplicatePlan = query[report.ReplicationRequest, report.Preview](View, "replication_plan", "/replication/preview",
		"Estimate the data that each node would receive in a change of replication.", aboutCluster)
	AddDatacenter = job[report.DatacenterRequest](Administer, ClusterWide, "datacenter_add", "/datacenter/add",
		"Replicate keyspaces to a datacenter and stream their data there.")
	AddDatacenterPlan = query[report.DatacenterRequest, report.Preview](View, "datacenter_add_plan",
		"/datacenter/add/preview", "Estimate the data that the nodes of a new datacenter would receive.",
		aboutCluster)
	RemoveDatacenter = job[report.DatacenterRequest](Administer, ClusterWide, "datacenter_remove",
		"/datacenter/remove", "Remove a datacenter from all keyspaces and its nodes from the cluster.")
	RemoveDatacenterPlan = query[report.DatacenterRequest, report.Preview](View, "datacenter_remove_plan",
		"/datacenter/remove/preview", "Estimate the data that each node would receive when a datacenter is removed.",
		aboutCluster)
	JoinPlan = query[report.JoinRequest, report.Preview](View, "bootstrap_plan", "/bootstrap/preview",
		"Estimate the data that new nodes would receive.", aboutCluster)
)

// Ring balancing. It continues if the node that received the request goes down.
var (
	BalanceRun = change[report.BalanceRequest, report.Balancing](Operate, ClusterWide, "balance_run",
		"/balance/run", "Start moving tokens until the ring is balanced.", within(balanceDeadline))
	BalanceStatus = query[report.Empty, report.Balancing](View, "balance_status", "/balance",
		"Show the progress of ring balancing.", aboutCluster)
	BalanceOrder = change[report.BalanceOrder, report.Balancing](Operate, ClusterWide, "balance_order",
		"/balance/order", "Pause, resume or abort ring balancing.")
	BalanceGoal = query[report.Empty, report.BalanceGoalStatus](View, "balance_goal", "/balance/goal",
		"Show the goal of ring balancing, and the state of automatic balancing.", aboutCluster)
	SetBalanceGoal = change[report.BalanceGoalChange, report.BalanceGoalStatus](Operate, ClusterWide,
		"balance_set_goal", "/balance/goal",
		"Change the goal of ring balancing, or turn automatic balancing on or off.")
	BalanceLoad = query[report.RingLoadRequest, report.RingLoad](View, "balance_load", "/balance/load",
		"Measure where on the ring the cluster's bytes and requests are.", aboutCluster)
	BalanceNodes = query[report.Empty, report.NodeLoads](View, "balance_nodes", "/balance/nodes",
		"Compare each node's actual load with the expected one, by the measure of the stored goal.", aboutCluster)
	BalanceRelief = query[report.Empty, report.Relief](View, "balance_relief", "/balance/relief",
		"Estimate how many bytes balancing would take from each node, with and without new nodes.", aboutCluster)
	BalanceNodeLoad = query[report.NodeLoadRequest, report.RingLoad](View, "balance_node_load", "/balance/load/node",
		"Measure where on the ring this node's bytes and requests are.")
)

// Changefeeds. They export unmasked rows, and even their errors can name a key.
var (
	FeedCreate = change[report.FeedSettings, report.FeedSettings](Administer, ClusterWide, "feed_create",
		"/feeds/create", "Start publishing the changes of some tables.")
	FeedStatus = query[report.FeedName, report.Feeds](Administer, "feed_status", "/feeds",
		"Show the settings, lag and errors of one changefeed, or of all.", aboutCluster)
	FeedPause = change[report.FeedName, report.Empty](Administer, ClusterWide, "feed_pause", "/feeds/pause",
		"Stop publishing a changefeed, and retain its changes.")
	FeedResume = change[report.FeedResume, report.Empty](Administer, ClusterWide, "feed_resume",
		"/feeds/resume", "Continue a changefeed, optionally with other limits.")
	FeedUpdate = change[report.FeedUpdate, report.FeedSettings](Administer, ClusterWide, "feed_update",
		"/feeds/update", "Change the tables, the sink or other settings of a changefeed.")
	FeedScan = change[report.FeedScan, report.Empty](Administer, ClusterWide, "feed_scan", "/feeds/scan",
		"Publish all rows of a changefeed again, or those of some tables.")
	FeedClear = change[report.FeedName, report.Empty](Administer, ClusterWide, "feed_clear", "/feeds/clear",
		"Clear a changefeed's failure about changes that its consumer could not apply.")
	FeedDrop = change[report.FeedName, report.Empty](Administer, ClusterWide, "feed_drop", "/feeds/drop",
		"Delete a changefeed.")
	FeedTail = change[report.FeedTail, report.FeedName](Administer, ClusterWide, "feed_tail", "/feeds/tail",
		"Create a temporary changefeed, which lasts while feed_events is called on this node.")
	FeedEvents = query[report.FeedName, report.FeedEvents](Administer, "feed_events", "/feeds/events",
		"Wait for the next events of a temporary changefeed.", aboutCluster)
)

// Backup. Any node serves the first group, and calls the second on the members.
var (
	BackupEnable = change[report.BackupChange, report.BackupSettings](Administer, ClusterWide, "backup_enable",
		"/backup/enable", "Start backing up the cluster, or change the backup's settings.", within(listingDeadline))
	BackupDisable = change[report.Empty, report.BackupSettings](Administer, ClusterWide, "backup_disable",
		"/backup/disable", "Stop backing up the cluster, and keep the existing backup.")
	BackupStatus = query[report.Empty, report.BackupStatus](View, "backup_status", "/backup",
		"Show the newest restorable time and the uploads of each node.", within(listingDeadline), aboutCluster)
	BackupList = query[report.BackupListRequest, report.BackupList](View, "backup_list", "/backup/list",
		"List the restore windows, dropped tables and sizes of a backup.", within(listingDeadline), aboutCluster)
	BackupSync = change[report.Empty, report.Empty](Administer, ClusterWide, "backup_sync", "/backup/sync",
		"Archive the commit logs of all live nodes up to now.", within(bucketDeadline))
	BackupNow = job[report.BackupJobRequest](Operate, ClusterWide, "backup_now", "/backup/now",
		"Make a base backup on all nodes, and wait until it can be restored.")
	BackupVerify = job[report.BackupVerifyRequest](Operate, ClusterWide, "backup_verify", "/backup/verify",
		"Check that every object of a backup exists and is intact.")
	BackupPrune = job[report.BackupPruneRequest](Operate, ClusterWide, "backup_prune", "/backup/prune",
		"Delete what is older than the backup's retention.")

	BackupNode = query[report.Empty, report.BackupNode](View, "backup_node", "/backup/node",
		"Show the uploads of this node.")
	BackupProbe = step[report.BackupProbe, report.Empty](Administer, "backup_node_probe", "/backup/node/probe",
		"Check that this node can upload to a URL (used by backup_enable).", within(bucketDeadline))
	BackupConfirm = step[report.BackupConfirm, report.BackupConfirmed](
		Administer,
		"backup_node_confirm",
		"/backup/node/confirm",
		"Check or claim this node's part of the backup (used by starting nodes).",
		within(bucketDeadline),
	)
	BackupArchive = step[report.Empty, report.Empty](Administer, "backup_node_archive", "/backup/node/archive",
		"Archive this node's commit log up to now (used by backup_sync).", within(bucketDeadline))
	BackupPruneNode = step[report.BackupHorizon, report.BackupPruned](Administer, "backup_node_prune",
		"/backup/node/prune", "Prune this node's objects (used by backup_prune).", within(repairDeadline))
	BackupAnnounce = step[report.BackupHealth, report.Empty](Administer, "backup_node_health", "/backup/node/health",
		"Tell this node the newest restorable time (used by the leader).")
)

// Restores and restore drills.
var (
	RestorePlan = step[report.RestoreRequest, report.RestorePlan](Administer, "restore_plan", "/restore/plan",
		"Check a restore and describe what it would do, without starting it.", within(listingDeadline), aboutCluster)
	Restore = change[report.RestoreRequest, report.Restore](Administer, ClusterWide, "restore",
		"/restore/start", "Start restoring tables from a backup.", within(listingDeadline))
	RestoreStatus = query[report.RestoreJob, report.Restore](View, "restore_status", "/restore",
		"Show the progress or result of the latest restore or drill.", aboutCluster)
	RestoreAbort = change[report.RestoreJob, report.Restore](Operate, ClusterWide, "restore_abort",
		"/restore/abort", "Abort the running restore or drill.")
	RestoreKey = change[report.RestoreKey, report.Empty](Administer, ClusterWide, "restore_key", "/restore/key",
		"Give the running restore or drill its private key again.")
	Drill = change[report.DrillRequest, report.Restore](Operate, ClusterWide, "backup_drill", "/backup/drill",
		"Start restoring a sample of the backup into scratch space, to check it.", within(listingDeadline))
)

// Automatic repair. The leader calls RepairRanges and RepairReadiness on other nodes.
var (
	RepairStatus = query[report.TablesRequest, report.RepairStatus](View, "repair_status", "/repair/status",
		"Show the running repairs and the age of each table's last repair.", aboutCluster)
	RepairProve = query[report.RepairQuery, report.RepairProofs](View, "repair_prove", "/repair/proofs",
		"List the time of the last successful repair of each range.", aboutCluster)
	RepairSchedule = query[report.Empty, report.RepairSchedule](View, "repair_schedule", "/repair/schedule",
		"Show the automatic repair schedule.", aboutCluster)
	RepairOrder = change[report.RepairScheduleChange, report.RepairSchedule](Operate, ClusterWide,
		"repair_order", "/repair/schedule", "Change, pause or resume the automatic repair schedule.")
	RepairRanges = step[report.RepairTask, report.RepairOutcome](Operate, "repair_ranges", "/repair/ranges",
		"Repair some ranges and wait for the result (used by the scheduler).", within(repairDeadline))
	RepairReadiness = query[report.Empty, report.RepairReadiness](View, "repair_readiness", "/repair/readiness",
		"Report whether this node is too busy for repair (used by the scheduler).")
)

// Gossip, the cluster's metadata, and the native transport.
var (
	GossipInfo = query[report.Empty, report.GossipInfo](View, "gossipinfo", "/gossip",
		"Show the gossip state of each node.")
	FailureDetector = query[report.Empty, report.FailureDetector](View, "failuredetector", "/gossip/failuredetector",
		"Show the failure detector's phi for each peer.")
	DisableGossip = change[report.Empty, report.Empty](Operate, Disruptive, "disablegossip", "/gossip/disable",
		"Disable gossip, so that other nodes mark this one down.")
	EnableGossip = change[report.Empty, report.Empty](Operate, PerNode, "enablegossip", "/gossip/enable",
		"Enable gossip.")
	StatusGossip = query[report.Empty, report.Service](View, "statusgossip", "/gossip/status",
		"Check whether gossip is running.")
	GetSeeds = query[report.Empty, report.Seeds](View, "getseeds", "/gossip/seeds",
		"List the seeds, except this node.")
	ReloadSeeds = change[report.Empty, report.Seeds](Operate, PerNode, "reloadseeds", "/gossip/seeds/reload",
		"Reload the seed list from the configuration file.")
	ReloadSSL = change[report.Empty, report.Empty](Operate, PerNode, "reloadssl", "/certificates/reload",
		"Reload the TLS certificates for new connections.")
	Metadata = query[report.Empty, report.Metadata](View, "metadata", "/metadata",
		"Show the epoch, leader and voters of the cluster metadata.")
	RecoverMetadata = change[report.RecoverMetadataRequest, report.Metadata](Administer, ClusterWide,
		"recover_metadata", "/metadata/recover",
		"Make this node the only voter after the quorum is permanently lost, or all nodes were restored.", aboutNode,
		within(membersDeadline))
	StatusBinary = query[report.Empty, report.Service](View, "statusbinary", "/native/status",
		"Check whether the native transport is running.")
	SwitchBinary = change[report.Switch, report.Service](Operate, Disruptive, "switchbinary", "/native/switch",
		"Enable or disable the native transport.", onlyIf(switchesOff))
	StatusThrift = query[report.Empty, report.Service](View, "statusthrift", "/thrift/status",
		"Check whether the Thrift server is running.")
	SwitchThrift = change[report.Switch, report.Service](Operate, Disruptive, "switchthrift", "/thrift/switch",
		"Enable or disable the Thrift server.", onlyIf(switchesOff))
	ClientStats = query[report.Empty, report.Clients](View, "clientstats", "/clients", "List the client connections.")
)

func switchesOff(r report.Switch) bool { return !r.On }

// Batches.
var ReplayBatches = change[report.Empty, report.Empty](Operate, PerNode, "replaybatchlog", "/batches/replay",
	"Replay this node's batch log now.", within(10*time.Minute))

// Hints.
var (
	HintSettings = query[report.Empty, report.HintSettings](View, "hintsettings", "/hints/settings",
		"Show the hinted handoff settings.")
	ChangeHints = change[report.HintChange, report.HintSettings](Operate, PerNode, "changehints",
		"/hints/settings", "Change hinted handoff settings (not persisted across restarts).")
	ListPendingHints = query[report.Empty, report.HintList](View, "listpendinghints", "/hints",
		"List the pending hints by target node.")
	TruncateHints = change[report.HintsRequest, report.Empty](Operate, PerNode, "truncatehints",
		"/hints/truncate", "Delete pending hints.")
)

// Materialized views.
var (
	ViewBuildStatus = query[report.ViewRequest, report.ViewBuild](View, "viewbuildstatus", "/views",
		"Show whether a materialized view has been built on each node.", aboutCluster)
	VerifyView = job[report.VerifyViewRequest](Administer, Heavy, "verifyview", "/views/verify",
		"Verify a materialized view against its base table, and optionally fix it.")
)

// Tables, SSTables, snapshots and compactions.
var (
	Flush = change[report.TablesRequest, report.Empty](Operate, PerNode, "flush", "/flush",
		"Flush the memtables of tables.", within(flushDeadline))
	Compact = job[report.CompactRequest](Operate, Heavy, "compact", "/compact",
		"Merge all or some SSTables of tables.")
	PurgeKeys = job[report.CompactRequest](Administer, PerNode, "purge_keys", "/compact/purge",
		"Compact partitions and purge even their recent tombstones, which can resurrect deleted rows.")
	GarbageCollect = job[report.GarbageRequest](Operate, Heavy, "garbagecollect", "/garbagecollect",
		"Rewrite each SSTable without the data that other SSTables delete.")
	CompactionThresholds = query[report.TablesRequest, report.CompactionThresholds](View, "getcompactionthreshold",
		"/compactions/thresholds", "Show the compaction thresholds of a table.")
	SetCompactionThresholds = change[report.CompactionThresholds, report.Empty](Operate, PerNode,
		"setcompactionthreshold", "/compactions/thresholds/set",
		"Change the compaction thresholds of a table until the node restarts.")
	// A token reveals its key if the key is short, or if the partitioner preserves order.
	KeySample = query[report.Empty, report.KeySample](Administer, "rangekeysample", "/keysample",
		"List the tokens of a sample of this node's partitions.")
	Verify  = job[report.VerifyRequest](Operate, Heavy, "verify", "/verify", "Verify the SSTables of tables.")
	Cleanup = job[report.CleanupRequest](Operate, Heavy, "cleanup", "/cleanup",
		"Remove the partitions that this node no longer replicates.")
	Import = job[report.ImportRequest](Administer, PerNode, "import", "/import",
		"Import SSTables from directories on the node's machine.")
	Refresh = change[report.RefreshRequest, report.Empty](Administer, PerNode, "refresh", "/refresh",
		"Load the SSTables that were placed in a table's directory.", within(flushDeadline))
	LoadPlan = query[report.LoadPlanRequest, report.LoadPlan](Administer, "load_plan", "/load/plan",
		"Check that SSTables can be loaded into a table.", aboutCluster)
	Load = upload[report.LoadRequest, report.Empty](Administer, "load", "/load",
		"Send an excerpt of an SSTable to its replicas, and wait until all have it.", within(loadDeadline),
		aboutCluster)
	LoadFetch = step[report.LoadFetchRequest, report.Empty](Administer, "load_fetch", "/load/fetch",
		"Fetch this replica's share of an excerpt (used by the node that received it).", within(time.Hour))
	LoadEnd = change[report.LoadEndRequest, report.Empty](Administer, ClusterWide, "endload", "/load/end",
		"End a load, so that its table can purge tombstones again.")
	LoadStage = change[report.LoadStageRequest, report.Empty](Administer, ClusterWide, "load_stage",
		"/load/stage", "Create, empty or publish hidden copies of tables (used by ctl migrate).", within(flushDeadline))
	CheckSchema = step[report.SchemaCheckRequest, report.SchemaCheck](Administer, "check_schema", "/schema/check",
		"Check whether DDL statements would succeed, without running them.", within(flushDeadline), aboutCluster)
	RebuildIndex = job[report.IndexesRequest](Operate, Heavy, "rebuild_index", "/indexes/rebuild",
		"Rebuild secondary indexes of a table.")
	Rewrite = job[report.RewriteRequest](Operate, Heavy, "rewrite", "/rewrite",
		"Rewrite SSTables with their table's current options.")
	Scrub = job[report.ScrubRequest](Operate, Heavy, "scrub", "/scrub",
		"Rewrite corrupt SSTables, keeping the readable data.")
	TableStats = query[report.TablesRequest, report.TableList](View, "tablestats", "/tables",
		"Show the counters, sizes and latencies of tables.")
	TableTroubles = query[report.Empty, report.TableTroubles](View, "table troubles", "/tables/troubles",
		"List the tables that suffer from tombstones, expired SSTables or large partitions.")
	LargePartitions = query[report.TablesRequest, report.LargePartitions](Administer, "large partitions",
		"/tables/partitions", "List the largest partitions of tables, with their keys.", within(flushDeadline))
	GetSSTables = query[report.KeyRequest, report.SSTables](Administer, "getsstables", "/sstables",
		"List the SSTables that may contain a partition.")
	Snapshot = change[report.SnapshotRequest, report.SnapshotTaken](Operate, PerNode, "snapshot", "/snapshots",
		"Take a snapshot of tables.", within(flushDeadline))
	ListSnapshots = query[report.Empty, report.SnapshotList](View, "listsnapshots", "/snapshots",
		"List the snapshots with their sizes.")
	ClearSnapshot = change[report.ClearSnapshotsRequest, report.Empty](Operate, PerNode, "clearsnapshot",
		"/snapshots/clear", "Delete snapshots.", within(flushDeadline))
	AutoCompaction = change[report.AutoCompaction, report.Empty](Operate, PerNode, "autocompaction",
		"/compactions/auto", "Enable or disable automatic compaction of tables.")
	StopCompactions = change[report.StopCompactionsRequest, report.Empty](Operate, PerNode, "stop",
		"/compactions/stop", "Cancel running compactions.")
	CompactionStats = query[report.Empty, report.CompactionStats](View, "compactionstats", "/compactions",
		"Show running, pending and completed compactions.")
	Repair = job[report.RepairRequest](Operate, Heavy, "repair", "/repair",
		"Repair this node's ranges against their other replicas.")
	ListRepairs = query[report.RepairQuery, report.RepairSessions](View, "listrepairs", "/repairs",
		"List the repairs running anywhere in the cluster.", aboutCluster)
	PendingRepairs = query[report.RepairQuery, report.RepairsPending](View, "pendingrepairs", "/repairs/pending",
		"List SSTables that Cassandra marked as pending in an incremental repair.")
	EndPendingRepairs = change[report.RepairQuery, report.RepairsPending](Operate, PerNode, "endpendingrepairs",
		"/repairs/pending/end", "Clear the pending-repair marks of SSTables.")
	CancelRepair = change[report.RepairCancel, report.Empty](Operate, ClusterWide, "cancelrepair",
		"/repairs/{id}/cancel", "Cancel a repair on all participants.")
	CompactionHistory = query[report.Empty, report.CompactionHistory](View, "compactionhistory", "/compactions/history",
		"List finished compactions, newest first.")
	ProfileLoad = change[report.ProfileRequest, report.Profile](Administer, PerNode, "profileload", "/profile",
		"Sample the busiest partitions for a period.", within(profileDeadline))
)

// Statistics and jobs.
var (
	ProxyHistograms = query[report.Empty, report.Latencies](View, "proxyhistograms", "/latencies",
		"Show the coordinator latencies.")
	TPStats = query[report.Empty, report.Pools](View, "tpstats", "/pools",
		"Show thread pool statistics and dropped messages.")
	NetStats = query[report.Empty, report.Network](View, "netstats", "/network",
		"Show streams, read repairs and internode messages.")
	GCStats = query[report.Empty, report.Collections](View, "gcstats", "/collections",
		"Show garbage collection statistics since the last call.")
	InvalidateCache = change[report.CacheRequest, report.Empty](Operate, PerNode, "invalidatecache",
		"/caches/invalidate", "Invalidate a cache.")
	RefreshSizes = change[report.Empty, report.Empty](Operate, PerNode, "refreshsizeestimates",
		"/estimates/refresh", "Do nothing: size estimates are computed on each read.")
	History = query[report.HistoryRequest, report.History](View, "history", "/history",
		"Show recent request rates and latencies of the node or a table.")
	Statements = query[report.StatementsRequest, report.Statements](View, "statements", "/statements",
		"List what each statement has cost in the whole cluster.", aboutCluster)
	NodeStatements = query[report.StatementsRequest, report.Statements](View, "node_statements", "/statements/node",
		"List what each statement has cost on this node as a coordinator.")
	Logs   = query[report.LogsRequest, report.Logs](View, "logs", "/logs", "List the node's recent log records.")
	Events = query[report.EventsRequest, report.Events](View, "events", "/events",
		"List the recent cluster events that the node has seen.")
	Metrics   = query[report.Empty, report.Metrics](View, "metrics", "/metrics", "Show all metrics of the node.")
	Jobs      = query[report.Empty, report.Jobs](View, "jobs", "/jobs", "List running and recent jobs, newest first.")
	Job       = query[report.JobRequest, report.Job](View, "job", "/jobs/{id}", "Show one job.")
	CancelJob = change[report.JobRequest, report.Job](Operate, PerNode, "cancel_job", "/jobs/{id}/cancel",
		"Cancel a job.")
)

// PprofSecondsMax is the longest time for which Pprof samples.
const PprofSecondsMax = 300

// PprofKinds lists the kinds of profiles.
func PprofKinds() []string { return []string{"cpu", "heap", "mutex", "block", "goroutine"} }

// Diagnosis.
var (
	Doctor = query[report.Empty, report.Diagnosis](View, "doctor", "/doctor",
		"Check the cluster and all its hosts, and list the problems found.", aboutCluster)
	PeerLatencies = query[report.Empty, report.PeerLatencies](View, "peer_latencies", "/peers/latencies",
		"Report the latency and the timeouts of this node's requests to each other node.")
	Host = query[report.Empty, report.Host](View, "host", "/host",
		"Show the limits, volumes, ports and certificates of this node.")
	DiskUsage = query[report.Empty, report.Volumes](View, "diskusage", "/volumes",
		"Divide each volume of this node into needed data, garbage, snapshots and other parts.", within(flushDeadline))
	Usage = query[report.KeyspaceRequest, report.Usage](View, "usage", "/usage",
		"Show the CPU time, disk writes and traffic of this node since it started.")
	Pprof = change[report.PprofRequest, report.Pprof](Operate, PerNode, "pprof", "/pprof",
		"Profile the node's process for go tool pprof.", within(PprofSecondsMax*time.Second+deadlineDefault))
)

// Settings.
var (
	Settings = query[report.Empty, report.Settings](View, "settings", "/settings",
		"Show the effective configuration.")
	ChangeSetting = change[report.SettingChange, report.Settings](Administer, PerNode, "changesetting",
		"/settings", "Change a setting (not persisted across restarts).")
	PersistSetting = change[report.SettingChange, report.Settings](Administer, ClusterWide, "persistsetting",
		"/settings/persist", "Change a setting on all nodes, and keep it across restarts.")
	UnsetSetting = change[report.SettingRemoval, report.Settings](Administer, ClusterWide, "unsetsetting",
		"/settings/unset", "Remove a change of a setting.",
		onlyIf(func(r report.SettingRemoval) bool { return r.Persisted }))
	GetLoggingLevels = query[report.Empty, report.LogLevels](View, "getlogginglevels", "/logging",
		"Show the log levels.")
	SetLoggingLevel = change[report.LogLevel, report.LogLevels](Operate, PerNode, "setlogginglevel", "/logging",
		"Set a log level (not persisted across restarts).")
	GetTraceProbability = query[report.Empty, report.TraceProbability](View, "gettraceprobability",
		"/traces/probability",
		"Show the probability of tracing a request.")
	SetTraceProbability = change[report.TraceProbability, report.TraceProbability](Administer, PerNode,
		"settraceprobability", "/traces/probability",
		"Set the probability of tracing a request (not persisted across restarts).")
)

// Network restrictions of roles.
var (
	CIDRGroups = query[report.CIDRRequest, report.CIDRGroups](Administer, "listcidrgroups", "/access/groups",
		"List the CIDR groups.", aboutCluster)
	SetCIDRGroup = change[report.CIDRGroup, report.Empty](Administer, ClusterWide, "updatecidrgroup",
		"/access/groups", "Create or update a CIDR group, or delete it if no CIDRs are given.")
	AuditLog = query[report.Empty, report.AuditLog](Administer, "getauditlog", "/audit",
		"Get the settings of the audit log.")
	EnableAuditLog = change[report.AuditLogRequest, report.AuditLog](Administer, PerNode, "enableauditlog",
		"/audit/enable", "Enable the audit log of statements until the node restarts.")
	DisableAuditLog = change[report.Empty, report.AuditLog](Administer, PerNode, "disableauditlog",
		"/audit/disable",
		"Disable the audit log of statements until the node restarts. Security events are still logged.")
	QueryLog = query[report.Empty, report.QueryLog](Administer, "getfullquerylog", "/querylog",
		"Get the settings of the full query log.")
	EnableQueryLog = change[report.AuditLogRequest, report.QueryLog](Administer, PerNode, "enablefullquerylog",
		"/querylog/enable", "Enable the full query log until the node restarts.")
	DisableQueryLog = change[report.Empty, report.QueryLog](Administer, PerNode, "disablefullquerylog",
		"/querylog/disable", "Disable the full query log and keep its files.")
	ResetQueryLog = change[report.Empty, report.QueryLog](Administer, PerNode, "resetfullquerylog",
		"/querylog/reset", "Disable the full query log and delete its files.")
)

// Managed certificates and join tokens.
var (
	CreateJoinToken = change[report.JoinTokenRequest, report.JoinToken](Administer, ClusterWide,
		"join_token_create", "/join-tokens", "Create a token that lets new nodes join the cluster.")
	JoinTokens = query[report.Empty, report.JoinTokens](Administer, "join_token_list", "/join-tokens",
		"List the join tokens that can still be used.", aboutCluster)
	RevokeJoinToken = change[report.RevokeRequest, report.Empty](Administer, ClusterWide, "join_token_revoke",
		"/join-tokens/revoke", "Revoke a join token.")
	Certificates = query[report.Empty, report.Certificates](View, "cert_list", "/certificates",
		"List the CA, the nodes' keys and the client certificates.", aboutCluster)
	IssueCertificate = change[report.IssueRequest, report.IssuedCertificate](Administer, ClusterWide,
		"cert_issue", "/certificates", "Issue a client certificate for a role.")
	RevokeCertificate = change[report.RevokeRequest, report.Revoked](Administer, ClusterWide, "cert_revoke",
		"/certificates/revoke", "Revoke a client certificate, or the key of a node that has not started yet.")
	RotateCA = change[report.RotateCARequest, report.Empty](Administer, ClusterWide, "cert_rotate_ca",
		"/certificates/rotate-ca", "Start or finish replacing the cluster's CA.")
	RotateGossipKey = change[report.Empty, report.Empty](Administer, ClusterWide, "cert_rotate_gossip_key",
		"/certificates/rotate-gossip-key", "Replace the key that encrypts gossip.")
)
