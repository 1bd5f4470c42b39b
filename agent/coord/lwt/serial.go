package lwt

import (
	"errors"
	"slices"
	"time"

	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/store/row"
)

// Read runs a serial read, which sees every conditional write that was decided before it. q.Command may have several
// keys. consume is called with the partitions. If consume returns an iterator's error unchanged, it may be called again
// from the start. *tombstones is raised to the highest number of tombstones that any replica scanned.
func (pr *Proposer) Read(
	q Request, deadline time.Time, tombstones *int, consume func(row.Partitions) error,
) (err error) {
	defer assert.Recover(&err)
	s := &serialRows{proposer: pr, request: q, deadline: deadline, tombstones: tombstones}
	for {
		s.nextKey, s.current = 0, nil
		if err = consume(s); !errors.Is(err, errMoreNeeded) {
			return err
		}
		s.enlarged++
		if s.enlarged > enlargedMax {
			return ErrReadTooLarge
		}
	}
}

// serialRows iterates over the partitions of a serial read, and reads each on demand.
type serialRows struct {
	proposer   *Proposer
	request    Request
	tombstones *int
	deadline   time.Time
	enlarged   int // how many times the response limits were raised
	nextKey    int // the index in the command's keys
	current    row.Partitions
}

// Next implements row.Partitions.
func (s *serialRows) Next() (row.Partition, error) {
	for {
		if s.current != nil {
			if p, err := s.current.Next(); p != nil || err != nil {
				return p, err
			}
			s.current = nil
		}
		if s.nextKey == len(s.request.Command.Keys) {
			return nil, nil // all keys have been read
		}
		if err := s.read(); err != nil {
			return nil, err
		}
	}
}

// Close implements row.Partitions.
func (s *serialRows) Close() error { return nil }

// read reads the partition of the next key, and makes it the current one.
func (s *serialRows) read() error {
	command := s.request.Command.WithoutPredicates()
	command.Keys = command.Keys[s.nextKey : s.nextKey+1]
	if s.nextKey > 0 {
		command.After, command.AfterValues = nil, nil
	}
	s.nextKey++
	request := s.request
	request.Command = &command
	x := s.proposer.newPaxosRun(request)
	x.deadline = s.deadline
	x.giveUp = s.deadline
	x.reads = true
	x.enlarged = s.enlarged
	f, err := x.readSettled()
	if err != nil {
		return err
	}
	if !s.request.Command.Memory.Cover(f.sizeBytes()) {
		return budget.ErrNoMemory
	}
	*s.tombstones = max(*s.tombstones, f.tombstones)
	s.current, err = f.partitions(&command, s.proposer.opts.Partitioner)
	return err
}

// readSettled reads a partition with ASK (readWithoutBallot) if it can, and with a round otherwise (rule 6).
func (r *paxosRun) readSettled() (*roundSummary, error) {
	for asked := 1; ; asked++ {
		if f, err := r.readWithoutBallot(); f != nil || err != nil {
			return f, err
		}
		// A recent ballot usually belongs to a write that is about to be decided, and that a PREPARE would abort.
		isBusy := r.proposer.opts.Clock.Now().Sub(time.UnixMicro(r.settleAt)) < recentPromise
		if asked == 1 && isBusy {
			continue
		}
		// The round is queued like a write's, because concurrent rounds would invalidate each other.
		waited, err := r.enterQueue()
		if err != nil {
			return nil, err
		}
		if !waited || asked == asksMax {
			defer r.leaveQueue()
			return r.readWithBallot()
		}
		// The statement before has probably settled the partition. The next ASK is sent outside of the queue. Otherwise
		// the waiting reads would take a round trip each, one after another, and writes would time out behind them.
		r.leaveQueue()
	}
}

// asksMax limits how often a read relies on other statements to settle its partition, because they may all fail.
const asksMax = 5

// recentPromise is the age up to which a read expects a promise to be followed by a round.
const recentPromise = time.Second

// readWithBallot reads with a full Paxos round.
func (r *paxosRun) readWithBallot() (*roundSummary, error) {
	for {
		r.acquireLease()
		f, err := r.prepare()
		if err != nil {
			return nil, err
		}
		if f.isAmbiguous(r.command.Table) {
			if err := r.applyFound(f); err != nil {
				return nil, err
			}
			continue
		}
		again, err := r.repair(f)
		if !again && err == nil {
			again, err = r.confirmFound(f)
		}
		if !again || err != nil {
			return f, err
		}
	}
}

