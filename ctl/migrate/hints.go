package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
)

// This file waits for the source's hints. No snapshot has them, and a hint may be the only copy of a write at ANY, or
// the only one for the datacenter that is loaded.

const (
	hintsWaitMax      = time.Minute
	hintsPollInterval = 5 * time.Second
	// hiddenHintsAgeMax is how long a hint for a live node can go unnoticed on Cassandra. Three steps run every ten
	// seconds each: they write it to a file, close that file, and dispatch it.
	hiddenHintsAgeMax = 30 * time.Second
	// hintsPool is Cassandra's thread pool that dispatches hints.
	hintsPool = "HintsDispatcher"
)

// nodeHints is what is known of the hints on one node.
type nodeHints struct {
	targets []string
	// Cassandra's hint files may be out of reach, as with --snapshot-dir. Its hintsPool still shows their delivery.
	isCassandra bool
	dispatches  int64 // the completed tasks of that pool
	dispatching bool
	listErr     error // why the list of files may be incomplete
}

// awaitHints returns when no node of the source has hints, if this is the final load.
func (l *loader) awaitHints(ctx context.Context) error {
	if !l.Final {
		return nil
	}

	began := time.Now()
	quietSince := began
	resumed := make([]bool, len(l.ring.members))
	var earlier []nodeHints
	for {
		nodes, err := l.readHints(ctx)
		if err != nil {
			return err
		}
		resumedAny, err := l.resumeUnlisted(ctx, nodes, resumed)
		if err != nil {
			return err
		}
		if resumedAny {
			quietSince = time.Now()
		}

		pending := l.describeHints(nodes, earlier)
		mayHideHints := slices.ContainsFunc(nodes, func(n nodeHints) bool { return n.isCassandra }) &&
			time.Since(quietSince) < hiddenHintsAgeMax

		switch {
		case len(pending) == 0 && !mayHideHints:
			return nil
		case len(pending) > 0 && time.Since(began) >= hintsWaitMax:
			return l.refuseHints(pending)
		case len(pending) > 0:
			quietSince = time.Now()
		}

		if earlier == nil {
			l.logf("Waiting for the source's hints.")
		}
		earlier = nodes
		if !pause.For(ctx, hintsPollInterval) {
			return ctx.Err()
		}
	}
}

// resumeUnlisted resumes the delivery of hints on the nodes whose hint files cannot be listed, once for each, and
// reports whether there was a new one. Cassandra does not say whether delivery is paused, and paused hints would show
// in no other way, so the target would miss their writes. An operator who accepts that loss keeps the source as it is.
func (l *loader) resumeUnlisted(ctx context.Context, nodes []nodeHints, resumed []bool) (resumedAny bool, err error) {
	if l.LoseWrites {
		return false, nil
	}

	for i, n := range nodes {
		if n.listErr == nil || resumed[i] {
			continue
		}

		member := l.ring.members[i]
		_, err := operation.ChangeHints.Ask(ctx, l.Source.Member(member.HostID), report.HintChange{Paused: new(false)})
		if err != nil {
			return false, fmt.Errorf("resume the delivery of hints on source node %s: %w", member.Address, err)
		}
		l.logf("Cannot list the hints of source node %s (%v). Resumed their delivery, in case it was paused.",
			member.Address, n.listErr)
		resumed[i] = true
		resumedAny = true
	}
	return resumedAny, nil
}

// refuseHints returns the error for hints that have stayed, unless the operator accepts their loss.
func (l *loader) refuseHints(pending []string) error {
	if l.LoseWrites {
		l.warnf("the target may miss the writes in hints: %s", strings.Join(pending, "; "))
		return nil
	}
	return cli.Errorf("the source still has hints after a minute, and the target would miss their writes:%s\nLet the "+
		"nodes deliver them (nodetool resumehandoff, if that is paused), and run the command again; or add "+
		"--lose-writes", bullets(pending))
}

// describeHints returns a line for each node that has hints, or has dispatched some since earlier, which may be nil.
func (l *loader) describeHints(nodes, earlier []nodeHints) (lines []string) {
	for i, n := range nodes {
		address := l.ring.members[i].Address
		hasDispatched := earlier != nil && n.dispatches != earlier[i].dispatches
		if len(n.targets) > 0 {
			lines = append(lines, fmt.Sprintf("%s has hints for %s", address, strings.Join(n.targets, ", ")))
		} else if hasDispatched || n.dispatching {
			lines = append(lines, address+" is delivering hints")
		}
	}
	return lines
}

func (l *loader) readHints(ctx context.Context) ([]nodeHints, error) {
	nodes := make([]nodeHints, len(l.ring.members))
	return nodes, l.eachSession(l.survey, func(i int, s *session) error {
		member := l.ring.members[i]
		list, err := operation.ListPendingHints.Ask(ctx, l.Source.Member(member.HostID), report.Empty{})
		if report.KindOf(err) == report.Unsupported {
			nodes[i], err = l.readCassandraHints(ctx, member, s)
		}
		for _, h := range list.Hints {
			if h.SizeBytes > 0 { // otherwise it only notes writes that have no hints
				nodes[i].targets = append(nodes[i].targets, cmp.Or(h.Address, h.HostID))
			}
		}
		return err
	})
}

// readCassandraHints reads the names of a node's hint files, which begin with the host ID of their target. Cassandra's
// own list, which it has from 4.1, lacks the file that is being written, and that file stays open while delivery is
// paused.
func (l *loader) readCassandraHints(ctx context.Context, member report.Member, s *session) (nodeHints, error) {
	out := nodeHints{isCassandra: true}
	stats, err := operation.TPStats.Ask(ctx, l.Source.Member(member.HostID), report.Empty{})
	if err != nil {
		return out, err
	}
	for _, p := range stats.Pools {
		if p.Name == hintsPool {
			out.dispatches, out.dispatching = p.Completed, orZero(p.Active)+orZero(p.Pending) > 0
		}
	}

	dir, err := l.hintsDirectory(ctx, s)
	if err != nil {
		return out, err
	}
	if dir == "" {
		dir = path.Join(cmp.Or(l.directories(member, l.tables[0])...), "../../../hints") // the default
		out.listErr = errors.New("it does not report its hints_directory")
	}

	files, err := l.Files.List(ctx, member.Address, dir)
	out.listErr = cmp.Or(out.listErr, err)
	names := slices.Collect(maps.Keys(files))
	for _, target := range l.ring.members { // hints for a node that has left are never delivered
		isForTarget := func(name string) bool {
			return strings.HasPrefix(name, target.HostID) && strings.HasSuffix(name, ".hints")
		}
		if slices.ContainsFunc(names, isForTarget) {
			out.targets = append(out.targets, target.Address)
		}
	}
	return out, nil
}

// hintsDirectory returns a Cassandra node's hints_directory, or "" if it is unknown. Cassandra 3 does not report it.
func (l *loader) hintsDirectory(ctx context.Context, s *session) (string, error) {
	if l.from.release < 4 {
		return "", nil
	}
	rows, err := s.rows(ctx, helenus.One, "SELECT value FROM system_views.settings WHERE name = 'hints_directory'")
	if err != nil || len(rows) == 0 || !path.IsAbs(rows[0].Text("value")) {
		return "", err
	}
	return rows[0].Text("value"), nil
}

func orZero(n *int64) int64 { return *cmp.Or(n, new(int64)) }
