package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/report"
	placement "helenus/internal/ring"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/store"
)

// disaster is a topology operation during which nodes are lost permanently, followed by a recovery with the documented
// commands.
type disaster struct {
	*testCluster
	staleDisks
	atRisk []token.Range // ranges of keyspace ks that forced commands reported
	// surviving has, by key, the newest acknowledged write that a live replica had before the first forced command.
	surviving map[string]int64
	// forcing is set before the first command that may lose writes. From then on clients only write.
	forcing atomic.Bool
	shrinks bool // the operation leaves dc1 with fewer than three replicas
}

// operations lists the topology operations. Each starts asynchronously and may be rejected.
var operations = []struct {
	name        string
	datacenters int // minimum
	start       func(d *disaster)
}{
	{"join", 1, func(d *disaster) { d.addIn(d.any().options.Datacenter) }},
	{"datacenter remove", 2, func(d *disaster) { d.try(d.nodes[0], "/datacenter/remove", removeFar) }},
	{"decommission", 1, func(d *disaster) { d.try(d.any(), "/decommission", "{}") }},
	{"two joins", 1, func(d *disaster) { d.add(); d.addIn(d.any().options.Datacenter) }},
	{"move", 1, func(d *disaster) {
		d.try(d.any(), "/move", fmt.Sprintf(`{"to": ["%d"]}`, d.Rand().Int64()-d.Rand().Int64()))
	}},
	{"replace", 1, func(d *disaster) {
		n := d.any()
		d.loseAll(n)
		d.replace(n, false)
	}},
	{"removenode", 1, func(d *disaster) {
		n := d.any()
		id := n.HostID()
		d.loseAll(n)
		d.try(d.any(), "/removenode", fmt.Sprintf(`{"host_id": %q}`, id))
	}},
	{"replication", 1, func(d *disaster) {
		factors := d.nodes[0].State().Schema.Keyspaces["ks"].Replication.Options
		factor := []int{2, 4}[d.Rand().IntN(2)]
		text := fmt.Sprint("dc1:", factor)
		if d.shrinks = factor < 3; factors["dc2"] != "" {
			text += ",dc2:" + factors["dc2"]
		}
		d.try(d.any(), "/replication", fmt.Sprintf(`{"keyspace": "ks", "factors": %q}`, text))
	}},
	{"balance", 1, func(d *disaster) { d.try(d.any(), "/balance/run", `{"goal": "{}"}`) }},
	{"datacenter add", 2, func(d *disaster) { d.try(d.nodes[0], "/datacenter/add", `{"name": "dc2"}`) }},
}

// TestDisasters runs each topology operation under load and transient faults. Midway it destroys nodes or a datacenter,
// or clones or rolls back a node. The documented commands must lead to a stable ring. An acknowledged write or delete
// may be lost only if a forced command reported its range as at risk and no live replica had it.
//
// The seed chooses the operation. By default the first three run; HELENUS_SEEDS=10 runs each once.
func TestDisasters(t *testing.T) {
	testenv.NeedLong(t)
	few := max(3, 50*testenv.Soak())
	for _, seed := range testenv.SeedList(few) {
		op := operations[seed%uint64(len(operations))]
		t.Run(fmt.Sprint(seed, " ", op.name), func(t *testing.T) {
			round := seed / uint64(len(operations))
			layout := Layout{Nodes: 5, Racks: 3,
				Settings: map[string]string{"hinted_handoff_enabled": fmt.Sprint(round%3 == 2)}}
			inCluster(t, seed, layout, func(r *testCluster) {
				d := &disaster{testCluster: r}
				d.prepare(op.datacenters > 1 || (seed+round)%2 == 1, op.name != "datacenter add")
				d.strike(op.start)
				d.recover()
				d.check()
			})
		})
	}
}

func (d *disaster) any() *Node { return d.nodes[d.Rand().IntN(len(d.nodes))] }

// try sends a request that may fail. It returns the job that the request has started, if any.
func (r *testCluster) try(n *Node, path, body string) report.Job {
	return tryAdmin[report.Job](r, n, path, body)
}

