package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"helenus"
	"helenus/agent/platform"
	"helenus/internal/cql/client"
	"helenus/internal/meta"
	"helenus/store"
)

// Layout describes the cluster that NewCluster creates.
type Layout struct {
	Nodes       int
	Datacenters int // nodes are assigned round-robin; default 1
	Racks       int // per datacenter; default 1
	Replicas    int // replication factor per datacenter; default 3
	Settings    map[string]string
	Tokens      []string          // the initial_token of each node; by default the nodes choose their own
	Files       map[string]string // files in each node's configuration directory, by name
	// Managed gives the nodes managed certificates. The test must then create the cluster as init and join do.
	Managed bool
	// Secured adds passwords, permissions and TLS for clients to a Managed cluster, as init does by default.
	Secured bool
	// FeatureLevel is the level that the nodes claim to support; 0 means the current one.
	FeatureLevel meta.Level
	Thresholds   platform.Thresholds // of all nodes; see RandomThresholds
}

// RandomThresholds lowers each threshold with a probability of one half, to a value that a few small rows exceed. The
// idea is that of BUGGIFY in FoundationDB.
func RandomThresholds(r *rand.Rand) platform.Thresholds {
	upTo := func(most int) int { return r.IntN(2) * (1 + r.IntN(most)) }
	// The thresholds that multiply the number of files are lowered half as often, because files are costly to simulate.
	seldomUpTo := func(most int) int64 { return int64(r.IntN(2) * upTo(most)) }
	t := platform.Thresholds{
		StreamUnitBytes:         int64(upTo(8 << 10)),
		ScannedRows:             upTo(4),
		ResponseBytes:           upTo(300),
		RetainBytes:             upTo(300),
		ReadRepairBytes:         upTo(100),
		RereadRows:              upTo(4),
		SampleSize:              upTo(2),
		RepairBlockBytes:        upTo(20),
		RepairPageBytes:         upTo(200),
		RepairCopyBytes:         int(seldomUpTo(100)),
		RepairSegmentPartitions: upTo(4),
		Store: store.Thresholds{
			ShardBytes:     seldomUpTo(4 << 10),
			FlushPartBytes: seldomUpTo(4 << 10),
			// A page of a repair has 64 pieces, so it takes tiny pieces to split a row there.
			PieceBytes:     upTo([]int{2, 256}[r.IntN(2)]),
			IndexSortBytes: seldomUpTo(4) * (4 << 10),
			IndexFanout:    int64(upTo(3)),
			PointReadRows:  upTo(4),
			ExhaustiveRows: upTo(4),
			InlineRows:     upTo(8),
			SavedHashBytes: int64(upTo(8)),

			EagerReclaiming: r.IntN(2) == 0,
			ObsoleteEntries: int64(upTo(4)),
		},
	}
	t.WholeRowBytes = t.Store.PieceBytes // or no row would be split
	return t
}

// seedsMax is the maximum number of seed nodes.
const seedsMax = 3

// NewCluster creates nodes n1, n2, ... without starting them. The first seedsMax of them are the seeds.
func (s *Sim) NewCluster(l Layout) ([]*Node, error) {
	dcs, racks := max(l.Datacenters, 1), max(l.Racks, 1)
	var seeds []string
	for i := range min(l.Nodes, seedsMax) {
		seeds = append(seeds, NodeAddress(i))
	}
	if l.Managed {
		l.Settings = WithSettings(l.Settings, "certificates", "managed",
			"server_encryption_options", "{internode_encryption: all}")
	}
	if l.Secured {
		l.Settings = WithSettings(l.Settings, "authenticator", "PasswordAuthenticator",
			"authorizer", "CassandraAuthorizer", "client_encryption_options", "{enabled: true}")
	}
	var nodes []*Node
	for i := range l.Nodes {
		settings := l.Settings
		if l.Tokens != nil {
			settings = WithSettings(settings, "initial_token", l.Tokens[i])
		}
		n, err := s.NewNode(Options{
			Name:         fmt.Sprint("n", i+1),
			FeatureLevel: l.FeatureLevel,
			Thresholds:   l.Thresholds,
			Address:      NodeAddress(i),
			Seeds:        seeds,
			Settings:     settings,
			Files:        l.Files,
			Datacenter:   helenus.Datacenter(fmt.Sprint("dc", i%dcs+1)),
			Rack:         helenus.Rack(fmt.Sprint("rack", i/dcs%racks+1)),
		})
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, n)
	}
	return nodes, nil
}

// WithSettings returns a copy of settings with further names and values.
func WithSettings(settings map[string]string, pairs ...string) map[string]string {
	out := map[string]string{}
	maps.Copy(out, settings)
	for pair := range slices.Chunk(pairs, 2) {
		out[pair[0]] = pair[1]
	}
	return out
}

