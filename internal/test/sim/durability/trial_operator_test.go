package durability

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/ctl/load"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/pause"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row/rowtest"
	"helenus/store/sstable"
)

// operator gives the commands of TestLiveness. Each must succeed, be refused at once, or show what it waits for.
type operator struct {
	*trial
	ctx         context.Context // of the commands
	cancel      context.CancelFunc
	noticed     time.Duration // when the nodes must have adapted to the outage
	outageBegan time.Time     // by the clocks
	started     []*invocation
	files       *vfstest.Mem // the machine of the job that loads SSTables
	loads       int
	incomplete  []string // the directories of loads that have failed after their first upload
	hasBadBlock bool     // corruptInOutage has flipped a bit
}

func (x *trial) newOperator() *operator {
	o := &operator{trial: x, files: vfstest.NewMem()}
	o.ctx, o.cancel = context.WithCancel(context.Background())
	return o
}

const (
	// refusalMax is how long a refusal may take. It allows for one probe that gets no response.
	refusalMax = 7 * time.Second
	// silenceMax is how long work may be in progress before the cluster has to say what it waits for.
	silenceMax = 65 * time.Second
)

// command is a line for ctl, a CQL statement, or another thing that an operator does on a node.
type command struct {
	line string // $n stands for a new number
	// run replaces the line, which is then only a name.
	run func(o *operator, a *sim.Actor, n *sim.Node) (string, error)
	// isPossible reports whether the outage leaves the command all that it needs. If it is nil, it may be refused.
	isPossible func(o *operator, n *sim.Node) bool
	// check, if set, is called with the output after a success.
	check func(o *operator, n *sim.Node, out string)
	needs string // a feature
	// worksInPart is set if the command does what the outage allows, and only then fails.
	worksInPart bool
}

// invocation is a command that has been started.
type invocation struct {
	command
	at    *sim.Node
	began time.Duration
	epoch meta.Epoch // the newest one when it began
	// mayBeAborted is set if the operator has followed a remedy while the command was waiting.
	mayBeAborted bool
	ended        atomic.Bool // guards the fields below
	took         time.Duration
	out          string
	err          error
}

func needsNothing(*operator, *sim.Node) bool { return true }

func needsMajority(o *operator, n *sim.Node) bool { return o.hasMajority(n, o.Newest) }

func needsStableRing(o *operator, n *sim.Node) bool {
	isChanging := func(s *meta.State) bool {
		isJoining := func(member *meta.Node) bool { return member.State == placement.Joining }
		return s.Movement != nil || len(s.Altered) > 0 || slices.ContainsFunc(s.Nodes, isJoining)
	}
	return !isChanging(o.Newest) && !isChanging(n.State())
}

// needsFreeSpace is for commands that plan a movement, which may send data to any node.
func needsFreeSpace(o *operator, n *sim.Node) bool {
	return needsStableRing(o, n) && len(o.outage.Load().full) == 0
}

func needsOwnDatacenter(o *operator, n *sim.Node) bool {
	return needsStableRing(o, n) && o.outage.Load().spares(o.nodesIn(n.Options.Datacenter))
}

func commands() []command {
	return append(slices.Concat(movingCommands(), oneSidedCommands()),
		command{line: "ctl status", isPossible: needsNothing},
		command{line: "ctl metadata status", isPossible: needsNothing, check: (*operator).checkMetadataStatus},
		command{line: "ctl repair status", isPossible: needsNothing},
		command{line: "ctl flush", isPossible: func(o *operator, n *sim.Node) bool {
			return o.outage.Load().canAsk(n, n)
		}},
		command{line: "ctl cleanup"},
		command{line: "ctl balance plan", run: (*operator).planBalance, isPossible: needsFreeSpace},
		command{line: "ctl repair app locks -pr", worksInPart: true},
		command{line: "ctl verifyview app users_by_value"},
		command{line: "ctl backup drill ks.plain", needs: backedUp},
		command{line: "ctl config set --persist compaction_throughput $nMiB/s", isPossible: needsMajority},
		command{line: "CREATE TABLE near.t$n (k int PRIMARY KEY)", isPossible: needsMajority},
		command{line: "ALTER TABLE app.hits WITH comment = '$n'", isPossible: needsMajority},
		command{line: "TRUNCATE near.scratch"},
	)
}

