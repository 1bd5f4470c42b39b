package operation

import (
	"context"
	"fmt"
	"reflect"
	"slices"

	"helenus/internal/adminapi/report"
)

// Level is how much a caller may do, and how much an operation requires. Each level includes those below it. The zero
// Level is invalid: a caller with it may do nothing, and a node does not start with an operation that has it.
type Level uint8

// The levels. docs/operations/ctl.md says how a role gets one.
const (
	// Known is the level of a caller who has been identified but was granted nothing.
	Known Level = iota + 1
	// View reads the state of nodes and the cluster, but no row data and no secrets.
	View
	// Operate runs maintenance and changes the ring.
	Operate
	// Administer is as powerful as a superuser. An operation requires it if it can reveal or replace row data or
	// secrets, use an arbitrary path on the node's machine, or change who has access.
	Administer
)

var levelNames = [...]string{"", "none", "view", "operate", "administer"}

// String returns the level's name.
func (l Level) String() string { return levelNames[l] }

// MarshalText implements encoding.TextMarshaler.
func (l Level) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (l *Level) UnmarshalText(text []byte) error {
	i := slices.Index(levelNames[:], string(text))
	if i < 0 {
		return fmt.Errorf("unknown access level %q", text)
	}
	*l = Level(i)
	return nil
}

// Via is the way in which a caller was identified.
type Via string

// The ways to identify a caller.
const (
	ViaPassword    Via = "password"    // a role's password, sent with the request
	ViaCertificate Via = "certificate" // a client certificate that maps to a role
	ViaConsole     Via = "console"     // a role's console session
	ViaSocket      Via = "socket"      // the operating system user at the other end of the Unix socket
	ViaOpenPort    Via = "open port"   // anyone who can reach a node without an authenticator
	ViaSystem      Via = "system"      // a node, for its own background work
)

// Caller is the party on whose behalf an operation runs. It stays the same when the operation is relayed.
type Caller struct {
	Name    string `json:"name"` // a role, or an operating system user if Via is ViaSocket
	Via     Via    `json:"via"`
	Address string `json:"address,omitempty"` // the client's host and port, if it connected over TCP
	Level   Level  `json:"level"`
	Through string `json:"through,omitempty"` // the address of the node that relayed the operation, if any
}

// Creator returns how the caller is recorded in what it creates.
func (c Caller) Creator() report.Creator {
	switch c.Via {
	case ViaPassword, ViaCertificate, ViaConsole:
		return report.RoleCreator(c.Name)
	case ViaSocket:
		return report.Creator("local user " + c.Name)
	}
	return report.Creator(c.Name)
}

type callerKey struct{}

// WithCaller returns a context in which operations run on behalf of c.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the caller of the operation that ctx belongs to. The HTTP server and the relay set a caller on every
// request, so a context without one belongs to the node's own work, whose caller is "system".
func CallerOf(ctx context.Context) Caller {
	if c, ok := ctx.Value(callerKey{}).(Caller); ok {
		return c
	}
	return Caller{Name: "system", Via: ViaSystem, Level: Administer}
}

// LevelOf returns the level that a request of the operation needs. Any change that accepts the loss of acknowledged
// writes needs Administer, as assassinate does.
func (s *Spec) LevelOf(request any) Level {
	if !s.Changes {
		return s.Level
	}
	for _, f := range Fields(s.Request) {
		if f.Name == "lose_writes" && reflect.ValueOf(request).Field(f.Index).Bool() {
			return Administer
		}
	}
	return s.Level
}
