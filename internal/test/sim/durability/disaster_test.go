package durability

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	placement "helenus/internal/ring"
	"helenus/internal/test/history"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/token"
	"helenus/store"
)

// disaster is a topology operation during which nodes are lost permanently, followed by a recovery with the documented
// commands. Those must lead to a stable ring. An acknowledged write or delete at a quorum may be lost only if a forced
// command reported its range as at risk and no live replica had it.
type disaster struct {
	*trial
	staleDisks
	began    time.Time
	veterans []*sim.Node // the nodes of dc1 before the operation
	// earlierNodes is how many nodes the simulation had created before the operation.
	earlierNodes int
	atRisk       []token.Range // ranges of keyspace ks that forced commands reported
	// surviving has, by key, the newest acknowledged write that a live replica had before the first forced command.
	surviving map[string]int64
	shrinks   bool // the operation leaves dc1 with fewer than three replicas
}

// topologyOperation starts asynchronously and may be rejected.
type topologyOperation struct {
	name        string
	datacenters int // minimum
	start       func(d *disaster)
}

var operations = []topologyOperation{
	{"join", 1, func(d *disaster) { d.addNode(d.anyNode().Options.Datacenter) }},
	{"datacenter remove", 2, func(d *disaster) { d.TryJob(d.veterans[0], "/datacenter/remove", harness.RemoveDC2) }},
	{"decommission", 1, func(d *disaster) { d.TryJob(d.anyNode(), "/decommission", "{}") }},
	{"two joins", 1, func(d *disaster) { d.addNode("dc1"); d.addNode(d.anyNode().Options.Datacenter) }},
	{"move", 1, func(d *disaster) {
		d.TryJob(d.anyNode(), "/move", fmt.Sprintf(`{"to": ["%d"]}`, d.Rand().Int64()-d.Rand().Int64()))
	}},
	{"replace", 1, func(d *disaster) {
		n := d.anyNode()
		d.LoseAll(n)
		d.addReplacement(n)
	}},
	{"removenode", 1, func(d *disaster) {
		n := d.anyNode()
		id := n.HostID()
		d.LoseAll(n)
		d.TryJob(d.anyNode(), "/removenode", fmt.Sprintf(`{"host_id": %q}`, id))
	}},
	{"replication", 1, func(d *disaster) {
		factor := []int{2, 4}[d.Rand().IntN(2)]
		d.shrinks = factor < 3
		d.TryJob(d.anyNode(), "/replication", d.replicationRequest(factor))
	}},
	{"balance", 1, func(d *disaster) { d.TryJob(d.anyNode(), "/balance/run", `{"goal": "{}"}`) }},
	{"datacenter add", 2, func(d *disaster) { d.TryJob(d.veterans[0], "/datacenter/add", `{"name": "dc2"}`) }},
}

// disasterOperation returns the operation during which the trial's disaster strikes.
func (x *trial) disasterOperation() topologyOperation {
	possible := slices.DeleteFunc(slices.Clone(operations),
		func(op topologyOperation) bool { return op.datacenters > 1 && !x.has(twoDatacenters) })
	if x.has(twoDatacenters) { // fewer seeds have them, so favor the operations that need them
		possible = append(possible, operations[1], operations[len(operations)-1])
	}
	return possible[x.draw("operation", len(possible))]
}

// sufferDisaster starts a topology operation. Midway it destroys nodes or a datacenter, or clones or rolls back a node.
func (x *trial) sufferDisaster() {
	op := x.disasterOperation()
	x.T.Logf("the disaster strikes during: %s", op.name)
	x.calmDown()
	if x.T.Failed() {
		return
	}
	d := &disaster{trial: x, veterans: x.nodesIn("dc1"), earlierNodes: len(x.AllNodes())}
	x.disaster, x.lostDisks = d, true
	d.prepare()
	d.strike(op.start)
	d.recover()
	if d.staleProcessRan && !d.T.Failed() { // it may have uploaded, or found that its original has
		d.checkHistory(hasDiverged(d.Cluster))
	}
	d.timeline.LoseDisk(d.began)
	// A replay is content with one of two replicas if the other has failed and gets no hint
	// (agent/coord/batchlog/doc.go).
	if d.shrinks && !d.has("hints") {
		d.timeline.LoseFailedBatches(d.began)
	}
	d.timeline.Lose(d.began, func(p history.Place, k history.Kind) bool {
		// A stale process is detected only once it reaches a peer that knows better (agent/cluster/lineage/doc.go).
		unsafe := d.staleProcessRan && (k == history.Increment || k == history.Conditional)
		return unsafe || d.isAtRisk(binary.BigEndian.AppendUint32(nil, uint32(p.Key)))
	})
}

