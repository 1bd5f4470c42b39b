package lease

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/movement"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// tokensMax bounds the tokens of a trial, so that the oracle can check every one.
const tokensMax = 60

// trial is a random cluster in which tools take leases while operators change the topology. It is the metadata log and
// the failure detector of the code under test. Another action may happen between any check and its commit.
type trial struct {
	movement.Members
	t      *testing.T
	seed   uint64
	random *rand.Rand
	state  *meta.State
	level  helenus.Consistency // of all leases
	tokens []int               // that no node has had yet
	added  int                 // nodes
	racing bool                // an action is running between the check and the commit of another

	dead, impaired helenus.HostID
	counts         map[string]int // of the outcomes in all trials
}

func (x *trial) State() *meta.State              { return x.state }
func (x *trial) Changed() <-chan struct{}        { return nil }
func (x *trial) Alive(id helenus.HostID) bool    { return id != x.dead }
func (x *trial) Impaired(id helenus.HostID) bool { return id == x.impaired }

func (x *trial) Commit(_ context.Context, c meta.Change) (*meta.State, error) {
	if !x.racing && x.random.IntN(3) == 0 {
		x.racing = true
		x.act()
		x.racing = false
	}
	next, err := meta.Apply(x.state, c)
	if err != nil {
		return nil, err
	}
	before := x.endangered(x.state)
	for quorum := range x.endangered(next) {
		if !before[quorum] && !x.lackedBefore(quorum, next) {
			x.t.Fatalf("seed %d: after %+v, the leases take away %+v", x.seed, c, quorum)
		}
	}
	x.state = next
	x.counts[c.Kind()]++
	return next, nil
}

// quorum names the voters if it is zero, and otherwise the replicas of a token that a consistency level counts.
type quorum struct {
	token      int
	datacenter helenus.Datacenter // empty for all
}

// leased returns the nodes that have a lease in s.
func (x *trial) leased(s *meta.State) map[helenus.HostID]bool {
	_, leases, _ := x.record().Load(s)
	out := map[helenus.HostID]bool{}
	for _, l := range leases {
		if n := meta.FindNode(s, l.Host); n != nil {
			out[n.HostID] = true
		}
	}
	return out
}

// isMissing reports whether a quorum is gone once all leased nodes stop, and whether it has such a node.
func (x *trial) isMissing(s *meta.State, leased map[helenus.HostID]bool, q quorum) (missing, byLease bool) {
	judge := func(hosts []helenus.HostID, factor int) {
		left, hasLeased := 0, false
		for _, id := range hosts {
			switch {
			case leased[id]:
				hasLeased = true
			case id != x.dead && (id != x.impaired || q == quorum{}):
				left++
			}
		}
		if 2*left <= factor {
			missing = true
			byLease = byLease || hasLeased
		}
	}
	if q == (quorum{}) {
		judge(s.Voters, len(s.Voters))
		return missing, byLease && len(s.Voters) > 1
	}
	placement := s.Placement("ks")
	for _, p := range []*ring.Placement{placement, placement.OtherRing()} {
		if p == nil {
			continue
		}
		var hosts []helenus.HostID
		for _, n := range p.Replicas(token.FromInt64(int64(q.token))) {
			if q.datacenter == "" || n.Datacenter == q.datacenter {
				hosts = append(hosts, n.HostID)
			}
		}
		if q.datacenter == "" {
			judge(hosts, p.Strategy.Factor())
		} else {
			judge(hosts, p.Strategy.FactorIn(q.datacenter))
		}
	}
	return missing, byLease
}

// lackedBefore reports whether a movement begins in a range that had no quorum to lose.
func (x *trial) lackedBefore(q quorum, next *meta.State) bool {
	missing, _ := x.isMissing(x.state, x.leased(x.state), q)
	return missing && x.state.Movement == nil && next.Movement != nil
}

