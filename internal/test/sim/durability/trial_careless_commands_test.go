package durability

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/ctl/load"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// carelessUse says how the trials cover an operation that changes something. One field is enough, except that a flag
// only covers the operation's use with that flag.
type carelessUse struct {
	// lines are what a carelessOperator may type; see runAnyCommand. Semicolons separate commands.
	lines []string
	// by names the mistake, feature or fault of the trial that runs the operation.
	by string
	// partOf names the operation that runs this one as a step.
	partOf string
	// flag is the text with which docs/operations/guarantees.md names what the operation loses.
	flag string
	// noData is set if the operation neither changes tables, hints or the ring, nor decides who serves them.
	noData bool
}

func typed(lines ...string) carelessUse { return carelessUse{lines: lines} }

// carelessUses has an entry for each operation of the admin API that changes something, by name.
func carelessUses() map[string]carelessUse {
	uses := map[string]carelessUse{
		"drain":            typed("drain; restart"),
		"stopdaemon":       typed("stopdaemon; restart"),
		"decommission":     typed("decommission &"),
		"abort_movement":   typed("decommission &; movement abort", "move --to $token &; movement abort"),
		"move":             typed("move --to $token &"),
		"removenode":       {lines: []string{"removenode $otherID"}, by: disasters, flag: "`ctl removenode`"},
		"assassinate":      {by: disasters, flag: "`ctl assassinate`"},
		"rebuild":          typed("rebuild", "rebuild --keyspace ks --sources $other"),
		"recover":          typed("recover"),
		"accept_loss":      {flag: "`ctl recover --accept-loss`"},
		"bootstrap_resume": typed("bootstrap resume &"),

		"maintenance_begin": typed("maintenance begin --owner patch --timeout 10s; maintenance end --owner patch"),
		"maintenance_end":   {partOf: "maintenance_begin"},

		"recover_metadata": {by: disasters, flag: "`ctl metadata recover --yes`"},

		"replication":       {by: "lower replication"},
		"datacenter_add":    {by: twoDatacenters},
		"datacenter_remove": {by: disasters, flag: "`ctl datacenter remove`"},
		"balance_run":       {by: "automatic balancing"},
		"balance_set_goal":  {by: "automatic balancing"},
		"balance_order":     {partOf: "balance_run"},

		"backup_enable": {by: backedUp},
		"backup_now":    {by: "purge"},
		"backup_prune":  {by: backedUp},
		"restore":       {by: "restore in place"},
		"restore_abort": {partOf: "restore"},
		"restore_key":   {partOf: "restore"},

		"repair": typed("repair", "repair ks $table --full", "repair ks -pr", "repair ks --force --skip-paxos",
			"repair ks --pull --in-hosts $self --in-hosts $other", "repair ks --validate; repair ks"),
		"repair_order":      typed("repair pause; repair resume"),
		"repair_ranges":     {partOf: "repair_order"},
		"cancelrepair":      typed("repair ks &; repair_admin cancel --force --session $repair"),
		"endpendingrepairs": typed("repair_admin cleanup ks"),
		"cancel_job":        typed("rebuild &; jobs cancel $job", "repair &; jobs cancel $job"),

		"disablegossip":  typed("disablegossip; enablegossip"),
		"enablegossip":   typed("enablegossip"),
		"switchbinary":   typed("disablebinary; enablebinary"),
		"switchthrift":   {by: "Thrift"},
		"replaybatchlog": typed("replaybatchlog"),
		"changehints":    typed("pausehandoff; resumehandoff", "disablehandoff; restart"),
		"truncatehints":  {lines: []string{"truncatehints"}, flag: "Hints are lost"},

		"flush": typed("flush", "flush ks $table"),
		"compact": typed(
			"compact",
			"compact ks $table --split-output",
			"compact --user-defined $sstable",
		),
		"purge_keys":             {lines: []string{"forcecompact ks purged 1 2 3"}, flag: "`forcecompact`"},
		"garbagecollect":         typed("garbagecollect ks --granularity CELL"),
		"setcompactionthreshold": typed("setcompactionthreshold ks $table 2 2"),
		"autocompaction":         typed("disableautocompaction"),
		"stop":                   typed("compact &; stop COMPACTION"),
		"verify":                 typed("verify --extended-verify --rsc"),
		"cleanup":                typed("cleanup"),
		"rewrite":                typed("upgradesstables ks --include-all-sstables"),
		"scrub":                  typed("scrub --no-snapshot", "scrub ks --no-validate"),
		"rebuild_index":          typed("rebuild_index ks plain plain_v_idx"),
		"verifyview":             typed("verifyview ks by_value --fix"),
		"snapshot":               typed("snapshot ks"),
		"clearsnapshot":          typed("clearsnapshot --all"),
		"invalidatecache":        typed("invalidatekeycache", "invalidatecountercache"),

		"import":     {by: "loads old snapshots", flag: "`ctl import`"},
		"refresh":    {lines: []string{"refresh ks $table"}, by: "loads old snapshots", flag: "`refresh`"},
		"load":       {by: "loads old snapshots", flag: "`load`"},
		"load_fetch": {partOf: "load"},
		"load_stage": {partOf: "load"},
		"endload":    typed("endload ks $table"),

		"changesetting":  typed("setmaxhintwindow 1; restart", "config set compaction_throughput 1MiB/s"),
		"persistsetting": typed("config set --persist compaction_throughput 1MiB/s"),
		"unsetsetting":   typed("config unset compaction_throughput"),
	}
	for _, name := range strings.Fields(`check_restart check_schema reloadseeds reloadssl profileload pprof
		refreshsizeestimates setlogginglevel settraceprobability updatecidrgroup enableauditlog disableauditlog
		enablefullquerylog disablefullquerylog resetfullquerylog join_token_create join_token_revoke cert_issue
		cert_revoke cert_rotate_ca cert_rotate_gossip_key feed_create feed_pause feed_resume feed_scan feed_drop
		feed_clear feed_update feed_tail backup_disable backup_sync backup_verify backup_drill backup_node_probe
		backup_node_confirm backup_node_archive backup_node_prune backup_node_health restore_plan`) {
		uses[name] = carelessUse{noData: true}
	}
	return uses
}

