package tableops

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"helenus/agent/movement"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store/row"
)

// verifyOwnership returns an error if this node stores partitions of a table outside the token ranges that it
// replicates. Such partitions are invisible to reads and to repair.
func (a *Admin) verifyOwnership(ctx context.Context, t *schema.Table) error {
	s := a.opts.Members.State()
	self := a.opts.Members.Self()
	p := s.Placement(t.Keyspace)
	if p == nil {
		return nil // dropped
	}
	foreign := token.Complement(movement.Owned(p, self))
	if _, local := p.Strategy.(ring.Local); local || len(foreign) == 0 {
		return nil
	}

	ps, err := a.opts.Store.ReadRanges(t, foreign, nil, a.opts.Now().Unix())
	if err != nil {
		return err
	}
	count, err := countPartitions(ctx, ps)
	if err = errors.Join(err, ps.Close()); err != nil || count == 0 {
		return err
	}

	remedy := "if the other nodes have them, remove them with ctl cleanup; " +
		"otherwise take a snapshot first and send it to their replicas with ctl load"
	switch {
	case a.opts.Members.State().WritersEpoch != s.WritersEpoch:
		remedy = "the ring changed during the check; run it again"
	case slices.ContainsFunc(s.Leftovers, func(l meta.Leftover) bool { return l.Host == self }):
		remedy = "the cleanup after the last topology change has not finished; run the check again when it has"
	}

	// Callers with only the view access level can read this error, so it omits tokens, which can reveal keys.
	return fmt.Errorf(
		"table %s has %d partitions outside this node's token ranges: %s",
		t.QualifiedName(),
		count,
		remedy,
	)
}

func countPartitions(ctx context.Context, ps row.Partitions) (n int, err error) {
	for ; ctx.Err() == nil; n++ {
		if p, err := ps.Next(); err != nil || p == nil {
			return n, err
		}
	}
	return n, ctx.Err()
}
