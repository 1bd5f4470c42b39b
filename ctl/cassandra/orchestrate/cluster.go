// Package orchestrate balances and repairs a real Apache Cassandra cluster. A Helenus cluster runs these jobs itself
// (agent/movement/rebalance and agent/repair/schedule). Cassandra cannot, so ctl drives them with the same planners.
//
// ctl may be killed at any time, and Cassandra then carries on with what it was asked to do. Each job therefore records
// in a journal what the next run must know, and reads everything else from the cluster. ctl/FORMAT.md lists
// the journal's files. Their directory is named after the host ID of any member.
package orchestrate

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
	"helenus/internal/vfs"
)

const (
	pollInterval = 2 * time.Second
	// queryTimeout bounds a request that does no work, so that a frozen node counts as unreachable.
	queryTimeout = time.Minute
	// journalFormat is the version of the journal's files.
	journalFormat = 1
)

// Options configure a Cluster.
type Options struct {
	Node operation.Node // any node of the cluster; the others are reached with cli.Member
	FS   vfs.FS
	Dir  string    // has a subdirectory with the journal of each cluster
	Out  io.Writer // receives progress, one line at a time
}

// OpenFor calls Open for the cluster of a command line. The journals are in the user's state directory.
func OpenFor(ctx context.Context, c *cli.Context) (*Cluster, error) {
	dir := c.StateDir()
	if dir == "" {
		return nil, cli.Usagef("cannot keep a journal: set HOME or XDG_STATE_HOME")
	}
	c.Announce(ctx)
	o := Options{Node: c.AnyNode(), FS: vfs.NewReal(), Dir: dir, Out: c.Out}
	if c.Output == "json" || c.Output == "yaml" {
		o.Out = c.Err
	}
	return Open(ctx, o)
}

// IsCassandra reports whether n is a node of Apache Cassandra.
func IsCassandra(ctx context.Context, n operation.Node) (bool, error) {
	v, err := operation.Version.Ask(ctx, n, report.Empty{})
	return err == nil && v.IsCassandra(), err
}

// Cluster is a Cassandra cluster with its journal. It is not safe for concurrent use.
type Cluster struct {
	opts    Options
	dir     string
	lock    io.Closer
	members []report.Member // as last read
	said    string          // the last line of waiting
}

// Open reads the ring, connects to all nodes that are up, and locks the cluster's journal, so that this user runs only
// one job on it at a time. The caller must close the result.
func Open(ctx context.Context, opts Options) (*Cluster, error) {
	c := &Cluster{opts: opts}
	if _, err := c.readRing(ctx); err != nil {
		return nil, err
	}

	// Connect to every node now, so that an unreachable port is reported instead of waited for later. This also keeps
	// the other nodes reachable if the first one goes down.
	for _, m := range c.members {
		if m.Liveness != report.Up {
			continue
		}
		if _, err := ask(ctx, c.node(m.HostID), operation.Version, report.Empty{}); err != nil {
			return nil, err
		}
	}

	// Cluster names are not unique, and members come and go, so the directory may be named after the host ID of any
	// member.
	c.dir = filepath.Join(opts.Dir, filepath.Base(c.members[0].HostID))
	for _, m := range c.members {
		if dir := filepath.Join(opts.Dir, filepath.Base(m.HostID)); c.exists(dir) {
			c.dir = dir
			break
		}
	}

	err := opts.FS.MkdirAll(c.dir)
	if err == nil {
		c.lock, err = opts.FS.Lock(filepath.Join(c.dir, "lock"))
	}
	if err != nil {
		return nil, fmt.Errorf("cannot lock the journal; is another ctl balancing or repairing this cluster? %w", err)
	}
	return c, nil
}

func (c *Cluster) exists(name string) bool {
	_, err := c.opts.FS.Stat(name)
	return err == nil
}

// Close unlocks the journal.
func (c *Cluster) Close() { _ = c.lock.Close() } // the lock ends with the process in any case

// journalFile is the content of a file of the journal.
type journalFile[T any] struct {
	Format int `json:"format"`
	State  T   `json:"state"`
}

func (c *Cluster) file(name string) cli.ProgressFile {
	return cli.ProgressFile{FS: c.opts.FS, Path: filepath.Join(c.dir, name), Format: journalFormat}
}

// load reads a file of the journal into state, and reports whether it exists.
func (c *Cluster) load(name string, state any) (bool, error) {
	return c.file(name).Load(&journalFile[any]{State: state})
}

