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

func (m *about) appendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(types.AppendUnsignedVInt(dst, uint64(m.Epoch)), uint64(m.Now))
	return append(append(dst, m.ID[:]...), m.Table[:]...)
}

func (m *about) read(r *field.Reader) {
	m.Epoch, m.Now = meta.Epoch(r.Uvint()), r.Uvint63()
	m.ID = r.ID()
	m.Table = r.ID()
}

// sizeRequest asks for size estimates of some ranges.
type sizeRequest struct {
	about
	Ranges []token.Range
}

// AppendTo implements wire.Message.
func (m *sizeRequest) AppendTo(dst []byte) []byte { return codec.Append(dst, m) }

// Decode implements wire.Message.
func (m *sizeRequest) Decode(b []byte) error {
	if err := codec.Decode(b, m); err != nil {
		return err
	}
	if slices.ContainsFunc(m.Ranges, token.Range.TrulyWraps) {
		return errors.New("repair: size request has a range that wraps around the ring")
	}
	return nil
}

// size is the estimated amount of data that a replica has in a range.
type size struct{ Partitions, Bytes int64 }

// sizeResponse has one size per requested range.
type sizeResponse struct{ Sizes []size }

// AppendTo implements wire.Message.
func (m *sizeResponse) AppendTo(dst []byte) []byte { return codec.Append(dst, m) }

// Decode implements wire.Message.
func (m *sizeResponse) Decode(b []byte) error {
	if err := codec.Decode(b, m); err != nil {
		return err
	}
	if slices.ContainsFunc(m.Sizes, func(s size) bool { return s.Partitions < 0 || s.Bytes < 0 }) {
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
func (m *hashRequest) AppendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(append(m.appendTo(dst), byte(m.Mode)), uint64(len(m.Grids)))
	for _, g := range m.Grids {
		dst = types.AppendUnsignedVInt(field.AppendRange(dst, g.Range), uint64(g.Leaves))
	}
	return dst
}

// Decode implements wire.Message.
func (m *hashRequest) Decode(b []byte) error {
	r := field.Read(b)
	m.read(&r)
	return r.Done("repair: hash request")
}

func (m *hashRequest) read(r *field.Reader) {
	*m = hashRequest{}
	m.about.read(r)
	if mode := r.Take(1); mode != nil {
		if m.Mode = hashMode(mode[0]); m.Mode > smallBlocks {
			r.Fail(fmt.Errorf("unknown hash mode %d", m.Mode))
		}
	}
	leaves := uint64(0)
	for n := r.Count(19); n > 0; n-- {
		g := repairhash.Grid{Range: r.Range()}
		one := r.Uvint()
		if leaves += one; one == 0 || one > leavesMax || leaves > leavesMax {
			r.Fail(fmt.Errorf("%d leaves requested; each range needs at least one, and the limit is %d", leaves,
				leavesMax))
			return
		}
		g.Leaves = int(one)
		m.Grids = append(m.Grids, g)
	}
}

// nameFrom identifies the segment of a node's request, ignoring its mode. The node is part of the name because all
// comparisons of sources have the same ID. Another receiver's hashes may lack a Paxos round that this one has fetched.
func (m *hashRequest) nameFrom(sender helenus.HostID) string {
	return string((&hashRequest{about: m.about, Grids: m.Grids}).AppendTo(sender[:]))
}

// hashResponse is the response to a hashRequest.
type hashResponse struct {
	Sum               uint64 // see repairhash.Hashes.Sum
	Partitions, Bytes int64
	List              []byte // eight bytes per leaf or token, if requested
}

// AppendTo implements wire.Message.
func (m *hashResponse) AppendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(binary.BigEndian.AppendUint64(dst, m.Sum), uint64(m.Partitions))
	return append(types.AppendUnsignedVInt(dst, uint64(m.Bytes)), m.List...)
}

// Decode implements wire.Message.
func (m *hashResponse) Decode(b []byte) error {
	r := field.Read(b)
	*m = hashResponse{}
	m.Sum = r.Uint64()
	m.Partitions, m.Bytes = r.Uvint63(), r.Uvint63()
	m.List = r.Rest()
	if len(m.List)%8 != 0 {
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
func (m *blocksResponse) AppendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(dst, uint64(len(m.Large)))
	for _, one := range m.Large {
		dst = one.AppendTo(dst)
	}
	return dst
}

// Decode implements wire.Message.
func (m *blocksResponse) Decode(b []byte) error {
	r := field.Read(b)
	*m = blocksResponse{}
	for n := r.Count(2); n > 0; n-- {
		m.Large = append(m.Large, repairhash.ReadLargePartition(&r))
	}
	return r.Done("repair: blocks")
}

// rowsRequest asks for rows: those of ranges, or the rest of one partition.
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
	// DigestOnly asks for the pageDigest of the response, in place of its Data.
	DigestOnly bool
}

