// Package paxos is the acceptor side of lightweight transactions (LWT). For each partition it stores the newest Paxos
// round, and its promises for later ones.
//
// The main types are Ballot (identifies a round), PrepareRequest and PrepareResponse, Proposal and Vote, Acceptor
// (serves both requests) and Ledger (reads and writes system.paxos).
//
// The proposer is package coord/lwt. The acceptor neither evaluates conditions nor counts votes, and a decided round
// arrives as a normal mutation through agent/replica. docs/design/conditional.md explains the rules.
package paxos

import (
	"cmp"
	"errors"
	"time"

	"helenus/store/response"

	"golang.org/x/sync/semaphore"

	"helenus"
	"helenus/agent/clock"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
)

// The verbs of this package. Their requests are a PrepareRequest and a Proposal, and they fail with the reasons of
// package replica.
const (
	VerbPrepare  wire.VerbID = 90
	VerbProposal wire.VerbID = 91
)

// Options configure an Acceptor.
type Options struct {
	Self        helenus.HostID
	Store       *store.Store
	Replica     *replica.Replica
	Clock       *clock.Clock
	Partitioner token.Partitioner
	Ledger      *Ledger
	States      States
	Panics      *assert.Panics // recovers from panics in requests; if nil, a panic crashes the node
	Wire        wire.Caller    // sends requests to other nodes
}

// States is the metadata that this node has applied.
type States interface {
	meta.Source
	// Applying returns the metadata that the store is being updated to. Reads may follow it before State returns it.
	Applying() *meta.State
}

// Acceptor serves prepare requests and proposals for this node's partitions.
type Acceptor struct {
	opts      Options
	promises  promises
	handovers *semaphore.Weighted // limits concurrent handovers to new replicas
}

// New returns an Acceptor. Promises are kept in memory and are lost at a restart. To stay safe, the clock persists an
// upper bound on the ballots that were promised, and a new Acceptor treats all ballots up to that bound as promised.
func New(opts Options) *Acceptor {
	a := &Acceptor{opts: opts, handovers: semaphore.NewWeighted(recordsCalls)}
	a.promises.panics = opts.Panics
	a.promises.begin(opts.Clock.LastBallot())
	return a
}

// Verbs returns the requests that this package serves for other nodes.
func (a *Acceptor) Verbs() []wire.Verb {
	return []wire.Verb{
		{
			ID:          VerbPrepare,
			Name:        "PAXOS_PREPARE",
			Lane:        wire.Small,
			Timeout:     2 * time.Second,
			NewRequest:  func() wire.Message { return new(PrepareRequest) },
			NewResponse: func() wire.Message { return new(PrepareResponse) },
			Handle: func(q *wire.Request) {
				a.opts.Replica.AtEpoch(q.Message.(*PrepareRequest).Epoch, q, a.prepare)
			},
		},
		{
			ID:          VerbProposal,
			Name:        "PAXOS_PROPOSAL",
			Lane:        wire.Small,
			Timeout:     2 * time.Second,
			NewRequest:  func() wire.Message { return new(Proposal) },
			NewResponse: func() wire.Message { return new(Vote) },
			Handle:      func(q *wire.Request) { a.opts.Replica.AtEpoch(q.Message.(*Proposal).Epoch, q, a.propose) },
		},
		a.recordsVerb(), a.markVerb(),
	}
}

// prepareOp is a prepare request in progress.
type prepareOp struct {
	acceptor *Acceptor
	request  *wire.Request
	message  *PrepareRequest
	reader   row.CommandReader
	readerW  row.CommandReader
	command  *row.Command
	written  *row.Command // nil: none
	ledger   *row.Command
	at       *partition // the partition whose lock is held; nil for a read without a ballot
	before   record
	after    record
	writer   int64 // see promises.writerPromise; it does not include this request's promise
	future   bool  // some rows have timestamps above the request's horizon
	answer   response.Response
	memory   budget.Claim
	reply    PrepareResponse
}

