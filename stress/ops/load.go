package ops

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync/atomic"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/internal/token"
	"helenus/stress"
	"helenus/stress/gen"
)

// Options are the settings that all operations of a load share.
type Options struct {
	Level, Serial helenus.Consistency
	Unprepared    bool
	// Partitions limits the total number of partitions visited, like n= in cassandra-stress. 0 means no limit.
	Partitions int64
	// Share is this client's part of Partitions and of the Script.
	Share Share
	// Runs is the number of consecutive operations of the same kind.
	Runs gen.Spec
	// Unwritten, if set, draws the numbers of partitions that do not exist yet. Conditional inserts then use these
	// instead of the population's, to which they would apply only once.
	Unwritten gen.Spec
	// Random seeds all random choices.
	Random uint64
	// Routed computes each operation's token, for token-aware routing.
	Routed bool
	// Script, if set, chooses the operations, instead of the weights, the Seeds and Partitions.
	Script Script
	// Inline puts the values of Unprepared queries on a numbered table into their text.
	Inline bool
}

// Load is a weighted mix of operations. It implements stress.Load.
type Load struct {
	opt     Options
	seeds   *Seeds
	left    atomic.Int64
	kinds   []kind
	names   []string
	places  []string // per kind, its file and line in a profile, if any, for errors
	weights []float64
	// operationCount numbers the results of NewOperation, to give each a different random seed.
	operationCount atomic.Int64
}

// kind is one entry of the mix. It is shared by all goroutines.
type kind interface {
	// statements returns the statements to prepare on each connection.
	statements() []*statement
	// afterPrepare finishes the setup that needs the statements' metadata. It is called once, after they have first
	// been prepared.
	afterPrepare() error
	newAction(o *operation) action
}

// action runs operations of one kind, one at a time. It holds their mutable state and is reused.
type action interface {
	// begin returns the first request, or nil if there is nothing left to do.
	begin() *proto.Request
	handleResponse(*proto.Response) stress.OpResult
	where() string
}

// finisher is an action that is notified when it ends.
type finisher interface{ ended(err error) }

// NewLoad returns an empty load.
func NewLoad(opt Options, seeds *Seeds) *Load {
	l := &Load{opt: opt, seeds: seeds}
	l.left.Store(math.MaxInt64)
	if opt.Partitions > 0 {
		l.left.Store(int64(opt.Share.Of(uint64(opt.Partitions))))
	}
	if opt.Runs.IsZero() {
		l.opt.Runs = gen.Fixed(1)
	}
	return l
}

func (l *Load) add(name, place string, weight float64, k kind) {
	l.names = append(l.names, name)
	l.places = append(l.places, place)
	l.weights = append(l.weights, weight)
	l.kinds = append(l.kinds, k)
}

// Kinds implements stress.Load.
func (l *Load) Kinds() []string { return l.names }

// Reads reports whether the kind with this index is a SELECT.
func (l *Load) Reads(kind int) bool {
	return strings.HasPrefix(strings.ToUpper(strings.TrimSpace(l.kinds[kind].statements()[0].text)), "SELECT")
}

// Prepare implements stress.Load.
func (l *Load) Prepare(ctx context.Context, conn *client.Conn, kind int) error {
	for i, k := range l.kinds {
		if kind != stress.AllKinds && kind != i {
			continue
		}
		first := false
		for _, s := range k.statements() {
			fresh, err := s.prepare(ctx, conn)
			if err != nil {
				return withLocation(l.places[i], l.names[i], err)
			}
			first = first || fresh
		}
		if !first {
			continue
		}
		if err := k.afterPrepare(); err != nil {
			return withLocation(l.places[i], l.names[i], err)
		}
	}
	return nil
}

// withLocation prefixes err with the operation's name and its location in the profile.
func withLocation(place, name string, err error) error {
	if place != "" {
		name = place + ": " + name
	}
	return fmt.Errorf("%s: %w", name, err)
}

// take reserves up to n of the partitions that Options.Partitions still allows the load to visit. It returns how many
// it reserved, which is 0 once the limit has been reached.
func (l *Load) take(n int64) int64 {
	for {
		left := l.left.Load()
		n = min(n, left)
		if n <= 0 || l.left.CompareAndSwap(left, left-n) {
			return max(n, 0)
		}
	}
}

