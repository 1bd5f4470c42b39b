package chain

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/internal/bucket"
	"helenus/internal/meta"
)

// This file finds the cluster metadata of a restore point: a chain's last metadata entry, and its repairs entries.

// repairs lists the repairs entries that follow the moment's metadata and precede its time, oldest first. A chain
// does not remember them, because a large cluster has thousands a day.
func (m moment) repairs(ctx context.Context, b bucket.Bucket, epochMax meta.Epoch) (out []entry, _ error) {
	last := m.state.number
	sealed := false
	err := m.list(ctx, b, m.state.number, math.MaxUint64, func(e entry) error {
		if e.truncated() {
			return nil
		}
		if e.number > last+1 {
			return errStopListing
		}
		last = e.number
		if e.kind == repairsEntry && e.end.Compare(m.state.end) > 0 && e.start < m.time && e.epoch <= epochMax {
			out = append(out, e)
		}
		// Notes are uploaded before their chunk, so no later entry is from before the time.
		if sealed = e.kind == chunkEntry && e.seal >= m.time; sealed {
			return errStopListing
		}
		return nil
	})

	// A node that restarts before it has uploaded a chunk uploads the chunk's notes again.
	slices.SortStableFunc(out, func(a, b entry) int { return a.end.Compare(b.end) })
	out = slices.CompactFunc(out, func(a, b entry) bool { return a.end == b.end })

	if err != nil {
		return out, err
	}
	if !sealed {
		return out, fmt.Errorf("object %s%s: %w", sequencePrefix(m.host), numberText(last+1), bucket.ErrNotFound)
	}
	return out, nil
}

// stateCopiesMax is how many copies of the metadata a Point names.
const stateCopiesMax = 3

// nameStates sets the Epoch and the States of a restore point, from the chains that have the newest metadata. It
// returns an error for each chain that has lost an object that the restore point needs.
func (c *Catalog) nameStates(ctx context.Context, p *Point) (lost map[helenus.HostID]error, _ error) {
	var moments []moment
	for _, one := range c.chains {
		if m, ok := one.at(p.Time, p.EpochMax); ok {
			moments = append(moments, m)
		}
	}

	repairs := make([][]entry, len(moments))
	errs := forChains(len(moments), func(i int) (err error) {
		repairs[i], err = moments[i].repairs(ctx, c.bucket, p.EpochMax)
		return err
	})

	lost = map[helenus.HostID]error{}
	for i, m := range moments {
		if IsLost(errs[i]) {
			lost[m.host] = errs[i]
			continue
		} else if errs[i] != nil {
			return nil, errs[i]
		}

		epoch := m.state.epoch
		if n := len(repairs[i]); n > 0 {
			epoch = repairs[i][n-1].epoch
		}
		if epoch > p.Epoch {
			p.Epoch = epoch
			p.States = nil
		}
		if epoch == p.Epoch && len(p.States) < stateCopiesMax { // pruning keeps these copies for this time
			p.States = append(p.States, sequencePrefix(m.host)+m.state.name())
		}
	}
	return lost, nil
}

// State returns the cluster metadata at a restore point, without the local keyspaces, the jobs and the cluster's keys.
func (c *Catalog) State(ctx context.Context, p Point, keys bucket.Keys) (s *meta.State, err error) {
	err = errors.New("the restore point names no metadata")
	for _, name := range p.States {
		if s, err = c.stateFrom(ctx, p, name, keys); !IsLost(err) {
			break
		}
	}
	return s, err
}

// repairsReaders is how many repairs entries are read at once.
const repairsReaders = 32

// stateFrom is State for one of Point.States.
func (c *Catalog) stateFrom(ctx context.Context, p Point, name string, keys bucket.Keys) (*meta.State, error) {
	hostText, entryName, _ := strings.Cut(strings.TrimPrefix(name, nodesPrefix), "/sequence/")
	host, err := uuid.Parse(hostText)
	state, ok := parseEntry(entryName)
	if err != nil || !ok {
		return nil, fmt.Errorf("the restore point has the invalid name %q", name)
	}

	m := moment{chain: newChain(helenus.HostID(host)), time: p.Time, state: state}
	encoded, err := m.readSecret(ctx, c.bucket, state, keys)
	if err != nil {
		return nil, err
	}
	s, err := meta.DecodeState(encoded, nil)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}

	repairs, err := m.repairs(ctx, c.bucket, p.EpochMax)
	if err != nil {
		return nil, err
	}

	deltas := make([][]byte, len(repairs))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(repairsReaders)
	for i, e := range repairs {
		g.Go(func() (err error) {
			deltas[i], err = m.readSecret(ctx, c.bucket, e, keys)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	return s.WithRepairDeltas(deltas)
}

// readSecret returns the encrypted block of a metadata or repairs entry.
func (c *chain) readSecret(ctx context.Context, b bucket.Bucket, e entry, keys bucket.Keys) (block []byte, err error) {
	bytesMax := int64(summaryBytesMax)
	err = read(ctx, b, sequencePrefix(c.host)+e.name(), func(r io.Reader) error {
		var u unpacker
		if e.kind == stateEntry {
			bytesMax = blockBytesMax
			if _, err := u.next(r, summaryBytesMax); err != nil { // the layout
				return err
			}
		}

		plain, err := keys.Decrypt(r)
		if err != nil {
			return err
		}
		block, err = u.next(plain, bytesMax)
		return err
	})
	return block, err
}
