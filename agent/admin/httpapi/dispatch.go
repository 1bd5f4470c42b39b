package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"helenus/agent/security/audit"
	"helenus/agent/security/auth"
	"helenus/internal/adminapi/adminsocket"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// dispatch is the one place through which every operation passes, whether it comes from HTTP, the console or another
// member. It checks the level of the caller in ctx, runs the operation on n, and writes the audit record. member is
// empty if n is this node.
func (s *Server) dispatch(
	ctx context.Context, n operation.Node, member string, op *operation.Spec, request any,
) (response any, err error) {
	caller := operation.CallerOf(ctx)
	record := func(kind audit.Type) {
		arguments, problem := op.Redact(request, err)
		if report.KindOf(err) == report.Invalid {
			// An invalid request may have a secret in the wrong field, so do not record its arguments. They are not
			// needed, because the request has changed nothing.
			arguments, problem = "", "invalid request"
		}
		r := recordOf(kind, caller, strings.TrimSpace(op.Name+" "+arguments), problem)
		r.Scope = member
		s.opt.Audit.Record(r)
	}

	need := op.LevelOf(request)
	what := op.Name
	if need > op.Level {
		what += " with --lose-writes"
	}
	if err = s.permit(caller, need, what); err != nil {
		record(audit.AdminRefused)
		return nil, err
	}

	if op.Changes && caller.Via != operation.ViaSystem {
		release, full := s.opt.Audit.Reserve(audit.AdminOperation, caller.Name)
		defer release()
		if full != nil && caller.Level < operation.Administer {
			return nil, report.Errorf(report.Conflict, "cannot run %s: %v", op.Name, full)
		}
		err = errors.New("panic") // what the record says if Do does not return
		defer record(audit.AdminOperation)
	}

	// A node that has left keeps its stale metadata, which would be mistaken for the current state of the cluster.
	needsCluster := member != "" || op.IsAboutCluster(request)
	if needsCluster && s.hasLeft() {
		return nil, report.Errorf(report.Conflict, "this node has left the cluster, and answers only about itself; "+
			"name a member with -h")
	}

	if member != "" {
		relayed := caller
		relayed.Through = s.opt.Self
		ctx = operation.WithCaller(ctx, relayed)
	}
	return n.Do(ctx, op, request)
}

// Member returns a client for the member with the given address or host ID. Each operation is first checked against the
// access level of the caller in the operation's context. The member repeats that check.
func (s *Server) Member(name string) (operation.Node, error) {
	if s.opt.Member == nil {
		return nil, report.Errorf(report.Unsupported, "this node cannot forward operations")
	}
	return member{s, name}, nil
}

type member struct {
	server *Server
	name   string
}

// Do implements operation.Node.
func (m member) Do(ctx context.Context, op *operation.Spec, request any) (any, error) {
	// The member is looked up after the check, so that a refused caller does not learn who the members are.
	forward := operation.Handlers{{Spec: op, Run: func(ctx context.Context, request any) (any, error) {
		n, err := m.server.opt.Member(m.name)
		if err != nil {
			return nil, err
		}
		return n.Do(ctx, op, request)
	}}}
	return m.server.dispatch(ctx, forward, m.name, op, request)
}

// permit returns an error if the caller's access level is below the required one. The error explains how to obtain the
// level. The argument what names the action that was attempted.
func (s *Server) permit(c operation.Caller, need operation.Level, what string) error {
	switch {
	case c.Level >= need:
		return nil
	case c.Level == 0:
		return report.Errorf(report.Forbidden, "%s was requested without a caller", what)
	case c.Via == operation.ViaSocket:
		return report.Errorf(report.Forbidden, "user %s may not run %s: use sudo, join the group %s, or log in as a "+
			"role with -u", c.Name, what, adminsocket.Group)
	}
	remedy := fmt.Sprintf("a superuser can run GRANT %s ON ALL MBEANS TO '%s'", auth.PermissionFor(need),
		strings.ReplaceAll(c.Name, "'", "''"))
	if s.opt.Auth != nil && !s.opt.Auth.Authorizes() {
		remedy = "only superusers have one, because the authorizer is not CassandraAuthorizer"
	}
	return report.Errorf(report.Forbidden, "%s needs the access level %s, but role %s has %s: %s", what, need, c.Name,
		c.Level, remedy)
}

func recordOf(kind audit.Type, c operation.Caller, what, problem string) audit.Record {
	source, _ := netip.ParseAddrPort(c.Address) // zero for the socket
	via := string(c.Via)
	if c.Through != "" {
		via += ", through " + c.Through
	}
	return audit.Record{Type: kind, Interface: audit.Admin, User: c.Name, Source: source, Via: via, Operation: what,
		Error: problem}
}

func whoAmI(ctx context.Context, _ report.Empty) (report.Caller, error) {
	c := operation.CallerOf(ctx)
	return report.Caller{Name: c.Name, Via: string(c.Via), Level: c.Level.String()}, nil
}
