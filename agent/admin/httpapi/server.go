// Package httpapi serves a node's admin API over HTTP, on a TCP port and a Unix socket.
//
// The Server exposes the handlers that it is given, one route per operation of internal/adminapi/operation, and
// describes them in an OpenAPI document. It also serves the console's pages and the monitoring endpoints.
//
// A request passes three steps. guard rejects it by how it arrived: in plaintext from another host, or from a foreign
// web page. identify finds its caller: the user at the Unix socket, a role with a password or client certificate, or
// anyone if the node has no authenticator. dispatch checks the caller's level, runs the operation here or on another
// member, and writes the audit record. The console and the relay enter at the third step, through Table and Member.
package httpapi

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"helenus/agent/security/audit"
	"helenus/agent/security/auth"
	"helenus/internal/acceptor"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/metrics"
)

// Limits on requests and connections.
const (
	bodyBytesMax        = 1 << 20
	refusedBodyBytesMax = 4 << 10
	headerBytesMax      = 16 << 10 // parsed, many short headers take twenty times their size
	headerTimeout       = 10 * time.Second
	bodyTimeout         = 30 * time.Second
	idleTimeout         = 2 * time.Minute
	closeTimeout        = 5 * time.Second
)

// Options configure a Server.
type Options struct {
	Registry *metrics.Registry
	Metrics  bool // serve /metrics and /discovery
	// ScrapeTargets lists the members for /discovery, at their metrics ports or else at their admin ports.
	ScrapeTargets func(onMetricsPort bool) ([]report.ScrapeTarget, error)
	Log           *slog.Logger
	Release       string // for the OpenAPI document
	IdleMax       int    // idle connections per port; 0: no limit
	// Member returns a client for the member with the given address or host ID. If nil, nothing is forwarded.
	Member  func(name string) (operation.Node, error)
	HostID  string      // of this node
	HasLeft func() bool // reports whether the node has left its cluster; may be nil
	// ShownClusterID returns the ID for operation.ClusterHeader, or "" for no header. It may be nil.
	ShownClusterID func() string
	Self           string       // this node's address, for the audit records of the operations that it forwards
	Addresses      []netip.Addr // the addresses by which a request may name this node, besides loopback

	Auth  *auth.Guard        // nil if the node has no authenticator, and serves anyone who can connect
	TLS   func() *tls.Config // nil if the node has no certificate
	Audit *audit.Log
	Now   func() time.Time // needed only with Auth
	Rand  func([]byte)     // needed only with Auth

	// Pages and Assets are the console's handlers, by path. Assets need no login.
	Pages, Assets map[string]http.Handler
	// LoginForm renders the console's login form, which posts username, password and next to /login. role fills in
	// the username after a failed attempt.
	LoginForm func(w http.ResponseWriter, status int, next, role, problem string)
}

// Server serves a table of operations.
type Server struct {
	opt        Options
	handler    http.Handler
	monitoring http.Handler       // only the monitoring endpoints
	table      operation.Handlers // each goes through dispatch
	sessions   sessions
}

// Table returns all operations that the server serves. Each one checks the access level of the caller in its context
// before it runs.
func (s *Server) Table() operation.Handlers { return s.table }

