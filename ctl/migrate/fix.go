package migrate

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/internal/cql/types"
)

// This file makes the secondary cluster's version of a row equal to the primary's.
//
// It writes a cell with the timestamp that the cell has on the primary, and deletes a cell with the timestamp that it
// has on the secondary. Neither can hide a newer write, so this is safe while clients write. Some differences need a
// new timestamp, because the secondary has a newer cell or tombstone, or because CQL does not show the old one. Those
// are fixed only with VerifyOptions.Overwrite.

// fix fixes a confirmed difference as far as it can, and sets s.difference to what remains.
func (v *verifier) fix(ctx context.Context, s *suspect) error {
	if s.key.missingComponents() > 0 {
		s.difference += " (only Thrift can write a row with a shorter composite name)"
		return nil
	}
	if v.TargetIsPrimary && v.onSide[0].bySuperColumn {
		s.difference += " (write it to the source with Thrift, because the family has declared subcolumns)"
		return nil
	}
	// An acknowledged write may be on a single replica of the primary, and must not be taken for a surplus one.
	p, err := v.read(ctx, s.key, helenus.All)
	if err != nil {
		return err
	}
	secondary := 1
	if v.TargetIsPrimary {
		secondary = 0
	}
	for _, overwrite := range []bool{false, true} {
		if s.difference = v.difference(p); s.difference == "" || (overwrite && !v.Overwrite) {
			break
		}
		if !overwrite && v.digest(p) != s.digest {
			s.difference += " (the row changed before it could be fixed)"
			return nil
		}
		if overwrite && v.TargetIsPrimary && len(v.valuesOnly) > 0 { // otherwise those values would never expire
			if p[1], err = v.onTarget.lookup(ctx, v.sides[1], s.key, helenus.All); err != nil {
				return err
			}
		}
		f := &fixer{projection: v.projection, key: s.key, overwrite: overwrite, now: time.Now().UnixMicro()}
		f.fixRow(p, secondary, v.IgnoreWriteTime)
		for _, q := range f.out {
			q.level = v.Consistency
			if err == nil {
				err = v.sides[secondary].exec(ctx, q)
			}
		}
		if err != nil {
			return err
		}
		if p, err = v.read(ctx, s.key, helenus.All); err != nil {
			return err
		}
	}
	if s.difference = v.difference(p); s.difference != "" && !v.Overwrite {
		s.difference += " (fixing it needs --overwrite)"
	}
	return nil
}

// fixer builds the statements that fix one row.
type fixer struct {
	*projection
	key       *record
	overwrite bool
	now       int64 // the timestamp for overwriting
	out       []query
}

func (f *fixer) fixRow(p pair, secondary int, ignoreWriteTime bool) {
	want, have := p[1-secondary], p[secondary]
	cellOf := func(r *record, i int) cell {
		if r == nil {
			return cell{}
		}
		return r.cells[i]
	}
	var newest []int64
	for i := range f.cells {
		newest = append(newest, cellOf(have, i).writeTimes...)
		f.now = slices.Max(slices.Concat([]int64{f.now - 1}, cellOf(have, i).writeTimes, cellOf(want, i).writeTimes)) +
			1
	}
	hasCounters := slices.ContainsFunc(f.cells, func(c column) bool { return c.typ == "counter" })
	// Deleting a row of a sparse table would also delete its undeclared Thrift columns.
	deletesRow := want == nil && !f.static && !f.table.isSparse()
	switch {
	case hasCounters && !f.overwrite:
		return
	case deletesRow && hasCounters:
		f.add("DELETE FROM " + f.table.quoted())
		return
	case deletesRow && f.overwrite:
		f.add(fmt.Sprintf("DELETE FROM %s USING TIMESTAMP %d", f.table.quoted(), f.now))
		return
	case deletesRow && len(newest) > 0:
		f.add(fmt.Sprintf("DELETE FROM %s USING TIMESTAMP %d", f.table.quoted(), slices.Max(newest)))
		return
	}
	for i, c := range f.cells {
		if want == nil || have == nil || p.difference(i, ignoreWriteTime) != "" {
			f.fixCell(c, cellOf(want, i), cellOf(have, i))
		}
	}
	if f.overwrite && !f.static && want != nil &&
		!slices.ContainsFunc(want.cells, func(c cell) bool { return c.value != nil }) {
		f.out = append(f.out, query{values: f.key.values, text: fmt.Sprintf(
			"INSERT INTO %s (%s) VALUES (?%s) USING TIMESTAMP %d", f.table.quoted(), quotedNames(f.projection.key),
			strings.Repeat(", ?", len(f.key.values)-1), f.now)})
	}
}