func (d *disaster) isAtRisk(key []byte) bool {
	at := token.Murmur3Partitioner{}.Token(key)
	return slices.ContainsFunc(d.atRisk, func(r token.Range) bool { return r.Contains(at) })
}

// prepare adds data that makes a movement take some seconds.
func (d *disaster) prepare() {
	d.FillLarge(3, 10)
	d.RunJob(d.Nodes[0], "/replication", `{"keyspace": "large", "factors": "dc1:3"}`, "")
	d.Throttle("8KiB/s")
	d.takeSnapshots()
	d.RunFor(5 * time.Second)
	d.began = d.now()
}

// strike starts an operation, and loses nodes at a random time or in a random phase.
func (d *disaster) strike(start func(*disaster)) {
	if d.T.Failed() {
		return
	}
	rnd := d.Rand()
	start(d)
	now, nodes := d.Elapsed(), slices.Clone(d.Nodes)
	for i := 0; i < 2 && len(d.kinds) > 0; i++ {
		d.inject(nodes, sim.PlanFaults(rnd, len(nodes), now, now+30*time.Second, d.kinds...)...)
	}
	phase := []meta.Phase{0, meta.Copying, meta.Copying, meta.Switched, meta.Switched, meta.Returning}[rnd.IntN(6)]
	reached := func(p meta.Phase) *sim.Node {
		i := slices.IndexFunc(nodes, func(n *sim.Node) bool {
			s := n.State()
			return s != nil && s.Movement != nil && s.Movement.Phase == p
		})
		if i < 0 {
			return nil
		}
		return nodes[i]
	}
	d.RunUntil(25*time.Second, func() bool { return phase == 0 || reached(min(phase, meta.Switched)) != nil })
	if n := reached(meta.Switched); n != nil && phase == meta.Returning {
		d.TryJob(n, "/movement/abort", "{}")
	} else if phase <= meta.Copying {
		d.RunFor(time.Duration(rnd.Int64N(int64(8 * time.Second))))
	}
	d.Inject(nodes, d.copyInstead(nodes, d.losses(nodes)))
	d.RunFor(max(now+31*time.Second-d.Elapsed(), time.Second))
	for _, n := range nodes {
		if n.Lost() {
			d.Nodes = slices.DeleteFunc(slices.Clone(d.Nodes), func(x *sim.Node) bool { return x == n })
		}
	}
	d.heal()
	d.RunFor(harness.ConvictionTime)
	d.discardStale()
}

// losses chooses up to three nodes, and maybe all of dc2. Two of the veterans survive, so that
// one is left if the other is being decommissioned.
func (d *disaster) losses(nodes []*sim.Node) (faults []sim.Fault) {
	rnd := d.Rand()
	spare := len(d.veterans) - 2 - d.lostVeterans()
	count := min(1+rnd.IntN(3), spare)
	if far := slices.IndexFunc(nodes, func(n *sim.Node) bool { return n.Options.Datacenter == "dc2" }); far >= 0 &&
		rnd.IntN(2) == 0 {
		faults = append(faults, sim.Fault{At: d.Elapsed(), Kind: sim.LoseDatacenter, A: far})
		count--
	}
	for _, i := range rnd.Perm(len(nodes))[:max(count, 0)] {
		faults = append(faults, sim.Fault{At: d.Elapsed(), Kind: sim.LoseNode, A: i})
	}
	return faults
}

