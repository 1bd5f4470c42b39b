package replica

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"helenus/store/response"

	"helenus/agent/network/wire"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// The flags of a ReadRequest and of a ReadResponse on the wire.
const (
	readData          = 1 << iota
	readDigest        // may be combined with readData
	readMore          // only in responses: there may be further partitions
	readTraced        // the response has Sources
	readAllTombstones // only in requests
	readFiltered      // only in responses: it has Filtered
	readPastGrace     // only in responses: it has PastGrace
	readLost          // only in responses, and alone: it has nothing but Lost

	readAsked = readData | readDigest
)

// ReadRequest is the message by which a coordinator asks a replica for rows or for their
// digest.
type ReadRequest struct {
	Epoch        meta.Epoch
	Data, Digest bool
	Traced       bool // the response must have Sources
	// AllTombstones lifts the limit on tombstones, so that only BytesMax ends the response.
	AllTombstones bool
	BytesMax      int    // approximate size limit of the response; 0 means responseBytesMax
	Command       []byte // a row.Command
}

// Borrowed implements wire.Borrowed.
func (*ReadRequest) Borrowed() {}

// AppendTo implements wire.Message.
func (rr *ReadRequest) AppendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(dst, uint64(rr.Epoch))
	var flags byte
	if rr.Data {
		flags |= readData
	}
	if rr.Digest {
		flags |= readDigest
	}
	if rr.Traced {
		flags |= readTraced
	}
	if rr.AllTombstones {
		flags |= readAllTombstones
	}
	dst = types.AppendUnsignedVInt(append(dst, flags), uint64(rr.BytesMax))
	return append(dst, rr.Command...)
}

// Decode implements wire.Message. Command stays encoded, because decoding it needs the schema.
func (rr *ReadRequest) Decode(b []byte) error {
	r := field.Read(b)
	epoch := meta.Epoch(r.Uvint())
	flags := r.Flags(readAsked | readTraced | readAllTombstones)
	if flags&readAsked == 0 {
		r.Failf("neither data nor a digest is requested")
	}
	*rr = ReadRequest{
		Epoch:         epoch,
		Data:          flags&readData != 0,
		Digest:        flags&readDigest != 0,
		Traced:        flags&readTraced != 0,
		AllTombstones: flags&readAllTombstones != 0,
		BytesMax:      int(r.UvintUpTo(math.MaxInt32)),
		Command:       r.Rest(),
	}
	return r.Done("replica: decode read request")
}

// ReadResponse is the response to a ReadRequest: an encoded response.Response.
type ReadResponse struct {
	HasData, HasDigest bool
	More               bool
	Rows               int
	row.TombstoneCount
	Filtered int    // see response.Response
	Sources  string // see row.Sources; only for a traced request
	Digest   [16]byte
	Data     []byte
	// Lost, if not nil, refuses a scan, and no other field is set. A failure frame has no space for the position.
	Lost *LostError
}

// LostError refuses a scan of a range in which the replica has lost data.
type LostError struct {
	// From is a token prefix. The replica would serve the scan if that ended at a lower one.
	From uint64
}

// Error implements error.
func (*LostError) Error() string {
	return "the replica has lost data in the range of the scan; run ctl recover on it"
}

// Borrowed implements wire.Borrowed.
func (*ReadResponse) Borrowed() {}

// AppendTo implements wire.Message.
func (rr *ReadResponse) AppendTo(dst []byte) []byte {
	if rr.Lost != nil {
		return types.AppendUnsignedVInt(append(dst, readLost), rr.Lost.From)
	}

	var flags byte
	if rr.HasData {
		flags |= readData
	}
	if rr.HasDigest {
		flags |= readDigest
	}
	if rr.More {
		flags |= readMore
	}
	if rr.Sources != "" {
		flags |= readTraced
	}
	if rr.Filtered > 0 {
		flags |= readFiltered
	}
	if rr.PastGrace > 0 {
		flags |= readPastGrace
	}
	dst = append(dst, flags)

	dst = types.AppendUnsignedVInt(dst, uint64(rr.Rows))
	dst = types.AppendUnsignedVInt(dst, uint64(rr.Tombstones))
	if rr.PastGrace > 0 {
		dst = types.AppendUnsignedVInt(dst, uint64(rr.PastGrace))
	}
	if rr.Filtered > 0 {
		dst = types.AppendUnsignedVInt(dst, uint64(rr.Filtered))
	}
	if rr.Sources != "" {
		dst = field.AppendBlock(dst, []byte(rr.Sources))
	}
	if rr.HasDigest {
		dst = append(dst, rr.Digest[:]...)
	}
	return append(dst, rr.Data...)
}

