package durability

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"helenus"
	"helenus/agent/config"
	"helenus/internal/test/history"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// This file has the mistakes of a carelessOperator that concern a node's files and settings.

// dataFiles returns the Data.db files of the workload's tables and of system.paxos, in a subdirectory of each table.
func (o *carelessOperator) dataFiles(subdirectory string) []string {
	wanted := regexp.MustCompile(`^/\w+/(ks/\w+|system/paxos)-\w+` + subdirectory + `/[\w-]+-Data\.db$`)
	var files []string
	for _, dir := range o.node.Config().DataDirectories {
		files = append(files, harness.EveryFile(o.T.(*testing.T), o.node.Disk(), dir)...)
	}
	return slices.DeleteFunc(files, func(name string) bool { return !wanted.MatchString(name) })
}

// anySSTable returns all files of one of the SSTables with the given Data.db files, that one first.
func (o *carelessOperator) anySSTable(dataFiles []string) []string {
	return o.components(dataFiles[o.Rand().IntN(len(dataFiles))])
}

func (o *carelessOperator) components(dataFile string) []string {
	others := slices.DeleteFunc(harness.EveryFile(o.T.(*testing.T), o.node.Disk(), path.Dir(dataFile)),
		func(name string) bool {
			return name == dataFile || !strings.HasPrefix(name, strings.TrimSuffix(dataFile, "Data.db"))
		})
	return append([]string{dataFile}, others...)
}

// deleteSSTables deletes an SSTable, and perhaps one of each other table of the workload.
func (o *carelessOperator) deleteSSTables() {
	all := o.dataFiles("")
	o.Rand().Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if o.Rand().IntN(3) > 0 { // the newest ones have the tombstones, and the latest counter shards
		slices.SortStableFunc(all, func(a, b string) int { return harness.SSTableNumber(b) - harness.SSTableNumber(a) })
	}
	several, done := o.Rand().IntN(3) > 0, map[string]bool{}
	for i, name := range all {
		table := path.Base(path.Dir(name))
		if i > 0 && (!several || done[table] || strings.HasPrefix(table, "paxos-")) {
			continue
		}
		done[table] = true
		files := o.components(name)
		if o.Rand().IntN(3) == 0 {
			files = files[:1]
		}
		o.T.Logf("%d files of %s", len(files), name)
		o.RemoveFiles(o.node, files...)
	}
}

func (o *carelessOperator) flipBit() {
	files := o.anySSTable(o.dataFiles(""))
	name := files[0]
	if o.Rand().IntN(3) == 0 {
		name = files[o.Rand().IntN(len(files))]
	}
	o.T.Logf("%s", name)
	harness.Corrupt(o.T.(*testing.T), o.node.Disk(), name, "flipped", o.Rand())
}

func (o *carelessOperator) copyOldSSTable() {
	snapshot := "/snapshots/" + o.tag
	files := o.anySSTable(o.dataFiles(snapshot))
	o.T.Logf("%s", files[0])
	for _, name := range files {
		o.copyFile(o.node.Disk(), name, strings.Replace(name, snapshot, "", 1))
	}
}

func (o *carelessOperator) copyFile(disk *vfstest.Mem, from, to string) {
	data, err := vfs.ReadFile(disk, from, 1<<30)
	if err = errors.Join(err, o.node.Disk().MkdirAll(path.Dir(to))); err != nil {
		o.T.Fatal(err)
	}
	o.PutFiles(o.node, map[string][]byte{to: data})
}

func (o *carelessOperator) restoreSnapshot() {
	tables := []string{"paxos"}
	for _, t := range o.other().State().Schema.Keyspaces["ks"].SortedTables() {
		tables = append(tables, t.Name)
	}
	tables = slices.DeleteFunc(tables, func(string) bool { return o.Rand().IntN(3) == 0 })
	o.T.Logf("%v", tables)
	o.Ledger.Import()
	harness.RestoreOffline(o.T.(*testing.T), o.node, o.tag, tables...)
}

// anyPath returns a volume or a state file, as they are on the node's disk. A volume ends in a slash. All kinds of
// state files are equally likely, however many files of a kind there are. With changed, it leaves out the files that
// are as they were at the snapshot.
func (o *carelessOperator) anyPath(changed bool) string {
	variable := regexp.MustCompile(`[0-9a-f-]*[0-9][0-9a-f-]*`)
	volumes, kinds := map[string]bool{}, map[string][]string{}
	for _, name := range harness.EveryFile(o.T.(*testing.T), o.node.Disk(), "/") {
		volumes["/"+strings.Split(name, "/")[1]+"/"] = true
		isState := !strings.Contains(name, "-big-") && !strings.Contains(name, "/snapshots/")
		if isState && (!changed || o.hasChanged(name)) {
			kind := variable.ReplaceAllString(name, "")
			kinds[kind] = append(kinds[kind], name)
		}
	}
	choices := slices.Sorted(maps.Keys(volumes))
	if o.Rand().IntN(3) > 0 {
		choices = kinds[harness.Pick(o.Rand(), slices.Sorted(maps.Keys(kinds))...)]
	}
	name := harness.Pick(o.Rand(), choices...)
	o.T.Logf("path %s", name)
	o.path = name
	return name
}

func (o *carelessOperator) hasChanged(name string) bool {
	before, errBefore := vfs.ReadFile(o.image, name, 1<<30)
	now, errNow := vfs.ReadFile(o.node.Disk(), name, 1<<30)
	return errBefore != nil || errNow != nil || !bytes.Equal(before, now)
}

func (o *carelessOperator) losePath() { o.RemoveFiles(o.node, path.Clean(o.anyPath(false))) }