// tryAdmin is like admin for a request that may fail. It then returns the zero value.
func tryAdmin[T any](r *testCluster, n *Node, path, body string) (out T) {
	r.do("operator", func(*Actor) error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		text, err := n.Operate(ctx, path, body)
		if err != nil || body != "" {
			r.Note("%s %s at %s: %v", path, body, n.name, err)
		}
		_ = json.Unmarshal([]byte(text), &out) // not every response is a T
		return nil
	})
	return out
}

// prepare adds a second datacenter if wanted, and data that makes a movement take some seconds.
func (d *disaster) prepare(twoDatacenters, replicated bool) {
	d.fillLarge(3, 10)
	d.runJob(d.nodes[0], "/replication", `{"keyspace": "large", "factors": "dc1:3"}`, "")
	if twoDatacenters {
		for range 3 {
			d.addIn("dc2")
		}
		d.awaitStable(time.Minute)
		if replicated {
			d.runJob(d.nodes[0], "/datacenter/add", fmt.Sprintf(`{"name": "dc2", "factor": %d}`, 1+d.Rand().IntN(3)),
				"")
		}
		// With these factors, QUORUM and LOCAL_QUORUM do not overlap.
		d.regs.replicas = map[helenus.Datacenter]int{"dc1": 3, "dc2": 3}
	}
	d.throttle("8KiB/s")
	d.quorums()
	d.load.Nodes = slices.Clone(d.nodes[:5])
	d.regs.Unrepaired = true // while data moves, a read may miss an unacknowledged write that another has seen
	d.load.Key = func(a *Actor, write bool) string {
		if !write && d.forcing.Load() {
			return "never written"
		}
		return fmt.Sprint("k", a.Rand.IntN(100))
	}
	d.load.Pause = 400 * time.Millisecond
	d.generateKeys(d.Elapsed() + time.Minute)
	d.takeSnapshots()
	d.clients(3, d.Elapsed()+2*time.Minute)
	d.RunFor(5 * time.Second)
}

