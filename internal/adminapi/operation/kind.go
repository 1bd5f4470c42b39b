package operation

// Kind says what it means to run an operation on several nodes. ctl applies it to --all, --dc and --rack.
type Kind uint8

// The kinds. Queries, steps and uploads are PerNode; all other operations declare their kind.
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

// subject is what an operation is about, where its Kind does not tell.
type subject uint8

const (
	subjectByKind subject = iota
	subjectNode
	subjectCluster
)

// aboutCluster marks a query, step or upload that means the same on every member.
func aboutCluster(s *Spec) { s.subject = subjectCluster }

// aboutNode marks a ClusterWide operation whose effect depends on the node that runs it.
func aboutNode(s *Spec) { s.subject = subjectNode }

// IsAboutCluster reports whether any member can serve a request alike. Otherwise the request is about the node that
// serves it, and ctl must not send it to another. A node that has left the cluster serves only the latter.
func (s *Spec) IsAboutCluster(request any) bool {
	if s.subject == subjectByKind {
		return s.KindOf(request) == ClusterWide
	}
	return s.subject == subjectCluster
}
