package thrift

import (
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"helenus"
	"helenus/agent/query"
	"helenus/agent/server"
	"helenus/agent/tracing"
	"helenus/internal/meta"
)

// Members is what the API needs to know about the cluster.
type Members interface {
	Self() helenus.HostID
	Alive(helenus.HostID) bool
	SchemaVersion(helenus.HostID) (version [16]byte, known bool)
}

// Options configure an API.
type Options struct {
	Engine         *query.Engine
	Metadata       query.Metadata
	Members        Members
	Tracer         server.Tracer
	Datacenter     helenus.Datacenter
	Snitch         string
	ResultBytesMax int
	Log            *slog.Logger
}

// API implements server.Protocol.
type API struct {
	opts     Options
	warnings rate.Sometimes
}

// New returns an API.
func New(opts Options) *API { return &API{opts: opts, warnings: rate.Sometimes{Interval: time.Minute}} }

// Name implements server.Protocol.
func (*API) Name() string { return "Thrift" }

// Open implements server.Protocol.
func (a *API) Open(link *server.Link) server.Handler { return &session{API: a, link: link} }

// session serves one connection.
type session struct {
	*API
	link      *server.Link
	prepared  []prepared     // oldest first
	nextTrace *tracing.Trace // from trace_next_query

	// These belong to the current call.
	call  string
	state *meta.State
	trace *tracing.Trace
}

// exception is a kind of exception that a call can declare.
type exception uint8

const (
	undeclared exception = iota // TApplicationException
	invalidRequest
	notFound
	unavailable
	timedOut
	authentication
)

// call describes a call of the API.
type call struct {
	// method is a method of session. Its parameters are the fields 1, 2, … of the request, of which pointers are
	// optional. It returns the result, if the call has one, and an error.
	method any
	throws []exception // the fields 1, 2, … of the response
}

var (
	ofSchema = []exception{invalidRequest}
	ofData   = []exception{invalidRequest, unavailable, timedOut}
)

var calls = map[string]call{
	"login":            {(*session).login, []exception{authentication}},
	"set_keyspace":     {(*session).setKeyspace, ofSchema},
	"set_cql_version":  {func(*session) error { return nil }, ofSchema},
	"trace_next_query": {(*session).traceNextQuery, nil},

	"get":                {(*session).get, []exception{invalidRequest, notFound, unavailable, timedOut}},
	"get_slice":          {(*session).getSlice, ofData},
	"get_count":          {(*session).getCount, ofData},
	"multiget_slice":     {(*session).multigetSlice, ofData},
	"multiget_count":     {(*session).multigetCount, ofData},
	"get_multi_slice":    {(*session).getMultiSlice, ofData},
	"get_range_slices":   {(*session).getRangeSlices, ofData},
	"get_paged_slice":    {(*session).getPagedSlice, ofData},
	"get_indexed_slices": {(*session).getIndexedSlices, ofData},

	"insert":              {(*session).insert, ofData},
	"add":                 {(*session).add, ofData},
	"cas":                 {(*session).cas, ofData},
	"remove":              {(*session).remove, ofData},
	"remove_counter":      {(*session).removeCounter, ofData},
	"batch_mutate":        {(*session).batchMutate, ofData},
	"atomic_batch_mutate": {(*session).atomicBatchMutate, ofData},
	"truncate":            {(*session).truncate, ofData},

	"describe_version":         {(*session).describeVersion, nil},
	"describe_cluster_name":    {(*session).describeClusterName, nil},
	"describe_partitioner":     {(*session).describePartitioner, nil},
	"describe_snitch":          {(*session).describeSnitch, nil},
	"describe_schema_versions": {(*session).describeSchemaVersions, ofSchema},
	"describe_keyspaces":       {(*session).describeKeyspaces, ofSchema},
	"describe_keyspace":        {(*session).describeKeyspace, []exception{notFound, invalidRequest}},
	"describe_ring":            {(*session).describeRing, ofSchema},
	"describe_local_ring":      {(*session).describeLocalRing, ofSchema},
	"describe_token_map":       {(*session).describeTokenMap, ofSchema},
	"describe_splits":          {(*session).describeSplits, ofSchema},
	"describe_splits_ex":       {(*session).describeSplitsEx, ofSchema},

	"system_add_keyspace":         {(*session).addKeyspace, ofSchema},
	"system_update_keyspace":      {(*session).updateKeyspace, ofSchema},
	"system_drop_keyspace":        {(*session).dropKeyspace, ofSchema},
	"system_add_column_family":    {(*session).addFamily, ofSchema},
	"system_update_column_family": {(*session).updateFamily, ofSchema},
	"system_drop_column_family":   {(*session).dropFamily, ofSchema},

	"execute_cql3_query":          {(*session).executeCQL, ofData},
	"prepare_cql3_query":          {(*session).prepareCQL, ofSchema},
	"execute_prepared_cql3_query": {(*session).executePrepared, ofData},
	"execute_cql_query":           {(*session).refuseCQL2, ofSchema},
	"prepare_cql_query":           {(*session).refuseCQL2, ofSchema},
	"execute_prepared_cql_query":  {(*session).refuseCQL2, ofSchema},
}