// oneSidedCommands returns the commands that take a path of their own on one side of a cut between the datacenters.
func oneSidedCommands() []command {
	return []command{
		{line: "ctl repair app queue -local", isPossible: needsOwnDatacenter, worksInPart: true},
		{line: "DROP and CREATE near.scratch", run: (*operator).recreateTable},
	}
}

// movingCommands returns the commands that move data. The application's keyspaces keep their replication factors.
func movingCommands() []command {
	return []command{
		{line: "ctl decommission"},
		{line: "ctl move --to $n000000000000000"},
		{line: "ALTER KEYSPACE wide WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 2}"},
		{line: "ALTER KEYSPACE near WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}"},
		{line: "ctl replication near dc1:3"},
	}
}

const createScratch = "CREATE TABLE IF NOT EXISTS near.scratch (k int PRIMARY KEY)"

// createSideKeyspaces creates a keyspace in all datacenters and one in the first, for commands that disturb their
// users.
func (o *operator) createSideKeyspaces() {
	o.Define("CREATE KEYSPACE wide"+o.replication(3, 3), "CREATE TABLE wide.t (k int PRIMARY KEY)",
		"CREATE KEYSPACE near WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 2}", createScratch,
		"CREATE TABLE near.t (k int PRIMARY KEY)"+hourOfGrace)
	for k := range 5 {
		for _, table := range []string{"wide.t", "near.t"} {
			// A connection can still be waiting for a retransmission, although its link is good again.
			o.retry("a write to "+table, func() error {
				_, err := o.Query(o.Nodes[0], helenus.All, fmt.Sprintf("INSERT INTO %s (k) VALUES (%d)", table, k))
				return err
			})
		}
	}
}

// launch starts a command on a node, and does not wait for it.
func (o *operator) launch(c command, n *sim.Node) *invocation {
	c.line = strings.ReplaceAll(c.line, "$n", fmt.Sprint(100+len(o.started)))
	if c.line == "ctl decommission" && !o.maySpare(n) {
		c.line = "ctl decommission --dry-run"
	}
	i := &invocation{command: c, at: n, began: o.Elapsed(), epoch: o.Newest.Epoch}
	o.started = append(o.started, i)
	o.Go(fmt.Sprint("command ", len(o.started)), func(a *sim.Actor) {
		defer i.ended.Store(true)
		args, isCtl := strings.CutPrefix(c.line, "ctl ")
		switch {
		case c.run != nil:
			i.out, i.err = c.run(o, a, n)
		case isCtl:
			i.out, i.err = harness.CtlUntil(o.ctx, n, args)
		default:
			i.out, i.err = o.execute(a, n, c.line)
		}
		i.took = o.Elapsed() - i.began
		o.T.Logf("at %v: %s: %s: after %v: %v: %.500s", i.began.Round(time.Millisecond), n.Name(), c.line,
			i.took.Round(time.Millisecond), i.err, strings.TrimSpace(i.out))
	})
	return i
}

// maySpare reports whether the trial can go on without a node. Only one may leave, so that enough remain.
func (o *operator) maySpare(n *sim.Node) bool {
	isDecommission := func(i *invocation) bool { return i.line == "ctl decommission" }
	return len(o.nodesIn(n.Options.Datacenter)) > 3 && !slices.ContainsFunc(o.started, isDecommission)
}

// planBalance runs ctl balance plan. An incident may have left a weight that no ring can meet, and saying so is a
// success.
func (o *operator) planBalance(_ *sim.Actor, n *sim.Node) (string, error) {
	out, err := harness.CtlUntil(o.ctx, n, "balance plan")
	if strings.Contains(out, "not balanced, but no move helps") {
		return out, nil
	}
	return out, err
}

