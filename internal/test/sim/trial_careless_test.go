package sim

import (
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// carelessOperator damages the files of one node under load, and then does what the node's messages advise. Only writes
// below QUORUM may be lost by that; see docs/design/recovery.md.
type carelessOperator struct {
	*trial
	node    *Node
	tag     string       // of a snapshot from before the latest writes
	image   *vfstest.Mem // the node's disk at that time
	drained bool
}

// mistake is a habit from Cassandra, or a fault of a disk.
type mistake struct {
	name string
	// bringsOldFiles is set if SSTables from the past appear. After a drain, the node takes them for a restore.
	bringsOldFiles bool
	needsDrain     bool
	needsSecondDir bool
	commit         func(o *carelessOperator) // runs while the node is down
	// inspections are commands that find a corrupt SSTable, of which the operator runs one.
	inspections []string
}

func mistakes() []mistake {
	return []mistake{
		{name: "deletes an SSTable", commit: (*carelessOperator).deleteSSTable},
		{name: "flips a bit", commit: (*carelessOperator).flipBit, inspections: []string{"verify", "scrub"}},
		{name: "copies an old SSTable in", commit: (*carelessOperator).copyOldSSTable, bringsOldFiles: true},
		{name: "restores a snapshot", commit: (*carelessOperator).restoreSnapshot, bringsOldFiles: true,
			needsDrain: true},
		{name: "loses a data directory", commit: (*carelessOperator).loseSecondDir, needsSecondDir: true},
		{name: "rolls a data directory back", commit: (*carelessOperator).rollBackSecondDir, bringsOldFiles: true,
			needsSecondDir: true},
		{name: "loses the commit log", commit: (*carelessOperator).loseCommitLog},
	}
}

const secondDir = "/data2"

func (x *trial) beCareless() {
	all := mistakes()
	for _, i := range x.Rand().Perm(len(all))[:2] {
		if x.Rand().IntN(2) == 0 { // some writes at QUORUM then depend on the damaged node
			x.missWrites()
		}
		x.calmDown()
		x.awaitStable(5 * time.Minute)
		if x.t.Failed() {
			return
		}
		o := &carelessOperator{trial: x, node: x.anyOf(x.nodesIn("dc1")), tag: fmt.Sprint("careless", x.Events)}
		o.drained = all[i].needsDrain || x.Rand().IntN(3) == 0
		o.make(all[i])
	}
}

func (o *carelessOperator) make(m mistake) {
	n := o.node
	o.t.Logf("at %v: the operator %s on %s; drained: %t", o.Elapsed().Round(time.Millisecond), m.name, n.name,
		o.drained)
	o.prepare(m)
	if o.drained {
		o.mustCtl(n, "drain")
	}
	if o.Rand().IntN(2) == 0 {
		o.stop(n)
	} else {
		o.crashes++
		o.kill(n)
	}
	damaged := o.now()
	o.weak[n.HostID()] = true
	n.Tamper()
	m.commit(o)
	o.sync()
	o.start()
	if m.inspections != nil {
		_, _ = o.ctl(m.inspections[o.Rand().IntN(len(m.inspections))]) // ctl recover reports what it finds
	}
	// The node serves with its loss for a while, and its backup must not count for more than it has.
	o.RunFor(o.upTo(archiveSeconds * time.Second))
	o.events = append(o.events, o.now().Unix())
	o.calm = o.Rand().IntN(2) == 0
	o.followAdvice()
	o.lostDisks = true
	o.timeline.LoseDisk(damaged)
	o.calmDown()
}

// prepare gives the node a snapshot, later SSTables, and writes that are only in its commit log.
func (o *carelessOperator) prepare(m mistake) {
	n := o.node
	if m.needsSecondDir && !slices.Contains(n.cfg.DataDirectories, secondDir) {
		o.stop(n)
		o.set(n, "data_file_directories", "/data,"+secondDir)
		o.restart(n)
		o.mustCtl(n, "flush")
	}
	o.mustCtl(n, "snapshot -t "+o.tag)
	o.image = n.Disk().Kill()
	// The age check cannot tell that a table has purged tombstones in its first hour (docs/design/tombstones.md), so a
	// restore must not go back beyond these deletions.
	thins := !(m.bringsOldFiles && o.drained) && o.Rand().IntN(2) == 0
	if thins {
		o.insist(o.timeline.Thin)
	}
	o.RunFor(2 * time.Second)
	o.everywhere("/flush", "{}")
	for _, other := range o.nodes {
		if thins && other != n {
			o.mustCtl(other, "compact ks purged")
		}
	}
	if m.bringsOldFiles && o.Rand().IntN(2) == 0 {
		o.mustCtl(n, "compact ks plain")
	}
	o.RunFor(2 * time.Second)
}

// dataFiles returns the Data.db files of the workload's tables and of system.paxos, in a subdirectory of each table.
func (o *carelessOperator) dataFiles(subdirectory string) []string {
	wanted := regexp.MustCompile(`^/\w+/(ks/\w+|system/paxos)-\w+` + subdirectory + `/[\w-]+-Data\.db$`)
	var files []string
	for _, dir := range o.node.cfg.DataDirectories {
		files = append(files, everyFile(o.t.(*testing.T), o.node.Disk(), dir)...)
	}
	return slices.DeleteFunc(files, func(name string) bool { return !wanted.MatchString(name) })
}

// anySSTable returns all files of one of the SSTables with the given Data.db files, that one first.
func (o *carelessOperator) anySSTable(dataFiles []string) []string {
	return o.components(dataFiles[o.Rand().IntN(len(dataFiles))])
}

func (o *carelessOperator) components(dataFile string) []string {
	others := slices.DeleteFunc(everyFile(o.t.(*testing.T), o.node.Disk(), path.Dir(dataFile)), func(name string) bool {
		return name == dataFile || !strings.HasPrefix(name, strings.TrimSuffix(dataFile, "Data.db"))
	})
	return append([]string{dataFile}, others...)
}

func (o *carelessOperator) deleteSSTable() {
	files := o.anySSTable(o.dataFiles(""))
	if o.Rand().IntN(3) == 0 {
		files = files[:1]
	}
	o.t.Logf("%d files of %s", len(files), files[0])
	o.removeFiles(o.node, files...)
}

func (o *carelessOperator) flipBit() {
	files := o.anySSTable(o.dataFiles(""))
	name := files[0]
	if o.Rand().IntN(3) == 0 {
		name = files[o.Rand().IntN(len(files))]
	}
	o.t.Logf("%s", name)
	corrupt(o.t.(*testing.T), o.node.Disk(), name, "flipped", o.Rand())
}

// isRestorable reports whether a file may come back by itself. See prepare for the table that is left out.
func (o *carelessOperator) isRestorable(name string) bool {
	return !o.drained || !strings.Contains(name, "/purged-")
}

func (o *carelessOperator) copyOldSSTable() {
	snapshot := "/snapshots/" + o.tag
	old := slices.DeleteFunc(o.dataFiles(snapshot), func(name string) bool { return !o.isRestorable(name) })
	files := o.anySSTable(old)
	o.t.Logf("%s", files[0])
	for _, name := range files {
		o.copyFile(o.node.Disk(), name, strings.Replace(name, snapshot, "", 1))
	}
}

func (o *carelessOperator) copyFile(disk *vfstest.Mem, from, to string) {
	data, err := vfs.ReadFile(disk, from, 1<<30)
	if err = errors.Join(err, o.node.Disk().MkdirAll(path.Dir(to))); err != nil {
		o.t.Fatal(err)
	}
	o.putFiles(o.node, map[string][]byte{to: data})
}

func (o *carelessOperator) restoreSnapshot() {
	tables := []string{"paxos"}
	for _, t := range o.other().State().Schema.Keyspaces["ks"].SortedTables() {
		tables = append(tables, t.Name)
	}
	tables = slices.DeleteFunc(tables, func(string) bool { return o.Rand().IntN(3) == 0 })
	o.t.Logf("%v", tables)
	o.Ledger.Import()
	restoreOffline(o.t.(*testing.T), o.node, o.tag, tables...)
}

// other returns a node that is up.
func (o *carelessOperator) other() *Node { return o.nodes[slices.IndexFunc(o.nodes, (*Node).Up)] }

func (o *carelessOperator) loseSecondDir() { o.removeFiles(o.node, secondDir) }

func (o *carelessOperator) rollBackSecondDir() {
	o.loseSecondDir()
	for _, name := range everyFile(o.t.(*testing.T), o.image, secondDir) {
		if o.isRestorable(name) {
			o.copyFile(o.image, name, name)
		}
	}
}

func (o *carelessOperator) loseCommitLog() { o.removeFiles(o.node, o.node.cfg.CommitLogDirectory) }

// sync makes the mistake durable, so that a later power failure does not turn it into another one.
func (o *carelessOperator) sync() {
	disk := o.node.Disk()
	for _, name := range everyFile(o.t.(*testing.T), disk, "/") {
		if !strings.Contains(name, "-big-") {
			continue
		}
		f, err := disk.OpenReadWrite(name)
		if err == nil {
			err = errors.Join(f.Sync(), f.Close(), disk.SyncDir(path.Dir(name)))
		}
		if err != nil {
			o.t.Fatal(err)
		}
	}
}

// start starts the node, and does what the errors advise.
func (o *carelessOperator) start() {
	n := o.node
	o.retry("the start of "+n.name, func() (err error) {
		o.do("operator", func(*Actor) error {
			err = n.Start()
			return nil
		})
		if err == nil {
			return nil
		}
		o.t.Logf("%v", err)
		code := regexp.MustCompile(`lost_directories=(\w+)`).FindStringSubmatch(err.Error())
		broken := regexp.MustCompile(`but (\S+) is incomplete or corrupt.*or remove them`).
			FindStringSubmatch(err.Error())
		switch {
		case code != nil:
			o.set(n, "lost_directories", code[1])
		case broken != nil:
			o.removeFiles(n, o.components(broken[1])...)
		default:
			o.t.Fatalf("%s does not start, and gives no advice: %v", n.name, err)
		}
		return err
	})
	o.restart(n) // waits for its client port
}

func (o *carelessOperator) ctl(line string) (string, error) {
	run := &scriptRun{testCluster: o.testCluster, ctx: context.Background()}
	err := run.ctl(o.node, strings.Fields(line))
	o.t.Logf("at %v: ctl %s: %.400s", o.Elapsed().Round(time.Millisecond), line, strings.TrimSpace(run.out))
	return run.out, err
}

// followAdvice runs what ctl recover names, until it finds nothing. The first attempts may meet transient faults.
func (o *carelessOperator) followAdvice() {
	const disturbedAttempts, attemptsMax = 3, 8
	for attempt := 0; !o.t.Failed(); attempt++ {
		if attempt == disturbedAttempts {
			o.calm = true
			o.RunFor(max(o.faultsEnd-o.Elapsed(), 0) + time.Millisecond)
			o.heal()
			o.RunFor(convicted)
		}
		advice, err := o.ctl("recover")
		// The node forgets in a restart that an SSTable is corrupt, and the operator must find it again.
		if err == nil {
			if _, err = o.ctl("verify"); err == nil {
				return
			}
		}
		switch {
		case attempt == attemptsMax:
			o.Errorf("%s has not recovered: %s\n%s", o.node.name, advice, quiet(o.node.Log()))
		case strings.Contains(advice, "replace_address_first_boot="):
			o.replace(o.node)
			return
		case strings.Contains(advice, "ctl recover --lose-writes"):
			_, _ = o.ctl("recover --lose-writes") // the next attempt shows whether it has worked
		case strings.Contains(advice, "ctl repair"):
			o.RunFor(15 * time.Second) // as docs/operations/recovery.md says
			_, _ = o.ctl("repair")
			o.RunFor(15 * time.Second)
		default:
			o.RunFor(time.Second)
		}
	}
}
