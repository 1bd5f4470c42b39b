package harness

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/token"
)

// This file has the helpers that run statements and check their results.

// Request sends a statement on the cached connection to n. prepare sets its options.
func (r *Cluster) Request(
	a *sim.Actor, n *sim.Node, prepare func(req *proto.Request), text string,
) (*client.Result, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	c, err := r.Conn(ctx, a, n)
	if err != nil {
		return nil, err
	}
	req := c.QueryRequest(text)
	prepare(req)
	return c.Do(ctx, req)
}

// Conn returns the connection to n that all actors share, and opens it if necessary.
func (r *Cluster) Conn(ctx context.Context, a *sim.Actor, n *sim.Node) (*client.Conn, error) {
	if c := r.Conns[n]; c != nil && c.Err() == nil {
		return c, nil
	}
	c, err := a.Connect(ctx, n)
	if err == nil {
		r.Conns[n] = c
	}
	return c, err
}

// QueryAs runs a statement from within an actor. It returns one line per row, with the values as CQL literals.
func (r *Cluster) QueryAs(a *sim.Actor, n *sim.Node, cl helenus.Consistency, text string) (string, error) {
	res, err := r.Request(a, n, func(req *proto.Request) { req.Params.Consistency = cl }, text)
	if err != nil {
		return "", err
	}
	return FormatRows(res)
}

// FormatRows formats a result as QueryAs does.
func FormatRows(res *client.Result) (string, error) {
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

// Query is like QueryAs, but runs its own actor.
func (r *Cluster) Query(n *sim.Node, cl helenus.Consistency, text string) (out string, err error) {
	r.Do("asker", func(a *sim.Actor) error {
		out, err = r.QueryAs(a, n, cl, text)
		return nil
	})
	return out, err
}

// Must runs statements that must succeed.
func (r *Cluster) Must(n *sim.Node, cl helenus.Consistency, texts ...string) {
	r.Do("asker", func(a *sim.Actor) error {
		for _, text := range texts {
			if _, err := r.QueryAs(a, n, cl, text); err != nil {
				return fmt.Errorf("%s at %s through %s: %w", text, cl, n.Name(), err)
			}
		}
		return nil
	})
}

// Define changes the schema and waits until all nodes have it.
func (r *Cluster) Define(texts ...string) {
	r.Must(r.Nodes[0], helenus.Quorum, texts...)
	if !r.T.Failed() && !r.RunUntil(10*time.Second, r.Agreed) {
		r.Errorf("%s did not reach all nodes within 10 s", texts[0])
	}
	r.RunFor(time.Second) // let the stores create the tables
}

// StartQuery runs a statement on a connection of its own, and does not wait for it. done is called with the result.
func (r *Cluster) StartQuery(name string, n *sim.Node, text string, done func(result string, err error)) {
	r.Go(name, func(a *sim.Actor) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		c, err := a.Connect(ctx, n)
		if err != nil {
			done("", err)
			return
		}
		defer func() { _ = c.Close() }() // no request is in flight
		req := c.QueryRequest(text)
		req.Params.Consistency = helenus.Quorum
		res, err := c.Do(ctx, req)
		if err != nil {
			done("", err)
			return
		}
		done(FormatRows(res))
	})
}

// Want checks the result of a query, in the format of QueryAs.
func (r *Cluster) Want(n *sim.Node, cl helenus.Consistency, text, want string) {
	got, err := r.Query(n, cl, text)
	if !r.T.Failed() && (err != nil || got != want) {
		r.Errorf("%s at %s through %s: %q, %v; want %q", text, cl, n.Name(), got, err, want)
	}
}

// Count returns the number of rows in a query's result.
func (r *Cluster) Count(n *sim.Node, cl helenus.Consistency, text string) int {
	got, err := r.Query(n, cl, text)
	if err != nil && !r.T.Failed() {
		r.Errorf("%s at %s through %s: %v", text, cl, n.Name(), err)
	}
	if got == "" {
		return 0
	}
	return strings.Count(got, "\n") + 1
}

// SortedRows returns the sorted rows of a query at ALL.
func (r *Cluster) SortedRows(text string) []string {
	got, err := r.Query(r.Nodes[0], helenus.All, text)
	if err != nil && !r.T.Failed() {
		r.Errorf("%s: %v", text, err)
	}
	lines := strings.Split(got, "\n")
	slices.Sort(lines)
	return lines
}

// SortLines returns a text with its lines sorted.
func SortLines(text string) string {
	lines := strings.Split(text, "\n")
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// IsUnavailable reports whether err is an Unavailable error with the given level and counts.
func IsUnavailable(err error, cl helenus.Consistency, required, alive int) bool {
	var e *helenus.Error
	return errors.As(err, &e) && e.Code == helenus.CodeUnavailable && e.Consistency == cl && e.Required == required &&
		e.Alive == alive
}

// KeysOf returns partition keys whose replicas are exactly the given nodes.
func (r *Cluster) KeysOf(count int, nodes ...*sim.Node) (keys []string) {
	place := r.Nodes[len(r.Nodes)-1].State().Placement("ks")
	for i := 0; len(keys) < count; i++ {
		key := fmt.Sprint("k", i)
		replicas := place.Replicas(token.Murmur3Partitioner{}.Token([]byte(key)))
		all := len(replicas) == len(nodes)
		for _, n := range replicas {
			all = all && slices.ContainsFunc(nodes, func(x *sim.Node) bool {
				return x.Host().Addr() == n.Endpoint.Addr()
			})
		}
		if all {
			keys = append(keys, key)
		}
		if i > 1_000_000 {
			r.T.Fatal("sim: no partition has exactly the given replicas")
		}
	}
	return keys
}

// HasCode reports whether err is a CQL error with the given code.
func HasCode(err error, code helenus.ErrorCode) bool {
	coded, ok := errors.AsType[*helenus.Error](err)
	return ok && coded.Code == code
}

// Numbers returns the numbers from first to before end, with a separator.
func Numbers(first, end int, separator string) string {
	var out []string
	for i := first; i < end; i++ {
		out = append(out, fmt.Sprint(i))
	}
	return strings.Join(out, separator)
}

// Pick returns one of its arguments at random.
func Pick[T any](rnd *rand.Rand, from ...T) T { return from[rnd.IntN(len(from))] }