// execute runs a statement on a connection of its own, and returns its warnings.
func (o *operator) execute(a *sim.Actor, n *sim.Node, text string) (string, error) {
	c, err := a.Connect(o.ctx, n)
	if err != nil {
		return "", err
	}
	defer c.Close()
	ctx, cancel := whileRunning(o.ctx, n.Incarnation())
	defer cancel()
	res, err := c.Query(ctx, text)
	if err != nil {
		return "", err
	}
	return strings.Join(res.Warnings, "\n"), nil
}

// whileRunning returns a context that is canceled soon after a node has crashed. It stands for a driver's heartbeats:
// a power cut closes no connection.
func whileRunning(ctx context.Context, life *sim.Incarnation) (context.Context, context.CancelFunc) {
	const heartbeatPeriod = 5 * time.Second
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		for pause.For(ctx, heartbeatPeriod) {
			if life.Crashed() {
				cancel()
			}
		}
	}()
	return ctx, cancel
}

// addMachine starts a new node, which joins as soon as it can.
func (o *operator) addMachine() {
	if o.has(managedCertificates) && !o.outage.Load().spares(o.Nodes) {
		return // enroll asks any node for a join token
	}
	n := o.addNode("dc1")
	o.outage.Load().impose(o.trial)
	o.T.Logf("at %v: %s is started", o.Elapsed().Round(time.Millisecond), n.Name())
}

func (o *operator) runAny() {
	available := slices.DeleteFunc(commands(), func(c command) bool { return c.needs != "" && !o.has(c.needs) })
	o.run(harness.Pick(o.Rand(), available...), o.anyOf(o.serving()))
}

// runOnBothSides runs oneSidedCommands in each datacenter, because runAny rarely picks them on the side that matters.
func (o *operator) runOnBothSides() {
	for _, dc := range []helenus.Datacenter{"dc1", "dc2"} {
		side := slices.DeleteFunc(o.serving(), func(n *sim.Node) bool { return n.Options.Datacenter != dc })
		if len(side) == 0 {
			continue
		}
		for _, c := range oneSidedCommands() {
			o.run(c, o.anyOf(side))
		}
	}
}

// run runs a command, and checks its outcome. A command that waits stays in the background; see checkWaits.
func (o *operator) run(c command, n *sim.Node) *invocation {
	isPossible := func() bool { return c.isPossible != nil && o.mustServe(n) && c.isPossible(o, n) }
	wasPossible := isPossible()
	i := o.launch(c, n)
	patience := refusalMax
	if wasPossible {
		patience = silenceMax
	}
	ended := o.RunUntil(patience, i.ended.Load)
	succeeded := ended && i.err == nil
	switch {
	case o.T.Failed():
	case succeeded && c.check != nil:
		c.check(o, n, i.out)
	case succeeded || !wasPossible || !isPossible():
	case !ended:
		o.Errorf("%s on %s has all that it needs, but does not end", i.line, n.Name())
	default:
		o.Errorf("%s on %s has all that it needs, but fails: %v\n%s", i.line, n.Name(), i.err, i.out)
	}
	return i
}

// checkRefusals checks that no command that was given during the outage has kept its user waiting, only to fail.
func (o *operator) checkRefusals() {
	for _, i := range o.started {
		isLate := i.ended.Load() && i.err != nil && i.took > refusalMax
		if !isLate || i.began < o.noticed {
			continue
		}
		isExcused := i.worksInPart || i.mayBeAborted || i.wasOvertaken() || o.isHidden()
		if !isExcused {
			o.Errorf("%s on %s is refused only after %v: %v\n%s", i.line, i.at.Name(), i.took, i.err, i.out)
		}
	}
}

var busySinceEpoch = regexp.MustCompile(`data is being moved since epoch (\d+)`)

// wasOvertaken reports whether a command was refused because of a movement that began only while it was waiting.
func (i *invocation) wasOvertaken() bool {
	match := busySinceEpoch.FindStringSubmatch(i.out)
	if match == nil {
		return false
	}
	began, err := strconv.ParseUint(match[1], 10, 64)
	return err == nil && meta.Epoch(began) > i.epoch
}

// isHidden reports whether gossip cannot show the outage, so that a command learns of it only by a timeout.
func (x *trial) isHidden() bool { return x.outage.Load().name == oneWayLink }

