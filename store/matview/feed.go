package matview

import (
	"bytes"
	"math"
	"slices"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
	"helenus/store/row"
)

// Feed derives view updates from one base partition update. Call Reset, run the read that Command returns, and pass its
// result to Append or Pieces. A Feed may be reused.
type Feed struct {
	// LeftOut reports whether, since Reset, a view did not get a live row because its key is too long or not canonical.
	LeftOut bool

	base  *schema.Table
	views []*schema.Table
	now   int64

	update        row.Update
	joined        []*row.Update // see Join
	deletesRanges bool          // update deletes the partition or a range of rows
	command       row.Command
	keys          [1]row.Key

	arena   row.Arena
	needed  row.Row    // see neededCells
	written version    // the update and the joined ones
	winners []row.Cell // see updateSameKey
	merger  row.RowMerger
	writes  row.RowMerger // merges the writes to one row
	builder row.Builder
	parts   [][]byte // components of the partition key
	values  [][]byte // components of the clustering
	key     [][]byte // key components of the view row

	partitionKey []byte   // of the view's row
	pieces       [][]byte // finished mutations
	copies       []*Copy
	builtBytes   int // estimated size of the data in builder
	derivedBytes int // the size of the stored rows and the pieces since Reset
	limits       Limits
}

// Limits are the sizes of the mutations that update views.
type Limits struct {
	// PieceBytes is the approximate size of a mutation with several rows.
	PieceBytes int
	// WholeRowBytes is the size up to which a row stays in one mutation, because a read between two of its mutations
	// would see a part of it. At least eight times PieceBytes is used.
	WholeRowBytes int
}

func (l Limits) rowBytesMax() int { return max(l.WholeRowBytes, rowSplitFactor*l.PieceBytes) }

// Reset prepares the Feed for the encoded update b of the table base, whose materialized views are views. now is in
// Unix seconds.
func (f *Feed) Reset(b []byte, base *schema.Table, views []*schema.Table, p token.Partitioner, now int64) error {
	f.LeftOut = false
	f.base = base
	f.views = views
	f.now = now
	f.joined = nil
	f.copies = nil
	f.derivedBytes = 0
	f.arena.Reset()
	if err := f.update.Reset(b, base, p); err != nil {
		return err
	}
	f.keys[0] = f.update.Key()
	// All timestamps matter, because an old deletion may cover a part of the update.
	f.command = row.Command{Table: base, Now: now, Keys: f.keys[:], AllTimestamps: true}
	filter := &f.command.Filter
	filter.PieceBytes = row.PieceBytes
	filter.Statics, filter.Regulars = row.NoColumns(base)
	for _, v := range views {
		if v.View.Added != "" { // for the other views, see selectWritten
			SelectColumns(filter, base, v)
		}
	}
	return f.setAffectedSlices()
}

// IsSmall reports whether the Feed has handled little data since Reset. Otherwise it should not be kept for reuse,
// because it holds on to its buffers, its update and its results.
func (f *Feed) IsSmall() bool {
	const bytesMax = 16 << 10
	size := f.update.Size() + f.derivedBytes
	if static := f.update.StaticRow(); static != nil {
		size += static.Size()
	}
	return size <= bytesMax && len(f.joined) == 0 && len(f.copies) == 0
}

// SelectColumns adds the columns of base that its view v has to a selection that began with row.NoColumns.
func SelectColumns(f *row.Filter, base, v *schema.Table) {
	for _, col := range base.Regulars {
		if col.Name == v.View.Added || v.ColumnByID(col.ID) != nil {
			f.Select(col)
		}
	}
}