// giveBack returns reserved partitions that were not visited.
func (l *Load) giveBack(n int64) { l.left.Add(n) }

// Continues implements stress.Continuer. An insert in flight returns its partition to the pool if it has more rows.
func (l *Load) Continues() bool { return l.seeds != nil && l.left.Load() > 0 && l.seeds.completing() }

// statement is a CQL statement and its prepared form.
type statement struct {
	keyspace, text string // keyspace resolves unqualified names, and may be empty
	known          atomic.Pointer[client.Prepared]
	conn           *client.Conn // conn is used only to build requests. They can be sent on any connection.
}

// prepare prepares the statement on conn, and reports whether this was the first time on any connection.
func (s *statement) prepare(ctx context.Context, conn *client.Conn) (bool, error) {
	if s.keyspace != "" {
		if _, err := conn.Query(ctx, "USE "+types.QuoteName(s.keyspace)); err != nil {
			return false, fmt.Errorf("USE %s: %w", s.keyspace, err)
		}
	}
	p, err := conn.Prepare(ctx, s.text, "")
	if err != nil {
		return false, fmt.Errorf("prepare %s: %w", s.text, err)
	}
	if s.known.Load() != nil {
		return false, nil
	}
	s.conn = conn
	s.known.Store(p)
	return true, nil
}

// request returns a request without bound values. level and serial, if set, override opt.
func (s *statement) request(opt *Options, level, serial *helenus.Consistency) *proto.Request {
	var q *proto.Request
	if opt.Unprepared {
		q = s.conn.QueryRequest(s.text)
		if s.keyspace != "" && s.conn.Version() >= proto.V5 {
			q.Params.Keyspace = []byte(s.keyspace)
		}
	} else {
		q = s.conn.ExecuteRequest(s.known.Load())
		// A stress.Driver prepares statements itself, so it needs the text as well as the ID.
		q.Text, q.Keyspace = []byte(s.text), []byte(s.keyspace)
	}
	q.Params.Consistency = opt.Level
	if level != nil {
		q.Params.Consistency = *level
	}
	q.Params.Serial = opt.Serial
	if serial != nil {
		q.Params.Serial = *serial
	}
	return q
}

// operation implements stress.Operation by delegating to the action of the current kind.
type operation struct {
	load           *Load
	random         *rand.Rand
	draw           streams
	drawNew        streams // for conditional inserts; see Options.Unwritten
	runs           gen.Dist
	actions        []action
	now            int // the current kind
	left           int64
	token          int64
	key            []byte
	nothingWritten bool // set by a read that cannot start because nothing has been written yet
	lastRequest    *proto.Request
	recheck        recheck
	step           Step // the current operation of a Script
}

// NewOperation implements stress.Load.
func (l *Load) NewOperation() stress.Operation {
	o := &operation{
		load:   l,
		random: rand.New(rand.NewPCG(l.opt.Random, uint64(l.opt.Share.position(l.operationCount.Add(1))))),
		runs:   l.opt.Runs.New(),
	}
	o.runs.Seed(o.random.Int64())
	o.draw = l.seeds.newStreams(o.random)
	o.drawNew = o.draw
	if !l.opt.Unwritten.IsZero() {
		o.drawNew.dist = l.opt.Unwritten.New()
		o.drawNew.dist.Seed(o.random.Int64())
	}
	for _, k := range l.kinds {
		o.actions = append(o.actions, k.newAction(o))
	}
	return o
}

// Begin implements stress.Operation.
func (o *operation) Begin(n uint64) (int, *proto.Request) {
	if script := o.load.opt.Script; script != nil {
		o.step = script.Step(uint64(o.load.opt.Share.position(int64(n))))
		o.now = o.step.Kind
		o.lastRequest = o.actions[o.now].begin()
		o.recheck.found = nil
		return o.now, o.lastRequest
	}
	for range len(o.actions) + 1 {
		for o.left <= 0 {
			o.now, o.left = o.pick(), o.runs.Next()
		}
		o.left--
		o.nothingWritten = false
		request := o.actions[o.now].begin()
		o.lastRequest, o.recheck.found = request, nil
		leftToInserts := request == nil && o.load.Continues()
		if !o.nothingWritten && !leftToInserts {
			return o.now, request
		}
		// This kind has nothing to read yet, or only incomplete partitions remain, so try the next kind.
		o.left = 1
		o.now = (o.now + 1) % len(o.actions)
	}
	return o.now, nil
}