// Decode implements wire.Message.
func (rr *ReadResponse) Decode(b []byte) error {
	r := field.Read(b)
	flags := r.Flags(readAsked | readMore | readTraced | readFiltered | readPastGrace | readLost)
	if flags == readLost {
		*rr = ReadResponse{Lost: &LostError{From: r.Uvint()}}
		return r.Done("replica: decode read response")
	}
	if flags&readLost != 0 {
		r.Failf("a refusal has further flags")
	}
	if flags&readAsked == 0 {
		r.Failf("it has neither data nor a digest")
	}

	*rr = ReadResponse{HasData: flags&readData != 0, HasDigest: flags&readDigest != 0, More: flags&readMore != 0}
	rr.Rows, rr.Tombstones = int(r.UvintUpTo(math.MaxInt32)), int(r.UvintUpTo(math.MaxInt32))
	if flags&readPastGrace != 0 {
		rr.PastGrace = int(r.UvintUpTo(uint64(rr.Tombstones)))
	}
	if flags&readFiltered != 0 {
		rr.Filtered = int(r.UvintUpTo(math.MaxInt32))
	}
	if flags&readTraced != 0 {
		rr.Sources = string(r.Block())
		if rr.Sources == "" {
			r.Failf("empty sources")
		}
	}

	if rr.HasDigest {
		rr.Digest = r.ID()
	}
	if rr.HasData {
		rr.Data = r.Rest()
	}
	return r.Done("replica: decode read response")
}

func newReadRequest() wire.Message  { return new(ReadRequest) }
func newReadResponse() wire.Message { return new(ReadResponse) }

// readVerbs returns the verbs by which other nodes read here. Small and large responses use separate lanes, to avoid
// head-of-line blocking.
func (r *Replica) readVerbs() []wire.Verb {
	// A read waits until this node has applied the coordinator's epoch. With older metadata, the node might not know
	// the table, or that it has become a replica.
	handle := func(q *wire.Request) { r.atEpoch(q.Message.(*ReadRequest).Epoch, q, (*Replica).serveRead) }
	expiry := func(wire.Message) wire.Expiry { return wire.ExpiresAfterSend }
	return []wire.Verb{
		{ID: VerbRead, Name: "READ", Lane: wire.Small, Spread: true, Timeout: 5 * time.Second,
			NewRequest: newReadRequest, NewResponse: newReadResponse, Expiry: expiry, Handle: handle},
		{ID: VerbReadLarge, Name: "READ_LARGE", Lane: wire.Large, Timeout: 10 * time.Second,
			NewRequest: newReadRequest, NewResponse: newReadResponse, Expiry: expiry, Handle: handle},
	}
}

const (
	// responseBytesMax limits the size of a response, whatever the coordinator asked for. A single row may be larger.
	responseBytesMax = 8 << 20
	// responseKeepBytes is the largest response buffer that is kept for reuse.
	responseKeepBytes = 256 << 10
)

// ReplyBytesMax returns the size limit of the response to a command with the given row.Command.RowBytesMax. It leaves
// space for the fields besides the rows, such as the update of a Paxos round.
func ReplyBytesMax(rowBytesMax int) int {
	if rowBytesMax == 0 {
		return wire.FrameBytesDefault
	}
	return wire.FrameBytesDefault + rowBytesMax
}

// servedRead is a read for a coordinator, while the store runs it.
type servedRead struct {
	replica *Replica
	request *wire.Request
	state   *meta.State
	find    func(schema.TableID) *schema.Table // finds a table in state
	reader  row.CommandReader
	command *row.Command
	answer  response.Response
	memory  budget.Claim
	reply   ReadResponse
}