// endangered returns the quorums of the trial's level that would be missing in s because of leases.
func (x *trial) endangered(s *meta.State) map[quorum]bool {
	all := []quorum{{}}
	for at := 1; at <= tokensMax; at++ {
		if x.level == helenus.Quorum {
			all = append(all, quorum{at, ""})
		} else {
			all = append(all, quorum{at, "dc1"}, quorum{at, "dc2"})
		}
	}
	leased := x.leased(s)
	out := map[quorum]bool{}
	for _, q := range all {
		if _, byLease := x.isMissing(s, leased, q); byLease {
			out[q] = true
		}
	}
	return out
}

func (x *trial) record() job.Record[struct{}, []lease] {
	record := New(Options{}).record
	record.Metadata = x
	return record
}

func (x *trial) apply(c meta.Change) {
	next, err := meta.Apply(x.state, c)
	if err != nil {
		x.t.Fatalf("seed %d: %+v: %v", x.seed, c, err)
	}
	x.state = next
}

func (x *trial) newTokens() []token.Token {
	at := x.tokens[0]
	x.tokens = x.tokens[1:]
	return []token.Token{token.FromInt64(int64(at + 1))}
}

func (x *trial) newNode(datacenter helenus.Datacenter) meta.Node {
	x.added++
	at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(x.added)}), 7000)
	return meta.Node{HostID: host(x.added), Broadcast: at, Listen: at, Native: at, Datacenter: datacenter,
		Rack: helenus.Rack(fmt.Sprint("rack", x.random.IntN(3))), Level: meta.CurrentLevel, Tokens: x.newTokens()}
}

func (x *trial) anyNode() helenus.HostID {
	return x.state.Nodes[x.random.IntN(len(x.state.Nodes))].HostID
}

func (x *trial) newReplication() []ddl.Property {
	return []ddl.Property{{Name: "replication", IsMap: true, Map: map[string]string{"class": "NetworkTopologyStrategy",
		"dc1": fmt.Sprint(3 + x.random.IntN(3)), "dc2": fmt.Sprint(2 + x.random.IntN(2))}}}
}

func (x *trial) found() {
	x.apply(meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "shop", Partitioner: "Murmur3Partitioner"})
	for n := range 13 {
		x.apply(meta.Register{Node: x.newNode(helenus.Datacenter(fmt.Sprint("dc", 1+n/8)))})
	}
	x.apply(ddl.CreateKeyspace{Name: "ks", Properties: x.newReplication()})
	x.apply(ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{1}, PartitionKey: []string{"k"},
		KeyClauses: 1, Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
	x.level = []helenus.Consistency{helenus.LocalQuorum, helenus.Quorum}[x.random.IntN(2)]
	if x.random.IntN(2) == 0 {
		x.dead = host(2 + x.random.IntN(12)) // node 1 is the only voter
	}
	if x.random.IntN(2) == 0 {
		x.impaired = x.anyNode()
	}
}

// act runs a random action of a tool or an operator. Refusals are expected.
func (x *trial) act() {
	switch choice := x.random.IntN(10); {
	case choice < 4:
		x.takeLease()
	case choice == 4:
		x.endLease()
	case choice == 5:
		x.changeVoters()
	case x.state.Movement != nil:
		x.state = x.state.AfterMovement()
	default:
		x.beginMovement()
	}
}

func (x *trial) takeLease() {
	id, owner := x.anyNode(), fmt.Sprint("tool", x.random.IntN(2))
	_ = x.record().Update(x.t.Context(), func(_ *struct{}, leases *[]lease) error {
		if x.state.Node(id) == nil {
			return job.ErrUnchanged
		}
		d := decision{state: x.state, leases: *leases, owner: owner, stopping: []helenus.HostID{id}, level: x.level,
			conditions: map[helenus.HostID]*report.Condition{}}
		for _, n := range x.state.Nodes {
			c := &report.Condition{Mode: report.Serving, Votes: true}
			if n.HostID == x.impaired {
				c.Problem = "has lost data"
			}
			if n.HostID != x.dead {
				d.conditions[n.HostID] = c
			}
		}
		if v := d.verdict(); v.Obstacle != "" {
			return errors.New(v.Obstacle)
		}
		*leases = append(*leases, lease{Host: id.String(), Owner: owner})
		return nil
	})
}

