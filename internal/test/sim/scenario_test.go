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
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// This file has the building blocks of scripted scenarios: running statements, stopping and starting nodes, and
// checking results.

// long reports whether tests should run their long variants.
func long() bool { return testenv.Soak() > 0 }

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

// operate calls a node's admin API. The request must succeed.
func (r *testCluster) operate(n *Node, path, body string) (out string) {
	r.do("operator", func(*Actor) (err error) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		out, err = n.Operate(ctx, path, body)
		return err
	})
	return out
}

// unavailable reports whether err is an Unavailable error with the given level and counts.
func unavailable(err error, cl helenus.Consistency, required, alive int) bool {
	var e *helenus.Error
	return errors.As(err, &e) && e.Code == helenus.CodeUnavailable && e.Consistency == cl && e.Required == required &&
		e.Alive == alive
}

// convicted is long enough for all nodes to detect that a node is down.
const convicted = 25 * time.Second

// die kills nodes and waits until the others have noticed.
func (r *testCluster) die(nodes ...*Node) {
	if len(nodes) == 0 || r.t.Failed() {
		return
	}
	for _, n := range nodes {
		r.kill(n)
	}
	r.RunFor(convicted)
}

// flush flushes keyspace ks on the given nodes.
func (r *testCluster) flush(nodes ...*Node) {
	for _, n := range nodes {
		r.operate(n, "/flush", `{"keyspace": "ks"}`)
	}
}

// stop shuts nodes down gracefully, which notifies their peers.
func (r *testCluster) stop(nodes ...*Node) {
	for _, n := range nodes {
		r.do("operator", func(*Actor) error { return n.Stop() })
	}
	if len(nodes) > 0 {
		r.RunFor(2 * time.Second)
	}
}

// restart starts nodes and waits until the running nodes have noticed.
func (r *testCluster) restart(nodes ...*Node) {
	if len(nodes) == 0 || r.t.Failed() {
		return
	}
	for _, n := range nodes {
		r.Restart(n)
	}
	r.do("observer", func(a *Actor) error {
		a.Pause = 100 * time.Millisecond
		for _, n := range nodes {
			for ; ; a.Turn() {
				c, err := a.Connect(context.Background(), n)
				if err == nil {
					return c.Close()
				}
			}
		}
		return nil
	})
	r.RunFor(4 * time.Second)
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

// sorted sorts lines.
func sorted(text string) string {
	lines := strings.Split(text, "\n")
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}
