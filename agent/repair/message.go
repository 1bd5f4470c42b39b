package repair

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/repairhash"
	"helenus/store/row"
)

// about is the header of every repair request.
type about struct {
	Epoch meta.Epoch    // the receiver waits until it has applied this epoch
	Now   int64         // Unix time for TTLs and purging; the same for all replicas
	ID    meta.RepairID // zero for a preview or CopyBetween; see also meta.UnregisteredRepair and sourcesID
	Table schema.TableID
}

func (a *about) appendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(types.AppendUnsignedVInt(dst, uint64(a.Epoch)), uint64(a.Now))
	dst = append(dst, a.ID[:]...)
	return append(dst, a.Table[:]...)
}

func (a *about) read(r *field.Reader) {
	a.Epoch, a.Now = meta.Epoch(r.Uvint()), r.Uvint63()
	a.ID = r.ID()
	a.Table = r.ID()
}

// sizeRequest asks for size estimates of some ranges.
type sizeRequest struct {
	about
	Ranges []token.Range
}

// AppendTo implements wire.Message.
func (r *sizeRequest) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *sizeRequest) Decode(b []byte) error {
	if err := codec.Decode(b, r); err != nil {
		return err
	}
	if slices.ContainsFunc(r.Ranges, token.Range.TrulyWraps) {
		return errors.New("repair: size request has a range that wraps around the ring")
	}
	return nil
}

// size is the estimated amount of data that a replica has in a range.
type size struct{ Partitions, Bytes int64 }

// sizeResponse has one size per requested range.
type sizeResponse struct{ Sizes []size }

// AppendTo implements wire.Message.
func (r *sizeResponse) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *sizeResponse) Decode(b []byte) error {
	if err := codec.Decode(b, r); err != nil {
		return err
	}
	if slices.ContainsFunc(r.Sizes, func(s size) bool { return s.Partitions < 0 || s.Bytes < 0 }) {
		return errors.New("repair: size response has a negative size")
	}
	return nil
}

// hashRequest asks for the hashes of a segment. One without grids ends a session, and asks the replica to flush the
// tombstones that the repair releases. In a repair of views, all members get it, and first report their view updates.
type hashRequest struct {
	about
	Grids []repairhash.Grid
	Mode  hashMode
}

// hashMode selects what a hashResponse has besides the sum.
type hashMode uint8

const (
	sumOnly      hashMode = 0
	rereadLeaves hashMode = 1 // the hash of each leaf, computed from all rows instead of saved hashes
	withLeaves   hashMode = 2 // the hash of each leaf
	smallBlocks  hashMode = 3 // see blocksRequest
)

func (m hashMode) hasLeaves() bool { return m == rereadLeaves || m == withLeaves }

// AppendTo implements wire.Message.
func (h *hashRequest) AppendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(append(h.appendTo(dst), byte(h.Mode)), uint64(len(h.Grids)))
	for _, g := range h.Grids {
		dst = types.AppendUnsignedVInt(field.AppendRange(dst, g.Range), uint64(g.Leaves))
	}
	return dst
}

// Decode implements wire.Message.
func (h *hashRequest) Decode(b []byte) error {
	r := field.Read(b)
	h.read(&r)
	return r.Done("repair: hash request")
}

func (h *hashRequest) read(r *field.Reader) {
	*h = hashRequest{}
	h.about.read(r)
	if mode := r.Take(1); mode != nil {
		h.Mode = hashMode(mode[0])
		if h.Mode > smallBlocks {
			r.Fail(fmt.Errorf("unknown hash mode %d", h.Mode))
		}
	}
	leaves := uint64(0)
	for n := r.Count(19); n > 0; n-- {
		g := repairhash.Grid{Range: r.Range()}
		one := r.Uvint()
		leaves += one
		if one == 0 || one > leavesMax || leaves > leavesMax {
			r.Fail(fmt.Errorf("%d leaves requested; each range needs at least one, and the limit is %d", leaves,
				leavesMax))
			return
		}
		g.Leaves = int(one)
		h.Grids = append(h.Grids, g)
	}
}