func (a *Acceptor) prepare(q *wire.Request) {
	s := &prepareOp{acceptor: a, request: q, message: q.Message.(*PrepareRequest)}
	s.memory.SetPool(a.opts.Replica.Responses())
	if err := s.decode(); err != nil {
		a.opts.Panics.Note(err, "paxos")
		q.Fail(replica.Undecodable(a.opts.States.State(), s.message.Epoch, err))
		return
	}
	// A promise that is given from now on belongs to a write that was still running when this request was sent.
	s.writer = a.promises.writerPromise(s.command.Table.ID, s.command.Keys[0].Bytes)
	if s.message.Ballot == (Ballot{}) {
		s.readAndRespond()
		return
	}
	// The lock is held from the promise until the rows have been read. Otherwise an earlier proposal that has passed
	// its checks could be stored after the read, and the response would omit a round that this replica accepts.
	a.promises.enter(s.command.Table.ID, s.command.Keys[0].Bytes, q.Deadline(), func(p *partition) {
		s.at = p
		s.promise()
	}, s.abandon)
}

func (po *prepareOp) decode() (err error) {
	defer assert.Recover(&err)
	state := po.acceptor.opts.States.State()
	by := po.acceptor.opts.Partitioner
	find := func(id schema.TableID) *schema.Table { return state.Schema.Table(id) }

	po.command, err = po.reader.Read(po.message.Command, find, by)
	if err != nil {
		return err
	}
	if len(po.command.Keys) != 1 {
		return errors.New("paxos: a prepare request must read exactly one partition")
	}
	if len(po.message.Written) > 0 {
		po.written, err = po.readerW.Read(po.message.Written, find, by)
		if err != nil {
			return err
		}
	}

	po.request.ReplyBytesMax = replica.ReplyBytesMax(po.command.RowBytesMax)
	po.ledger = po.acceptor.opts.Ledger.command(po.command.Table.ID, po.command.Keys[0].Bytes, by)
	return nil
}

// promise promises the requested ballot, unless a later one was promised.
func (po *prepareOp) promise() {
	if po.request.Expired() {
		po.abandon()
		return
	}

	if earlier, ok := po.at.promise(po.message.Ballot); !ok {
		po.refuse(earlier)
		return
	}
	if po.message.mayWrite() {
		po.at.noteWriter(po.message.Ballot)
	}

	// Advance the clock, so that plain writes that follow get a later timestamp than this round and are not rejected.
	po.acceptor.opts.Clock.Pass(po.message.Ballot.Micros())

	// The bound on disk must cover the ballot before the response is sent. Otherwise this node could forget the promise
	// in a restart and accept an earlier ballot, and two conflicting rounds would be decided.
	if po.acceptor.opts.Clock.Promise(po.message.Ballot.Micros()) && !po.mayBecomeSoleReplica() {
		po.readAndRespond()
		return
	}

	// A promise normally stays in memory. This one is written to system.paxos, either because the clock could not
	// persist its bound on ballots, or because the partition may soon have a single replica.
	promise := po.acceptor.opts.Ledger.promise(po.command.Table.ID, po.command.Keys[0].Bytes, po.message.Ballot)
	po.acceptor.persist(replica.LocalWrite{Epoch: po.message.Epoch, Mutation: promise, Priority: store.ServesRead},
		func(err error) {
			if err != nil {
				po.end(err)
				return
			}
			go po.readAndRespond() // the caller is a write completion, which must not block
		})
}

// mayBecomeSoleReplica reports whether the partition is moving to or from a placement with a single replica. A promise
// made at such a time must be written to system.paxos.
//
// A sole replica normally applies updates without recording its rounds. It records them only if system.paxos shows that
// other replicas once took part, and the stored promise provides that evidence. Without the records, an old round that
// only another node accepted would look like the newest round when the partition later moves to that node.
func (po *prepareOp) mayBecomeSoleReplica() bool {
	p := po.acceptor.opts.States.State().Placement(po.command.Table.Keyspace)
	if p == nil || p.OtherRing() == nil {
		return false
	}
	at := po.acceptor.opts.Partitioner.Token(po.command.Keys[0].Bytes)
	return min(len(p.Replicas(at)), len(p.SecondWriteSet(at))) == 1
}

func (po *prepareOp) refuse(earlier Ballot) {
	po.leave()
	po.reply = PrepareResponse{Refused: true, Ballot: earlier}
	po.request.Reply(&po.reply)
}

