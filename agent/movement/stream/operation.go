package stream

// Operation is the reason for a stream. It is used only for display.
type Operation uint64

// The operations. Their numbers are sent to other nodes.
const (
	Other Operation = iota
	Bootstrap
	Decommission
	RemoveNode
	Move
	Rebuild // also a change of replication, which in Cassandra needs a rebuild
	Repair
	Restore
	Load
)

// String returns Cassandra's name, as in system_views.streaming.
func (o Operation) String() string {
	words := [...]string{"Other", "Bootstrap", "Unbootstrap", "Restore replica count", "Relocation", "Rebuild",
		"Repair", "Restore", "Bulk Load"}
	if o >= Operation(len(words)) {
		o = Other
	}
	return words[o]
}