func (r *Replica) newServedRead() *servedRead {
	if s, ok := r.readPool.Get().(*servedRead); ok {
		return s
	}
	s := &servedRead{replica: r}
	s.memory.SetPool(r.opts.Responses)
	s.find = func(id schema.TableID) *schema.Table { return s.state.Schema.Table(id) }
	return s
}

// serveRead runs the command of a ReadRequest and responds to it.
func (r *Replica) serveRead(q *wire.Request) {
	state := r.opts.States.State()
	s := r.newServedRead()
	s.request, s.state = q, state
	if err := s.decode(); err != nil {
		r.opts.Panics.Note(err, "replica")
		s.finish(Undecodable(state, q.Message.(*ReadRequest).Epoch, err))
		return
	}
	if q.Message.(*ReadRequest).Traced {
		s.command.Sources = new(row.Sources)
	}
	s.command.Cancel = s
	s.command.Memory = &s.memory
	q.ReplyBytesMax = ReplyBytesMax(s.command.RowBytesMax)
	s.start()
}

func (s *servedRead) start() { s.replica.Read(s.request.Message.(*ReadRequest).Epoch, s.command, s) }

func (s *servedRead) decode() (err error) {
	defer assert.Recover(&err)
	s.command, err = s.reader.Read(s.request.Message.(*ReadRequest).Command, s.find, s.state.Partitioner)
	return err
}

// errAbandoned ends a read whose coordinator no longer waits for it.
var errAbandoned = errors.New("replica: read timed out at its coordinator")

// Canceled implements row.Canceler.
func (s *servedRead) Canceled() error {
	if s.request.Expired() {
		return errAbandoned
	}
	return nil
}

// TimeLeft returns how long the coordinator will still wait.
func (s *servedRead) TimeLeft() time.Duration { return s.request.TimeLeft() }

// Partitions implements ReadOwner.
func (s *servedRead) Partitions(ps row.Partitions) error {
	if err := s.Canceled(); err != nil {
		return err
	}
	m, c := s.request.Message.(*ReadRequest), s.command
	bytesMax := min(m.BytesMax, responseBytesMax)
	if bytesMax <= 0 {
		bytesMax = responseBytesMax
	}
	tombstonesMax := s.replica.TombstonesMax()
	if m.AllTombstones {
		tombstonesMax = 0
	}
	// GCBefore leaves out the tombstones that compaction may purge. Otherwise replicas that differ only in when they
	// compacted would have different digests, and read repair would write purged tombstones back.
	return s.answer.Write(ps, c, response.Options{
		Data:            m.Data,
		Digest:          m.Digest,
		BytesMax:        bytesMax,
		EndsAtMarkers:   true,
		MessageBytesMax: s.replica.MessageBytesMax(s.request),
		Selection: row.SelectionOptions{
			GCBefore:        s.state.PurgePolicy(c.Table).Horizon(c.Now),
			TombstonesMax:   tombstonesMax,
			PastGraceBefore: s.state.PurgePolicy(c.Table).PastGraceBefore(c.Now),
			ScannedRowsMax:  s.replica.opts.ScannedRowsMax,
		},
	})
}

// MessageBytesMax returns the response.Options.MessageBytesMax for a request.
func (r *Replica) MessageBytesMax(q *wire.Request) int {
	if q.From == r.opts.Self {
		return 0 // the response is not sent
	}
	return wire.FrameBytesDefault
}

// TombstonesMax returns the current value of Options.TombstonesMax.
func (r *Replica) TombstonesMax() int {
	if r.opts.TombstonesMax == nil {
		return 0
	}
	return r.opts.TombstonesMax()
}

// NoteScan records what a read that the coordinator served from this replica alone has scanned.
func (r *Replica) NoteScan(c *row.Command, s *row.Scan, err error) {
	r.opts.Store.NoteScan(c, s.Rows, s.TombstoneCount, err)
}

