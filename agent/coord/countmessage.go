package coord

import (
	"encoding/binary"
	"net/netip"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/meta"
	"helenus/store/row"
)

// VerbCount asks a replica to lead a counter update. The leader adds the delta to its own shard, and sends that
// shard to the other replicas as an ordinary mutation.
const VerbCount wire.VerbID = 100

// CountRequest is a counter update for one partition.
type CountRequest struct {
	Epoch    meta.Epoch
	Level    helenus.Consistency // the level that the leader must reach before it responds
	Mutation []byte              // the deltas; see row.AppendCounterDelta
}

// AppendTo implements wire.Message.
func (c *CountRequest) AppendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(dst, uint64(c.Epoch))
	dst = binary.BigEndian.AppendUint16(dst, uint16(c.Level))
	return append(dst, c.Mutation...)
}

// Decode implements wire.Message.
func (c *CountRequest) Decode(b []byte) error {
	r := field.Read(b)
	*c = CountRequest{Epoch: meta.Epoch(r.Uvint()), Level: helenus.Consistency(r.Uint16()), Mutation: r.Rest()}
	if err := r.Done("coord: decode counter update"); err != nil {
		return err
	}
	return row.CheckMutation(c.Mutation)
}

// CountResponse reports that the leader has applied the delta. Err is the client's error if replication did not reach
// the consistency level, or has replica.ReasonOutdated if the table was retired meanwhile. If the leader has not
// applied the delta, the request fails instead. A delta that was applied must not be sent again, except to the next
// generation of a retired table.
type CountResponse struct{ Err *helenus.Error }

// AppendTo implements wire.Message.
func (c *CountResponse) AppendTo(dst []byte) []byte {
	if c.Err == nil {
		return dst
	}
	e := c.Err
	dst = binary.BigEndian.AppendUint32(dst, uint32(e.Code))
	dst = binary.BigEndian.AppendUint16(dst, uint16(e.Consistency))
	dst = types.AppendUnsignedVInt(dst, uint64(e.Required))
	dst = types.AppendUnsignedVInt(dst, uint64(e.Alive))
	dst = types.AppendUnsignedVInt(dst, uint64(len(e.Failures)))
	for _, f := range e.Failures {
		a := f.From.Addr().As16()
		dst = binary.BigEndian.AppendUint16(append(dst, a[:]...), f.From.Port())
		dst = binary.BigEndian.AppendUint16(dst, f.Reason)
	}
	return append(dst, e.Message...)
}

const failureBytes = 16 + 2 + 2

// Decode implements wire.Message.
func (c *CountResponse) Decode(b []byte) error {
	*c = CountResponse{}
	if len(b) == 0 {
		return nil
	}
	r := field.Read(b)
	e := &helenus.Error{Code: helenus.ErrorCode(r.Uint32()), Consistency: helenus.Consistency(r.Uint16()),
		WriteType: helenus.WriteCounter, Required: int(r.UvintUpTo(1 << 16)), Alive: int(r.UvintUpTo(1 << 16))}
	for range r.Count(failureBytes) {
		from := netip.AddrPortFrom(netip.AddrFrom16(r.ID()).Unmap(), r.Uint16())
		e.Failures = append(e.Failures, helenus.Failure{From: from, Reason: r.Uint16()})
	}
	e.Message, c.Err = string(r.Rest()), e
	return r.Done("coord: decode counter response")
}

func newCountRequest() wire.Message  { return new(CountRequest) }
func newCountResponse() wire.Message { return new(CountResponse) }
