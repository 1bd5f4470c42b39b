package ring

import "helenus"

// quorum returns the majority of a replication factor.
func quorum(factor int) int { return factor/2 + 1 }

// BlockFor returns how many replicas must respond at consistency level cl, for a coordinator in datacenter local. It
// uses the configured replication factors, even if the cluster has fewer nodes.
func BlockFor(cl helenus.Consistency, s Strategy, local helenus.Datacenter) int {
	switch cl {
	case helenus.Any, helenus.One, helenus.LocalOne:
		return 1
	case helenus.Two:
		return 2
	case helenus.Three:
		return 3
	case helenus.All:
		return s.Factor()
	case helenus.LocalQuorum, helenus.LocalSerial:
		return quorum(s.FactorIn(local))
	case helenus.EachQuorum:
		if n, ok := s.(*Network); ok {
			sum := 0
			for _, rf := range n.factors {
				sum += quorum(rf)
			}
			return sum
		}
	}
	return quorum(s.Factor())
}

// countAliveIn counts the live nodes of a datacenter.
func countAliveIn(nodes []*Node, dc helenus.Datacenter, alive func(*Node) bool) (n int) {
	for _, node := range nodes {
		if node.Datacenter == dc && alive(node) {
			n++
		}
	}
	return n
}

// CheckLive returns an Unavailable error if too few replicas are alive for a consistency level. blockFor is the result
// of BlockFor. The error names cl, also if it is serial: a driver's retry policy takes the level from the error, and
// would retry a read that failed at QUORUM at a lower level.
func CheckLive(
	cl helenus.Consistency, s Strategy, local helenus.Datacenter, replicas []*Node, blockFor int,
	alive func(*Node) bool,
) error {
	if _, ok := s.(Local); ok { // the coordinator is the replica
		return nil
	}
	if cl == helenus.Any { // a hint on the coordinator is enough
		return nil
	}
	if network, ok := s.(*Network); ok && cl == helenus.EachQuorum {
		return checkEach(network, replicas, alive)
	}
	live := 0
	for _, n := range replicas {
		if alive(n) && (!cl.IsLocal() || n.Datacenter == local) {
			live++
		}
	}
	if live < blockFor {
		return helenus.Unavailable(cl, blockFor, live)
	}
	return nil
}

// checkEach implements CheckLive for EACH_QUORUM, which needs a live quorum in every datacenter. The error has the real
// number of live replicas. Cassandra 5.0 always reports 0 here, because it swaps two arguments.
func checkEach(s *Network, replicas []*Node, alive func(*Node) bool) error {
	for _, dc := range s.Datacenters() {
		required := quorum(s.factors[dc])
		live := countAliveIn(replicas, dc, alive)
		if live < required {
			err := helenus.Unavailable(helenus.EachQuorum, required, live)
			err.Message += " in DC " + string(dc)
			return err
		}
	}
	return nil
}