// setAffectedSlices sets the command's slices to the rows that the update affects.
func (f *Feed) setAffectedSlices() error {
	var affected []row.Slice
	inRange := false // the last slice is a range deletion that has not ended yet
	f.deletesRanges = !f.update.Deletion().IsLive()
	for {
		u, err := f.update.Next()
		if err != nil {
			return err
		}
		if u == nil {
			break
		}

		if u.Row != nil {
			// A row within the range needs no slice. It would get the range's end, and leave the range without one.
			if !inRange {
				affected = append(affected, row.RowSlice(f.base, u.Row.Clustering))
			}
			f.selectWritten(u.Row)
			continue
		}

		f.deletesRanges = true
		inRange = !u.Marker.After.IsLive()
		at := row.Clustering{Order: f.arena.Bytes(u.Marker.Bound.Order), Values: f.arena.Bytes(u.Marker.Bound.Values)}
		if n := len(affected); n > 0 && !u.Marker.Before.IsLive() {
			s := &affected[n-1]
			s.End = at.Order
			s.EndValues = at.Values
			s.EndSize = u.Marker.Size
		}
		if inRange {
			affected = append(affected, row.Slice{Start: at.Order, StartValues: at.Values, StartSize: u.Marker.Size})
		}
	}

	if !f.update.Deletion().IsLive() || (len(f.base.Clustering) == 0 && len(affected) > 0) {
		affected = row.AllRows()
	}
	f.command.Filter.Slices = affected
	return nil
}

// selectWritten adds the columns of a written row to the command, if a view without an added key column needs to know
// whether they win over the stored cells.
func (f *Feed) selectWritten(r *row.Row) {
	if r.Static || !slices.ContainsFunc(f.views, func(v *schema.Table) bool { return v.View.Added == "" }) {
		return
	}
	for i := range r.Cells {
		f.command.Filter.Select(f.base.Regulars[r.Cells[i].Column])
	}
}

// CanJoin reports whether the update changes only rows that it names, and so can take part in a Join.
func (f *Feed) CanJoin() bool { return !f.deletesRanges }

// Join makes f derive the view updates of the others too, with one read. They leave the views as the updates would, one
// after the other. All Feeds must have been Reset for the same partition and views, and be able to join.
func (f *Feed) Join(others []*Feed) {
	filter := &f.command.Filter
	for _, o := range others {
		assert.That(f.CanJoin() && o.CanJoin() && o.base == f.base && bytes.Equal(o.keys[0].Bytes, f.keys[0].Bytes),
			"matview: Join of a range deletion or of another partition")
		f.joined = append(f.joined, &o.update)
		filter.Slices = append(filter.Slices, o.command.Filter.Slices...)
		for i, isSelected := range o.command.Filter.Regulars {
			filter.Regulars[i] = filter.Regulars[i] || isSelected
		}
	}

	// Each slice is one row, so two of them are either equal or disjoint.
	byStart := func(a, b row.Slice) int { return bytes.Compare(a.Start, b.Start) }
	slices.SortFunc(filter.Slices, byStart)
	filter.Slices = slices.CompactFunc(filter.Slices, func(a, b row.Slice) bool { return byStart(a, b) == 0 })
}

// Command returns the read that fetches the existing base rows that the update affects, or nil if it affects none. The
// read is needed even for a view that has the same primary key columns as the base table. A written row may already be
// shadowed by an earlier range deletion, which the view does not know about if the row did not exist at that time.
func (f *Feed) Command() *row.Command {
	if len(f.command.Filter.Slices) == 0 {
		return nil
	}
	return &f.command
}

// version is an update that has been copied into memory. build walks it beside the existing rows, in clustering order.
type version struct {
	deletion row.Deletion
	rows     []*row.Row // has a row once for each joined update that writes it
	markers  []row.Marker

	next, marker int
	open         row.Deletion
}

// read copies an update into v, and the rows of the updates that have joined it.
func (v *version) read(update *row.Update, joined []*row.Update, a *row.Arena) error {
	v.reset()
	v.deletion = update.Deletion()
	if err := v.add(update, a); err != nil || len(joined) == 0 {
		return err
	}
	for _, u := range joined {
		if err := v.add(u, a); err != nil {
			return err
		}
	}
	slices.SortFunc(v.rows, func(a, b *row.Row) int { return bytes.Compare(a.Clustering.Order, b.Clustering.Order) })
	return nil
}

// add appends copies of the rows and markers of an update.
func (v *version) add(update *row.Update, a *row.Arena) error {
	update.Rewind()
	for {
		u, err := update.Next()
		if err != nil || u == nil {
			return err
		}
		if u.Row != nil {
			r := new(row.Row)
			a.Row(r, u.Row)
			v.rows = append(v.rows, r)
			continue
		}
		v.markers = append(v.markers, row.Marker{})
		a.Marker(&v.markers[len(v.markers)-1], u.Marker)
	}
}

