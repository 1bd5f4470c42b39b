package query

import (
	"slices"
	"strings"

	"helenus"
	"helenus/agent/admission"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/row"
)

// A request is admitted to its partitions once their keys are known, and before anything is sent to a replica. A
// rejected write therefore has no effect anywhere, and leaves no hints. Replicas never reject a partition.

// PartitionGate lets an overloaded node reject the requests for a hot partition.
type PartitionGate interface {
	// AdmitPartition is called at most once for each run of a request that names a single partition of a user table, on
	// any goroutine. If it returns an error, the request fails with it.
	AdmitPartition(t *schema.Table, key []byte) error
}

// passGate asks the session's gate, unless the request has passed it already.
func (ex *execution) passGate(t *schema.Table, key []byte) error {
	gate := ex.req.Session.Gate
	if gate == nil || ex.passedGate || meta.IsSystemKeyspace(t.Keyspace) {
		return nil
	}
	ex.passedGate = true
	return gate.AdmitPartition(t, key)
}

// ticket returns the ticket for a read or write of a keyspace. Drivers and operators must be able to read the system
// tables of an overloaded node, so those need no place.
func (ex *execution) ticket(keyspace string) admission.Ticket {
	if meta.IsSystemKeyspace(keyspace) {
		return admission.Ticket{}
	}
	return ex.req.Ticket
}

// KindsOf returns the kinds of place that a request may need, without parsing or running it. The result is empty if it
// needs none, or if that is unknown.
func (e *Engine) KindsOf(req *Request) admission.Kinds {
	text, id := req.Text, req.ID
	switch {
	case req.Verb == VerbBatch && len(req.Batch) > 0:
		text, id = req.Batch[0].Text, req.Batch[0].ID
	case req.Verb == VerbQuery:
		id = nil
	case req.Verb != VerbExecute:
		return 0
	}
	if id == nil {
		return kindsOfText(text)
	}
	p := e.prepared.get(id)
	if p == nil {
		return 0
	}

	switch s := p.statement.(type) {
	case *modifyPlan:
		switch {
		case meta.IsSystemKeyspace(s.table.Keyspace):
			return 0
		case s.conditional():
			return admission.KindsOf(admission.Conditional)
		}
		return admission.KindsOf(admission.Write)
	case *selectPlan:
		switch {
		case meta.IsSystemKeyspace(s.Table.Keyspace):
			return 0
		case !s.where.wholeKey():
			return admission.KindsOf(admission.Scan)
		case req.Params.Consistency.IsSerial():
			return admission.KindsOf(admission.Conditional)
		}
		return admission.KindsOf(admission.Read)
	}
	return kindsOfText(p.text)
}

// kindsOfText is KindsOf for a statement, and looks only at its first word.
func kindsOfText(text string) admission.Kinds {
	text = strings.TrimSpace(text)
	beginsWith := func(word string) bool { return len(text) > len(word) && strings.EqualFold(text[:len(word)], word) }
	switch {
	case beginsWith("SELECT"):
		return admission.KindsOf(admission.Read, admission.Scan)
	case slices.ContainsFunc([]string{"INSERT", "UPDATE", "DELETE", "BEGIN"}, beginsWith):
		return admission.KindsOf(admission.Write, admission.Conditional)
	}
	return 0
}

// admitCommand admits a request to the partitions that it is about to read. kind says what it then does with them.
func (ex *execution) admitCommand(kind accessKind, c *row.Command) error {
	if kind == accessRead && c.Keys == nil {
		return ex.checkDeniedRange(c)
	}
	for _, k := range c.Keys {
		if err := ex.checkDenied(kind, c.Table, k.Bytes); err != nil {
			return err
		}
	}
	if len(c.Keys) != 1 {
		return nil
	}
	return ex.passGate(c.Table, c.Keys[0].Bytes)
}

// admitMutation admits a request to the partitions of the builder's mutation.
func (m *modifyRun) admitMutation() error {
	for i := range m.builder.Len() {
		t, key := m.builder.Partition(i)
		if err := m.exec.checkDenied(accessWrite, t, key); err != nil {
			return err
		}
	}
	if !m.changesOnePartition() {
		return nil
	}
	return m.exec.passGate(m.builder.Partition(0))
}

// admit admits a Cells request to all its partitions, before the first of its writes.
func (r *cellsRun) admit() error {
	kind := accessWrite
	if r.conditional() {
		kind = accessCAS
	}
	for _, u := range r.Updates {
		for i := range u.Changes {
			if err := r.exec.checkDenied(kind, u.Table, u.Changes[i].Key); err != nil {
				return err
			}
		}
	}
	switch {
	case r.conditional():
		return r.exec.admitCommand(accessCAS, r.Command)
	case r.Command != nil:
		return r.exec.admitCommand(accessRead, r.Command)
	}
	return nil
}

// accessKind is what a request does with a partition, in the words of Cassandra's errors.
type accessKind string

const (
	accessRead  accessKind = "read"
	accessWrite accessKind = "write to"
	accessCAS   accessKind = "CAS write to"
)

// checkDenied returns an error if the denylist forbids an access to a partition. The error shows the key, which the
// client has sent itself.
func (ex *execution) checkDenied(kind accessKind, t *schema.Table, key []byte) error {
	if kind != accessRead && isDenylist(t) {
		return errDenylistStatement // modifyPlan.start has handled the statements that may write to it
	}
	if len(ex.state.Denylist) == 0 {
		return nil
	}
	s := ex.engine.denylist.Load()
	enforced := s.Writes
	if kind == accessRead {
		enforced = s.Reads
	}
	if !s.Enabled || !enforced ||
		!ex.state.Denylist.Contains(meta.DeniedPartition{Keyspace: t.Keyspace, Table: t.Name, Key: key}) {
		return nil
	}
	ex.engine.denied.Add(1)
	return helenus.Invalid("Unable to %s denylisted partition [%#x] in %s/%s", kind, key, t.Keyspace, t.Name)
}

// checkDeniedRange returns an error if the denylist forbids a range read. The error does not show the keys, which the
// client may have no right to see.
func (ex *execution) checkDeniedRange(c *row.Command) error {
	if s := ex.engine.denylist.Load(); !s.Enabled || !s.RangeReads {
		return nil
	}
	p := ex.engine.opts.Partitioner
	n := 0
	for _, denied := range ex.state.Denylist.Of(c.Table.Keyspace, c.Table.Name) {
		k := row.Key{Prefix: p.Prefix(denied.Key), Bytes: denied.Key}
		if c.Start.AfterStart(k, p) && c.End.BeforeEnd(k, p) {
			n++
		}
	}
	if n == 0 {
		return nil
	}
	ex.engine.denied.Add(1)
	return helenus.Invalid("Attempted to read a range containing %d denylisted keys in %s/%s.", n, c.Table.Keyspace,
		c.Table.Name)
}
