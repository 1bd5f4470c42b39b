package coord

import (
	"time"

	"helenus/agent/admission"
)

// This file connects the Coordinator to package admission. A request with a ticket takes its place before anything is
// sent, so a rejected request has no effect. Its timeout begins when it has the place. It leaves the place before it
// waits for metadata or memory, and takes none when it is then repeated.

// waitingWrite adapts a Write to admission.Waiter.
type waitingWrite Write

// Admitted implements admission.Waiter.
func (q *waitingWrite) Admitted(waited time.Duration) {
	q.waited = waited
	q.coord.beginWrite((*Write)(q))
}

// Rejected implements admission.Waiter.
func (q *waitingWrite) Rejected(err error) {
	q.Err = err
	q.coord.stats.WriteErrors.Add(1)
	q.Done.WriteDone((*Write)(q))
}

// waitingRead adapts a Read to admission.Waiter.
type waitingRead Read

// Admitted implements admission.Waiter.
func (q *waitingRead) Admitted(waited time.Duration) {
	q.waited = waited
	q.began += waited
	q.coord.startRead((*Read)(q))
}

// Rejected implements admission.Waiter.
func (q *waitingRead) Rejected(err error) {
	q.Err = err
	q.coord.stats.ReadErrors.Add(1)
	q.Done.ReadDone((*Read)(q))
}

// waitingCAS adapts a CAS to admission.Waiter.
type waitingCAS CAS

// Admitted implements admission.Waiter.
func (q *waitingCAS) Admitted(waited time.Duration) { q.coord.startCAS((*CAS)(q), waited) }

// Rejected implements admission.Waiter.
func (q *waitingCAS) Rejected(err error) {
	q.Err = err
	q.Done.CASDone((*CAS)(q))
}

// Abandon frees the place of a write that a panic has ended.
func (w *Write) Abandon() { w.place.Release() }

// Abandon frees the place of a read that a panic has ended.
func (r *Read) Abandon() { r.place.Release() }

// enter reports whether a read may go on. If not, it must not be touched any more, and starts again once it has a
// place.
func (r *Read) enter(kind admission.Kind) bool {
	if r.Ticket.Client == nil {
		return true
	}
	r.kind = kind
	return r.Ticket.Enter(kind, &r.place, (*waitingRead)(r))
}

// leavePlace is called when an attempt of the read has ended.
//
// For a read by key, only the time in the sockets counts. The replicas bound the reads that wait for their disks
// themselves, and a window that shrank for those would hold back the reads that need no disk.
func (r *Read) leavePlace(err error) {
	if !r.place.IsHeld() {
		return
	}
	if r.kind == admission.Read && !isReadTimeout(err) {
		r.place.Leave(r.inTransit)
		return
	}
	r.place.Leave(r.coord.deadlines.now() - r.began)
}

// updatePlace leaves the place of a write, unless the write is still undecided or waits for replicas that keep up.
func (r *replicatedWrite) updatePlace() {
	if !r.place.IsHeld() {
		return
	}
	took := r.coord.deadlines.now() - r.admitted
	r.mu.Lock()
	isDone := r.request == nil && !r.awaitsReplicasLocked(took)
	r.mu.Unlock()

	if isDone {
		r.place.Leave(took)
	}
}

// awaitsReplicasLocked reports whether a write that has its result keeps its place. Only the replicas in this
// datacenter count.
//
// The write waits for half of those that respond at all. Writes at ONE would otherwise run as fast as one replica, and
// leave hints for all others. It waits for the rest as far as they keep up, which means that they take at most twice as
// long.
func (r *replicatedWrite) awaitsReplicasLocked(took time.Duration) bool {
	var near, open, missing int
	var keepsUp bool
	isHalfOver := took >= (r.end-r.began)/2
	for i := range r.copies {
		x := &r.copies[i]
		switch {
		case !x.isNear:
			continue
		case !x.alive: // see leaveOut
			missing++
		case x.settled:
		case isHalfOver && !x.backlog.hasRespondedSince(r.began):
			continue
		default:
			open++
			keepsUp = keepsUp || x.condition.lag <= 2*took
		}
		near++
	}

	if open > 0 && 2*(open+missing) > near {
		return true
	}
	return keepsUp && r.place.Linger()
}