// nameFrom identifies the segment of a node's request, ignoring its mode. The node is part of the name because all
// comparisons of sources have the same ID. Another receiver's hashes may lack a Paxos round that this one has fetched.
func (h *hashRequest) nameFrom(sender helenus.HostID) string {
	return string((&hashRequest{about: h.about, Grids: h.Grids}).AppendTo(sender[:]))
}

// hashResponse is the response to a hashRequest.
type hashResponse struct {
	Sum               uint64 // see repairhash.Hashes.Sum
	Partitions, Bytes int64
	List              []byte // eight bytes per leaf or token, if requested
}

// AppendTo implements wire.Message.
func (h *hashResponse) AppendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(binary.BigEndian.AppendUint64(dst, h.Sum), uint64(h.Partitions))
	return append(types.AppendUnsignedVInt(dst, uint64(h.Bytes)), h.List...)
}

// Decode implements wire.Message.
func (h *hashResponse) Decode(b []byte) error {
	r := field.Read(b)
	*h = hashResponse{}
	h.Sum = r.Uint64()
	h.Partitions, h.Bytes = r.Uvint63(), r.Uvint63()
	h.List = r.Rest()
	if len(h.List)%8 != 0 {
		return errors.New("repair: hash response ends with a partial hash")
	}
	return r.Done("repair: hashes")
}

// blocksRequest asks for the block hashes of large partitions. It follows a hashRequest for the same grids. In the
// mode smallBlocks it stands alone, and the replica hashes the grids so that partitions of medium size have blocks too.
type blocksRequest struct{ hashRequest }

// blocksResponse is empty if the replica no longer has the hashes cached.
type blocksResponse struct{ Large []repairhash.LargePartition }

// AppendTo implements wire.Message.
func (br *blocksResponse) AppendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(dst, uint64(len(br.Large)))
	for _, one := range br.Large {
		dst = one.AppendTo(dst)
	}
	return dst
}

// Decode implements wire.Message.
func (br *blocksResponse) Decode(b []byte) error {
	r := field.Read(b)
	*br = blocksResponse{}
	for n := r.Count(2); n > 0; n-- {
		br.Large = append(br.Large, repairhash.ReadLargePartition(&r))
	}
	return r.Done("repair: blocks")
}

// rowsRequest asks for the rows in some ranges, or for the rest of one partition.
type rowsRequest struct {
	about
	Ranges []token.Range
	// Behind is a partition key. If it is set, the first range starts after that partition, which is how a response
	// that was cut short is continued.
	Behind []byte
	// Skip lists the keys of partitions in Ranges that are left out, because they have been repaired by blocks.
	Skip [][]byte
	// Key is set instead of Ranges to read one partition. After and AfterValues are the clustering of the row after
	// which to start, as in row.Command.
	Key, After, AfterValues []byte
	// Until, if set, is the last row wanted from that partition.
	Until, UntilValues []byte
	// ResponseID, if set, asks for the piece at Offset of a response that the replica holds; see rowsResponse.
	ResponseID []byte
	Offset     uint64
	// AfterCell, if not nil, asks only for the next page of the row Until, or of the static row.
	AfterCell *cellPosition
	// DigestOnly asks for the pageDigest of the response, in place of its Data. The digest covers Done and all pieces
	// of the response that the request would otherwise get.
	DigestOnly bool
}

// The flags of a rowsRequest.
const (
	flagAfterCell  = 1
	flagDigestOnly = 2
	flagSkip       = 4
)

// AppendTo implements wire.Message.
func (rr *rowsRequest) AppendTo(dst []byte) []byte {
	dst = field.AppendRanges(rr.appendTo(dst), rr.Ranges)
	for _, b := range [...][]byte{rr.Behind, rr.Key, rr.After, rr.AfterValues, rr.Until, rr.UntilValues, rr.ResponseID} {
		dst = field.AppendBlock(dst, b)
	}
	dst = types.AppendUnsignedVInt(dst, rr.Offset)

	dst = append(dst, rr.flags())
	if rr.AfterCell != nil {
		dst = rr.AfterCell.appendTo(dst)
	}
	if len(rr.Skip) > 0 {
		dst = types.AppendUnsignedVInt(dst, uint64(len(rr.Skip)))
		for _, key := range rr.Skip {
			dst = field.AppendBlock(dst, key)
		}
	}
	return dst
}