func (v *version) reset() {
	v.deletion = row.Live()
	v.rows = v.rows[:0]
	v.markers = v.markers[:0]
	v.next = 0
	v.marker = 0
	v.open = row.Live()
}

// order returns the Order of the next row, if there is one. It is empty in a table without clustering columns.
func (v *version) order() (order []byte, ok bool) {
	if v.next == len(v.rows) {
		return nil, false
	}
	return v.rows[v.next].Clustering.Order, true
}

// at advances to the given Clustering.Order, which must not decrease between calls. It returns the writes to the row
// with that order, and the newest partition or range deletion that covers the position.
func (v *version) at(order []byte) ([]*row.Row, row.Deletion) {
	for v.marker < len(v.markers) && bytes.Compare(v.markers[v.marker].Bound.Order, order) < 0 {
		v.open = v.markers[v.marker].After
		v.marker++
	}
	first := v.next
	for v.next < len(v.rows) && bytes.Equal(v.rows[v.next].Clustering.Order, order) {
		v.next++
	}
	return v.rows[first:v.next], newerDeletion(v.deletion, v.open)
}

func newerDeletion(a, b row.Deletion) row.Deletion {
	if b.Supersedes(a) {
		return b
	}
	return a
}

// Append appends the mutation that updates the views, or nothing if they do not change. ps is the result of Command, or
// nil if Command returned nil. Append may be called repeatedly.
func (f *Feed) Append(dst []byte, ps row.Partitions) ([]byte, error) {
	if err := f.build(ps, Limits{PieceBytes: math.MaxInt / rowSplitFactor}); err != nil || f.builder.Len() == 0 {
		return dst, err
	}
	return f.builder.Finish(dst), nil
}

// Pieces is like Append, but splits the view updates into several mutations, which may be applied in any order. A cell
// is never split. The caller must also run the Copies.
func (f *Feed) Pieces(ps row.Partitions, limits Limits) ([][]byte, error) {
	if err := f.build(ps, limits); err != nil {
		return nil, err
	}
	f.finishPiece()
	return f.pieces, nil
}

// Copies returns the rows that were too large for the last call of Pieces, and that a view needs in full. Their reads
// must precede the update, or at least any later one.
func (f *Feed) Copies() []*Copy { return f.copies }

const (
	rowSplitFactor = 8
	// rowOverheadBytes estimates how many bytes the encoding of a row takes in addition to its keys and cells.
	rowOverheadBytes = 64
)

// finishPiece moves the updates in the builder to f.pieces as one mutation, and starts the next mutation.
func (f *Feed) finishPiece() {
	if f.builder.Len() > 0 {
		piece := f.builder.Finish(nil)
		f.pieces = append(f.pieces, piece)
		f.derivedBytes += len(piece)
	}
	f.builder.Reset()
	f.builtBytes = 0
}

// build computes the view updates from the update and the existing rows in ps. It appends a mutation to f.pieces
// whenever a limit is reached, and leaves the remaining updates in f.builder.
func (f *Feed) build(ps row.Partitions, limits Limits) error {
	f.pieces = nil
	f.copies = nil
	f.builtBytes = 0
	f.limits = limits

	if err := f.written.read(&f.update, f.joined, &f.arena); err != nil {
		return err
	}
	f.builder.Reset()
	f.parts = types.SplitKey(f.parts[:0], f.update.Key().Bytes, len(f.base.PartitionKey))

	if ps == nil {
		return f.newRows(nil, row.Live())
	}
	p, err := ps.Next()
	if err != nil {
		return err
	} else if p == nil {
		return f.newRows(nil, row.Live())
	}

	for around := p.Deletion(); ; {
		u, err := p.Next()
		switch {
		case err != nil:
		case u == nil:
			return f.newRows(nil, around)
		case u.Row == nil:
			err = f.newRows(&u.Marker.Bound, around)
			around = newerDeletion(p.Deletion(), u.Marker.After)
		default:
			if err = f.newRows(&u.Row.Clustering, around); err == nil {
				err = f.row(u.Row.Clustering.Order, u.Row, around)
			}
		}
		if err != nil {
			return err
		}
	}
}

