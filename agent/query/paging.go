package query

import (
	"encoding/binary"
	"math"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// pagingState records where a page ended, so that any node can continue from there. It is encoded as a version byte,
// flags, the partition key, the clustering order, the rows that remain of LIMIT, and the rows returned from the
// partition. It is opaque to clients.
type pagingState struct {
	key           []byte
	after         []byte // clustering order of the last row; empty if partitionDone is set
	remaining     int    // rows left under LIMIT; MaxInt32 if there is no LIMIT
	inPartition   int
	partitionDone bool
}

// The first byte of a paging state.
const (
	pagingVersion = 1
	pagingSealed  = 2 // followed by a paging state that auth.Guard has encrypted
)

func errPagingState() error {
	return helenus.Errorf(helenus.CodeProtocol, "Invalid value for the paging state")
}

// hidesKeys reports whether the primary key of a table has a column that the session's role may only see masked.
func (ex *execution) hidesKeys(t *schema.Table) bool {
	masked := func(col *schema.Column) bool { return col.Mask != nil }
	return ex.Masked && (slices.ContainsFunc(t.PartitionKey, masked) || slices.ContainsFunc(t.Clustering, masked))
}

// encodePagingState returns the paging state for the client.
func (ex *execution) encodePagingState(s *pagingState, t *schema.Table) ([]byte, error) {
	if !ex.hidesKeys(t) {
		return s.encode(), nil
	}
	return ex.engine.opts.Auth.SealPagingState([]byte{pagingSealed}, s.encode(), t.FirstID())
}

// decodePagingState decodes the request's paging state, which must not be empty.
func (ex *execution) decodePagingState(s *pagingState, t *schema.Table) (err error) {
	b := ex.req.Params.PagingState
	switch g := ex.engine.opts.Auth; {
	case b[0] == pagingSealed && g != nil:
		if b, err = g.OpenPagingState(b[1:], t.FirstID()); err != nil {
			return err
		}
	case ex.hidesKeys(t): // a position that the client chose would let it search for a masked value
		return errPagingState()
	}
	return s.decode(b)
}

func (s *pagingState) encode() []byte {
	out := []byte{pagingVersion, 0}
	if s.partitionDone {
		out[1] = 1
	}
	for _, b := range [][]byte{s.key, s.after} {
		out = types.AppendUnsignedVInt(out, uint64(len(b)))
		out = append(out, b...)
	}
	out = binary.BigEndian.AppendUint32(out, uint32(min(s.remaining, math.MaxInt32)))
	return binary.BigEndian.AppendUint32(out, uint32(min(s.inPartition, math.MaxInt32)))
}

func (s *pagingState) decode(b []byte) error {
	bad := errPagingState()
	if len(b) < 2 || b[0] != pagingVersion || b[1] > 1 {
		return bad
	}
	s.partitionDone = b[1] == 1
	b = b[2:]
	for _, to := range []*[]byte{&s.key, &s.after} {
		n, size := types.UnsignedVInt(b)
		if size == 0 || n > uint64(len(b)-size) {
			return bad
		}
		*to, b = b[size:size+int(n)], b[size+int(n):]
	}
	if len(b) != 8 || len(s.key) == 0 {
		return bad
	}
	s.remaining = int(int32(binary.BigEndian.Uint32(b)))
	s.inPartition = int(int32(binary.BigEndian.Uint32(b[4:])))
	if s.remaining <= 0 || s.inPartition < 0 {
		return bad
	}
	if s.remaining == math.MaxInt32 {
		s.remaining = math.MaxInt
	}
	return nil
}