// strike starts an operation, and loses nodes at a random time or in a random phase.
func (d *disaster) strike(start func(*disaster)) {
	rnd := d.Rand()
	start(d)
	now, nodes := d.Elapsed(), slices.Clone(d.nodes)
	for range 2 {
		d.Inject(nodes, PlanFaults(rnd, len(nodes), now, now+30*time.Second))
	}
	phase := []meta.Phase{0, meta.Copying, meta.Copying, meta.Switched, meta.Switched, meta.Returning}[rnd.IntN(6)]
	reached := func(p meta.Phase) *Node {
		i := slices.IndexFunc(nodes, func(n *Node) bool {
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
		d.try(n, "/movement/abort", "{}")
	} else if phase <= meta.Copying {
		d.RunFor(time.Duration(rnd.Int64N(int64(8 * time.Second))))
	}
	d.Inject(nodes, d.copyInstead(nodes, d.losses(nodes)))
	d.RunFor(max(now+31*time.Second-d.Elapsed(), time.Second))
	for _, n := range nodes {
		if n.lost {
			d.nodes = slices.DeleteFunc(slices.Clone(d.nodes), func(x *Node) bool { return x == n })
		}
	}
	d.Heal(d.nodes)
	d.RunFor(convicted)
	d.discardStale()
}

// losses chooses up to three nodes, and maybe all of dc2. Two of the first five nodes survive, so that
// one is left if the other is being decommissioned.
func (d *disaster) losses(nodes []*Node) (faults []Fault) {
	rnd := d.Rand()
	spare := 3 - len(slices.DeleteFunc(slices.Clone(d.Sim.nodes[:5]), func(n *Node) bool { return !n.lost }))
	count := min(1+rnd.IntN(3), spare)
	if far := slices.IndexFunc(nodes, func(n *Node) bool { return n.options.Datacenter == "dc2" }); far >= 0 &&
		rnd.IntN(2) == 0 {
		faults = append(faults, Fault{At: d.Elapsed(), Kind: LoseDatacenter, A: far})
		count--
	}
	for _, i := range rnd.Perm(len(nodes))[:count] {
		faults = append(faults, Fault{At: d.Elapsed(), Kind: LoseNode, A: i})
	}
	return faults
}

// survey stops the nodes that are not members, and returns the newest metadata and its dead members. It reorders
// d.nodes so that the first is one that stays in dc1.
func (d *disaster) survey() (s *meta.State, dead []*meta.Node) {
	for _, n := range d.nodes {
		if own := n.State(); own != nil && (s == nil || own.Epoch > s.Epoch) {
			s = own
		}
	}
	for _, n := range d.nodes {
		if !n.Up() || s.Node(n.Agent().HostID()) == nil {
			d.Note("%s is no member", n.name)
			n.Crash(n.disk.Kill())
			d.nodes = slices.DeleteFunc(slices.Clone(d.nodes), func(x *Node) bool { return x == n })
		} else if n.Exited() {
			d.t.Fatalf("member %s has exited: %v\n%s", n.name, d.exits(n), d.Replay())
		}
	}
	for _, m := range s.Nodes {
		if !slices.ContainsFunc(d.nodes, func(n *Node) bool { return n.Agent().HostID() == m.HostID }) {
			dead = append(dead, m)
		}
	}
	stays := slices.IndexFunc(d.nodes, func(n *Node) bool {
		state := s.Node(n.Agent().HostID()).State
		return n.options.Datacenter == "dc1" && state != placement.Joining && state != placement.Leaving
	})
	d.nodes = slices.Concat(d.nodes[stays:], d.nodes[:stays])
	d.nodes[0].options.Seeds = []string{d.nodes[0].options.Address} // for the nodes that are added
	return s, dead
}

// recover follows docs/operations/runbook.md. It first tries one of the commands that may be refused.
func (d *disaster) recover() {
	if d.t.Failed() {
		return
	}
	d.survey()
	d.recoverMetadata()
	d.RunFor(10 * time.Second)
	d.survey()
	d.throttle("0KiB/s")
	s, dead := d.survey()
	d.noteSurvivors(s)
	switch first := d.nodes[0]; d.Rand().IntN(5) {
	case 0:
		d.try(first, "/movement/abort", "{}")
	case 1, 2:
		if len(dead) > 0 {
			d.forcing.Store(true)
			body := fmt.Sprintf(`{"host_id": %q, "force": true, "lose_writes": %t}`, dead[0].HostID,
				d.Rand().IntN(2) == 0)
			d.force("/removenode", body)
		}
	case 3:
		if knows, lives := d.datacenter2(s); knows && !lives {
			d.force("/datacenter/remove", `{"name": "dc2", "lose_writes": true}`)
		}
	}
	d.RunFor(convicted) // nodes whose join was aborted exit
	if _, dead = d.survey(); len(dead) > 0 {
		var r report.AssassinateRequest
		for _, n := range dead {
			r.Addresses = append(r.Addresses, n.HostID.String())
		}
		body, _ := json.Marshal(r)
		d.mustForce("/assassinate", string(body))
	}
	d.RunUntil(3*time.Minute, func() bool { return d.nothingMoves() })
	d.RunFor(5 * time.Second)
	s, _ = d.survey()
	if knows, lives := d.datacenter2(s); knows && !lives {
		d.mustForce("/datacenter/remove", `{"name": "dc2"}`)
	}
	d.refill()
}

// noteSurvivors finds the writes that must survive the forced commands, even in a range at risk.
func (d *disaster) noteSurvivors(s *meta.State) {
	d.surviving = map[string]int64{}
	for _, n := range d.nodes {
		note := func(key string, timestamp int64) {
			at, isReplica := s.Partitioner.Token([]byte(key)), false
			for p := s.Placement("ks"); p != nil; p = p.OtherRing() {
				isReplica = isReplica ||
					slices.ContainsFunc(p.Replicas(at), func(x *placement.Node) bool { return x.HostID == n.HostID() })
			}
			if isReplica && d.regs.isAcknowledged(key, timestamp) {
				d.surviving[key] = max(d.surviving[key], timestamp)
			}
		}
		if err := n.inspect(s, func(data *store.Store) error {
			return eachRegister(data, s.Schema.Find("ks", "r"), note)
		}); err != nil {
			d.Errorf("read the disk of %s: %v", n.name, err)
		}
	}
}

func (r *Registers) isAcknowledged(key string, number int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.register(key).tried[number]
	return w != nil && w.outcome == Acknowledged
}

// checkSurvivors reads the keys of noteSurvivors from all replicas.
func (d *disaster) checkSurvivors(a *Actor) error {
	c, err := d.conn(context.Background(), a, d.nodes[0])
	for _, key := range slices.Sorted(maps.Keys(d.surviving)) {
		all, number := Level{helenus.All, "dc1"}, int64(0)
		read := d.regs.Read(key, all)
		read.acked = guarantee{d.surviving[key], all}
		if err == nil {
			number, err = ReadRegister(context.Background(), c, "ks.r", key, helenus.All)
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
		slices.ContainsFunc(d.nodes, func(n *Node) bool { return n.options.Datacenter == "dc2" })
}

var rangeText = regexp.MustCompile(`\((-?\d+),(-?\d+)\]`)

// force runs a command to completion and records the ranges that it reports as at risk.
func (d *disaster) force(path, body string) report.Job {
	d.forcing.Store(true)
	d.RunFor(clientTimeout) // let reads in flight finish
	n := d.nodes[0]
	j := d.try(n, path, body)
	for i := 0; i < 150 && j.State == report.Running; i++ {
		d.RunFor(2 * time.Second)
		j = d.try(n, "/jobs/"+j.ID, "")
	}
	d.Note("%s is %s: %s %s", path, j.State, j.Error, j.Summary)
	if j.State == report.Running {
		d.Errorf("%s did not finish: %s", path, d.operate(n, "/movement", ""))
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
	if j := d.force(path, body); j.State != report.Done && !d.t.Failed() {
		d.Errorf("%s %s: %+v", path, body, j)
	}
}

// refill adds nodes until each datacenter has as many as keyspace ks has replicas there.
func (d *disaster) refill() {
	if d.t.Failed() {
		return
	}
	options := d.nodes[0].State().Schema.Keyspaces["ks"].Replication.Options
	for _, dc := range []helenus.Datacenter{"dc1", "dc2"} {
		factor, _ := strconv.Atoi(options[string(dc)])
		for len(slices.DeleteFunc(slices.Clone(d.nodes),
			func(n *Node) bool { return n.options.Datacenter != dc })) < factor {
			d.addIn(dc)
		}
	}
	d.awaitStable(3 * time.Minute)
	if s, dead := d.survey(); len(dead) > 0 && !d.t.Failed() {
		d.Errorf("%d of %d members are dead", len(dead), len(s.Nodes))
	}
}

// check reads every key before anything has repaired it.
func (d *disaster) check() {
	if d.t.Failed() {
		return
	}
	d.RunFor(10 * time.Second)
	lostLocally := len(slices.DeleteFunc(slices.Clone(d.Sim.nodes), func(n *Node) bool {
		return !n.lost || n.options.Datacenter != "dc1"
	}))
	checked := 0
	clear(d.conns) // their nodes may have restarted
	d.do("reader", func(a *Actor) error {
		c, err := d.conn(context.Background(), a, d.nodes[0])
		for _, key := range d.regs.Keys() {
			at := token.Murmur3Partitioner{}.Token([]byte(key))
			levels := []helenus.Consistency{helenus.LocalQuorum, helenus.Quorum, helenus.All}
			if slices.ContainsFunc(d.atRisk, func(r token.Range) bool { return r.Contains(at) }) {
				// The loss of dc2 puts everything at risk, but not what a quorum in dc1 has.
				if levels = levels[:1]; lostLocally > 1 || d.shrinks {
					continue
				}
			}
			for _, l := range levels {
				read, number := d.regs.Read(key, Level{l, "dc1"}), int64(0)
				if err == nil {
					number, err = ReadRegister(context.Background(), c, "ks.r", key, l)
				}
				if err == nil {
					err = read.Ended(number)
				}
			}
			checked++
		}
		return err
	})
	d.do("reader of surviving writes", d.checkSurvivors)
	if !d.t.Failed() {
		d.verifyOwnership("ks")
	}
	d.t.Logf("%d keys checked, %d surviving writes, %d ranges at risk, %+v", checked, len(d.surviving), len(d.atRisk),
		d.regs.Counts())
}
