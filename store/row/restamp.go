package row

import (
	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// Restamp returns a copy of a mutation with a new write timestamp: every occurrence of oldStamp is replaced with
// newStamp. A statement that overwrites a collection deletes the old elements at oldStamp-1, so that timestamp becomes
// newStamp-1. Any other timestamp was set explicitly by the client and is kept.
func Restamp(
	mutation []byte, oldStamp, newStamp int64, find func(schema.TableID) *schema.Table, by token.Partitioner,
) ([]byte, error) {
	var updates [][]byte
	m := ReadMutation(mutation)
	for b, ok := m.Next(); ok; b, ok = m.Next() {
		id, _, err := PeekUpdate(b)
		if err != nil {
			return nil, err
		}
		if t := find(id); t != nil { // nil if the table has been dropped
			if b, err = restamped(b, t, restamp{oldStamp, newStamp}, by); err != nil {
				return nil, err
			}
		}
		updates = append(updates, b)
	}
	if m.Err() != nil {
		return nil, m.Err()
	}
	return AppendMutation(nil, updates...), nil
}

func restamped(update []byte, t *schema.Table, r restamp, by token.Partitioner) ([]byte, error) {
	u := new(Update)
	if err := u.Reset(update, t, by); err != nil {
		return nil, err
	}
	k, err := Buffer(u)
	if err != nil {
		return nil, err
	}
	r.deletion(&k.Deleted)
	if k.Static != nil {
		r.row(k.Static)
	}
	for _, u := range k.Rows {
		if u.Row != nil {
			r.row(u.Row)
			continue
		}
		r.deletion(&u.Marker.Before)
		r.deletion(&u.Marker.After)
	}
	return AppendUpdate(nil, t, k.Partition(false))
}

type restamp struct{ from, to int64 }

func (r restamp) time(t *int64) {
	if *t == r.from || *t == r.from-1 {
		*t += r.to - r.from
	}
}

func (r restamp) deletion(d *Deletion) {
	if !d.IsLive() {
		r.time(&d.Timestamp)
	}
}

func (r restamp) row(row *Row) {
	if !row.Liveness.IsEmpty() {
		r.time(&row.Liveness.Timestamp)
	}
	r.deletion(&row.Deletion)
	for i := range row.Complex {
		r.deletion(&row.Complex[i].Deletion)
	}
	for i := range row.Cells {
		r.time(&row.Cells[i].Timestamp)
	}
}