func (o *operator) checkMetadataStatus(n *sim.Node, out string) {
	if o.hasMajority(n, o.Newest) && !regexp.MustCompile(`Changes possible *: yes`).MatchString(out) {
		o.Errorf("%s reaches a majority of the voters, but ctl metadata status says:\n%s", n.Name(), out)
	}
}

// recreateTable drops a table that has an unflushed row, and creates it again. An application must not be left without
// its table unless it was warned.
func (o *operator) recreateTable(a *sim.Actor, n *sim.Node) (string, error) {
	_, _ = o.execute(a, n, "INSERT INTO near.scratch (k) VALUES (1)") // it may lack its replicas, or the table
	a.Turn()
	warnings, err := o.execute(a, n, "DROP TABLE near.scratch")
	if err != nil && !strings.Contains(err.Error(), "exist") {
		return "", err
	}
	wasSilent := err == nil && warnings == ""
	a.Turn()
	_, err = o.execute(a, n, createScratch)
	if err != nil && wasSilent {
		o.Errorf("a DROP through %s gave no warning, but the CREATE fails: %v", n.Name(), err)
	}
	return warnings, err
}

// loadHourly runs a job that writes an SSTable with recent rows and loads it. It first resumes its incomplete loads.
func (o *operator) loadHourly() {
	o.loads++
	dir := fmt.Sprintf("/load%d/app/loaded", o.loads)
	if err := o.writeSSTable(dir); err != nil {
		o.T.Fatal(err)
	}
	o.Ledger.Import()
	o.incomplete = slices.DeleteFunc(o.incomplete, o.resumeLoad)
	c := loadCommand(dir)
	c.isPossible = func(o *operator, n *sim.Node) bool {
		return needsStableRing(o, n) && o.outage.Load().spares(o.Nodes)
	}
	if i := o.run(c, o.anyOf(o.serving())); !i.ended.Load() || errors.Is(i.err, errIncomplete) {
		o.incomplete = append(o.incomplete, dir)
	}
}

// resumeLoad runs an incomplete load again, and reports whether that has succeeded. Its data may be too old by now.
func (o *operator) resumeLoad(dir string) bool {
	i := o.run(loadCommand(dir), o.anyOf(o.serving()))
	return i.ended.Load() && i.err == nil
}

// abandonLoads does what ctl load advises for the loads that cannot be resumed.
func (o *operator) abandonLoads() {
	if len(o.incomplete) > 0 {
		o.run(command{line: "ctl endload app loaded", isPossible: needsMajority}, o.anyOf(o.serving()))
	}
}

func loadCommand(dir string) command {
	return command{line: "ctl load " + dir,
		run: func(o *operator, _ *sim.Actor, n *sim.Node) (string, error) { return "", o.runLoader(n, dir) }}
}

var errIncomplete = errors.New("the load is incomplete")

func (o *operator) writeSSTable(dir string) error {
	table, by := o.Newest.Schema.Find("app", "loaded"), o.Newest.Partitioner
	var text strings.Builder
	for k := range applicationKeys {
		fmt.Fprintf(&text, "partition %d\nrow v=%d@%d\n", k, o.loads, o.now().Add(-5*time.Minute).UnixMicro())
	}
	partitions, err := rowtest.Parse(table, by, text.String())
	if err != nil {
		return err
	}
	if err := o.files.MkdirAll(dir); err != nil {
		return err
	}
	w, err := sstable.NewWriter(sstable.WriterOptions{FS: o.files, Dir: dir, Table: table, Partitioner: by,
		Descriptor: sstable.Descriptor{Version: sstable.NB, ID: sstable.SequenceID(1)}, Keys: applicationKeys})
	if err != nil {
		return err
	}
	defer w.Abort()
	for _, p := range partitions {
		if err := w.Append(p.Partition(false)); err != nil {
			return err
		}
	}
	_, err = w.Finish()
	return err
}

func (o *operator) runLoader(n *sim.Node, dir string) error {
	loader := &load.Loader{FS: o.files, Parallel: 1, PieceBytes: load.DefaultPieceBytes, JournalDir: "/cache",
		Warnings: io.Discard, Node: harness.AdminClient(n, "127.0.0.1:7199")}
	if err := loader.Prepare(o.ctx, []string{dir}); err != nil {
		return err
	}
	err := loader.Run(o.ctx)
	if err != nil && loader.Incomplete() {
		return fmt.Errorf("%w: %w", errIncomplete, err)
	}
	return err
}