func (o *carelessOperator) rollBackPath() {
	name := o.anyPath(true)
	o.RemoveFiles(o.node, path.Clean(name))
	o.Epochs.RolledBack(o.node.Name())
	for _, old := range harness.EveryFile(o.T.(*testing.T), o.image, "/") {
		isInside := old == name || (strings.HasSuffix(name, "/") && strings.HasPrefix(old, name))
		if isInside {
			o.copyFile(o.image, old, old)
		}
	}
}

func (o *carelessOperator) restoreMachine() { o.RestoreDisk(o.node, o.image) }

func (o *carelessOperator) failPath() { o.failWrites(syscall.EIO) }

func (o *carelessOperator) fillPath() { o.failWrites(syscall.ENOSPC) }

func (o *carelessOperator) failWrites(cause error) {
	n := o.node
	n.FailsOnly = o.anyPath(true)
	n.FailDisk(1<<30, fmt.Errorf("%w: %w", sim.ErrInjected, cause))
	o.workWithBadDisk()
	n.FailsOnly = ""
	n.FailDisk(0, nil)
}

func (o *carelessOperator) hangPath() {
	o.node.Hold(o.anyPath(true))
	o.workWithBadDisk()
	o.node.Hold()
}

// workWithBadDisk gives the node reasons to write most of its files, and sometimes crashes it at the end.
func (o *carelessOperator) workWithBadDisk() {
	n, began := o.node, o.Elapsed()
	o.diskStalls[n] = append(o.diskStalls[n], sim.Fault{At: began, For: time.Hour})
	_, _ = o.Query(o.other(), helenus.One, fmt.Sprintf("ALTER TABLE ks.empty WITH comment = '%s'", o.tag)) // may fail
	for _, line := range []string{"flush", "compact ks", "snapshot ks", "repair ks plain"} {
		if o.Rand().IntN(2) == 0 {
			_, _ = o.ctl(line + " &")
		}
	}
	o.RunFor(o.upTo(10 * time.Second))
	o.readRegisters(o.other())
	if o.Rand().IntN(3) == 0 {
		o.crashes++
		o.CutPower(n)
	}
	o.diskStalls[n][len(o.diskStalls[n])-1].For = o.Elapsed() - began
}

// changeSetting gives a member a setting that Cassandra's runbooks use for new nodes, or that must never change.
func (o *carelessOperator) changeSetting() {
	n := o.node
	setting := harness.Pick(o.Rand(), [][2]string{
		{"auto_bootstrap", "false"},
		{"replace_address_first_boot", n.Options.Address},
		{"replace_address_first_boot", o.other().Options.Address},
		{"initial_token", "42"},
		{"num_tokens", "4"},
		{"cluster_name", "other"},
		{"hints_directory", "/" + o.tag},
		{"commitlog_directory", "/" + o.tag},
		{"data_file_directories", "/" + o.tag},
	}...)
	o.T.Logf("%s: %s", setting[0], setting[1])
	before := n.Options.Settings
	o.SetSetting(n, setting[0], setting[1])
	switch setting[0] {
	case "hints_directory":
		o.loseHints()
	case "commitlog_directory":
		n.Tamper() // the error offers to start without the old one
	default:
		o.undoSetting = func() { o.useSettings(n, before) }
	}
}

func (o *carelessOperator) useSettings(n *sim.Node, settings map[string]string) {
	n.Options.Settings = settings
	o.SetSetting(n, "cluster_name", "sim") // loads them
}

// loseHints tells the checkers that the hints so far may be lost.
func (o *carelessOperator) loseHints() {
	isAtAny := func(_ history.Place, k history.Kind) bool { return k == history.AtAny || k == history.BatchAtAny }
	o.timeline.Lose(o.now(), isAtAny)
}

// addNodeWithoutData starts a new node with the options that keep it from streaming or from owning data in Cassandra,
// and removes each one that is refused.
func (o *carelessOperator) addNodeWithoutData() {
	for _, option := range []string{"-Dcassandra.join_ring=false", "-Dcassandra.write_survey=true"} {
		_, err := config.Load(config.Sources{Flags: sim.DefaultSettings("10.0.0.1", nil),
			Env: []string{"JVM_OPTS=" + option}})
		if !strings.Contains(fmt.Sprint(err), "remove it") {
			o.Errorf("a node with %s would own data, and then be discarded: %v", option, err)
		}
	}
	if o.has(managedCertificates) { // ctl join would have to prepare the node first
		return
	}
	n := o.NewNodeIn("dc1")
	o.setClock(n)
	before := n.Options.Settings
	o.SetSetting(n, "auto_bootstrap", "false")
	o.Restart(n)
	o.RunUntil(time.Minute, func() bool { return n.Exited() || n.HostID() != helenus.HostID{} })
	if n.Exited() {
		o.WantAdvice(fmt.Sprint(o.AwaitExit(n)), "remove auto_bootstrap: false")
	}
	o.useSettings(n, before)
	o.Nodes = append(slices.Clone(o.Nodes), n)
	o.RestartAndWait(n)
	o.node = n
}

// sync makes the mistake durable, so that a later power failure does not turn it into another one.
func (o *carelessOperator) sync() {
	disk := o.node.Disk()
	for _, name := range harness.EveryFile(o.T.(*testing.T), disk, "/") {
		if !strings.Contains(name, "-big-") {
			continue
		}
		f, err := disk.OpenReadWrite(name)
		if err == nil {
			err = errors.Join(f.Sync(), f.Close(), disk.SyncDir(path.Dir(name)))
		}
		if err != nil {
			o.T.Fatal(err)
		}
	}
}
