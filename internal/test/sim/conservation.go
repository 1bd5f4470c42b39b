package sim

import (
	"errors"
	"slices"

	"helenus/agent/config"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/row"
)

// This file feeds Sim.Ledger, which checks that only clients' writes change data; see docs/design/simulation.md.

// isModeled reports whether the Ledger follows a table. It leaves out the tables in which replicas compute what they
// store: system tables, views and counters.
func isModeled(t *schema.Table) bool {
	return t != nil && !meta.IsSystemKeyspace(t.Keyspace) && t.View == nil && !slices.Contains(t.Flags(), "counter")
}

// ClientWrite implements platform.Observer.
func (l *Incarnation) ClientWrite(s *meta.State, mutation []byte) {
	updates, err := row.Updates(mutation)
	for _, update := range updates {
		id, _, _ := row.PeekUpdate(update) // Written reports a malformed update
		if t := s.Schema.Table(id); isModeled(t) {
			err = errors.Join(err, l.node.sim.Ledger.Written(t, update))
		}
	}
	if err != nil {
		l.node.sim.Errorf("%s coordinates a malformed write: %v", l.node.name, err)
	}
}

// Applied implements platform.Observer.
func (l *Incarnation) Applied(t *schema.Table, update []byte) {
	if !isModeled(t) {
		return
	}
	if err := l.node.sim.Ledger.Applied(t, update, l.mustKeep(t, update)); err != nil {
		l.node.sim.Errorf("%s has applied a write to %v", l.node.name, err)
	}
}

// mustKeep reports whether the cluster must keep an update that this incarnation has applied, even if no other replica
// has it and its client gets an error.
func (l *Incarnation) mustKeep(t *schema.Table, update []byte) bool {
	n := l.node
	s := n.State()
	// While data moves, such a write can miss the stream that hands its range over, or be on a node that never gets it.
	if l.dead.Load() || n.tampered.Load() || s == nil || s.Movement != nil || s.Placement(t.Keyspace) == nil {
		return false
	}
	_, key, _ := row.PeekUpdate(update) // the store has decoded it
	return s.Placement(t.Keyspace).Replicates(n.HostID(), s.Partitioner.Token(key))
}

// Tamper declares that the test is about to corrupt, delete or roll back files of the node. The cluster may then lose
// earlier writes, and the later ones that only this node applies.
func (n *Node) Tamper() {
	n.tampered.Store(true)
	n.sim.Ledger.Forget()
}

// Tampered reports whether Tamper has been called.
func (n *Node) Tampered() bool { return n.tampered.Load() }

// SyncsLate reports whether the node applies writes before they are durable.
func (n *Node) SyncsLate() bool { return n.cfg.CommitLogSync == config.SyncPeriodic }

// NoteOperation tells the Ledger about the admin operations whose purpose is to add or to destroy data.
func (s *Sim) NoteOperation(path string) {
	switch path {
	case "/import", "/refresh", "/restore", "/restore/start":
		s.Ledger.Import()
	case "/scrub", "/metadata/recover":
		s.Ledger.Forget()
	}
}