// TestCarelessOperatorKnowsAllOperations fails for an operation that changes something and has no carelessUse.
func TestCarelessOperatorKnowsAllOperations(t *testing.T) {
	table, errTable := os.ReadFile("../../../adminapi/operation/table.go")
	guarantees, errDocs := os.ReadFile("../../../../docs/operations/guarantees.md")
	if errTable != nil || errDocs != nil {
		t.Fatal(errTable, errDocs)
	}
	known := map[string]bool{"": true}
	for _, m := range mistakes() {
		known[m.name] = true
	}
	for _, f := range features() {
		known[f.name] = true
	}
	for _, f := range faultClasses() {
		known[f.name] = true
	}
	uses, unused := carelessUses(), carelessUses()
	definition := regexp.MustCompile(`= (\w+)\[.*?\]\(\s*(?:\w+,\s+)+"([^"]+)"`)
	for _, d := range definition.FindAllStringSubmatch(string(table), -1) {
		kind, name := d[1], d[2]
		if kind == "query" {
			continue
		}
		delete(unused, name)
		u, ok := uses[name]
		_, hasWhole := uses[u.partOf]
		switch {
		case !ok:
			t.Errorf("the operation %s has no entry in carelessUses", name)
		case !known[u.by]:
			t.Errorf("%s: the trials have no %q", name, u.by)
		case u.partOf != "" && !hasWhole:
			t.Errorf("%s: there is no operation %s", name, u.partOf)
		case !strings.Contains(string(guarantees), u.flag):
			t.Errorf("%s: docs/operations/guarantees.md does not mention %s", name, u.flag)
		}
	}
	for name := range unused {
		t.Errorf("%s is not an operation that changes something", name)
	}
}

// runAnyCommand types one of the lines of carelessUses. Its commands may be refused, but must exist.
func (o *carelessOperator) runAnyCommand() {
	var lines []string
	uses := carelessUses()
	for _, name := range slices.Sorted(maps.Keys(uses)) {
		lines = append(lines, uses[name].lines...)
	}
	line := harness.Pick(o.Rand(), lines...)
	if strings.Contains(line, "decommission") && !o.isAboutCarelessness() { // later incidents need the node
		return
	}
	for command := range strings.SplitSeq(line, "; ") {
		if o.T.Failed() || o.hasLeft(o.node) {
			return
		}
		if command == "restart" {
			o.restartNode()
			continue
		}
		out, err := o.ctl(os.Expand(command, o.argument))
		if err != nil && strings.HasPrefix(command, "maintenance end") {
			o.holdsLease = true
		}
		if strings.Contains(out, "unexpected parameters") || strings.Contains(out, "unknown flag") {
			o.Errorf("ctl %s: %s", command, out)
		}
		o.RunFor(o.upTo(time.Second))
	}
	if line == "truncatehints" {
		o.loseHints()
	}
}

// argument returns the value of a variable in a line of carelessUses.
func (o *carelessOperator) argument(name string) string {
	switch name {
	case "table":
		return harness.Pick(o.Rand(), o.other().State().Schema.Keyspaces["ks"].SortedTables()...).Name
	case "sstable":
		return harness.Pick(o.Rand(), append(o.dataFiles(""), "none")...)
	case "token":
		return fmt.Sprint(o.Rand().Int64())
	case "self":
		return o.node.Options.Address
	case "other":
		return o.other().Options.Address
	case "otherID":
		return o.other().HostID().String()
	case "repair":
		return o.firstID("/repairs")
	case "job":
		return o.firstID("/jobs")
	}
	o.T.Fatalf("unknown variable %s", name)
	return ""
}

