// Package operation defines the admin API: every operation that an operator can run on a node.
//
// An Operation has a name, an HTTP path, the Level that its Caller needs, and request and response types. Subsystems
// bind operations to functions as Handlers, agent/admin/httpapi serves those over HTTP, agent/admin/relay forwards them
// between nodes, and ctl calls them through the Node interface. The OpenAPI document is generated from the same table.
package operation

import (
	"context"
	"fmt"
	"net/http"
	"reflect"
	"time"

	"helenus/internal/adminapi/report"
)

// Operation is a Spec with static request and response types.
//
// The compiler generates each of its methods several times for each operation, in this package and again in the
// packages that use the operation. It therefore has only two short methods, which are not inlined, and does not embed
// the Spec.
type Operation[Request, Response any] struct {
	Spec *Spec
}

// Spec describes an operation to servers, clients and the OpenAPI generator.
type Spec struct {
	Name    string // the OpenAPI operation ID, and the kind of its job
	Path    string // under /v1; {name} is the request field tagged in:"path"
	Summary string
	Level   Level // what a caller needs
	Changes bool  // the operation changes state, and uses POST
	Job     bool  // the operation starts a job and responds with it
	// Step means that nodes or ctl run the operation as a part of a larger one, so its success is no cluster event.
	Step bool
	// Upload means that the HTTP body is a stream of any size, which is the request's field Body, an io.Reader. The
	// other fields are in the URL. Such an operation cannot be forwarded.
	Upload bool
	// Confidential makes a client refuse a node that it has not verified. ctl sets it for commands that carry keys or
	// say whom to trust.
	Confidential bool
	Deadline     time.Duration // how long the node may take to respond
	Request      reflect.Type
	Response     reflect.Type

	subject subject
	kind    Kind
	hasKind func(request any) bool // nil if all requests have the kind
}

// deadlineDefault is enough for any operation that does not write much to disk.
const deadlineDefault = 30 * time.Second

// query defines a read-only operation.
func query[Request, Response any](
	level Level, name, path, summary string, options ...option,
) Operation[Request, Response] {
	return Operation[Request, Response]{
		complete(Spec{}, level, name, path, summary, (*Request)(nil), (*Response)(nil), options)}
}

// change defines an operation that changes state and has finished when it responds.
func change[Request, Response any](
	level Level, kind Kind, name, path, summary string, options ...option,
) Operation[Request, Response] {
	base := Spec{Changes: true, kind: kind}
	return Operation[Request, Response]{
		complete(base, level, name, path, summary, (*Request)(nil), (*Response)(nil), options)}
}

// upload defines a change that receives a stream of bytes; see Spec.Upload.
func upload[Request, Response any](
	level Level, name, path, summary string, options ...option,
) Operation[Request, Response] {
	return Operation[Request, Response]{
		complete(
			Spec{Changes: true, Upload: true},
			level,
			name,
			path,
			summary,
			(*Request)(nil),
			(*Response)(nil),
			options,
		),
	}
}

// job defines a long operation, which responds with the job that it has started.
func job[Request any](
	level Level, kind Kind, name, path, summary string, options ...option,
) Operation[Request, report.Job] {
	base := Spec{Changes: true, Job: true, kind: kind}
	return Operation[Request, report.Job]{
		complete(base, level, name, path, summary, (*Request)(nil), (*report.Job)(nil), options)}
}

// step defines a change that is a part of a larger operation.
func step[Request, Response any](
	level Level, name, path, summary string, options ...option,
) Operation[Request, Response] {
	return Operation[Request, Response]{
		complete(
			Spec{Changes: true, Step: true},
			level,
			name,
			path,
			summary,
			(*Request)(nil),
			(*Response)(nil),
			options,
		),
	}
}

// An option changes a Spec while it is being defined.
type option func(*Spec)

// within overrides the default deadline.
func within(deadline time.Duration) option {
	return func(s *Spec) { s.Deadline = deadline }
}

// complete returns a Spec with the fields of base and the given values. request and response are nil pointers to the
// operation's types.
func complete(base Spec, level Level, name, path, summary string, request, response any, options []option) *Spec {
	s := &base
	s.Level = level
	s.Name = name
	s.Path = path
	s.Summary = summary
	s.Request = reflect.TypeOf(request).Elem()
	s.Response = reflect.TypeOf(response).Elem()
	s.Deadline = deadlineDefault
	for _, apply := range options {
		apply(s)
	}
	return s
}

// Verified returns a copy of an operation with Spec.Confidential set.
func Verified[Request, Response any](o Operation[Request, Response]) Operation[Request, Response] {
	spec := *o.Spec
	spec.Confidential = true
	return Operation[Request, Response]{&spec}
}

// Method returns the HTTP method of an operation.
func (s *Spec) Method() string {
	if s.Changes {
		return http.MethodPost
	}
	return http.MethodGet
}

// Node runs operations. An error reported by the node is a *report.Error; *Unreachable means that it did not respond.
type Node interface {
	// Do runs an operation. The request and the response have the types given in s.
	Do(ctx context.Context, s *Spec, request any) (response any, err error)
}

// Gateway is a Node that can forward operations to the other members of its cluster.
type Gateway interface {
	Node
	// To returns the member with the given address or host ID.
	To(member string) Node
}

// MemberHeader is the HTTP header that forwards an operation to the member with the given address or host ID.
const MemberHeader = "Helenus-Member"

// Ask runs the operation on n.
//
//go:noinline
func (o Operation[Request, Response]) Ask(ctx context.Context, n Node, request Request) (Response, error) {
	response, err := n.Do(ctx, o.Spec, request)
	typed, ok := response.(Response)
	if err == nil && !ok {
		err = o.Spec.wrongResponse(response)
	}
	return typed, err
}

//go:noinline
func (s *Spec) wrongResponse(response any) error {
	return fmt.Errorf("%s returned a %T instead of a %s", s.Name, response, s.Response)
}

// Handler is an operation bound to its implementation.
type Handler struct {
	*Spec
	Run func(ctx context.Context, request any) (response any, err error)
}

// By binds the operation to its implementation.
//
//go:noinline
func (o Operation[Request, Response]) By(run func(context.Context, Request) (Response, error)) Handler {
	return Handler{o.Spec, func(ctx context.Context, request any) (any, error) { return run(ctx, request.(Request)) }}
}

// Handlers is a Node that calls local functions.
type Handlers []Handler

// Do implements Node.
func (h Handlers) Do(ctx context.Context, s *Spec, request any) (any, error) {
	for _, one := range h {
		if one.Name == s.Name {
			return one.Run(ctx, request)
		}
	}
	return nil, report.Errorf(report.Unsupported, "this node does not support the operation %s", s.Name)
}

// Unreachable is the error when no node responds at an address.
type Unreachable struct {
	Address string
	Cause   error
}

func (u *Unreachable) Error() string {
	return "Failed to connect to '" + u.Address + "': " + u.Cause.Error()
}

func (u *Unreachable) Unwrap() error { return u.Cause }

// Members reaches the members of a cluster.
type Members interface {
	// Node returns a client for the member with the given address or host ID.
	Node(name string) (Node, error)
}