func (o *operator) diagnose(n *sim.Node) []report.Finding {
	return harness.Admin[report.Diagnosis](o.Cluster, n, "/doctor", "").Findings
}

// affected returns the addresses of the members that a node cannot count on. Across a one-way link, those are both
// ends.
func (o *operator) affected(n *sim.Node) (addresses []string) {
	lasting := o.outage.Load()
	for _, other := range o.Nodes {
		isMember := meta.FindNode(n.State(), other.Options.Address) != nil // a node that is down may have no agent
		if isMember && (o.endsBrokenLink(other) || !lasting.canUse(n, other)) {
			addresses = append(addresses, other.Options.Address)
		}
	}
	return addresses
}

// checkOutageIsReported checks that the doctor raises an alarm about a node that the outage affects.
func (o *operator) checkOutageIsReported() {
	n := o.anyOf(o.serving())
	affected, findings := o.affected(n), o.diagnose(n)
	isAffected := func(address string) bool { return slices.Contains(affected, address) }
	if len(affected) > 0 && !slices.ContainsFunc(findings, func(f report.Finding) bool {
		return f.Severity == report.Critical && slices.ContainsFunc(f.Nodes, isAffected)
	}) {
		o.Errorf("the doctor on %s names none of %s: %+v", n.Name(), affected, findings)
	}
}

// wait is work that does not end.
type wait struct {
	what    string
	at      *sim.Node // a node that knows of it
	subject string    // a regular expression, which a text about it matches
}

// waits returns the work that some nodes know to be in progress, by a key that stays the same for as long as it is.
func (o *operator) waits(nodes ...*sim.Node) map[string]wait {
	out := map[string]wait{}
	for _, n := range nodes {
		s := n.State()
		if m := s.Movement; m != nil {
			out[movementKey(m)] = wait{fmt.Sprintf("the movement %+v", m), n, `data movement`}
		}
		for _, member := range s.Nodes {
			if member.State == placement.Joining && !member.Paused {
				out["join "+member.HostID.String()] = wait{
					"the join of " + member.Broadcast.String(),
					n,
					`data movement`,
				}
			}
		}
		for _, k := range s.Altered {
			out["alter "+k.Keyspace] = wait{"the ALTER of " + k.Keyspace, n, `data movement|keyspace ` + k.Keyspace}
		}
		for _, j := range harness.Admin[report.Jobs](o.Cluster, n, "/jobs", "").Jobs {
			if j.State == report.Running {
				out["job "+j.ID] = wait{fmt.Sprintf("the job %+v", j), n, `data movement|change of|` + j.Kind}
			}
		}
	}
	return out
}

func movementKey(m *meta.Movement) string {
	if m == nil {
		return ""
	}
	return fmt.Sprint("movement ", m.Began)
}

// checkWaits checks that ctl status and ctl doctor explain all work that has not ended for a while, and sometimes
// follows the doctor's remedy. Otherwise the remedy is the end of the outage.
func (o *operator) checkWaits() {
	lasting := o.waits(o.serving()...)
	for deadline := o.Elapsed() + silenceMax; len(lasting) > 0 && o.Elapsed() < deadline && !o.T.Failed(); {
		o.RunFor(5 * time.Second)
		now := o.waits(o.serving()...)
		maps.DeleteFunc(now, func(key string, _ wait) bool { return lasting[key].at == nil })
		lasting = now
	}
	for _, key := range slices.Sorted(maps.Keys(lasting)) {
		if !o.T.Failed() && o.checkWait(key, lasting[key]) {
			o.checkWaits() // the remedy may have let other work begin
			return
		}
	}
}