// survey stops the nodes that are not members, and returns the newest metadata and its dead members. It reorders
// d.nodes so that the first is one that stays in dc1.
func (d *disaster) survey() (s *meta.State, dead []*meta.Node) {
	for _, n := range d.Nodes {
		if own := n.State(); own != nil && (s == nil || own.Epoch > s.Epoch) {
			s = own
		}
	}
	for _, n := range d.Nodes {
		if !n.Up() || s.Node(n.Agent().HostID()) == nil {
			d.Note("%s is no member", n.Name())
			n.Crash(n.Disk().Kill())
			d.Nodes = slices.DeleteFunc(slices.Clone(d.Nodes), func(x *sim.Node) bool { return x == n })
		} else if n.Exited() {
			d.T.Fatalf("member %s has exited: %v\n%s", n.Name(), d.AwaitExit(n), d.Replay())
		}
	}
	for _, m := range s.Nodes {
		if !slices.ContainsFunc(d.Nodes, func(n *sim.Node) bool { return n.Agent().HostID() == m.HostID }) {
			dead = append(dead, m)
		}
	}
	stays := slices.IndexFunc(d.Nodes, func(n *sim.Node) bool {
		state := s.Node(n.Agent().HostID()).State
		return n.Options.Datacenter == "dc1" && state != placement.Joining && state != placement.Leaving
	})
	d.Nodes = slices.Concat(d.Nodes[stays:], d.Nodes[:stays])
	d.Nodes[0].Options.Seeds = []string{d.Nodes[0].Options.Address} // for the nodes that are added
	return s, dead
}

// recover follows docs/operations/runbook.md. It first tries one of the commands that may be refused.
func (d *disaster) recover() {
	if d.T.Failed() {
		return
	}
	d.survey()
	d.RecoverMetadata()
	d.RunFor(10 * time.Second)
	d.survey()
	d.Throttle("0KiB/s")
	s, dead := d.survey()
	d.noteSurvivors(s)
	first := d.Nodes[0]
	switch d.Rand().IntN(5) {
	case 0:
		d.TryJob(first, "/movement/abort", "{}")
	case 1, 2:
		if len(dead) > 0 {
			d.writeOnly.Store(true)
			body := fmt.Sprintf(`{"host_id": %q, "force": true, "lose_writes": %t}`, dead[0].HostID,
				d.Rand().IntN(2) == 0)
			d.force("/removenode", body)
		}
	case 3:
		if knows, lives := d.datacenter2(s); knows && !lives {
			d.force("/datacenter/remove", `{"name": "dc2", "lose_writes": true}`)
		}
	}
	d.RunFor(harness.ConvictionTime)
	if _, dead = d.survey(); len(dead) > 0 {
		var r report.AssassinateRequest
		for _, n := range dead {
			r.Addresses = append(r.Addresses, n.HostID.String())
		}
		body, _ := json.Marshal(r)
		d.mustForce("/assassinate", string(body))
	}
	d.RunUntil(3*time.Minute, func() bool { return d.NothingMoves() })
	d.RunFor(5 * time.Second)
	d.survey()
	d.RemoveAborted()
	s, _ = d.survey()
	if knows, lives := d.datacenter2(s); knows && !lives {
		d.mustForce("/datacenter/remove", `{"name": "dc2"}`)
	}
	d.refill()
}

// noteSurvivors finds the writes that must survive the forced commands, even in a range at risk.
func (d *disaster) noteSurvivors(s *meta.State) {
	d.surviving = map[string]int64{}
	for _, n := range d.Nodes {
		note := func(key string, timestamp int64) {
			at, isReplica := s.Partitioner.Token([]byte(key)), false
			for p := s.Placement("ks"); p != nil; p = p.OtherRing() {
				isReplica = isReplica ||
					slices.ContainsFunc(p.Replicas(at), func(x *placement.Node) bool { return x.HostID == n.HostID() })
			}
			if isReplica && d.Registers.IsAcknowledged(key, timestamp) {
				d.surviving[key] = max(d.surviving[key], timestamp)
			}
		}
		if err := n.Inspect(s, func(data *store.Store) error {
			return eachRegister(data, s.Schema.Find("ks", "r"), note)
		}); err != nil {
			d.Errorf("read the disk of %s: %v", n.Name(), err)
		}
	}
}

// checkSurvivors reads the keys of noteSurvivors from all replicas.
func (d *disaster) checkSurvivors(a *sim.Actor) error {
	c, err := d.Conn(context.Background(), a, d.Nodes[0])
	for _, key := range slices.Sorted(maps.Keys(d.surviving)) {
		all, number := sim.Level{Consistency: helenus.All, Datacenter: "dc1"}, int64(0)
		read := d.Registers.Read(key, all)
		read.Require(d.surviving[key], all)
		if err == nil {
			number, err = sim.ReadRegister(context.Background(), c, "ks.r", key, helenus.All)
		}
		if err == nil {
			err = read.Ended(number)
		}
	}
	return err
}

