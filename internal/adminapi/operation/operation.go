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
type Operation[Request, Response any] struct{ *Spec }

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
}

// deadlineDefault is enough for any operation that does not write much to disk.
const deadlineDefault = 30 * time.Second

func define[Request, Response any](level Level, name, path, summary string) Operation[Request, Response] {
	return Operation[Request, Response]{&Spec{Name: name, Path: path, Summary: summary, Deadline: deadlineDefault,
		Level: level, Request: reflect.TypeFor[Request](), Response: reflect.TypeFor[Response]()}}
}

// query defines a read-only operation.
func query[Request, Response any](level Level, name, path, summary string) Operation[Request, Response] {
	return define[Request, Response](level, name, path, summary)
}

// change defines an operation that changes state and has finished when it responds.
func change[Request, Response any](level Level, name, path, summary string) Operation[Request, Response] {
	o := define[Request, Response](level, name, path, summary)
	o.Changes = true
	return o
}

// upload defines a change that receives a stream of bytes; see Spec.Upload.
func upload[Request, Response any](level Level, name, path, summary string) Operation[Request, Response] {
	o := change[Request, Response](level, name, path, summary)
	o.Upload = true
	return o
}

// job defines a long operation, which responds with the job that it has started.
func job[Request any](level Level, name, path, summary string) Operation[Request, report.Job] {
	o := change[Request, report.Job](level, name, path, summary)
	o.Job = true
	return o
}

// step defines a change that is a part of a larger operation.
func step[Request, Response any](level Level, name, path, summary string) Operation[Request, Response] {
	o := change[Request, Response](level, name, path, summary)
	o.Step = true
	return o
}

// within overrides the default deadline.
func (o Operation[Request, Response]) within(deadline time.Duration) Operation[Request, Response] {
	o.Deadline = deadline
	return o
}

// Verified returns a copy of the operation with Spec.Confidential set.
func (o Operation[Request, Response]) Verified() Operation[Request, Response] {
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
func (o Operation[Request, Response]) Ask(ctx context.Context, n Node, request Request) (Response, error) {
	response, err := n.Do(ctx, o.Spec, request)
	typed, ok := response.(Response)
	if err == nil && !ok {
		err = fmt.Errorf("%s returned a %T instead of a %T", o.Name, response, typed)
	}
	return typed, err
}

// Handler is an operation bound to its implementation.
type Handler struct {
	*Spec
	Run func(ctx context.Context, request any) (response any, err error)
}

// By binds the operation to its implementation.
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

func (e *Unreachable) Error() string {
	return "Failed to connect to '" + e.Address + "': " + e.Cause.Error()
}

func (e *Unreachable) Unwrap() error { return e.Cause }

// Members reaches the members of a cluster.
type Members interface {
	// Node returns a client for the member with the given address or host ID.
	Node(name string) (Node, error)
}