// newRows handles the written rows before end, or all remaining ones if end is nil. They did not exist, and the
// deletion around covers them.
func (f *Feed) newRows(end *row.Clustering, around row.Deletion) error {
	for {
		order, ok := f.written.order()
		if !ok || (end != nil && bytes.Compare(order, end.Order) >= 0) {
			return nil
		}
		if err := f.row(order, nil, around); err != nil {
			return err
		}
	}
}

// change is the change to one row.
type change struct {
	existing, written, now *row.Row     // the row before the update, in the update, and after it; nil if absent
	writes                 []*row.Row   // what written is merged from
	partial                bool         // existing and now lack some cells; see neededCells
	deletion               row.Deletion // the newest deletion that covers the row after the update
}

// row computes the changes to all views for one base row. stored is the row before the update, or nil, and around is
// the partition or range deletion that covered it then.
func (f *Feed) row(order []byte, stored *row.Row, around row.Deletion) error {
	var c change
	c.writes, c.deletion = f.written.at(order)
	c.deletion = newerDeletion(around, c.deletion)
	switch {
	case len(c.writes) == 1:
		c.written = c.writes[0]
	case len(c.writes) > 1:
		c.written = f.writes.Merge(c.writes, row.Live())
	}

	hasEarlierVersion := stored != nil || !around.IsLive() || len(c.writes) > 1 // which the view may have got
	if c.written != nil && hasEarlierVersion {
		f.dateExpired(c.written)
	}

	if stored != nil {
		needed, partial, err := f.neededCells(stored, c.written, min(f.limits.PieceBytes, row.PieceBytes))
		if err != nil {
			return err
		}
		c.existing, c.partial = needed, partial
		f.derivedBytes += needed.Size()
	}

	var both [2]*row.Row
	some := both[:0]
	for _, r := range []*row.Row{c.existing, c.written} {
		if r != nil {
			some = append(some, r)
			c.deletion = newerDeletion(c.deletion, r.Deletion)
		}
	}

	// The builder keeps pointers to the values after the next read, so they are copied. Cells that the update deletes
	// need no copy.
	c.now = f.merger.Merge(some, c.deletion)
	if c.now != nil && stored != nil {
		for i := range c.now.Cells {
			f.arena.Cell(&c.now.Cells[i])
		}
	}

	if err := f.setClustering(some[0].Clustering); err != nil {
		return err
	}

	var incomplete []*schema.Table
	for _, v := range f.views {
		switch {
		case !f.selects(v):
		case v.View.Added == "":
			f.updateSameKey(v, &c)
		case !f.updateAddedKey(v, &c):
			incomplete = append(incomplete, v)
		}
	}
	if incomplete != nil {
		f.copies = append(f.copies, f.newCopy(incomplete, c.now, c.deletion))
	}
	return nil
}

// setClustering sets the current base row.
func (f *Feed) setClustering(c row.Clustering) (err error) {
	f.values, err = row.ReadValues(f.base.ClusteringTypes(), len(f.base.Clustering), c.Values).All(f.values[:0])
	return err
}

// selects reports whether the current base row satisfies the WHERE clause of view v. Apart from IS NOT NULL, the clause
// restricts only columns of the base table's primary key.
func (f *Feed) selects(v *schema.Table) bool {
	for rest := v.View.Where; len(rest) > 0; {
		var relation []schema.Condition
		if relation, rest = schema.FirstRelation(rest); relation[0].Operator != schema.IsNotNull &&
			!f.satisfies(relation) {
			return false
		}
	}
	return true
}

var operators = map[string]row.Operator{
	"=":  row.Equal,
	"IN": row.Equal,
	"<":  row.Less,
	"<=": row.LessOrEqual,
	">":  row.Greater,
	">=": row.GreaterOrEqual,
}