// readAndRespond reads the partition's newest round and its rows, and sends the response.
func (po *prepareOp) readAndRespond() {
	po.acceptor.opts.Replica.ReadSeveral(
		po.message.Epoch,
		po.command.Table.ID,
		po.command.Keys[0].Bytes,
		po.read,
		po.end,
	)
}

// readsMax limits how often read starts over because a round was applied concurrently.
const readsMax = 16

// read reads the partition's row in system.paxos and its data as one consistent snapshot. Commits do not take the
// partition lock, so one can be applied between the two reads. read therefore reads system.paxos again after the data,
// and starts over if that row has changed.
func (po *prepareOp) read(mode store.ReadMode) error {
	o := &po.acceptor.opts
	table, key := po.command.Table.ID, po.command.Keys[0].Bytes
	if err := po.acceptor.checkMayVote(table, key, po.message.Unanimous); err != nil {
		return err
	}
	if err := o.Ledger.read(o.Store, po.ledger, mode, &po.before); err != nil {
		return err
	}

	for range readsMax {
		// The promises in memory do not show a later round that has arrived only as a commit. Without this check, the
		// coordinator would build its round on rows that come from a later one.
		if po.refused() {
			return nil
		}

		if err := po.readRows(mode); err != nil {
			return err
		}
		// This reads the table too. After the second read of the record, it could show the deletions of a later round.
		if err := po.markDeletedCells(mode); err != nil {
			return err
		}

		if err := o.Ledger.read(o.Store, po.ledger, mode, &po.after); err != nil {
			return err
		}
		same := po.before.accepted == po.after.accepted && po.before.decided == po.after.decided &&
			po.before.applied == po.after.applied
		if !same {
			po.before, po.after = po.after, po.before
		}

		if !po.memory.Cover(len(po.answer.Data) + len(po.before.update)) {
			return budget.ErrNoMemory
		}
		if same {
			po.after = record{}
			// A check before the read would miss a change that is applied during it.
			return po.checkDrops()
		}
	}
	return helenus.Errorf(helenus.CodeOverloaded,
		"too much contention: the partition changed during every attempt to read it")
}

// checkDrops rejects a request whose coordinator may have missed the DROP of a column. It would take that column for
// null, so a condition could hold that was false before the DROP and is invalid after it. The metadata does not record
// the epoch of a DROP, so any later change of the schema counts.
func (po *prepareOp) checkDrops() error {
	// The store hides a column before the DROP is published.
	applying := po.acceptor.opts.States.Applying()
	state := po.acceptor.opts.States.State()
	if t := applying.Schema.Table(po.command.Table.ID); t != nil && applying.Epoch > state.Epoch {
		if err := row.CheckColumnsKept(po.command.Table, t); err != nil {
			return replica.Failed(replica.ReasonOutdated, "%s", err.Error())
		}
	}
	if po.message.Epoch >= state.SchemaEpoch {
		return nil
	}
	if t := state.Schema.Table(po.command.Table.ID); t == nil || len(t.Dropped) == 0 {
		return nil
	}
	return replica.Failed(
		replica.ReasonOutdated,
		"the schema has changed in epoch %d, and the request was planned in epoch %d",
		state.SchemaEpoch,
		po.message.Epoch,
	)
}

// refused reports whether the requested ballot must be refused, because an equal or later round has been accepted or
// applied, or a later one has been promised in system.paxos. It also sets the reply's ballot.
func (po *prepareOp) refused() bool {
	if po.at == nil {
		return false
	}
	latest := po.acceptor.latest(po.command.Table.ID, po.command.Keys[0].Bytes, &po.before)
	// A stored promise counts, because after a restart it may be the only record of that promise. The exception is the
	// requested ballot, which this request may just have stored itself.
	if po.before.promised.After(latest) && po.before.promised != po.message.Ballot {
		latest = po.before.promised
	}
	po.reply.Refused = !po.message.Ballot.After(latest)
	po.reply.Ballot = latest
	return po.reply.Refused
}

