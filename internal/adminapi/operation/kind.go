package operation

// Kind says what it means to run an operation on several nodes. ctl applies it to --all, --dc and --rack.
type Kind uint8

// The kinds. Queries, steps and uploads are PerNode; all other operations declare theirs.
const (
	// PerNode operations affect only the node that runs them, and any number of nodes may run them at once.
	PerNode Kind = iota
	// ClusterWide operations change the whole cluster through whichever node runs them, so selecting nodes is an error.
	ClusterWide
	// Disruptive operations take a node out of service. Several nodes need maintenance leases for that.
	Disruptive
	// Heavy operations load a node's disks for a long time. Running them rack by rack leaves each range fast replicas.
	Heavy
)

// KindOf returns the kind of a request of the operation.
func (s *Spec) KindOf(request any) Kind {
	if s.hasKind != nil && !s.hasKind(request) {
		return PerNode
	}
	return s.kind
}

// onlyIf limits the kind of an operation to the requests that match. The others are PerNode.
func onlyIf[Request any](matches func(Request) bool) option {
	return func(s *Spec) {
		s.hasKind = func(request any) bool { return matches(request.(Request)) }
	}
}