// New returns a Server for the given operations, plus operation.Metrics and operation.WhoAmI. It fails if an operation
// has two handlers or no level.
func New(opt Options, table operation.Handlers) (*Server, error) {
	s := &Server{opt: opt}
	table = append(slices.Clip(table), operation.Metrics.By(metricsHandler(opt.Registry)), operation.WhoAmI.By(whoAmI))

	mux := http.NewServeMux()
	names := map[string]bool{}
	for _, op := range table {
		switch {
		case names[op.Name]:
			return nil, fmt.Errorf("admin: operation %s is registered twice", op.Name)
		case op.Level == 0 || (op.Changes && op.Level < operation.Operate):
			return nil, fmt.Errorf("admin: operation %s has no level, or changes something at a read-only level",
				op.Name)
		case !op.Changes && op.HasSecrets():
			return nil, fmt.Errorf("admin: operation %s would have a secret in its URL", op.Name)
		}
		names[op.Name] = true
		s.table = append(s.table,
			operation.Handler{Spec: op.Spec, Run: func(ctx context.Context, request any) (any, error) {
				return s.dispatch(ctx, operation.Handlers{op}, "", op.Spec, request)
			}})
		mux.Handle(op.Method()+" "+operation.Prefix+op.Path, s.identified(s.serve(op.Spec)))
	}

	// Rendering would take half of the CPU time needed to start an empty node, so defer it until the first request.
	render := sync.OnceValues(func() ([]byte, error) { return openAPI(opt.Release, table) })
	mux.Handle("GET /openapi.json", s.viewed(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		document, err := render()
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Write(document)
	})))

	watched := http.NewServeMux()
	s.monitoring = watched
	s.addHealth(watched, true)
	s.addHealth(mux, opt.Auth == nil)
	if opt.Metrics {
		watched.Handle("GET /metrics", opt.Registry.Handler())
		mux.Handle("GET /metrics", s.viewed(opt.Registry.Handler()))
		watched.Handle("GET /discovery", s.discovery(true))
		mux.Handle("GET /discovery", s.viewed(s.discovery(false)))
	}

	for path, page := range opt.Pages {
		mux.Handle("GET "+path, s.page(page))
	}
	for path, asset := range opt.Assets {
		mux.Handle("GET "+path, asset)
	}
	if opt.Auth != nil {
		mux.Handle("POST /login", s.form(s.login))
		mux.Handle("POST /logout", s.form(s.logout))
		mux.Handle("GET /login", http.RedirectHandler("/", http.StatusSeeOther))
	}

	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		s.fail(w, r, report.Errorf(report.NotFound, "no operation %s %s; see /openapi.json", r.Method, r.URL.Path))
	})
	s.handler = s.guard(mux)
	return s, nil
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if c := connectionOf(r); c.tls != nil {
		r.TLS = c.tls
	}
	if r.URL.Path == healthPath && s.opt.ShownClusterID != nil {
		if proof := operation.ClusterProof(s.opt.ShownClusterID(), r.TLS); proof != "" {
			w.Header().Set(operation.ClusterHeader, proof)
		}
	}
	s.handler.ServeHTTP(w, r)
}

// Run serves until ctx is done, then gives running requests closeTimeout to finish.
func (s *Server) Run(ctx context.Context, ln net.Listener) error { return s.run(ctx, ln, s) }

// RunMonitoring is like Run, but serves only the monitoring endpoints, and to anyone.
func (s *Server) RunMonitoring(ctx context.Context, ln net.Listener) error {
	return s.run(ctx, ln, s.monitoring)
}

func (s *Server) run(ctx context.Context, ln net.Listener, handler http.Handler) error {
	srv := &http.Server{
		Handler: handler, ReadHeaderTimeout: headerTimeout, ReadTimeout: bodyTimeout, IdleTimeout: idleTimeout,
		MaxHeaderBytes: headerBytesMax, ErrorLog: slog.NewLogLogger(s.opt.Log.Handler(), slog.LevelWarn),
	}

	// A connection counts as idle until one of its requests has been authenticated (see the function as).
	// Unauthenticated clients therefore cannot hold more than IdleMax connections by sending their requests slowly.
	idle := &acceptor.Idle{Max: s.opt.IdleMax}
	srv.ConnState = func(nc net.Conn, state http.ConnState) {
		if state == http.StateActive {
			return
		}
		idle.Remove(nc)
		if state == http.StateNew || state == http.StateIdle {
			idle.Add(nc)
		}
	}

	srv.ConnContext = func(ctx context.Context, nc net.Conn) context.Context {
		// net/http does not notice that a connection is closed while a request's body is unread. Without this
		// cancellation, a queued login would keep its memory after Idle has dropped the connection.
		c := nc.(*connection)
		c.ctx, c.cancel = context.WithCancel(ctx)
		// Until a request is authenticated, its caller is anonymous rather than the system.
		return operation.WithCaller(context.WithValue(c.ctx, connectionKey{}, nc), operation.Caller{})
	}

	ended := make(chan error, 1)
	go func() { ended <- srv.Serve(listener{ln, s, idle}) }()
	select {
	case err := <-ended:
		return fmt.Errorf("admin: serve %s: %w", ln.Addr(), err)
	case <-ctx.Done():
	}

	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	err := srv.Shutdown(grace)
	if err != nil {
		err = srv.Close()
	}
	if served := <-ended; err == nil && !errors.Is(served, http.ErrServerClosed) {
		err = served
	}
	return err
}