// The flags of a rowsRequest.
const (
	flagAfterCell  = 1
	flagDigestOnly = 2
	flagSkip       = 4
)

// AppendTo implements wire.Message.
func (m *rowsRequest) AppendTo(dst []byte) []byte {
	dst = field.AppendRanges(m.appendTo(dst), m.Ranges)
	for _, b := range [...][]byte{m.Behind, m.Key, m.After, m.AfterValues, m.Until, m.UntilValues, m.ResponseID} {
		dst = field.AppendBlock(dst, b)
	}
	dst = types.AppendUnsignedVInt(dst, m.Offset)

	dst = append(dst, m.flags())
	if m.AfterCell != nil {
		dst = m.AfterCell.appendTo(dst)
	}
	if len(m.Skip) > 0 {
		dst = types.AppendUnsignedVInt(dst, uint64(len(m.Skip)))
		for _, key := range m.Skip {
			dst = field.AppendBlock(dst, key)
		}
	}
	return dst
}

func (m *rowsRequest) flags() (flags byte) {
	if m.AfterCell != nil {
		flags |= flagAfterCell
	}
	if m.DigestOnly {
		flags |= flagDigestOnly
	}
	if len(m.Skip) > 0 {
		flags |= flagSkip
	}
	return flags
}

// Decode implements wire.Message.
func (m *rowsRequest) Decode(b []byte) error {
	r := field.Read(b)
	*m = rowsRequest{}
	m.read(&r)
	m.Ranges = r.Ranges()
	for _, to := range [...]*[]byte{&m.Behind, &m.Key, &m.After, &m.AfterValues, &m.Until, &m.UntilValues,
		&m.ResponseID} {
		*to = r.Block()
	}
	m.Offset = r.Uvint()
	flags := r.Flags(flagAfterCell | flagDigestOnly | flagSkip)
	m.DigestOnly = flags&flagDigestOnly != 0
	if flags&flagAfterCell != 0 {
		after := readCellPosition(&r)
		m.AfterCell = &after
		if len(m.Key) == 0 {
			r.Failf("a page of a row needs a key")
		}
	}
	if flags&flagSkip != 0 {
		for range r.Count(1) {
			m.Skip = append(m.Skip, r.Block())
		}
	}
	if r.OK() && (len(m.Ranges) == 0) != (len(m.Key) > 0) {
		return errors.New("repair: row request needs either ranges or a key")
	}
	return r.Done("repair: row request")
}

// rowsResponse has the rows of consecutive ranges, in the format of row.Response.
type rowsResponse struct {
	Done uint64 // number of complete ranges; Data may also hold the start of the next one
	// ResponseID is set if Data is only a piece of the rows and more follow. It names the response, which the replica
	// holds until its last piece was requested. This way a row can be larger than a message.
	ResponseID []byte
	Data       []byte
}

// AppendTo implements wire.Message.
func (m *rowsResponse) AppendTo(dst []byte) []byte {
	return append(field.AppendBlock(types.AppendUnsignedVInt(dst, m.Done), m.ResponseID), m.Data...)
}

// Decode implements wire.Message.
func (m *rowsResponse) Decode(b []byte) error {
	r := field.Read(b)
	m.Done = r.Uvint()
	m.ResponseID = r.Block()
	m.Data = r.Rest()
	return r.Done("repair: rows")
}

// writeRequest sends a replica data that it lacks.
type writeRequest struct {
	about
	Mutation []byte // a row.Mutation
}

// AppendTo implements wire.Message.
func (m *writeRequest) AppendTo(dst []byte) []byte { return append(m.appendTo(dst), m.Mutation...) }

// Decode implements wire.Message.
func (m *writeRequest) Decode(b []byte) error {
	r := field.Read(b)
	m.read(&r)
	m.Mutation = r.Rest()
	if err := r.Done("repair: rows to write"); err != nil {
		return err
	}
	return row.CheckMutation(m.Mutation)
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
func (m *roundsRequest) AppendTo(dst []byte) []byte { return codec.Append(dst, m) }

// Decode implements wire.Message.
func (m *roundsRequest) Decode(b []byte) error {
	if err := codec.Decode(b, m); err != nil {
		return err
	}
	if slices.ContainsFunc(m.Ranges, token.Range.TrulyWraps) {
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
func (m *roundsResponse) AppendTo(dst []byte) []byte { return codec.Append(dst, m) }

// Decode implements wire.Message.
func (m *roundsResponse) Decode(b []byte) error { return codec.Decode(b, m) }

var errStale = replica.Failed(replica.ReasonStale, "the replicas have changed since the repair started")