// add adds a statement on the row, given the part before its WHERE clause.
func (f *fixer) add(text string, values ...[]byte) {
	f.out = append(f.out,
		query{text: text + " WHERE " + equalities(f.projection.key), values: append(values, f.key.values...)})
}

func (f *fixer) update(assignment string, value []byte, timestamp, ttl int64) {
	f.add(fmt.Sprintf("UPDATE %s USING TIMESTAMP %d AND TTL %d SET %s", f.table.quoted(), timestamp, ttl, assignment),
		value)
}

func (f *fixer) fixCell(c column, want, have cell) {
	if want.value == nil && have.value == nil {
		return
	}
	column, t := types.QuoteName(c.name), cmp.Or(want.typ, have.typ)
	// The types in a result do not say whether they are frozen.
	multiCell := (t.IsCollection() || t.Kind == types.UDT) && !strings.HasPrefix(c.typ, "frozen<")
	switch {
	case t.Kind == types.Counter && want.value == nil:
		f.add("DELETE " + column + " FROM " + f.table.quoted())
	case t.Kind == types.Counter:
		a, _ := types.ReadBigInt(want.value)
		b, _ := types.ReadBigInt(have.value)
		f.add("UPDATE "+f.table.quoted()+" SET "+column+" = "+column+" + ?", types.AppendBigInt(nil, a-b))
	case f.overwrite:
		f.overwriteCell(column, t, multiCell, want)
	case len(want.writeTimes)+len(have.writeTimes) == 0:
	case !multiCell && want.value == nil:
		f.update(column+" = ?", nil, have.writeTimes[0], 0)
	case !multiCell:
		f.update(column+" = ?", want.value, want.writeTimes[0], want.ttls[0])
	case t.Kind == types.Set || t.Kind == types.Map:
		wanted := splitElements(t, want)
		for _, e := range splitElements(t, have) {
			if !slices.ContainsFunc(wanted, func(w element) bool { return bytes.Equal(w.key, e.key) }) {
				f.update(column+" = "+column+" - ?", types.AppendElement(types.AppendCount(nil, 1), e.key), e.writeTime,
					0)
			}
		}
		for _, e := range wanted {
			f.update(column+" = "+column+" + ?", e.collection, e.writeTime, e.ttl)
		}
	}
}

// overwriteCell replaces a column's value with a new timestamp, and keeps the TTLs of its elements or fields.
func (f *fixer) overwriteCell(column string, t *types.Type, multiCell bool, want cell) {
	ttl := slices.Max(append([]int64{0}, want.ttls...))
	if !multiCell || !slices.ContainsFunc(want.ttls, func(n int64) bool { return n != ttl }) {
		f.update(column+" = ?", want.value, f.now, ttl)
		return
	}
	f.update(column+" = ?", nil, f.now, 0)
	if t.Kind == types.UDT {
		for i, field := range elementsOf(t, want.value) {
			if field != nil && i < min(len(t.FieldNames), len(want.ttls)) {
				f.update(column+"."+types.QuoteName(t.FieldNames[i])+" = ?", field, f.now+1, want.ttls[i])
			}
		}
		return
	}
	for _, e := range splitElements(t, want) {
		f.update(column+" = "+column+" + ?", e.collection, f.now+1, e.ttl)
	}
}

// element is one element of a collection that is not frozen.
type element struct {
	key            []byte
	collection     []byte // a collection that contains only this element
	writeTime, ttl int64
}

func splitElements(t *types.Type, c cell) (out []element) {
	width := 1
	if t.Kind == types.Map {
		width = 2
	}
	for parts := range slices.Chunk(elementsOf(t, c.value), width) {
		if i := len(out); i < min(len(c.writeTimes), len(c.ttls)) {
			out = append(out, element{parts[0], types.EncodeCollection(t, parts), c.writeTimes[i], c.ttls[i]})
		}
	}
	return out
}