// serve returns the HTTP handler of one operation.
func (s *Server) serve(op *operation.Spec) http.Handler {
	code := http.StatusOK
	if op.Job {
		code = http.StatusAccepted
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// If the caller lacks the access level, the request is decoded only for the audit record. Use a lower size
		// limit in that case, to save memory.
		limit, refused := int64(bodyBytesMax), operation.CallerOf(r.Context()).Level < op.Level
		if refused {
			limit = refusedBodyBytesMax
		}

		// The server inspects the original request's Body to decide what to do with unread bytes, so use a copy.
		decoded := *r
		decoded.Body = http.MaxBytesReader(w, r.Body, limit)
		if op.Upload && !refused {
			decoded.Body = uploadBody{r.Body, http.NewResponseController(w)}
		}
		request, err := op.Decode(&decoded)
		if err != nil && refused {
			request = reflect.Zero(op.Request).Interface()
		} else if err != nil {
			s.fail(w, r, err)
			return
		}

		ctx, cancel := context.WithTimeout(r.Context(), op.Deadline)
		defer cancel()
		response, err := s.runOn(ctx, r.Header.Get(operation.MemberHeader), op, request)
		if err != nil && ctx.Err() == context.DeadlineExceeded {
			err = report.Errorf(report.Timeout, "%s took longer than %s: %v", op.Name, op.Deadline, err)
		}
		s.respond(w, r, code, response, err)
	})
}

// uploadBody is a request body of any size. bodyTimeout applies to each read of it, instead of to all together.
type uploadBody struct {
	io.ReadCloser
	control *http.ResponseController
}

// Read implements io.Reader.
func (b uploadBody) Read(p []byte) (int, error) {
	_ = b.control.SetReadDeadline(time.Now().Add(bodyTimeout)) // if the connection is closed, Read reports it
	return b.ReadCloser.Read(p)
}

// runOn runs an operation on the named member, or on this node if the name is empty.
func (s *Server) runOn(ctx context.Context, member string, op *operation.Spec, request any) (any, error) {
	// A node that has left is no member that the relay could find, but it still answers about itself.
	isSelf := member == s.opt.Self || member == s.opt.HostID
	if member == "" || (isSelf && s.hasLeft()) {
		return s.table.Do(ctx, op, request)
	}
	n, err := s.Member(member)
	if err != nil {
		return nil, err
	}
	return n.Do(ctx, op, request)
}

func (s *Server) hasLeft() bool { return s.opt.HasLeft != nil && s.opt.HasLeft() }

func (s *Server) respond(w http.ResponseWriter, r *http.Request, code int, response any, err error) {
	if err != nil {
		s.fail(w, r, err)
		return
	}
	text, err := json.Marshal(response)
	if err != nil {
		s.fail(w, r, fmt.Errorf("admin: encode the response of %s: %w", r.URL.Path, err))
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	w.Write(append(text, '\n'))
}

// statusOf returns the HTTP status for a kind of error.
func statusOf(kind report.ErrorKind) int {
	switch kind {
	case report.Invalid:
		return http.StatusBadRequest
	case report.NotFound:
		return http.StatusNotFound
	case report.Conflict:
		return http.StatusConflict
	case report.Overloaded:
		return http.StatusServiceUnavailable
	case report.Unsupported:
		return http.StatusNotImplemented
	case report.Unauthenticated:
		return http.StatusUnauthorized
	case report.Forbidden:
		return http.StatusForbidden
	case report.Unreachable:
		return http.StatusBadGateway
	case report.Timeout:
		return http.StatusGatewayTimeout
	}
	return http.StatusInternalServerError
}

// fail responds with {"error": {"kind": ..., "message": ...}}. It logs errors that are not a *report.Error.
func (s *Server) fail(w http.ResponseWriter, r *http.Request, err error) {
	var told *report.Error
	if !errors.As(err, &told) {
		told = report.Errorf(report.Internal, "%v", err)
		s.opt.Log.Error("admin operation failed", "method", r.Method, "path", r.URL.Path, "error", err)
	}
	text, err := json.Marshal(struct {
		Error *report.Error `json:"error"`
	}{told})
	if err != nil {
		text = nil
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(statusOf(told.Kind))
	w.Write(append(text, '\n'))
}
