package harness

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"helenus/ctl"
	ctlbalance "helenus/ctl/balance"
	"helenus/ctl/cli"
	"helenus/ctl/nodetool"
	"helenus/ctl/rolling"
	"helenus/internal/adminapi/operation"
	"helenus/internal/test/sim"
)

// This file has the helpers that run ctl.

// CtlSession runs commands of ctl on the nodes' machines, one after the other, and keeps the results of the last one.
type CtlSession struct {
	*Cluster
	Out  string           // the output of the last command
	Sent *strings.Builder // the requests of the last command, one per line
	Wait func() error     // waits for the last command, and returns its result

	ctx context.Context
}

// NewCtlSession returns a session whose commands are interrupted when ctx ends.
func (r *Cluster) NewCtlSession(ctx context.Context) *CtlSession {
	return &CtlSession{Cluster: r, Sent: &strings.Builder{}, Wait: func() error { return nil }, ctx: ctx}
}

// RunCtl runs a command of nodetool, balance or rolling, and fails unless its exit code is 0. With the argument "&" it
// returns while the command runs; see Wait.
func (x *CtlSession) RunCtl(n *sim.Node, args []string) error {
	args, background := slices.DeleteFunc(slices.Clone(args), func(a string) bool { return a == "&" }),
		slices.Contains(args, "&")
	var out strings.Builder
	wait := x.StartCtl(n, cli.Env{Args: args, Out: &out, Err: &out})
	x.Wait = func() error {
		code, err := wait()
		if err != nil {
			return err
		}
		x.Out = out.String()
		if code != 0 {
			return fmt.Errorf("exit code %d", code)
		}
		return nil
	}
	if !background {
		return x.Wait()
	}
	x.RunFor(500 * time.Millisecond)
	return nil
}

// StartCtl runs ctl on a node's machine, and returns a function that waits for its exit code.
func (x *CtlSession) StartCtl(n *sim.Node, env cli.Env) (wait func() (int, error)) {
	args := env.Args
	if slices.Contains(args, "--bring-back-deleted") {
		x.Ledger.Forget()
	}
	x.NoteOperation("/" + args[0])

	x.Sent = &strings.Builder{}
	node := &recordingNode{Node: AdminClient(n, "127.0.0.1:7199"), log: x.Sent}
	env.Dial = func(string) operation.Node { return node }
	env.NameOf = func(address string) string { return "name-of-" + address }

	code, ended := 0, atomic.Bool{}
	x.Go(fmt.Sprintf("ctl %s at %v", args[0], x.Elapsed()), func(*sim.Actor) {
		defer ended.Store(true)
		ctx, cancel := context.WithTimeout(x.ctx, 2*time.Minute)
		defer cancel()
		code = cli.Run(ctx, env, nodetool.Module(), ctlbalance.Module(), rolling.Module())
	})
	return func() (int, error) {
		if !x.RunUntil(3*time.Minute, ended.Load) {
			return 0, errors.New("it does not end")
		}
		return code, nil
	}
}

// recordingNode writes each request to a log.
type recordingNode struct {
	operation.Node

	mu  sync.Mutex // some commands send their requests concurrently
	log *strings.Builder
}

func (r *recordingNode) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	text, _ := json.Marshal(request) // the client reports an error
	r.mu.Lock()
	fmt.Fprintf(r.log, "%s %s\n", s.Name, text)
	r.mu.Unlock()

	return r.Node.Do(ctx, s, request)
}

// Ctl runs ctl on the host of a node.
func Ctl(n *sim.Node, args string) (string, error) { return CtlUntil(context.Background(), n, args) }

// CtlUntil is like Ctl, but interrupts the command when ctx ends.
func CtlUntil(ctx context.Context, n *sim.Node, args string) (string, error) {
	var out bytes.Buffer
	code := ctl.Run(ctx, ctl.Env{Args: strings.Fields(args), Out: &out, Err: &out,
		Dial: func(address string) operation.Node { return AdminClient(n, address) }})
	if code != 0 {
		return out.String(), fmt.Errorf("exit code %d", code)
	}
	return out.String(), nil
}

// tryCtl runs any command of ctl, and returns its output and its failure.
func (r *Cluster) tryCtl(n *sim.Node, line string) (out string, err error) {
	r.Do("operator", func(*sim.Actor) error {
		out, err = Ctl(n, line)
		return nil
	})
	return out, err
}

// CtlPrints runs a command, which may fail, and checks that its output contains all words.
func (r *Cluster) CtlPrints(n *sim.Node, line string, words ...string) string {
	r.T.Helper()
	out, _ := r.tryCtl(n, line)
	r.WantAdvice(out, words...)
	return out
}

// MustCtl runs a nodetool command that must succeed, and returns its output.
func (r *Cluster) MustCtl(n *sim.Node, line string) string {
	run := r.NewCtlSession(context.Background())
	if err := run.RunCtl(n, strings.Fields(line)); err != nil {
		r.T.Fatalf("ctl %s: %v\n%s", line, err, run.Out)
	}
	return run.Out
}

// FailingCtl runs a nodetool command that must fail, and returns its output.
func (r *Cluster) FailingCtl(n *sim.Node, line string) string {
	run := r.NewCtlSession(context.Background())
	if run.RunCtl(n, strings.Fields(line)) == nil {
		r.T.Fatalf("ctl %s has succeeded:\n%s", line, run.Out)
	}
	return run.Out
}

// WantAdvice ends the test unless a message contains all words.
func (r *Cluster) WantAdvice(message string, words ...string) {
	r.T.Helper()
	for _, w := range words {
		if !strings.Contains(message, w) {
			r.T.Fatalf("want %q in: %s", w, message)
		}
	}
}

// WantMatch checks whether some output matches a regular expression.
func (r *Cluster) WantMatch(out, expression string, want bool) {
	if regexp.MustCompile(expression).MatchString(out) != want && !r.T.Failed() {
		r.Errorf("want a match of %q: %t, in:\n%s", expression, want, out)
	}
}