// NodeAddress returns the address of the i-th node of a cluster.
func NodeAddress(i int) string { return fmt.Sprintf("10.0.%d.%d", (i+1)>>8, (i+1)&255) }

// Form starts the nodes concurrently and then calls Settle.
func (s *Sim) Form(nodes []*Node, within time.Duration) error {
	for _, n := range nodes {
		s.Restart(n)
	}
	return s.Settle(nodes, within)
}

// Settle runs the simulation until each node serves clients and lists all the other nodes as peers. It returns an error
// if that takes longer than the given virtual time.
func (s *Sim) Settle(nodes []*Node, within time.Duration) error {
	deadline := s.Elapsed() + within
	missing, settled := "", false
	s.Go(fmt.Sprintf("observer at %v", s.Elapsed()), func(a *Actor) {
		a.Pause = time.Second
		for s.Elapsed() < deadline {
			a.Turn()
			if missing = s.unsettled(a, nodes); missing == "" {
				settled = true
				return
			}
		}
	})
	s.RunUntil(within+time.Minute, func() bool { return settled || s.Elapsed() >= deadline })
	if !settled {
		return fmt.Errorf("sim: the cluster is not complete after %v: %s", within, missing)
	}
	return nil
}

// unsettled describes what Settle is still waiting for, or returns "".
func (s *Sim) unsettled(a *Actor, nodes []*Node) string {
	for _, n := range nodes {
		if !n.Up() {
			return n.name + " is not up"
		}
		peers, err := s.peers(a, n)
		if err != nil {
			return fmt.Sprintf("%s: %v", n.name, err)
		}
		if peers != len(nodes)-1 {
			return fmt.Sprintf("%s knows %d others", n.name, peers)
		}
	}
	return ""
}

func (s *Sim) peers(a *Actor, n *Node) (int, error) {
	ctx, cancel := context.WithTimeout(context.Background(), DialTimeout)
	defer cancel()
	c, err := a.Connect(ctx, n)
	if err != nil {
		return 0, err
	}
	defer func() { _ = c.Close() }() // no request is in flight
	res, err := c.Query(ctx, "SELECT peer FROM system.peers_v2")
	if err != nil {
		return 0, err
	}
	return res.Rows.Count, nil
}

// Exec executes statements on a node in order and stops at the first error. It yields to the scheduler before each
// statement; see Actor.Turn.
func (a *Actor) Exec(ctx context.Context, n *Node, statements ...string) error {
	c, err := a.Connect(ctx, n)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }() // no request is in flight
	for _, text := range statements {
		a.Turn()
		if _, err := c.Query(ctx, text); err != nil {
			return fmt.Errorf("%s: %w", text, err)
		}
	}
	return nil
}

// Replica returns the values of the given registers as stored on one node, without help from other replicas. To do so,
// it starts a second node from a copy of the node's disk, on an isolated network, and queries it. Keys that the node
// does not replicate are omitted.
func (s *Sim) Replica(n *Node, table string, keys []string) (Copy, error) {
	out := Copy{Node: n.name, Partitions: map[string]string{}}
	twin, err := s.isolatedCopy(n)
	if err != nil {
		return out, err
	}
	err = twin.Start()
	if err == nil {
		err = twin.readAll(table, keys, out.Partitions)
	}
	return out, errors.Join(err, twin.Stop())
}

// isolatedCopy creates a node from a copy of n's disk. The new node has its own network and runs outside the scheduler;
// see Options.Unscheduled.
func (s *Sim) isolatedCopy(n *Node) (*Node, error) {
	o := n.Options
	o.Name = n.name + " alone"
	o.Unscheduled = true
	o.Disk = n.disk.Kill()
	return s.NewNode(o)
}

func (n *Node) readAll(table string, keys []string, into map[string]string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	c, err := n.WaitForClient(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }() // no request is in flight
	for _, key := range keys {
		number, err := ReadRegister(ctx, c, table, key, helenus.One)
		var e *helenus.Error
		switch {
		case errors.As(err, &e) && e.Code == helenus.CodeUnavailable:
		case err != nil:
			return fmt.Errorf("%s: read %s: %w", n.name, key, err)
		default:
			into[key] = FormatRegister(number)
		}
	}
	return nil
}

// WaitForClient retries until the node accepts a CQL connection.
func (n *Node) WaitForClient(ctx context.Context) (*client.Conn, error) {
	for {
		c, err := n.Client(ctx)
		if err == nil || ctx.Err() != nil {
			return c, err
		}
		time.Sleep(time.Second)
	}
}

// Owners returns an owners function for Convergence: a key's owners are the nodes whose copies contain it.
func Owners(copies []Copy) func(key string) []string {
	return func(key string) (names []string) {
		for _, c := range copies {
			if _, ok := c.Partitions[key]; ok {
				names = append(names, c.Node)
			}
		}
		return names
	}
}