// checkWait checks one wait, and reports whether it has followed a remedy.
func (o *operator) checkWait(key string, w wait) bool {
	o.checkWaitIsNeeded(w)
	cause := `(?i)majority|` + strings.ReplaceAll(strings.Join(o.affected(w.at), `\b|`), ".", `\.`) + `\b`
	explains := func(text string) bool {
		return regexp.MustCompile(w.subject).MatchString(text) && regexp.MustCompile(cause).MatchString(text)
	}
	status := o.run(command{line: "ctl status", isPossible: needsNothing}, w.at).out
	if !slices.ContainsFunc(strings.Split(status, "\n"), explains) {
		o.Errorf("ctl status on %s does not say why %s waits:\n%s", w.at.Name(), w.what, status)
	}
	findings := o.diagnose(w.at)
	i := slices.IndexFunc(findings, func(f report.Finding) bool { return explains(f.Problem) })
	if i < 0 {
		o.Errorf("the doctor on %s does not say why %s waits: %+v", w.at.Name(), w.what, findings)
		return false
	}
	o.T.Logf("doctor: %s %s", findings[i].Problem, findings[i].Fix)
	remedies := remedyCommand.FindAllString(findings[i].Problem+" "+findings[i].Fix, -1)
	remedy := harness.Pick(o.Rand(), append(slices.DeleteFunc(remedies, losesCheckedWrites.MatchString), "")...)
	if remedy == "" {
		return false
	}
	blocking := movementKey(w.at.State().Movement)
	for _, i := range o.started {
		i.mayBeAborted = i.mayBeAborted || !i.ended.Load()
	}
	o.run(command{line: remedy, isPossible: needsNothing}, w.at)
	// Work that was queued behind the movement may be blocked for a reason of its own.
	if strings.Contains(remedy, "movement abort") {
		key = blocking
	}
	o.eventually("after "+remedy, func() error {
		// The other side of a cut cannot learn of the remedy.
		isCutOff := func(n *sim.Node) bool { return !o.outage.Load().connects(w.at, n) }
		if _, ok := o.waits(slices.DeleteFunc(o.serving(), isCutOff)...)[key]; ok {
			return fmt.Errorf("%s still waits", w.what)
		}
		return nil
	})
	return true
}

// remedyCommand matches the commands that end a wait, and that keep all members.
var remedyCommand = regexp.MustCompile(
	`ctl (movement abort|jobs cancel [\w-]+|replication \w+ [\w:,]+( --also-in [\w,]+| --[\w-]+)*)`,
)

// losesCheckedWrites matches a command that accepts a loss in the keyspaces whose rows are checked.
var losesCheckedWrites = regexp.MustCompile(`\b(ks|app)\b`)

// checkWaitIsNeeded fails the test if an ALTER KEYSPACE waits although it needs none of the missing nodes.
func (o *operator) checkWaitIsNeeded(w wait) {
	s := w.at.State()
	isNear := func(k meta.KeyspaceReplication) bool { return k.Keyspace == "near" }
	canMove := s.Movement == nil && o.hasMajority(w.at, s) && o.outage.Load().spares(o.nodesIn("dc1"))
	if canMove && w.at.Options.Datacenter == "dc1" && slices.ContainsFunc(s.Altered, isNear) {
		o.Errorf("the ALTER of a keyspace waits, although all its nodes are up")
	}
}

// awaitCommands waits for the commands that are still running, resumes the joins that were aborted, and takes the
// nodes that have left out of the trial.
func (o *operator) awaitCommands() {
	for _, i := range o.started {
		if i.at.Lost() { // the command has died with its machine
			continue
		}
		if !o.RunUntil(3*time.Minute, i.ended.Load) {
			o.Errorf("%s on %s has not ended after the outage", i.line, i.at.Name())
		}
	}
	o.RunUntil(5*time.Minute, func() bool { return o.Newest.Movement == nil })
	if slices.ContainsFunc(o.Newest.Nodes, func(n *meta.Node) bool { return n.Paused }) {
		o.run(command{line: "ctl bootstrap resume", isPossible: needsNothing}, o.anyOf(o.serving()))
	}
	for _, n := range o.Nodes {
		if o.Newest.Node(n.Agent().HostID()) == nil {
			o.RunUntil(time.Minute, func() bool { return len(o.Newest.Departing) == 0 })
			o.discard(n)
		}
	}
}