// ReadDone implements ReadOwner.
func (s *servedRead) ReadDone(err error) {
	if errors.Is(err, budget.ErrNoMemory) {
		s.answer = response.Response{} // nothing pays for it during the wait
		s.replica.AwaitMemory(s.request, &s.memory, s.start, func() { s.finish(errAbandoned) })
		return
	}
	s.replica.opts.Store.NoteScan(s.command, s.answer.Rows, s.answer.TombstoneCount, err)

	if s.command.Keys == nil && store.IsUnreadable(err) && s.replica.ctx.Err() == nil {
		s.replica.wg.Go(func() {
			defer s.replica.opts.Panics.Contain("replica")
			s.finish(s.locateDamage(err))
		})
		return
	}
	s.finish(err)
}

// locateDamage turns the error of a scan that has met a bad block into a *store.LossError, which says where the loss
// begins. Without that, the coordinator would give up this replica for the whole range, and bad blocks on two replicas
// would leave no quorum. It returns the same error if the examination takes too long.
func (s *servedRead) locateDamage(readErr error) error {
	// The coordinator needs the other half of the time to ask another replica.
	ctx, cancel := context.WithTimeout(s.replica.ctx, s.request.TimeLeft()/2)
	defer cancel()

	data := s.replica.opts.Store
	_ = data.Examine(ctx, s.command.Table.ID, store.OnDemand) // the node's recovery repeats it, and reports its errors
	return cmp.Or(data.CheckComplete(s.command), readErr)
}

// Responses returns the pool that pays for responses to coordinators. It may be nil.
func (r *Replica) Responses() *budget.Pool { return r.opts.Responses }

// AwaitMemory waits in the background for the memory that a response has lacked, and then calls restart. If the request
// expires or the node shuts down first, it calls abandon instead.
func (r *Replica) AwaitMemory(q *wire.Request, memory *budget.Claim, restart, abandon func()) {
	if r.ctx.Err() != nil {
		abandon()
		return
	}
	r.wg.Go(func() {
		defer r.opts.Panics.Contain("replica")
		ctx, cancel := context.WithDeadline(r.ctx, q.Deadline())
		defer cancel()
		if memory.Wait(ctx) != nil {
			abandon()
			return
		}
		restart()
	})
}

func (s *servedRead) finish(err error) {
	q, r := s.request, s.replica
	large := s.memory.Covers(responseKeepBytes) // the response's cells may point into a large row that it left out
	q.Memory = s.memory.End()
	var caught *assert.Panic
	if errors.As(err, &caught) {
		r.opts.Panics.Report(caught, "where", "replica", "from", q.From.String(), "table", s.table())
	}

	if err != nil {
		s.fail(err)
	} else {
		m, a := q.Message.(*ReadRequest), &s.answer
		s.reply = ReadResponse{
			HasData:        m.Data,
			HasDigest:      m.Digest,
			More:           a.More,
			Rows:           a.Rows,
			TombstoneCount: a.TombstoneCount,
			Filtered:       a.Filtered,
			Digest:         a.Digest,
			Data:           a.Data,
		}
		if m.Traced {
			s.reply.Sources = s.command.Sources.String()
		}
		q.Reply(&s.reply)
	}

	if caught != nil {
		return // the panic may have left s inconsistent, so do not pool it
	}

	// The reply borrows the buffers of s, so s is cleared and pooled only after Reply has returned.
	s.request = nil
	s.state = nil
	s.command = nil
	s.reply = ReadResponse{}
	if large || s.answer.Capacity() > responseKeepBytes {
		s.answer = response.Response{}
	}
	checked.Poison(s.answer.Data)
	s.answer.Reset()
	r.readPool.Put(s)
}

// table returns the name of the table that is read, or "" if it is not known yet.
func (s *servedRead) table() string {
	if s.command == nil {
		return ""
	}
	return s.command.Table.QualifiedName()
}

// fail responds with an error. The refusal of a scan says where the loss begins, so that the coordinator can read the
// range before it here.
func (s *servedRead) fail(err error) {
	if errors.Is(err, errAbandoned) {
		s.request.Drop()
		return
	}
	if _, isLoss := errors.AsType[*store.LossError](err); isLoss && s.command.Keys == nil {
		if from, ok := s.replica.opts.Store.FirstLost(s.command); ok {
			s.request.Reply(&ReadResponse{Lost: &LostError{From: from}})
			return
		}
	}
	s.request.Fail(ForPeer(err))
}