// streamsFor returns the streams that choose the partitions of an action.
func (o *operation) streamsFor(conditionalInsert bool) *streams {
	if conditionalInsert {
		return &o.drawNew
	}
	return &o.draw
}

// notApplied reports whether the response to a write says that its condition did not hold.
func notApplied(r *proto.Response) bool {
	if r.Kind != proto.ResultRows || r.Rows.Width == 0 {
		return false
	}
	cells := make([][]byte, r.Rows.Width) // the first is [applied]
	return r.Rows.NextRow(cells) && string(cells[0]) == "\x00"
}

// pick chooses a kind by weight.
func (o *operation) pick() int {
	sum := 0.0
	for _, w := range o.load.weights {
		sum += w
	}
	x := o.random.Float64() * sum
	for k, w := range o.load.weights {
		x -= w
		if x < 0 && w > 0 {
			return k
		}
	}
	return len(o.load.weights) - 1
}

// HandleResponse implements stress.Operation.
func (o *operation) HandleResponse(r *proto.Response) stress.OpResult {
	result := o.actions[o.now].handleResponse(r)
	if result.Next != nil {
		o.lastRequest = result.Next
		return result
	}
	return o.recheck.handle(o.lastRequest, result)
}

// Failed implements stress.ErrorMapper.
func (o *operation) Failed(err error) error { return o.recheck.failed(err) }

// Where implements stress.Operation.
func (o *operation) Where() string { return o.actions[o.now].where() }

// Ended implements stress.Ender.
func (o *operation) Ended(err error) {
	if f, ok := o.actions[o.now].(finisher); ok {
		f.ended(err)
	}
}

// Token implements stress.Router.
func (o *operation) Token() (int64, bool) { return o.token, o.load.opt.Routed }

// setToken computes the partition's Murmur3 token, if the load is routed.
func (o *operation) setToken(t *gen.Table, cells [][]byte) {
	if !o.load.opt.Routed {
		return
	}
	o.key = types.AppendKey(o.key[:0], cells[:len(t.Keys)])
	h, _ := token.Murmur3(o.key)
	o.token = int64(h)
	if o.token == math.MinInt64 {
		o.token = math.MaxInt64
	}
}

// valueBuffer holds a copy of a request's bound values, because the generators reuse their own buffers.
type valueBuffer struct {
	bytes []byte
	ends  []int // end offset of each value, or -1 for null
}

func (b *valueBuffer) reset() { b.bytes, b.ends = b.bytes[:0], b.ends[:0] }

func (b *valueBuffer) add(v []byte) {
	if v == nil {
		b.ends = append(b.ends, -1)
		return
	}
	b.bytes = append(b.bytes, v...)
	b.ends = append(b.ends, len(b.bytes))
}

// values appends the buffered values to a request's values.
func (b *valueBuffer) values(to []proto.Value) []proto.Value {
	start := 0
	for _, end := range b.ends {
		if end < 0 {
			to = append(to, proto.Value{})
			continue
		}
		to = append(to, proto.Value{Bytes: b.bytes[start:end:end]})
		start = end
	}
	return to
}

// whereIs formats a partition key, and optionally the clustering key, as a WHERE clause.
func whereIs(t *gen.Table, cells [][]byte, clustering bool) string {
	if len(cells) == 0 || cells[0] == nil {
		return "no key yet"
	}
	n := len(t.Keys)
	if clustering {
		n += len(t.Clusterings)
	}
	text := ""
	for i := range n {
		if i > 0 {
			text += " AND "
		}
		c := t.Column(i)
		text += types.QuoteName(c.Name) + " = " + literal(c.Type, cells[i])
	}
	return text
}