func (po *prepareOp) readRows(mode store.ReadMode) error {
	po.reply.Newest = row.NoTimestamp
	po.reply.Future = nil
	po.future = false
	// The rows that the statement writes without testing them count too. Otherwise its update could get a lower
	// timestamp than a cell that it replaces, and would be reported as applied but have no effect.
	if po.written != nil {
		if err := po.readTrackingNewest(po.written, mode, (*row.Newest).Drain); err != nil {
			return err
		}
	}

	c := po.command
	policy := po.acceptor.opts.States.State().PurgePolicy(c.Table)
	err := po.readTrackingNewest(c, mode, func(seen *row.Newest) error {
		return po.answer.Write(seen, c, response.Options{
			Data:            true,
			MessageBytesMax: po.acceptor.opts.Replica.MessageBytesMax(po.request),
			BytesMax:        po.message.BytesMax,
			EndsAtMarkers:   true,
			Selection: row.SelectionOptions{
				GCBefore:        policy.Horizon(c.Now),
				PastGraceBefore: policy.PastGraceBefore(c.Now),
				TombstonesMax:   po.acceptor.opts.Replica.TombstonesMax(),
			},
		})
	})

	if errors.Is(err, budget.ErrNoMemory) {
		return err
	}
	po.acceptor.opts.Store.NoteScan(c, po.answer.Rows, po.answer.TombstoneCount, err)
	if err != nil {
		return err
	}

	if !po.future {
		return nil
	}
	po.reply.Future, err = po.readFuture(mode)
	return err
}

// readTrackingNewest runs a command and passes its rows to consume. It raises po.reply.Newest to the latest timestamp
// in those rows, and sets po.future if any timestamp is beyond the horizon.
func (po *prepareOp) readTrackingNewest(c *row.Command, mode store.ReadMode, consume func(*row.Newest) error) error {
	c.Memory = &po.memory
	c.AllTimestamps = po.message.Horizon != 0 // the statement may write columns that it does not select
	ps, err := po.acceptor.opts.Store.Read(c, mode)
	if err != nil {
		return err
	}
	seen := row.WatchNewest(ps, po.horizon())
	err = consume(seen)
	po.reply.Newest = max(po.reply.Newest, seen.Timestamp)
	po.future = po.future || seen.Future
	closeErr := po.acceptor.opts.Store.Finish(ps, err)
	return cmp.Or(err, closeErr)
}

// end unlocks the partition and responds, or reads again if the read only lacked memory.
func (po *prepareOp) end(err error) {
	if errors.Is(err, budget.ErrNoMemory) {
		// The partition stays locked. That cannot deadlock, because no request has memory before it has its lock.
		// The data that was read is dropped, because no reservation covers it during the wait.
		po.answer = response.Response{}
		po.before = record{}
		po.after = record{}
		po.acceptor.opts.Replica.AwaitMemory(po.request, &po.memory, po.readAndRespond, po.abandon)
		return
	}

	po.request.Memory = po.memory.End()
	if err != nil {
		po.leave()
		po.acceptor.opts.Panics.Note(err, "paxos")
		fail(po.request, err)
		return
	}
	if po.reply.Refused {
		po.refuse(po.reply.Ballot)
		return
	}

	if po.at != nil {
		assert.That(
			po.at.promised == po.message.Ballot,
			"paxos: the promise has changed while the partition was locked",
		)
		assert.That(
			po.message.Ballot.After(po.before.ballot()),
			"paxos: a promised ballot is not after the newest round",
		)
	}

	po.leave()
	r := &po.before
	id := po.command.Table.ID
	key := po.command.Keys[0].Bytes
	void := po.acceptor.isVoid(id, r)
	po.reply = PrepareResponse{
		Ballot:     r.ballot(),
		Open:       r.open() && !void,
		Newest:     po.newestWith(r.written),
		Future:     po.reply.Future,
		More:       po.answer.More,
		Tombstones: po.answer.WithinGrace(),
		Data:       po.answer.Data,
	}

	// The stored update belongs to the accepted round. If a later round was committed here without its proposal, the
	// coordinator would mistake this update for that round's, and could propose it in place of the real one.
	if r.ballot() == r.accepted && !void {
		po.reply.Past = r.past
		po.reply.Update = r.update
		po.reply.Newest = po.newestWith(r.newest)
	}

	po.acceptor.applyRepairs(&po.reply, id, key, r)
	po.reply.MayBeCopy = po.reply.Open && po.acceptor.mayBeCopy(r)
	po.reply.Reopened = po.reply.Open && r.reopened >= r.ballot().Micros()
	// After a restart, a stored promise may be the only record of a promise to a writer, or it may have overwritten
	// that record.
	if promised := max(po.writer, r.promised.Micros()); promised > po.reply.Ballot.Micros() {
		po.reply.WriterPromise = promised
	}

	po.request.Reply(&po.reply)
}