// satisfies reports whether the current base row satisfies one relation of a view's WHERE clause. A relation on several
// columns, such as (a, b) > (1, 2), compares them lexicographically.
func (f *Feed) satisfies(relation []schema.Condition) bool {
	for i := range relation[0].Values {
		order := 0
		for at := 0; at < len(relation) && order == 0; at++ {
			col := f.base.Column(relation[at].Column)
			order = col.Type.Compare(f.component(col, nil), []byte(relation[at].Values[i]))
		}
		if operators[relation[0].Operator].Satisfies(order) {
			return true
		}
	}
	return false
}

// component returns the value of one column of a view's primary key for the current base row. col is the corresponding
// column of the base table. A view's key may include one regular column of the base table; the caller passes the value
// of that column as addedValue.
func (f *Feed) component(col *schema.Column, addedValue []byte) []byte {
	switch col.Kind {
	case schema.PartitionKey:
		return f.parts[col.Position]
	case schema.Clustering:
		return f.values[col.Position]
	}
	return addedValue
}

// partitionKeyIn returns the partition key of the current base row in view v.
func (f *Feed) partitionKeyIn(v *schema.Table, added []byte) []byte {
	f.key = f.key[:0]
	for _, col := range v.PartitionKey {
		from := f.base.Column(col.Name)
		f.key = append(f.key, v.View.PartitionValue(from, f.component(from, added)))
	}
	return types.AppendKey(nil, f.key)
}

// unusuallySpelled returns a column of the base table's partition key that is a clustering column of v, and whose value
// is not canonical, or nil. The partition would share its rows in v with another one, and so is left out.
func (f *Feed) unusuallySpelled(v *schema.Table) *schema.Column {
	for i, col := range f.base.PartitionKey {
		if v.NeedsCanonical(col) && !bytes.Equal(f.parts[i], col.Type.Canonical(f.parts[i])) {
			return col
		}
	}
	return nil
}

// CheckKeys returns an error if the update writes a row whose key in one of the views would be too long, or not
// canonical. It accepts deletions, so that a row that predates the view can still be removed.
func (f *Feed) CheckKeys() error {
	f.update.Rewind()
	f.parts = types.SplitKey(f.parts[:0], f.update.Key().Bytes, len(f.base.PartitionKey))

	for {
		u, err := f.update.Next()
		if u == nil || err != nil {
			return err
		}
		if u.Row == nil || !writesValues(u.Row) {
			continue
		}

		if err := f.setClustering(u.Row.Clustering); err != nil {
			return err
		}
		for _, v := range f.views {
			if size := f.longestKey(v, u.Row); size > row.KeySizeMax {
				return helenus.Invalid("Key length of %d is longer than maximum of %d in materialized view %s; "+
					"write a shorter value", size, row.KeySizeMax, v.QualifiedName())
			}
			if col := f.unusuallySpelled(v); col != nil && f.selects(v) {
				return helenus.Invalid(
					"The value of partition key column %s has several encodings, which materialized "+
						"view %s cannot tell apart; write it as %.200s, with all fields and in the standard encoding",
					col.Name,
					v.QualifiedName(),
					col.Type.FormatLiteral(col.Type.Canonical(f.parts[col.Position])),
				)
			}
		}
	}
}

func writesValues(r *row.Row) bool {
	isValue := func(c row.Cell) bool { return c.Flags&row.Tombstone == 0 }
	return !r.Liveness.IsEmpty() || slices.ContainsFunc(r.Cells, isValue)
}

// longestKey returns the size of the partition key or of the largest clustering value that the written row r has in
// view v. It returns 0 if r does not determine a row of v.
func (f *Feed) longestKey(v *schema.Table, r *row.Row) int {
	if !f.selects(v) {
		return 0
	}
	var added []byte
	if v.View.Added != "" {
		cell := f.keyCell(v, r)
		if cell == nil {
			return 0
		}
		added = cell.Value
	}
	size := len(f.partitionKeyIn(v, added))
	for _, col := range v.Clustering {
		size = max(size, len(f.component(f.base.Column(col.Name), added)))
	}
	return size
}

// separateLarge starts another mutation if r is large, so that it is not split because of earlier rows. r may be nil.
func (f *Feed) separateLarge(r *row.Row) {
	if r != nil && r.Size() > f.limits.PieceBytes {
		f.finishPiece()
	}
}

