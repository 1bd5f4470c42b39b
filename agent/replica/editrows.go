package replica

import (
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/row"
)

// EditRows returns a copy of an update in which edit has changed each row. Rows that it leaves empty are removed.
func EditRows(update []byte, t *schema.Table, by token.Partitioner, edit func(*row.Row)) ([]byte, error) {
	var u row.Update
	if err := u.Reset(update, t, by); err != nil {
		return nil, err
	}
	p, err := row.Buffer(&u)
	if err != nil {
		return nil, err
	}
	if p.Static != nil {
		edit(p.Static)
		if isEmpty(p.Static) {
			p.Static = nil
		}
	}
	for _, item := range p.Rows {
		if item.Row != nil {
			edit(item.Row)
		}
	}
	p.Rows = slices.DeleteFunc(p.Rows, func(item row.Unfiltered) bool { return item.Row != nil && isEmpty(item.Row) })
	return row.AppendUpdate(nil, t, p.Partition(false))
}

func isEmpty(r *row.Row) bool {
	return r.Liveness.IsEmpty() && r.Deletion.IsLive() && len(r.Complex) == 0 && len(r.Cells) == 0
}
