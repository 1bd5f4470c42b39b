package replica

import (
	"encoding/binary"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/meta"
	"helenus/store/row"
)

// BatchVersion is the value of the version column in system.batches. In this version, each element of the mutations
// column is a row.Mutation with a single update, followed by the batch's meta.WriteStart.Epoch unless that is 0.
const BatchVersion = 1

// BatchStart returns the start of the batch with an ID, if it is coordinated with s.
func BatchStart(s *meta.State, id [16]byte) meta.WriteStart {
	return s.WriteStartAt(types.TimeUUIDMicros(id) / 1000)
}

// SplitBatchElement returns the parts of an element of the mutations column. It returns a malformed one as the mutation.
func SplitBatchElement(element []byte) (mutation []byte, began meta.Epoch) {
	r := field.Read(element)
	r.Uvint() // the number of updates
	r.Block()
	end := len(element) - r.Len()
	began = meta.Epoch(r.Uvint())
	if !r.OK() || r.Len() > 0 {
		return element, 0
	}
	return element[:end], began
}

// AppendBatch appends a mutation that adds a batch to table t, which is system.batches. began is its
// meta.WriteStart.Epoch.
func AppendBatch(dst []byte, t *schema.Table, id [16]byte, began meta.Epoch, mutation []byte) []byte {
	return appendBatchRow(dst, t, id, began, mutation, true)
}

// appendBatchRow is like AppendBatch, but writes the version column only if version is set. With a nil mutation it
// writes only the version.
func appendBatchRow(dst []byte, t *schema.Table, id [16]byte, began meta.Epoch, mutation []byte, version bool) []byte {
	micros := types.TimeUUIDMicros(id)
	var b row.Builder
	b.Reset()
	b.Begin(t, id[:])
	b.BeginRow()
	cell := func(name string, path, value []byte) {
		b.Cell(t.Column(name), row.Cell{Timestamp: micros, LocalTime: row.NoDeletionTime, Path: path, Value: value})
	}
	if version {
		cell("version", nil, types.AppendInt(nil, BatchVersion))
	}
	m := row.ReadMutation(mutation)
	for i := uint32(0); ; i++ {
		update, ok := m.Next()
		if !ok {
			break
		}
		path := append([]byte(nil), id[:]...)
		binary.BigEndian.PutUint32(path[12:], i)
		element := row.AppendMutation(nil, update)
		if began != 0 {
			element = types.AppendUnsignedVInt(element, uint64(began))
		}
		cell("mutations", path, element)
	}
	b.EndRow()
	return b.Finish(dst)
}