// elementBytes is the memory for one element of a list or map in a request: decoded, translated, and in a mutation.
const elementBytes = 768

// Cost implements server.Handler.
func (s *session) Cost(request []byte) int {
	_, body, _ := ReadHeader(request) // Serve reports errors
	n, err := countElements(body)
	if err != nil {
		return 0
	}
	return n * elementBytes
}

// Serve implements server.Handler.
func (s *session) Serve(request []byte) (response []byte, failed bool) {
	h, body, err := ReadHeader(request)
	if err != nil {
		return s.Refuse(request, applicationError{protocolError, err}), true
	}
	result, err := s.dispatch(h, body)
	if err != nil {
		return s.Refuse(request, err), !errors.Is(err, errNotFound)
	}
	h.Kind = KindReply
	return Frame(h, Field{Value: result}), false
}

// Close implements server.Handler.
func (s *session) Close() { endTrace(s.nextTrace, false) }

func (s *session) dispatch(h Header, body []byte) (result any, err error) {
	c, known := calls[h.Name]
	if !known || h.Kind != KindCall {
		return nil, applicationError{unknownMethod, fmt.Errorf("invalid method name: %q", h.Name)}
	}

	s.call, s.state = "Thrift "+h.Name, s.opts.Metadata.State()
	defer func() { s.state, s.trace = nil, nil }()
	if err := s.checkLogin(h.Name, body); err != nil {
		return nil, err
	}

	method := reflect.ValueOf(c.method)
	args := []reflect.Value{reflect.ValueOf(s)}
	fields := []Field(nil)
	for i := 1; i < method.Type().NumIn(); i++ {
		arg := reflect.New(method.Type().In(i))
		args = append(args, arg.Elem())
		fields = append(fields, Field{int16(i), arg.Interface(), arg.Elem().Kind() != reflect.Pointer})
	}
	if err := ReadFields(body, fields...); err != nil {
		return nil, applicationError{protocolError, err}
	}

	asked := s.nextTrace != nil
	s.trace, s.nextTrace = s.nextTrace, nil
	if !asked && s.link.LoggedIn() && s.opts.Tracer.Sampled() {
		s.trace = s.beginTrace(s.call)
	}
	s.trace.Event(s.call)
	defer endTrace(s.trace, asked)

	out := method.Call(args)
	err, _ = out[len(out)-1].Interface().(error)
	if len(out) > 1 {
		result = out[0].Interface()
	}
	return result, err
}

// checkLogin returns an error if the client must log in before it makes a call, or may not use this node.
func (s *session) checkLogin(name string, body []byte) error {
	switch {
	case name != "login" && s.link.LoggedIn() && !s.opts.Engine.Admits(s.link.Session(), s.state):
		return s.cells(&query.Cells{}, One, Serial) // the engine audits the refusal
	case name == "login", name == "set_keyspace", name == "describe_version": // clients send these in any order
		const elementsMax = 16 // so that they need no memory from the budget
		if n, _ := countElements(body); n > elementsMax {
			return helenus.Errorf(helenus.CodeBadCredentials, "A login may have at most %d credentials", elementsMax)
		}
		return nil
	case !s.link.LoggedIn():
		return helenus.Errorf(helenus.CodeUnauthorized, "You have not logged in")
	case strings.HasPrefix(name, "describe_"): // they would not reach the engine otherwise
		return s.cells(&query.Cells{}, One, Serial)
	}
	return nil
}

func (s *session) login(r AuthenticationRequest) error {
	return s.link.Login(r.Credentials["username"], r.Credentials["password"])
}

func (s *session) setKeyspace(name string) error {
	// A client that has not logged in must not learn which keyspaces exist.
	if (s.link.LoggedIn() && s.state.Schema.Keyspaces[name] == nil) || len(name) > nameBytesMax {
		return helenus.Invalid("Keyspace '%.256s' does not exist", name)
	}
	s.link.Session().Keyspace = name
	return nil
}

func (s *session) keyspace() (string, error) {
	if name := s.link.Session().Keyspace; name != "" {
		return name, nil
	}
	return "", helenus.Invalid("You have not set a keyspace for this session")
}

func (s *session) traceNextQuery() ([]byte, error) {
	s.nextTrace = s.beginTrace("Thrift call")
	if s.nextTrace == nil {
		return nil, helenus.Errorf(helenus.CodeOverloaded, "Too many traces are in progress")
	}
	return s.nextTrace.ID[:], nil
}