func (x *trial) endLease() {
	_ = x.record().Update(x.t.Context(), func(_ *struct{}, leases *[]lease) error {
		*leases = (*leases)[min(1, len(*leases)):]
		return nil
	})
}

// changeVoters picks voters that have a majority without the leased nodes, as package metalog does.
func (x *trial) changeVoters() {
	var voters []helenus.HostID
	for _, n := range x.state.Nodes {
		if n.State == ring.Normal && len(voters) < 3 && x.random.IntN(3) == 0 {
			voters = append(voters, n.HostID)
		}
	}
	next, err := meta.Apply(x.state, meta.SetVoters{Voters: voters, Group: meta.GroupID{byte(x.state.Epoch), 1}})
	if err != nil {
		return
	}
	if missing, _ := x.isMissing(next, x.leased(next), quorum{}); !missing {
		x.state = next
	}
}

func (x *trial) beginMovement() {
	// A canceled context ends the wait for the movement, which act finishes later.
	ctx, cancel := context.WithCancel(x.t.Context())
	cancel()
	mover := movement.New(movement.Options{Metadata: x, Members: x, Log: slog.New(slog.DiscardHandler),
		Cleanup: func() bool { return false }})
	isLeaseError := func(err error) bool { return err != nil && strings.Contains(err.Error(), "is leased") }
	var err error
	id := x.anyNode()
	switch x.random.IntN(4) {
	case 0:
		err = mover.Move(ctx, []meta.Relocation{{Host: id, Tokens: x.newTokens()}})
	case 1:
		if !x.state.IsVoter(id) {
			err = mover.Leave(ctx, id, false)
		}
	case 2:
		altered, _ := meta.Apply(x.state, ddl.AlterKeyspace{Name: "ks", Properties: x.newReplication()})
		change := meta.ReplicationChange{Keyspace: "ks", From: x.state.Schema.Keyspaces["ks"].Replication,
			To: altered.Schema.Keyspaces["ks"].Replication}
		err = mover.Replicate(ctx, meta.ChangeReplicas{Keyspaces: []meta.ReplicationChange{change}})
	case 3:
		for _, err := range x.previewHealing(mover) {
			if isLeaseError(err) {
				x.t.Fatalf("seed %d: a dead node waits for a lease: %v", x.seed, err)
			}
			x.counts["healing"]++
		}
	}
	if isLeaseError(err) {
		x.counts["refusal"]++
	}
}

// previewHealing returns the results of removing the dead node, and of replacing it.
func (x *trial) previewHealing(mover *movement.Mover) []error {
	dead := x.state.Node(x.dead)
	if dead == nil {
		return nil
	}
	_, removal := mover.Preview(x.state, meta.BeginMovement{Leaving: []helenus.HostID{x.dead}})
	spare := x.newNode(dead.Datacenter)
	spare.Rack = dead.Rack
	spare.Tokens = nil
	joined, err := meta.Apply(x.state, meta.Join{Node: spare, Replaces: x.dead})
	if err != nil {
		x.t.Fatalf("seed %d: %v", x.seed, err)
	}
	_, replacement := mover.Preview(joined, meta.BeginMovement{Joining: []helenus.HostID{spare.HostID}})
	return []error{removal, replacement}
}

// TestLeasesKeepQuorums checks after every commit that all leased nodes could stop at once.
func TestLeasesKeepQuorums(t *testing.T) {
	seeds := uint64(400)
	if testing.Short() {
		seeds = 50
	}
	counts := map[string]int{}
	synctest.Test(t, func(t *testing.T) {
		for seed := range seeds {
			random := rand.New(rand.NewPCG(seed, 0))
			x := &trial{t: t, seed: seed, random: random, state: meta.New(nil), tokens: random.Perm(tokensMax),
				counts: counts}
			x.found()
			for range 20 {
				x.act()
			}
		}
	})
	t.Log(counts)
	for _, outcome := range []string{"set_job", "begin_movement", "change_replicas", "refusal", "healing"} {
		if counts[outcome] == 0 {
			t.Errorf("no trial had the outcome %s", outcome)
		}
	}
}
