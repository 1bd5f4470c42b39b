package operations

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// The connections of a dropped role end on all nodes, including one that was paused until the role existed again.
func TestDroppedRoleIsDisconnected(t *testing.T) {
	testenv.Slow(t)
	harness.RunSecured(t, func(r *harness.SecuredCluster) {
		conns := map[*client.Conn]string{}
		r.Do("clients", func(*sim.Actor) error {
			for _, n := range r.Nodes {
				for _, role := range []string{"ann", "bob"} {
					c, err := r.Login(role, n)
					if err != nil {
						return err
					}
					conns[c] = role
				}
			}
			return nil
		})
		r.Nodes[2].Pause(true)
		r.RunFor(15 * time.Second)
		r.Administer("DROP ROLE ann", harness.CreateRole("ann"))
		r.Nodes[2].Pause(false)
		r.RunFor(15 * time.Second)
		r.Do("clients", func(*sim.Actor) error {
			for c, role := range conns {
				if ended := c.Err() != nil; ended != (role == "ann") {
					t.Errorf("%s at %s: ended %t", role, c.Addr(), ended)
				}
				c.Close()
			}
			return nil
		})
	})
}

// A trace is visible to its own role, to superusers and to roles with SELECT on it, whichever node they ask.
func TestTracesOfOtherRoles(t *testing.T) {
	testenv.Slow(t)
	harness.RunSecured(t, func(r *harness.SecuredCluster) {
		ctx := context.Background()
		var session [16]byte
		r.As("ann", r.Nodes[0], func(c *client.Conn) error {
			req := c.QueryRequest("SELECT * FROM system.local WHERE key = 'a secret'")
			req.Flags |= proto.FlagTracing
			res, err := c.Do(ctx, req)
			if err == nil {
				session = res.Tracing
			}
			return err
		})
		sees := func(role string, want bool) {
			for _, n := range r.Nodes {
				r.As(role, n, func(c *client.Conn) error {
					for _, table := range []string{"sessions", "events"} {
						reqs := []*proto.Request{
							c.QueryRequest("SELECT * FROM system_traces."+table+" WHERE session_id = ?",
								client.Bytes(session[:])),
							c.QueryRequest("SELECT * FROM system_traces." + table),
						}
						for _, req := range reqs {
							if res, err := c.Do(ctx, req); err != nil || (res.Rows.Count > 0) != want {
								return fmt.Errorf("%s at %s: want rows %t, error %w", req.Text, n.Name(), want, err)
							}
						}
					}
					return nil
				})
			}
		}
		sees("ann", true)
		sees("cassandra", true)
		sees("bob", false)
		r.As("bob", r.Nodes[0], func(c *client.Conn) error { // The trace of a search must not count ann's rows.
			req := c.QueryRequest("SELECT * FROM system_traces.sessions WHERE command = 'QUERY' ALLOW FILTERING")
			req.Flags |= proto.FlagTracing
			res, err := c.Do(ctx, req)
			if err == nil {
				res, err = c.Query(ctx, "SELECT * FROM system_traces.events WHERE session_id = ? AND "+
					"activity > 'Read ' AND activity < 'Read!' ALLOW FILTERING", client.Bytes(res.Tracing[:]))
			}
			if err == nil && res.Rows.Count > 0 {
				err = fmt.Errorf("%d events count rows", res.Rows.Count)
			}
			return err
		})
		r.Administer("GRANT SELECT ON KEYSPACE system_traces TO bob", "DROP ROLE ann", harness.CreateRole("ann"))
		sees("bob", true)
		sees("ann", false)
	})
}