func (s *session) beginTrace(request string) *tracing.Trace {
	client := s.link.Session()
	return s.opts.Tracer.Begin(tracing.Session{Client: client.Client.Addr(), Owner: client.RoleID(), Command: "QUERY",
		Request: request})
}

// endTrace ends a trace, which may be nil, and optionally waits until the client can read it.
func endTrace(t *tracing.Trace, wait bool) {
	if t == nil {
		return
	}
	stored := make(chan struct{})
	t.End(func() { close(stored) })
	if wait {
		<-stored
	}
}

var levels = map[Level]helenus.Consistency{One: helenus.One, Quorum: helenus.Quorum, LocalQuorum: helenus.LocalQuorum,
	EachQuorum: helenus.EachQuorum, All: helenus.All, Any: helenus.Any, Two: helenus.Two, Three: helenus.Three,
	Serial: helenus.Serial, LocalSerial: helenus.LocalSerial, LocalOne: helenus.LocalOne}

// outcome receives the result of one request.
type outcome chan query.Result

// RequestDone implements query.RequestOwner.
func (o outcome) RequestDone(r *query.Request) { o <- r.Result }

// execute runs a request and waits for it.
func (s *session) execute(r *query.Request, level, serial Level) (query.Result, error) {
	for _, l := range []Level{level, serial} {
		if _, known := levels[l]; !known {
			return query.Result{}, helenus.Invalid("Unknown consistency level %d", l)
		}
	}
	done := make(outcome, 1)
	r.Params.Consistency, r.Params.SerialConsistency = levels[level], levels[serial]
	r.Session = s.link.Session()
	r.Memory = s.link.Memory()
	r.Ticket = s.link.Ticket()
	r.Trace = s.trace
	r.Owner = done
	s.opts.Engine.Execute(r)
	result := <-done
	if r.Verb == query.VerbCells && len(result.Warnings) > 0 { // a CQL statement's warnings may quote values
		s.warnings.Do(func() {
			s.opts.Log.Warn("Thrift call caused a warning", "client", r.Session.Client, "warning", result.Warnings[0])
		})
	}
	if result.Err != nil {
		return result, result.Err
	}
	return result, nil
}

func (s *session) cells(c *query.Cells, level, serial Level) error {
	c.State = s.state
	_, err := s.execute(&query.Request{Verb: query.VerbCells, Text: s.call, Cells: c}, level, serial)
	return err
}

var errNotFound = errors.New("not found")

// applicationError is a TApplicationException.
type applicationError struct {
	kind int32
	error
}

// The kinds of applicationError.
const (
	unknownMethod = 1
	internalError = 6
	protocolError = 7
)

// Refuse implements server.Handler.
func (s *session) Refuse(request []byte, why error) []byte {
	h, _, _ := ReadHeader(request) // without a name, the response is a TApplicationException
	text := strings.ToValidUTF8(fmt.Sprintf("%.2000s", why.Error()), "?")
	kind, value := exceptionOf(why, text)
	if i := slices.Index(calls[h.Name].throws, kind); i >= 0 {
		h.Kind = KindReply
		return Frame(h, Field{ID: int16(i + 1), Value: value})
	}
	e := applicationError{kind: internalError}
	errors.As(why, &e)
	h.Kind = KindException
	return Frame(h, Field{ID: 1, Value: text}, Field{ID: 2, Value: e.kind})
}

func exceptionOf(err error, text string) (kind exception, value any) {
	var e *helenus.Error
	switch {
	case errors.Is(err, errNotFound):
		return notFound, reason{}
	case !errors.As(err, &e):
		return undeclared, nil
	}
	switch e.Code {
	case helenus.CodeServer, helenus.CodeProtocol:
		return undeclared, nil
	case helenus.CodeBadCredentials:
		return authentication, reason{text}
	case helenus.CodeUnavailable, helenus.CodeBootstrapping:
		return unavailable, reason{}
	case helenus.CodeOverloaded, helenus.CodeReadTimeout, helenus.CodeReadFailure, helenus.CodeTruncate:
		return timedOut, timeout{}
	case helenus.CodeWriteTimeout, helenus.CodeWriteFailure, helenus.CodeCASUnknown:
		t := timeout{AcknowledgedBy: new(int32(e.Alive))}
		if e.WriteType == helenus.WriteBatch || e.WriteType == helenus.WriteBatchLog {
			t.InBatchlog = new(e.WriteType == helenus.WriteBatch)
		}
		if e.WriteType == helenus.WriteCAS || e.Code == helenus.CodeCASUnknown {
			t.PaxosInProgress = new(true)
		}
		return timedOut, t
	}
	return invalidRequest, reason{text}
}

// unsupported returns the error for a feature of Cassandra's Thrift API that is not served.
func unsupported(format string, args ...any) error {
	return helenus.Invalid("Helenus does not support "+format, args...)
}