func (rr *rowsRequest) flags() (flags byte) {
	if rr.AfterCell != nil {
		flags |= flagAfterCell
	}
	if rr.DigestOnly {
		flags |= flagDigestOnly
	}
	if len(rr.Skip) > 0 {
		flags |= flagSkip
	}
	return flags
}

// Decode implements wire.Message.
func (rr *rowsRequest) Decode(b []byte) error {
	r := field.Read(b)
	*rr = rowsRequest{}
	rr.read(&r)
	rr.Ranges = r.Ranges()
	for _, to := range [...]*[]byte{&rr.Behind, &rr.Key, &rr.After, &rr.AfterValues, &rr.Until, &rr.UntilValues,
		&rr.ResponseID} {
		*to = r.Block()
	}
	rr.Offset = r.Uvint()
	flags := r.Flags(flagAfterCell | flagDigestOnly | flagSkip)
	rr.DigestOnly = flags&flagDigestOnly != 0
	if flags&flagAfterCell != 0 {
		after := readCellPosition(&r)
		rr.AfterCell = &after
		if len(rr.Key) == 0 {
			r.Failf("a page of a row needs a key")
		}
	}
	if flags&flagSkip != 0 {
		for range r.Count(1) {
			rr.Skip = append(rr.Skip, r.Block())
		}
	}
	if r.OK() && (len(rr.Ranges) == 0) != (len(rr.Key) > 0) {
		return errors.New("repair: row request needs either ranges or a key")
	}
	return r.Done("repair: row request")
}

// rowsResponse has the rows of consecutive ranges, in the format of response.Response. They are followed by a list of
// partialRows. Of a response in several pieces, only the first counts ranges.
type rowsResponse struct {
	Done uint64 // number of complete ranges; Data may also hold the start of the next one
	// ResponseID is set if Data is only a piece of the rows and more follow. It names the response, which the replica
	// holds until its last piece was requested. This way a row can be larger than a message.
	ResponseID []byte
	Data       []byte
}

// AppendTo implements wire.Message.
func (rr *rowsResponse) AppendTo(dst []byte) []byte {
	return append(field.AppendBlock(types.AppendUnsignedVInt(dst, rr.Done), rr.ResponseID), rr.Data...)
}

// Decode implements wire.Message.
func (rr *rowsResponse) Decode(b []byte) error {
	r := field.Read(b)
	rr.Done = r.Uvint()
	rr.ResponseID = r.Block()
	rr.Data = r.Rest()
	return r.Done("repair: rows")
}

// writeRequest sends a replica data that it lacks.
type writeRequest struct {
	about
	Mutation []byte // a row.Mutation
}

// AppendTo implements wire.Message.
func (w *writeRequest) AppendTo(dst []byte) []byte { return append(w.appendTo(dst), w.Mutation...) }

// Decode implements wire.Message.
func (w *writeRequest) Decode(b []byte) error {
	r := field.Read(b)
	w.read(&r)
	w.Mutation = r.Rest()
	if err := r.Done("repair: rows to write"); err != nil {
		return err
	}
	return row.CheckMutation(w.Mutation)
}

// roundsRequest asks for the partitions with Paxos proposals, older than Before, that the replica has accepted but not
// committed.
type roundsRequest struct {
	about
	Before int64 // microseconds
	Tables []schema.TableID
	Ranges []token.Range
}

// AppendTo implements wire.Message.
func (r *roundsRequest) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *roundsRequest) Decode(b []byte) error {
	if err := codec.Decode(b, r); err != nil {
		return err
	}
	if slices.ContainsFunc(r.Ranges, token.Range.TrulyWraps) {
		return errors.New("repair: rounds request has a range that wraps around the ring")
	}
	return nil
}

// roundsResponse is a page with at most about roundsMax such partitions.
type roundsResponse struct {
	Keys []tableKey
	Rest []token.Range `cbor:",omitzero"` // the Ranges of the request for the next page; empty after the last one
}

// tableKey is a partition.
type tableKey struct {
	Table schema.TableID
	Key   string
}

// AppendTo implements wire.Message.
func (r *roundsResponse) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *roundsResponse) Decode(b []byte) error { return codec.Decode(b, r) }

var errOutdated = replica.Failed(replica.ReasonOutdated, "the replicas have changed since the repair started")