// readWithoutBallot is the fast path of a serial read (rule 6). It asks for no promise, so it does not disturb
// concurrent writes. The result is valid only if a majority reports the same newest round, and that round is settled.
// Otherwise it returns nil, and the caller must run a full round.
func (r *paxosRun) readWithoutBallot() (*roundSummary, error) {
	for {
		if err := r.findParticipants(); err != nil {
			return nil, err
		}

		r.resetVotes()
		x := r.newMajorityRead()
		same, stale := x.agreement()
		switch {
		case same != nil:
			f := summarize(same)
			if err := f.checkReceived(r.command.Table); err != nil {
				return nil, err
			}
			if !r.isSettled(f) || f.isAmbiguous(r.command.Table) {
				return nil, nil // only a full round can finish or resolve the newest round
			}
			if again, err := r.repair(f); again || err != nil || r.mayBeTorn(f) {
				return nil, err // without an error, the caller falls back to a full round
			}
			return f, nil
		case stale:
			if err := r.replan(); err != nil {
				return nil, err
			}
			continue
		case !time.Now().Before(r.deadline):
			return nil, r.errTimeout()
		case !r.hasMajority():
			return nil, r.errNoMajority()
		}
		return nil, nil // a majority has responded, but does not agree on the newest round
	}
}

// majorityRead contacts as few replicas as possible to find a majority that agrees on the newest round.
type majorityRead struct {
	run         *paxosRun
	poll        *poll
	fillRequest func(v *paxosCall) wire.Message
	asked       int
	answers     []*paxosCall

	latencies Latencies
	began     time.Time
	askMoreAt time.Time // the speculative retry time
	late      bool      // askMoreAt has passed
}

func (r *paxosRun) newMajorityRead() *majorityRead {
	x := &majorityRead{
		run:         r,
		poll:        r.newPoll(),
		fillRequest: r.prepareRequest(paxos.Ballot{}),
		began:       time.Now(),
		askMoreAt:   r.deadline,
	}
	x.latencies = r.proposer.cluster.ReadLatencies(r.command.Table, r.state)
	if d := x.latencies.Wait(x.began, r.deadline.Sub(x.began)); d >= 0 {
		x.askMoreAt = x.began.Add(d)
	}
	return x
}

// askMore asks up to n further replicas.
func (r *majorityRead) askMore(n int) {
	n = min(n, len(r.run.participants.nodes)-r.asked)
	r.poll.ask(r.run.participants.nodes[r.asked:r.asked+n], paxos.VerbPrepare, r.fillRequest)
	r.asked += n
}

// agreement waits until a majority reports the same ballot as its newest round, and returns those responses. It returns
// nil if that becomes impossible or takes too long. stale is true if the replicas have changed.
func (r *majorityRead) agreement() (same []*paxos.PrepareResponse, stale bool) {
	need := r.run.participants.need
	r.askMore(need[firstSet])
	for {
		if same = sameBallot(r.answers, need); same != nil {
			r.latencies.Record(time.Since(r.began))
			return same, false
		}

		if r.asked < len(r.run.participants.nodes) && !canAgree(r.answers, r.poll.open, need) {
			r.askMore(1)
			continue
		}
		// Stop if nobody is left to respond, or if a majority has responded without agreeing and the rest are slow.
		// A full Paxos round is faster than waiting for slow replicas.
		allResponded := r.poll.open == (votes{})
		if allResponded || (r.late && r.run.hasMajority()) {
			return nil, false
		}

		r.poll.limitWait(r.run.received) // a table without speculative retries is never late
		v := r.poll.next(r.askMoreAt)
		switch {
		case v == nil && !time.Now().Before(r.poll.deadline):
			return nil, false
		case v == nil:
			r.askMoreAt = r.run.deadline
			r.late = true
			r.askMore(1 + need[secondSet]) // during a movement, a slow replica may be needed in both sets
		case v.err != nil:
			if r.run.noteFailure(v) {
				return nil, true
			}
		default:
			r.answers = append(r.answers, v)
			r.run.countResponse(v)
		}
	}
}

// sameBallot returns the responses of a majority that names the same round, or nil.
func sameBallot(answers []*paxosCall, need votes) (same []*paxos.PrepareResponse) {
	i := slices.IndexFunc(answers, func(a *paxosCall) bool { return votesFor(answers, a).reach(need) })
	if i < 0 {
		return nil
	}
	for _, b := range answers[i:] {
		if b.response.Ballot == answers[i].response.Ballot {
			same = append(same, &b.response)
		}
	}
	return same
}

// canAgree reports whether a majority can still agree on a round once the outstanding replicas respond.
func canAgree(answers []*paxosCall, open, need votes) bool {
	return open.reach(need) || slices.ContainsFunc(answers, func(a *paxosCall) bool {
		return votesFor(answers, a).plus(open).reach(need)
	})
}

// votesFor adds up the votes of all responses that report the same ballot as the given response.
func votesFor(answers []*paxosCall, one *paxosCall) (sum votes) {
	for _, a := range answers {
		if a.response.Ballot == one.response.Ballot {
			sum = sum.plus(a.votes)
		}
	}
	return sum
}
