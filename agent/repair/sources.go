package repair

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"helenus/agent/movement/stream"
	"helenus/agent/network/wire"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
	"helenus/store/transfer"
)

// A node that needs a range from several sources streams it from only one of them, the primary source. Before that, it
// runs a session that compares the sources, and keeps for itself the rows that a repair would send to the primary one.
// See "Several sources" in docs/design/movement.md.
//
// The sources only read. So such a session needs no entry in the metadata, no majority of the voters and no free space
// on the sources, and can run beside any repair.

// sourcesID is the repair ID of every comparison of sources. No replica accepts a write with it.
var sourcesID = meta.RepairID{15: 2}

// SourceSizes returns about how many bytes of a table a node has in each range, before compression. No range may wrap
// around the ring.
func (r *Repairs) SourceSizes(
	ctx context.Context, from wire.Target, epoch meta.Epoch, table schema.TableID, ranges []token.Range,
) ([]int64, error) {
	x := r.sessionOfSources([]wire.Target{from}, epoch, table, ranges)
	sizes, _, err := x.sizes(ctx, table, ranges)
	var out []int64
	for _, s := range sizes {
		out = append(out, s.Bytes)
	}
	return out, err
}

// CompareSources calls keep with mutations that have all that sources[0] lacks of the other sources' data, in some
// normalized ranges of a table. That includes every write from before the given epoch. keep is called concurrently, and
// not after CompareSources has returned. With unmerged, it gets instead each other source's own version of whatever
// differs, even if sources[0] has a newer one. A mutation with a large cell can exceed this node's max_mutation_size.
//
// Whatever is left out because sources[0] has it is durable there, but may not be in its SSTables until it has flushed.
// If a source has lost data or reads a corrupt SSTable, the error satisfies stream.IsCorrupt.
func (r *Repairs) CompareSources(
	ctx context.Context, sources []wire.Target, epoch meta.Epoch, table schema.TableID, ranges []token.Range,
	unmerged bool, keep func(mutation []byte) error,
) error {
	x := r.sessionOfSources(sources, epoch, table, ranges)
	x.keep = keep
	x.unmerged = unmerged
	return x.tables(ctx)
}

func (r *Repairs) sessionOfSources(
	sources []wire.Target, epoch meta.Epoch, table schema.TableID, ranges []token.Range,
) *session {
	s := Session{Tables: []schema.TableID{table}, Ranges: ranges}
	for _, from := range sources {
		s.Replicas = append(s.Replicas, from.ID)
	}
	s.To = s.Replicas[:1]
	state := r.opts.Metadata.State()
	// After a recovery of the metadata, nodes reject the epochs from before it.
	epoch = max(epoch, state.Epoch.IncarnationStart())
	return &session{
		repairs: r,
		spec:    s,
		about:   about{Epoch: epoch, Now: r.opts.Now().Unix(), ID: sourcesID},
		to:      sources,
		waves:   waves(state, s.Replicas, AllAtOnce),
	}
}

// comparesSources reports whether a request belongs to a comparison of sources.
func (a *about) comparesSources() bool { return a.ID == sourcesID }

// ignoreEmptyLeaves gives the empty leaves of the other sources the hashes of the primary source, hashes[0]. Such a
// leaf adds nothing, and reading it would transfer the primary source's rows twice.
func ignoreEmptyLeaves(hashes [][]byte) {
	for i := 1; i < len(hashes); i++ {
		leaves := bytes.Clone(hashes[i]) // sources with equal sums share their leaves
		for at := 0; at < len(leaves); at += 8 {
			if binary.LittleEndian.Uint64(leaves[at:]) == 0 {
				copy(leaves[at:at+8], hashes[0][at:])
			}
		}
		hashes[i] = leaves
	}
}

// keepEachVersion passes on all rows of each source but the primary one, as what an empty replica lacks of that source.
func (se *session) keepEachVersion(ctx context.Context, t *schema.Table, sources []row.Partitions) error {
	for i := 1; i < len(sources); i++ {
		alone := slices.Repeat([]row.Partitions{row.NoPartitions()}, len(sources))
		alone[i] = sources[i]
		if err := se.sendDifferences(ctx, t, alone); err != nil {
			return err
		}
	}
	return nil
}

// serveAsSource serves a request of a comparison of sources. It gives the same guarantees as a stream does.
func (r *Repairs) serveAsSource(ctx context.Context, q *wire.Request, respond responder) (wire.Message, error) {
	m := q.Message.(anyRequest).of()
	// The writes that were planned before the epoch do not go to the receiver, so they must be in what it compares.
	if err := r.confirm(ctx, m.Epoch); err != nil {
		return nil, err
	}
	if err := r.checkNothingLost(q.Message); err != nil {
		return nil, stream.ForReceiver(err)
	}
	response, err := respond(ctx, q)
	if err != nil {
		return nil, stream.ForReceiver(r.withCorruptFile(m.Table, err))
	}
	return response, nil
}

// checkNothingLost returns a *store.LossError if a request reads a range in which this node has lost data. A repair may
// read a stale range, but the receiver of a copy would take it for all that this node has acknowledged.
func (r *Repairs) checkNothingLost(request wire.Message) error {
	switch m := request.(type) {
	case *hashRequest:
		s := segment{grids: m.Grids}
		return r.opts.Store.CheckRangesComplete(m.Table, s.appendRanges(nil))
	case *rowsRequest:
		if len(m.Key) > 0 {
			return r.opts.Store.CheckKeyComplete(m.Table, m.Key)
		}
		return r.opts.Store.CheckRangesComplete(m.Table, m.Ranges)
	}
	return nil
}

// withCorruptFile adds the name of a table's corrupt SSTable to the error that reading it has caused.
func (r *Repairs) withCorruptFile(table schema.TableID, err error) error {
	files := r.opts.Store.CorruptFiles()
	i := slices.IndexFunc(files, func(f store.CorruptFile) bool {
		return f.Table.ID == table && (transfer.IsCorrupt(err) || errors.Is(err, f.Err))
	})
	if i < 0 {
		return err
	}
	return &transfer.CorruptionError{File: files[i].Name, Err: err}
}

// sendRows returns the response to a rowsRequest, once it may be sent.
func (r *Repairs) sendRows(ctx context.Context, q *wire.Request, rows *rowsResponse) (wire.Message, error) {
	if !q.Message.(*rowsRequest).comparesSources() {
		return wire.BlockOf(rows), nil
	}
	// The receiver does not store the rows that its primary source has shown, and expects them in that source's stream.
	// They must therefore survive a power failure here.
	if err := r.opts.Store.SyncWrites(ctx); err != nil {
		return nil, err
	}
	// A repair is throttled where it sends its writes, but these rows end on the node that has asked for them.
	if r.opts.Throttle != nil {
		if err := r.opts.Throttle(ctx, q.From, int64(len(rows.Data))); err != nil {
			return nil, err
		}
	}
	return wire.BlockOf(rows), nil
}
