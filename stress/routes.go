package stress

import (
	"context"
	"slices"
	"sync"
	"time"

	"helenus/internal/pause"
)

// routes says where requests go. It is immutable, and replaced when the cluster changes.
type routes struct {
	addresses []string
	// lanes are assigned to the nodes round-robin, so the lanes to node i are i, i+len(addresses), i+2*len(addresses)
	// and so on.
	lanes []*lane
	ring  *Ring // nil if any node will do
}

// first returns the lane on which to send the request of slot s, as an index that the caller reduces modulo the number
// of lanes. That is a lane to a replica if the partition and the ring are known, and otherwise the slot's default lane.
func (r *routes) first(s *slot) int {
	if r.ring == nil {
		return s.home
	}
	router, ok := s.op.(Router)
	if !ok {
		return s.home
	}
	token, ok := router.Token()
	if !ok {
		return s.home
	}
	// The slot's default lane determines which replica and which of its lanes to use.
	node := r.ring.node(token, s.home)
	if node < 0 {
		return s.home
	}
	step := len(r.addresses)
	lanes := (len(r.lanes) - node + step - 1) / step
	if lanes <= 0 {
		return s.home
	}
	return node + s.home/step%lanes*step
}

// anyAlive reports whether any lane has a connection, starting the search at lane first.
func (r *routes) anyAlive(first int) bool {
	for i := range r.lanes {
		if r.lanes[(first+i)%len(r.lanes)].alive() != nil {
			return true
		}
	}
	return false
}

// newLane returns a lane without a connection.
func (r *run) newLane(address string) *lane {
	n := &lane{run: r, address: address, dropped: make(chan struct{}), prepared: make([]preparation, len(r.kinds))}
	r.lanes = append(r.lanes, n)
	return n
}

// discoverInterval is the time between two calls of Config.Discover.
const discoverInterval = 3 * time.Second

// follow keeps the routes up to date until ended is closed. The goroutines that connect new lanes join background.
func (r *run) follow(ended <-chan struct{}, background *sync.WaitGroup) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	background.Go(func() {
		<-ended
		cancel()
	})
	for pause.For(ctx, discoverInterval) {
		addresses, ring, err := r.cfg.Discover(ctx)
		if err != nil || len(addresses) == 0 {
			continue
		}
		next, added := r.reroute(addresses, ring)
		// Without a connection first, requests would fail if all of the earlier lanes have been dropped.
		connectAll(ctx, added)
		for _, n := range added {
			background.Go(func() { r.keepConnected(n, ended) })
		}
		r.routes.Store(next)
	}
}

// connectAll tries once to connect each lane. It gives up after discoverInterval, because a node that does not respond
// must not keep the run on its old routes.
func connectAll(ctx context.Context, lanes []*lane) {
	ctx, cancel := context.WithTimeout(ctx, discoverInterval)
	defer cancel()
	var all sync.WaitGroup
	for _, n := range lanes {
		all.Go(func() { n.connect(ctx) })
	}
	all.Wait()
}

// reroute returns the routes to the given nodes, and the lanes that it has added for them. It drops the lanes that are
// no longer needed, but leaves their connections open for the requests in flight.
func (r *run) reroute(addresses []string, ring *Ring) (next *routes, added []*lane) {
	old := r.routes.Load()
	if slices.Equal(addresses, old.addresses) {
		return &routes{addresses: addresses, lanes: old.lanes, ring: ring}, nil
	}
	// Fewer connections than at the start would have no capacity for all operations in flight.
	perNode := (r.cfg.Connections + len(addresses) - 1) / len(addresses)
	spare := slices.Clone(old.lanes)
	next = &routes{addresses: addresses, ring: ring}
	for i := range perNode * len(addresses) {
		address := addresses[i%len(addresses)]
		if at := slices.IndexFunc(spare, func(n *lane) bool { return n.address == address }); at >= 0 {
			next.lanes = append(next.lanes, spare[at])
			spare = slices.Delete(spare, at, at+1)
			continue
		}
		n := r.newLane(address)
		next.lanes = append(next.lanes, n)
		added = append(added, n)
	}
	for _, n := range spare {
		close(n.dropped)
	}
	return next, added
}