// datacenter2 reports whether keyspace ks has replicas in dc2, and whether any node there is alive.
func (d *disaster) datacenter2(s *meta.State) (knows, lives bool) {
	return s.Schema.Keyspaces["ks"].Replication.Options["dc2"] != "",
		slices.ContainsFunc(d.Nodes, func(n *sim.Node) bool { return n.Options.Datacenter == "dc2" })
}

var rangeText = regexp.MustCompile(`\((-?\d+),(-?\d+)\]`)

// force runs a command to completion and records the ranges that it reports as at risk.
func (d *disaster) force(path, body string) report.Job {
	d.writeOnly.Store(true)
	d.RunFor(sim.ClientTimeout) // let reads in flight finish
	n := d.Nodes[0]
	j := d.TryJob(n, path, body)
	for i := 0; i < 150 && j.State == report.Running; i++ {
		d.RunFor(2 * time.Second)
		j = d.TryJob(n, "/jobs/"+j.ID, "")
	}
	d.Note("%s is %s: %s %s", path, j.State, j.Error, j.Summary)
	if j.State == report.Running {
		d.Errorf("%s did not finish: %s", path, d.Operate(n, "/movement", ""))
	}
	for line := range strings.Lines(j.Summary) {
		for _, m := range rangeText.FindAllStringSubmatch(line, -1) {
			left, _ := strconv.ParseInt(m[1], 10, 64)
			right, _ := strconv.ParseInt(m[2], 10, 64)
			if strings.Contains(line, "keyspace ks,") {
				d.atRisk = append(d.atRisk, token.Range{Left: token.FromInt64(left), Right: token.FromInt64(right)})
			}
		}
	}
	return j
}

func (d *disaster) mustForce(path, body string) {
	if j := d.force(path, body); j.State != report.Done && !d.T.Failed() {
		d.Errorf("%s %s: %+v", path, body, j)
	}
}

// refill adds nodes until each datacenter has as many as keyspace ks has replicas there.
func (d *disaster) refill() {
	if d.T.Failed() {
		return
	}
	options := d.Nodes[0].State().Schema.Keyspaces["ks"].Replication.Options
	for _, dc := range []helenus.Datacenter{"dc1", "dc2"} {
		factor, _ := strconv.Atoi(options[string(dc)])
		for len(d.nodesIn(dc)) < factor {
			d.addNode(dc)
		}
	}
	d.AwaitStable(3 * time.Minute)
	if s, dead := d.survey(); len(dead) > 0 && !d.T.Failed() {
		d.Errorf("%d of %d members are dead", len(dead), len(s.Nodes))
	}
}

// guaranteedLevels returns the levels at which a read of a register must see its acknowledged writes.
func (d *disaster) guaranteedLevels(key string) []helenus.Consistency {
	if d == nil || !d.isAtRisk([]byte(key)) {
		return []helenus.Consistency{helenus.LocalQuorum, helenus.Quorum, helenus.All}
	}
	lostLocally := len(slices.DeleteFunc(slices.Clone(d.AllNodes()[d.earlierNodes:]), func(n *sim.Node) bool {
		return !n.Lost() || n.Options.Datacenter != "dc1"
	})) + d.lostVeterans()
	if lostLocally > 1 || d.shrinks {
		return nil
	}
	// The loss of dc2 puts everything at risk, but not what a quorum in dc1 has.
	return []helenus.Consistency{helenus.LocalQuorum}
}

func (d *disaster) lostVeterans() int {
	return len(slices.DeleteFunc(slices.Clone(d.veterans), func(n *sim.Node) bool { return !n.Lost() }))
}

// eachRegister visits the keys of a table of registers with the timestamp of their last write or deletion.
func eachRegister(data *store.Store, t *schema.Table, visit func(key string, timestamp int64)) error {
	ps, err := data.Read(harness.WholeTable(t), store.Blocking)
	if err != nil {
		return err
	}
	for {
		p, err := ps.Next()
		if p == nil {
			return errors.Join(err, ps.Close())
		}
		timestamp := p.Deletion().Timestamp
		u, err := p.Next()
		if err != nil {
			return errors.Join(err, ps.Close())
		}
		if u != nil && u.Row != nil {
			timestamp = max(timestamp, u.Row.Liveness.Timestamp, u.Row.Deletion.Timestamp)
		}
		visit(string(p.Key().Bytes), timestamp)
	}
}