// begin starts a view row, which is live if queries would return it. It returns false if the view cannot have its key.
func (f *Feed) begin(v *schema.Table, added []byte, isLive bool) bool {
	key := f.arena.Bytes(f.partitionKeyIn(v, added))
	if len(key) == 0 {
		return false
	}
	if len(key) > row.KeySizeMax || f.unusuallySpelled(v) != nil {
		f.LeftOut = f.LeftOut || isLive
		return false
	}

	f.key = f.key[:0]
	for _, col := range v.Clustering {
		f.key = append(f.key, f.arena.Bytes(f.component(f.base.Column(col.Name), added)))
	}
	if f.builtBytes >= f.limits.PieceBytes {
		f.finishPiece()
	}
	f.partitionKey = key
	f.beginRow(v)
	return true
}

// beginRow adds the row that begin selected to the current piece.
func (f *Feed) beginRow(v *schema.Table) {
	f.builder.Begin(v, f.partitionKey)
	f.builder.BeginRow(f.key...)
	f.builtBytes += rowOverheadBytes + len(f.partitionKey)
	for _, component := range f.key {
		f.builtBytes += len(component)
	}
}

// updateSameKey updates a view whose primary key has the same columns as the base table's, so that rows correspond one
// to one.
//
// The view gets the winning version of each cell that the update writes. The written one may lose to a tombstone that
// the table still has, but that the view has purged.
func (f *Feed) updateSameKey(v *schema.Table, c *change) {
	if c.written == nil && c.deletion.IsLive() {
		return
	}
	f.separateLarge(c.now)
	if !f.begin(v, nil, f.isLive(c.now)) {
		return
	}

	if !c.deletion.IsLive() {
		f.builder.DeleteRow(f.dated(c.deletion))
	}
	if c.written != nil && c.now != nil {
		winners := row.Row{Complex: c.written.Complex, Cells: f.winners[:0]}
		for i := range c.now.Cells {
			if cell := &c.now.Cells[i]; c.written.HasCell(cell) {
				winners.Cells = append(winners.Cells, *cell)
			}
		}
		f.winners = winners.Cells
		marker := c.now.Liveness
		if c.written.Liveness.IsEmpty() {
			marker = row.NoLiveness()
		}
		f.cells(v, &winners, marker)
	}
	f.builder.EndRow()
}

// isLive reports whether a base row has a live marker or cell. r may be nil.
func (f *Feed) isLive(r *row.Row) bool {
	if r == nil {
		return false
	}
	return r.Liveness.IsLive(f.now) || slices.ContainsFunc(r.Cells, func(c row.Cell) bool { return c.IsLive(f.now) })
}

// updateAddedKey updates a view whose primary key includes a regular column of the base table, called the added column.
// The view row takes its liveness (its row marker) from the timestamp and TTL of that column's cell. If the column's
// value has changed, the view row for the old value is marked as dead.
//
// A new marker must come with all columns, because it replaces everything that was written with an older one (see
// row.Row.Whole). If the row is too large for that, the result is false, and the caller must make a Copy.
func (f *Feed) updateAddedKey(v *schema.Table, c *change) (complete bool) {
	var at []byte // the key value of the view row; nil if there is no such row
	was, now := f.keyCell(v, c.existing), f.keyCell(v, c.now)
	if now != nil {
		at = now.Value
	}
	complete = !c.partial || now == nil
	if !complete && was != nil {
		complete = was.Equal(now) // the key cell has not changed
	}
	if complete {
		f.writeUnderKey(v, now, c.now, c.deletion)
	}

	// A value that has lost to a joined update needs its dead marker too. Another replica may have only that value, and
	// have sent its row to the view.
	f.markIfStale(v, was, at)
	for _, r := range c.writes {
		f.markIfStale(v, f.keyCell(v, r), at)
	}
	return complete
}