// mayBeCopy reports whether a movement may have copied a round that is not known to be decided. Copies can give a round
// a majority although another majority has promised a later ballot, whose proposal may yet replace it.
func (a *Acceptor) mayBeCopy(r *record) bool {
	s := a.opts.States.State()
	hasMoved := s.Movement != nil || r.planned < s.WritersEpoch
	return hasMoved && r.accepted.After(r.decided)
}

// abandon ends a request whose coordinator no longer waits for it.
func (po *prepareOp) abandon() {
	po.leave()
	po.request.Memory = po.memory.End()
	po.request.Drop()
}

func (po *prepareOp) leave() {
	if po.at != nil {
		po.acceptor.promises.leave(po.at)
	}
}

func fail(q *wire.Request, err error) { q.Fail(replica.ForPeer(err)) }

// checkMayVote keeps a replica that has lost data out of majorities, which could miss a round that it has forgotten. It
// lets the replica take part in a unanimous round. The repair that ends the loss could not finish any round otherwise.
func (a *Acceptor) checkMayVote(table schema.TableID, key []byte, unanimous bool) error {
	if unanimous {
		return nil
	}
	return a.opts.Store.CheckKeyComplete(table, key)
}

// persistOp is a local write with a completion callback.
type persistOp struct {
	write replica.LocalWrite
	done  func(err error)
}

// WriteDone implements replica.WriteOwner.
func (o *persistOp) WriteDone(w *replica.LocalWrite) { o.done(w.Err) }

// persist applies a write durably on this node.
func (a *Acceptor) persist(write replica.LocalWrite, done func(err error)) {
	k := &persistOp{write: write, done: done}
	k.write.Owner = k
	a.opts.Replica.Write(&k.write)
}

// proposeOp is a proposal in progress.
type proposeOp struct {
	acceptor *Acceptor
	request  *wire.Request
	proposal *Proposal
	at       *partition
	before   record
	reply    Vote
}

func (a *Acceptor) propose(q *wire.Request) {
	s := &proposeOp{acceptor: a, request: q, proposal: q.Message.(*Proposal)}
	a.promises.enter(s.proposal.Table, s.proposal.Key, q.Deadline(), func(p *partition) {
		s.at = p
		// The coordinator has timed out, and has already reported an unknown outcome to its client.
		if q.Expired() {
			a.promises.leave(p)
			q.Drop()
			return
		}
		// The coordinator of a later ballot may already have this replica's rows, without this update. If the update
		// were accepted now, both statements could succeed on the same old rows.
		if later, ok := p.accepts(s.proposal.Ballot); !ok {
			s.refuse(later)
			return
		}
		// The PREPARE may not have reached this node. If it loses its commit log, only the clock's bound shows how late
		// its rounds were. A failure to store the bound does not stop the vote, which the round itself records.
		a.opts.Clock.Promise(s.proposal.Ballot.Micros())
		a.opts.Replica.ReadSeveral(s.proposal.Epoch, s.proposal.Table, s.proposal.Key, s.read, s.accept)
	}, q.Drop)
}

func (p *proposeOp) read(mode store.ReadMode) error {
	o := &p.acceptor.opts
	if err := p.acceptor.checkMayVote(p.proposal.Table, p.proposal.Key, p.proposal.Unanimous); err != nil {
		return err
	}
	return o.Ledger.read(o.Store, o.Ledger.command(p.proposal.Table, p.proposal.Key, o.Partitioner), mode, &p.before)
}

