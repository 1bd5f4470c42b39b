package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/token"
)

// This file has the helpers that run statements and check their results.

// request sends a statement on the cached connection to n. prepare sets its options.
func (r *testCluster) request(
	a *Actor, n *Node, prepare func(req *proto.Request), text string,
) (*client.Result, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	c, err := r.conn(ctx, a, n)
	if err != nil {
		return nil, err
	}
	req := c.QueryRequest(text)
	prepare(req)
	return c.Do(ctx, req)
}

func (r *testCluster) conn(ctx context.Context, a *Actor, n *Node) (*client.Conn, error) {
	if c := r.conns[n]; c != nil && c.Err() == nil {
		return c, nil
	}
	c, err := a.Connect(ctx, n)
	if err == nil {
		r.conns[n] = c
	}
	return c, err
}

// queryAs runs a statement from within an actor. It returns one line per row, with the values as CQL literals.
func (r *testCluster) queryAs(a *Actor, n *Node, cl helenus.Consistency, text string) (string, error) {
	res, err := r.request(a, n, func(req *proto.Request) { req.Params.Consistency = cl }, text)
	if err != nil {
		return "", err
	}
	return linesOf(res)
}

func linesOf(res *client.Result) (string, error) {
	if res.Kind != proto.ResultRows {
		return "", nil
	}
	rows, err := res.All()
	if err != nil {
		return "", err
	}
	var lines []string
	for _, cells := range rows {
		var line []string
		for i, c := range cells {
			line = append(line, res.Rows.Columns[i].Type.FormatLiteral(c))
		}
		lines = append(lines, strings.Join(line, " "))
	}
	return strings.Join(lines, "\n"), nil
}

// query is like queryAs, but runs its own actor.
func (r *testCluster) query(n *Node, cl helenus.Consistency, text string) (out string, err error) {
	r.do("asker", func(a *Actor) error {
		out, err = r.queryAs(a, n, cl, text)
		return nil
	})
	return out, err
}

// must runs statements that must succeed.
func (r *testCluster) must(n *Node, cl helenus.Consistency, texts ...string) {
	r.do("asker", func(a *Actor) error {
		for _, text := range texts {
			if _, err := r.queryAs(a, n, cl, text); err != nil {
				return fmt.Errorf("%s at %s through %s: %w", text, cl, n.name, err)
			}
		}
		return nil
	})
}

// define changes the schema and waits until all nodes have it.
func (r *testCluster) define(texts ...string) {
	r.must(r.nodes[0], helenus.Quorum, texts...)
	if !r.t.Failed() && !r.RunUntil(10*time.Second, r.agreed) {
		r.Errorf("%s did not reach all nodes within 10 s", texts[0])
	}
	r.RunFor(time.Second) // let the stores create the tables
}

// start runs a statement on a connection of its own, and does not wait for it. done is called with the result.
func (r *testCluster) start(name string, n *Node, text string, done func(result string, err error)) {
	r.Go(name, func(a *Actor) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		c, err := a.Connect(ctx, n)
		if err != nil {
			done("", err)
			return
		}
		defer c.Close()
		req := c.QueryRequest(text)
		req.Params.Consistency = helenus.Quorum
		res, err := c.Do(ctx, req)
		if err != nil {
			done("", err)
			return
		}
		done(linesOf(res))
	})
}

// wants checks the result of a query, in the format of queryAs.
func (r *testCluster) wants(n *Node, cl helenus.Consistency, text, want string) {
	got, err := r.query(n, cl, text)
	if !r.t.Failed() && (err != nil || got != want) {
		r.Errorf("%s at %s through %s: %q, %v; want %q", text, cl, n.name, got, err, want)
	}
}

// count returns the number of rows in a query's result.
func (r *testCluster) count(n *Node, cl helenus.Consistency, text string) int {
	got, err := r.query(n, cl, text)
	if err != nil && !r.t.Failed() {
		r.Errorf("%s at %s through %s: %v", text, cl, n.name, err)
	}
	if got == "" {
		return 0
	}
	return strings.Count(got, "\n") + 1
}

// lines returns the sorted rows of a query at ALL.
func (r *testCluster) lines(text string) []string {
	got, err := r.query(r.nodes[0], helenus.All, text)
	if err != nil && !r.t.Failed() {
		r.Errorf("%s: %v", text, err)
	}
	lines := strings.Split(got, "\n")
	slices.Sort(lines)
	return lines
}

// sorted sorts lines.
func sorted(text string) string {
	lines := strings.Split(text, "\n")
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// unavailable reports whether err is an Unavailable error with the given level and counts.
func unavailable(err error, cl helenus.Consistency, required, alive int) bool {
	var e *helenus.Error
	return errors.As(err, &e) && e.Code == helenus.CodeUnavailable && e.Consistency == cl && e.Required == required &&
		e.Alive == alive
}

// keysOf returns partition keys whose replicas are exactly the given nodes.
func (r *testCluster) keysOf(count int, nodes ...*Node) (keys []string) {
	place := r.nodes[len(r.nodes)-1].State().Placement("ks")
	for i := 0; len(keys) < count; i++ {
		key := fmt.Sprint("k", i)
		replicas := place.Replicas(token.Murmur3Partitioner{}.Token([]byte(key)))
		all := len(replicas) == len(nodes)
		for _, n := range replicas {
			all = all && slices.ContainsFunc(nodes, func(x *Node) bool { return x.host.addr == n.Endpoint.Addr() })
		}
		if all {
			keys = append(keys, key)
		}
		if i > 1_000_000 {
			r.t.Fatal("sim: no partition has exactly the given replicas")
		}
	}
	return keys
}

func (r *testCluster) insertKeys(table string, count int) {
	for i := range count {
		r.must(r.nodes[0], helenus.All, fmt.Sprintf("INSERT INTO %s (k, v) VALUES ('k%d', 1)", table, i))
	}
}

// wantsKeys checks the number of rows in a table, through every node.
func (r *testCluster) wantsKeys(table string, cl helenus.Consistency, want int) {
	for _, n := range r.nodes {
		if got := r.count(n, cl, "SELECT k FROM "+table); got != want {
			r.Errorf("%s finds %d rows in %s, want %d", n.name, got, table, want)
		}
	}
}

// fillLarge creates the table large.t and fills it with rows of 8 KiB.
func (r *testCluster) fillLarge(factor, rows int) {
	r.define(fmt.Sprintf("CREATE KEYSPACE large WITH replication = {'class': 'SimpleStrategy', "+
		"'replication_factor': %d}", factor),
		"CREATE TABLE large.t (k int PRIMARY KEY, v text)")
	for i := range rows {
		var text strings.Builder
		for range 1 << 9 {
			fmt.Fprintf(&text, "%016x", r.Rand().Uint64())
		}
		r.must(r.nodes[0], helenus.All, fmt.Sprintf("INSERT INTO large.t (k, v) VALUES (%d, '%s')", i, text.String()))
	}
}