// markIfStale writes a dead marker for old, which is a result of keyCell, unless its row in v is the one under the key
// value at.
func (f *Feed) markIfStale(v *schema.Table, old *row.Cell, at []byte) {
	if old != nil && !f.isSameViewRow(v, old, at) && f.begin(v, old.Value, false /* isLive */) {
		f.builder.Liveness(row.Liveness{Timestamp: old.Timestamp, TTL: row.DeadTTL, LocalTime: f.now})
		f.builder.EndRow()
	}
}

// keyCell returns the cell of r in the added column of v, or nil if it has no value. r may be nil.
func (f *Feed) keyCell(v *schema.Table, r *row.Row) *row.Cell {
	if c := r.SimpleCell(int32(f.base.Column(v.View.Added).Position)); c != nil && c.Flags&row.Tombstone == 0 {
		return c
	}
	return nil
}

// writeUnderKey writes the cells of r to the view row for key, which is a result of keyCell.
func (f *Feed) writeUnderKey(v *schema.Table, key *row.Cell, r *row.Row, deletion row.Deletion) {
	if key == nil {
		return
	}
	f.separateLarge(r)
	if !f.begin(v, key.Value, key.IsLive(f.now)) {
		return
	}
	if !deletion.IsLive() {
		f.builder.DeleteRow(f.dated(deletion))
	}
	f.cells(v, r, row.Liveness{Timestamp: key.Timestamp, TTL: key.WrittenTTL(), LocalTime: key.LocalTime})
	f.builder.EndRow()
}

// isSameViewRow reports whether two values of the view's added key column identify the same view row. One is the value
// of cell c, and the other is keyValue.
func (f *Feed) isSameViewRow(v *schema.Table, c *row.Cell, keyValue []byte) bool {
	if keyValue == nil {
		return false
	}
	col := v.Column(v.View.Added)
	if col.Kind == schema.Clustering {
		return bytes.Equal(c.Value, keyValue) || col.Type.Compare(c.Value, keyValue) == 0
	}
	return bytes.Equal(col.Type.WithAllFields(c.Value), col.Type.WithAllFields(keyValue))
}

// dated returns a deletion of the base table as the view stores it. Like a dead marker, it counts as written now. This
// replica may have learned of it late, and the view could otherwise purge it before the replica's earlier updates arrive.
func (f *Feed) dated(d row.Deletion) row.Deletion {
	if !d.IsLive() {
		d.LocalTime = max(d.LocalTime, f.now)
	}
	return d
}

// expiredForSeconds is how long ago dateExpired lets data expire. That keeps it dead for a reader whose clock is
// behind, and is well within the hour by which purged tombstones must precede a repair.
const expiredForSeconds = 600

// dateExpired is like dated for the parts of r that have long expired. It modifies r.
func (f *Feed) dateExpired(r *row.Row) {
	earliest := f.now - expiredForSeconds
	r.Liveness.LocalTime = max(r.Liveness.LocalTime, earliest)
	for i := range r.Cells {
		r.Cells[i].LocalTime = max(r.Cells[i].LocalTime, earliest)
	}
}

// cells adds the row marker and the columns of the base row r to the view row that is being built. If the row is too
// large for one mutation, every part of it gets the same marker, so that the view merges the parts instead of replacing
// one with another.
func (f *Feed) cells(v *schema.Table, r *row.Row, marker row.Liveness) {
	f.builder.Liveness(marker)
	for _, d := range r.Complex {
		if col := v.ColumnByID(f.base.Regulars[d.Column].ID); col != nil && col.Kind == schema.Regular {
			f.builder.DeleteComplex(col, f.dated(d.Deletion))
		}
	}
	for _, cell := range r.Cells {
		if col := v.ColumnByID(f.base.Regulars[cell.Column].ID); col != nil && col.Kind == schema.Regular {
			size := row.CellHeadBytesMax + len(cell.Path) + len(cell.Value)
			if f.builtBytes+size > f.limits.rowBytesMax() {
				f.builder.EndRow()
				f.finishPiece()
				f.beginRow(v)
				f.builder.Liveness(marker)
			}
			if cell.Flags&row.Tombstone != 0 {
				cell.LocalTime = max(cell.LocalTime, f.now) // see dated
			}
			f.builtBytes += size
			f.builder.Cell(col, cell)
		}
	}
}