// Paging states neither show masked keys nor can be made up, and each page can come from another node, also after that
// node has restarted.
func TestPagingStateHidesMaskedKeys(t *testing.T) {
	testenv.Slow(t)
	harness.RunSecured(t, func(r *harness.SecuredCluster) {
		r.Administer(
			"CREATE TABLE ks.c (k int, c text MASKED WITH DEFAULT, PRIMARY KEY (k, c))",
			"CREATE TABLE ks.b (k int PRIMARY KEY, v text)",
			"CREATE MATERIALIZED VIEW ks.v AS SELECT * FROM ks.b WHERE k IS NOT NULL AND v IS NOT NULL "+
				"PRIMARY KEY (v, k)",
			"ALTER TABLE ks.b ALTER v MASKED WITH DEFAULT", "GRANT SELECT ON KEYSPACE ks TO ann")
		for k := range 3 {
			r.Administer(fmt.Sprintf("INSERT INTO ks.c (k, c) VALUES (%d, 'secret')", k),
				fmt.Sprintf("INSERT INTO ks.b (k, v) VALUES (%d, 'secret%[1]d')", k))
		}
		page := func(c *client.Conn, table string, state []byte) (*client.Result, error) {
			req := c.QueryRequest("SELECT k FROM ks." + table) // the masked column is not even selected
			req.Params.PageSize = 1
			req.Params.PagingState = state
			req.Params.Consistency = helenus.Quorum
			return c.Do(context.Background(), req)
		}
		for _, table := range []string{"c", "v"} {
			var state, plain []byte
			keys := map[string]bool{}
			for _, n := range r.Nodes {
				r.As("ann", n, func(c *client.Conn) error {
					res, err := page(c, table, state)
					if err != nil {
						return err
					}
					rows, err := res.All()
					for _, row := range rows {
						keys[string(row[0])] = true
					}
					if state = bytes.Clone(res.Rows.PagingState); bytes.Contains(state, []byte("secret")) {
						t.Errorf("%s: paging state %q", table, state)
					}
					return err
				})
				if n == r.Nodes[0] {
					r.RestartWithOptions(r.Nodes[1])
				}
			}
			r.As("cassandra", r.Nodes[0], func(c *client.Conn) error {
				res, err := page(c, table, nil)
				if err == nil {
					plain = bytes.Clone(res.Rows.PagingState)
				}
				return err
			})
			r.As("ann", r.Nodes[0], func(c *client.Conn) error {
				if _, err := page(c, table, plain); err == nil || len(keys) != 3 ||
					!bytes.Contains(plain, []byte("secret")) {
					t.Errorf("%s: read %d rows; from the state %q: %v", table, len(keys), plain, err)
				}
				return nil
			})
		}
	})
}

// TestPermissionsDoNotGrow tries ways in which a role could gain permissions that nobody has granted to it.
func TestPermissionsDoNotGrow(t *testing.T) {
	testenv.Slow(t)
	harness.RunSecured(t, func(r *harness.SecuredCluster) {
		n := r.Nodes[0]
		n.Options.Settings["user_defined_functions_enabled"] = "true"
		r.RestartWithOptions(n)
		const function = "FUNCTION ks.f(x int) CALLED ON NULL INPUT RETURNS int LANGUAGE java AS 'return x;'"
		r.Administer(
			"CREATE "+function,
			"GRANT ALTER ON FUNCTION ks.f(int) TO ann",
			"GRANT ALTER ON ALL ROLES TO ann",
			"GRANT AUTHORIZE ON ALL ROLES TO ann",
			"GRANT MODIFY ON ALL MBEANS TO bob",
		)
		r.As("ann", n, func(c *client.Conn) error {
			if _, err := c.Query(
				context.Background(),
				"CREATE OR REPLACE "+strings.Replace(function, "x;", "1;", 1),
			); err != nil {
				return err
			}
			for _, text := range []string{"DROP FUNCTION ks.f(int)", "ALTER ROLE bob WITH PASSWORD = 'mine'",
				"GRANT bob TO ann"} {
				_, err := c.Query(context.Background(), text)
				if e, ok := errors.AsType[*helenus.Error](err); !ok || e.Code != helenus.CodeUnauthorized {
					t.Errorf("%s: %v", text, err)
				}
			}
			return nil
		})
	})
}

// Statements that invalidate each other's permission checks all succeed, each exactly once, on every coordinator.
func TestConcurrentStatementsOfRoles(t *testing.T) {
	testenv.Slow(t)
	harness.RunSecured(t, func(r *harness.SecuredCluster) {
		const clients = 30
		r.Administer("CREATE KEYSPACE own WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}",
			"GRANT CREATE ON KEYSPACE own TO ann")
		var done atomic.Int64
		for i := range clients {
			r.Go(fmt.Sprint("client", i), func(a *sim.Actor) {
				defer done.Add(1)
				c, err := r.Login("ann", r.Nodes[i%len(r.Nodes)])
				if err != nil {
					t.Error(err)
					return
				}
				defer c.Close()
				for _, format := range []string{"CREATE TABLE own.t%d (k int PRIMARY KEY)",
					"GRANT SELECT ON own.t%d TO bob", "REVOKE SELECT ON own.t%d FROM bob", "DROP TABLE own.t%d"} {
					a.Turn()
					if _, err := c.Query(context.Background(), fmt.Sprintf(format, i)); err != nil {
						t.Errorf(format+": %v", i, err)
					}
				}
			})
		}
		r.RunUntil(time.Minute, func() bool { return done.Load() == clients })
	})
}