// firstID returns the first ID in the node's response to a request.
func (o *carelessOperator) firstID(path string) string {
	id := "none"
	o.Do("operator", func(*sim.Actor) error {
		text, _ := o.node.Operate(o.ctx, path, "") // it may fail
		if match := regexp.MustCompile(`"id": ?"([^"]+)"`).FindStringSubmatch(text); match != nil {
			id = match[1]
		}
		return nil
	})
	return id
}

// loadOldSnapshots puts the snapshots of some tables back, without a TRUNCATE. They have nothing that the tables have
// not had, so they must be refused or change nothing.
func (o *carelessOperator) loadOldSnapshots() {
	o.mayGrow()
	for _, table := range []string{"r", "plain", "counted", "purged"} {
		if o.Rand().IntN(3) > 0 && o.isAgeChecked("/"+table+"-") {
			_ = o.loadSnapshot(o.node, table) // it may be refused
		}
	}
}

// truncateAndRestore follows docs/operations/snapshots.md for a table that has not changed since its snapshot.
func (o *carelessOperator) truncateAndRestore() {
	if !o.isAboutCarelessness() { // backups and changefeeds would show the empty table
		return
	}
	o.tag += "b"
	holders := o.Nodes
	for _, n := range holders {
		o.MustCtl(n, "snapshot -t "+o.tag+" ks")
	}
	o.mayGrow()
	o.Must(o.node, helenus.All, "TRUNCATE ks.purged")
	for _, n := range holders {
		if o.Rand().IntN(3) == 0 {
			o.restoreWhileStopped(n, "purged")
		} else {
			o.retry("the restore", func() error { return o.loadSnapshot(n, "purged") })
		}
		o.everywhere("/compact", `{"keyspace": "ks", "tables": ["purged"]}`)
	}
	o.Ledger.Forget()
}

// restoreWhileStopped restores a node's snapshot of a truncated table offline. The node may clean up or crash before
// ctl refresh has loaded the SSTables.
func (o *carelessOperator) restoreWhileStopped(n *sim.Node, table string) {
	o.drain(n)
	o.StopAndWait(n)
	o.Ledger.Import()
	o.linkSnapshot(n, o.snapshotFiles(n, table))
	o.Restart(n)
	o.RunFor(o.upTo(2 * time.Second))
	if o.Rand().IntN(2) == 0 {
		o.crashes++
		o.Kill(n)
		o.Restart(n)
	}
	o.retry("the restore", func() error {
		_, _ = o.ctlOn(n, "cleanup ks "+table) // the node may not be up yet
		_, err := o.ctlOn(n, "refresh ks "+table)
		return err
	})
}

// snapshotFiles returns the files of the SSTables in a node's snapshot of a table.
func (o *carelessOperator) snapshotFiles(n *sim.Node, table string) []string {
	return slices.DeleteFunc(harness.EveryFile(o.T.(*testing.T), n.Disk(), "/"), func(name string) bool {
		return !strings.Contains(name, "/ks/"+table+"-") || !strings.Contains(name, "/snapshots/"+o.tag+"/nb-")
	})
}

// linkSnapshot links files of the snapshot into their table's directories, with other numbers than the node uses.
func (o *carelessOperator) linkSnapshot(n *sim.Node, files []string) {
	for _, name := range files {
		dir, _, _ := strings.Cut(name, "/snapshots/")
		to := dir + "/" + harness.Renumbered(name, "900")
		if err := errors.Join(n.Disk().Link(name, to), n.Disk().SyncDir(path.Dir(to))); err != nil {
			o.T.Fatal(err)
		}
	}
}

func (o *carelessOperator) mayGrow() {
	if o.Rand().IntN(2) == 0 {
		o.joinNode()
	}
}

// loadSnapshot loads a node's snapshot of a table in one of the three ways.
func (o *carelessOperator) loadSnapshot(n *sim.Node, table string) (err error) {
	var dirs []string
	files := o.snapshotFiles(n, table)
	for _, name := range files {
		dirs = append(dirs, path.Dir(name))
	}
	dirs = slices.Compact(dirs)
	if len(dirs) == 0 {
		return nil
	}
	o.Ledger.Import()
	switch o.Rand().IntN(3) {
	case 0:
		flag := harness.Pick(o.Rand(), []string{"", "--no-tokens", "--copy-data", "--quick"}...)
		_, err = o.ctlOn(n, fmt.Sprint("import ks ", table, " ", strings.Join(dirs, " "), " ", flag))
	case 1:
		o.linkSnapshot(n, files)
		_, err = o.ctlOn(n, "refresh ks "+table)
	default:
		o.Do("loader", func(*sim.Actor) error {
			loader := &load.Loader{
				FS:         n.Disk().Kill(),
				Keyspace:   "ks",
				Table:      table,
				Parallel:   1,
				PieceBytes: 4 << 10,
				Node:       harness.AdminClient(n, "127.0.0.1:7199"),
				Warnings:   io.Discard,
			}
			if err = loader.Prepare(context.Background(), dirs); err == nil {
				err = loader.Run(context.Background())
			}
			return nil
		})
		o.T.Logf("%s: ctl load %v: %v", n.Name(), dirs, err)
	}
	return err
}