func (c *Cluster) save(name string, state any) error {
	return c.file(name).Save(journalFile[any]{journalFormat, state})
}

func (c *Cluster) remove(name string) error {
	if err := c.opts.FS.Remove(filepath.Join(c.dir, name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (c *Cluster) say(format string, args ...any) {
	c.said = ""
	fmt.Fprintf(c.opts.Out, format+"\n", args...)
}

// waiting prints why nothing happens, unless that was the last line.
func (c *Cluster) waiting(reason string) {
	if reason != c.said {
		c.say("waiting: %s", reason)
		c.said = reason
	}
}

// await polls until check succeeds, and prints its errors meanwhile.
func (c *Cluster) await(ctx context.Context, check func() error) error {
	for err := check(); err != nil && ctx.Err() == nil; err = check() {
		c.waiting(err.Error())
		pause.For(ctx, pollInterval)
	}
	return ctx.Err()
}

func (c *Cluster) node(hostID string) operation.Node { return cli.Member(c.opts.Node, hostID) }

// ask runs an operation that does no work.
func ask[Request, Response any](
	ctx context.Context, n operation.Node, o operation.Operation[Request, Response], request Request,
) (Response, error) {
	limited, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	response, err := o.Ask(limited, n, request)
	if err != nil && ctx.Err() == nil && limited.Err() != nil {
		err = report.Errorf(report.Unreachable, "a node did not respond to %s within %s", o.Spec.Name, queryTimeout)
	}
	return response, err
}

// follow waits for a job that an operation has just started, given the operation's results.
func follow(ctx context.Context, n operation.Node, job report.Job, err error) error {
	if err != nil {
		return err
	}
	if job, err = cli.FollowJob(ctx, n, job, func(report.Job) {}); job.Error != "" {
		return report.Errorf(report.KindOf(err), "%s", job.Error) // the caller names the job
	}
	return err
}

// readRing updates c.members, and returns the node that it has asked. That is another member if the first node is down.
func (c *Cluster) readRing(ctx context.Context) (operation.Node, error) {
	n := c.opts.Node
	members, firstErr := membersOf(ctx, n)
	for i, err := 0, firstErr; err != nil; i++ {
		if i == len(c.members) || ctx.Err() != nil {
			return nil, firstErr
		}
		n = c.node(c.members[i].HostID)
		members, err = membersOf(ctx, n)
	}
	c.members = members
	return n, nil
}

// membersOf returns the ring as a node sees it. It fails unless the node takes part in gossip. A node that is starting
// responds to JMX before it has loaded its schema, and would report that there is nothing to repair.
func membersOf(ctx context.Context, n operation.Node) ([]report.Member, error) {
	gossip, err := ask(ctx, n, operation.StatusGossip, report.Empty{})
	if err != nil {
		return nil, err
	}
	if !gossip.Running {
		return nil, errors.New("the node is starting or stopping, or has gossip disabled")
	}
	ring, err := ask(ctx, n, operation.Ring, report.KeyspaceRequest{})
	if err == nil && len(ring.Members) == 0 {
		err = errors.New("the node has not joined a ring")
	}
	return ring.Members, err
}

// member returns the member with a host ID, or nil.
func (c *Cluster) member(hostID string) *report.Member {
	if i := slices.IndexFunc(c.members, func(m report.Member) bool { return m.HostID == hostID }); i >= 0 {
		return &c.members[i]
	}
	return nil
}

// layout returns a digest of which member has which tokens.
func layout(members []report.Member) string {
	h := sha256.New()
	for _, m := range slices.SortedFunc(slices.Values(members), func(a, b report.Member) int {
		return cmp.Compare(a.HostID, b.HostID)
	}) {
		fmt.Fprintln(h, m.HostID, m.Tokens)
	}
	return fmt.Sprintf("%.16x", h.Sum(nil))
}

// checkNoMovement describes a member that is joining, leaving or moving, or returns nil.
func checkNoMovement(members []report.Member) error {
	for _, m := range members {
		if m.Movement != report.Normal {
			return errors.New(m.Address + " is " + strings.ToLower(string(m.Movement)))
		}
	}
	return nil
}

// resumable adds to the error of a job how to continue.
func resumable(ctx context.Context, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return cli.Errorf("interrupted; Cassandra finishes what it has started. Run the command again to resume")
	}
	return fmt.Errorf("%w\nRun the command again to resume", err)
}