// accept persists the round, unless a later one was accepted or applied.
func (p *proposeOp) accept(err error) {
	if err != nil {
		p.end(err)
		return
	}
	// The round is synced before the vote is sent. Otherwise a restart could erase it from its majority, and a later
	// read would miss an acknowledged write.
	write := replica.LocalWrite{
		Epoch:    p.proposal.Epoch,
		Mutation: p.mutation(),
		Priority: p.proposal.Priority,
		Check:    p.checkBallot,
	}
	p.acceptor.persist(write, p.end)
}

// supersededError refuses a proposal whose ballot is not after later.
type supersededError struct{ later Ballot }

func (e *supersededError) Error() string { return "the ballot has been superseded" }

// checkBallot decides whether the round may be stored. It runs inside the barrier of that write. Outside of it, a
// repair could begin after the check and look for unfinished rounds before the write, and would miss this one.
func (p *proposeOp) checkBallot() error {
	// The ballot must be later than the repair times as well as the stored round. A repair has to finish every round
	// before its time, so one that is accepted afterwards could resurrect a row whose tombstone has been purged.
	if latest := p.acceptor.latest(p.proposal.Table, p.proposal.Key, &p.before); !p.proposal.Ballot.After(latest) {
		return &supersededError{latest}
	}
	if p.before.promised.After(p.proposal.Ballot) {
		return &supersededError{p.before.promised}
	}
	if err := p.proposal.checkRepairs(p.acceptor.opts.States.State()); err != nil {
		return err
	}
	// The timestamp is noted before the vote is sent. Otherwise a plain write that follows the acknowledged LWT could
	// be accepted with a lower timestamp, and would lose to it.
	p.acceptor.note(p.proposal)
	return nil
}

// aheadMax is how far a timestamp may be ahead of the clock and still force later writes to use a greater one. A
// timestamp that is further ahead is "in the future". Clock skew cannot explain it: it was supplied by a client or
// dates from a clock jump, and following it would spread the wrong time to other writes.
const aheadMax = 10 * time.Second

// Horizon returns the latest timestamp that a write at micros treats as ordinary. Later ones are in the future, and get
// special handling.
func Horizon(micros int64) int64 { return micros + aheadMax.Microseconds() }

// IsFollowed reports whether later plain writes must get a timestamp above newest, the timestamp of a conditional
// write. It returns false if newest is far in the future.
func IsFollowed(newest int64, now time.Time) bool { return newest <= now.Add(aheadMax).UnixMicro() }

// note passes a proposal's timestamp to the replica. From then on, the replica rejects plain writes to the partition
// unless they have a later timestamp.
func (a *Acceptor) note(m *Proposal) {
	if IsFollowed(m.Newest, a.opts.Clock.Now()) {
		a.opts.Replica.NoteConditional(m.Table, m.Key, m.Newest)
	}
}

// mutation returns the mutation that accepts the proposal. With several replicas, it records the accepted round in
// system.paxos. A sole replica applies the update at once, and records the round only if the partition already has a
// row in system.paxos; see mayBecomeSoleReplica.
func (p *proposeOp) mutation() []byte {
	l := p.acceptor.opts.Ledger
	switch {
	case !p.proposal.Alone:
		return l.accept(p.proposal)
	case p.before.ballot() == Ballot{} && p.before.promised == Ballot{}:
		return row.AppendMutation(nil, p.proposal.Update)
	}
	return l.acceptAndCommit(p.proposal)
}

func (p *proposeOp) refuse(later Ballot) {
	p.acceptor.promises.leave(p.at)
	p.reply = Vote{Ballot: later}
	p.request.Reply(&p.reply)
}

func (p *proposeOp) end(err error) {
	if supersededErr, ok := errors.AsType[*supersededError](err); ok {
		p.refuse(supersededErr.later)
		return
	}
	if err != nil {
		p.acceptor.promises.leave(p.at)
		p.acceptor.opts.Panics.Note(err, "paxos")
		fail(p.request, err)
		return
	}

	assert.That(
		p.at.promised == p.proposal.Ballot,
		"paxos: another ballot was promised while a round was being accepted",
	)
	// Only a stored round is noted. It stands for the promises to earlier writers, which writerPromise then omits.
	p.at.noteAccepted(p.proposal.Ballot)
	p.acceptor.promises.leave(p.at)
	p.reply = Vote{Accepted: true}
	p.request.Reply(&p.reply)
}
