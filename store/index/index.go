package index

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"io"
	"regexp"

	"helenus/internal/cql/fold"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
	"helenus/store/row"
)

// Partitioner orders terms.
type Partitioner = token.ByteOrderedPartitioner

// termMax is the length in bytes at which terms are truncated.
const termMax = 1 << 10

// formatVersion is part of the hash in Index.Name, so that entries in another format are removed and rebuilt.
const formatVersion = 3

// Index is a secondary index of one column.
type Index struct {
	// Name is the name of the directory that holds the index's entries. It includes a hash of the column and the
	// options, so an index that is recreated with the same name but another definition does not reuse the old entries.
	Name string
	// Declared is the index as it was declared.
	Declared schema.Index
	// Table is the definition of the hidden table of entries.
	Table *schema.Table
	// Vectors is set for a vector index, whose entries are the blocks of segments and have no terms.
	Vectors *Vectors
	column  schema.ColumnID
	kind    schema.ColumnKind
	at      int // the column's position in the partition key or clustering, if it is a key column
	part    string
	types   []*types.Type // types of the values that make up a term
	frozen  *types.Type   // for a frozen collection whose elements are indexed, its type; otherwise nil
	folds   fold.Rules    // normalization of text, such as case folding
	likes   *likes        // nil: the index does not serve LIKE
}

// Vectors describes a vector index.
type Vectors struct {
	Column     schema.ColumnID
	Dimension  int
	Similarity string // "" means the default
}

// New returns the Index for a declaration. It returns nil if the column needs no entries: a counter, or the only column
// of the partition key.
func New(t *schema.Table, x *schema.Index) *Index {
	col := t.Column(x.Column)
	if col == nil || col.Type.Kind == types.Counter {
		return nil
	}
	if isWholeKey := col.Kind == schema.PartitionKey && len(t.PartitionKey) == 1; isWholeKey {
		return nil
	}

	i := &Index{Declared: *x, column: col.ID, kind: col.Kind, at: col.Position, part: x.Part, folds: x.Folds()}
	elems := col.Type.Elems
	switch x.Part {
	case "", "full":
		i.types = []*types.Type{col.Type}
	case "keys":
		i.types = elems[:1]
	case "values":
		i.types = elems[len(elems)-1:]
	case "entries":
		i.types = elems
	}
	if x.Part != "" && x.Part != "full" && !col.IsComplex() {
		i.frozen = col.Type
	}

	// The hash is part of the index's name, so entries that were built with a different format or definition are not
	// reused.
	h := fnv.New64a()
	fmt.Fprintf(h, "%d %x %d %s %s", formatVersion, t.ID, col.ID, col.Type, x.Part)
	if i.folds != 0 {
		fmt.Fprintf(h, " folded by %b", i.folds)
		hashUnicode(h, fold.Analysis{Rules: i.folds})
	}
	if x.IsAttached() && col.Type.Kind == types.Vector {
		i.Vectors = &Vectors{Column: col.ID, Dimension: col.Type.Dimension, Similarity: x.Similarity()}
		fmt.Fprintf(h, " segments by %s", i.Vectors.Similarity)
	}
	if x.IsSASI() {
		i.likes = &likes{SASI: x.SASI(col.Type)}
		i.likes.indexSuffixes = i.likes.Mode == "CONTAINS"
		fmt.Fprintf(h, " like %s %+v", i.likes.Mode, i.likes.Analysis)
		hashUnicode(h, i.likes.Analysis)
	}

	i.Name = fmt.Sprintf("%s-%016x", safeName(x.Name), h.Sum64())
	i.Table = table(t, i.Name, h.Sum64())
	if i.Vectors != nil {
		// A search reads single vectors, so a chunk is the size of one disk page. A search also requests only blocks
		// that exist, so there is no Bloom filter.
		i.Table.Options.Compression["chunk_length_in_kb"], i.Table.Options.BloomFilterFPChance = "4", 1
	}
	return i
}

// hashUnicode writes the versions of the Unicode tables that an analysis uses. Other tables give other terms for some
// characters, so a query would miss rows in entries that were written with them.
func hashUnicode(h io.Writer, a fold.Analysis) {
	version := map[bool]string{true: fold.UnicodeVersion}
	fmt.Fprintf(h, " with Unicode %s,%s,%s", version[a.Rules&fold.Case != 0], version[a.Rules&fold.Form != 0],
		version[a.Split == fold.Words])
}

var safeNames = regexp.MustCompile(`^\w{1,238}$`)

// safeName returns an index's name if that can be part of a file name, and otherwise a hash of it. A forged backup
// may have any name.
func safeName(name string) string {
	if safeNames.MatchString(name) {
		return name
	}
	return fmt.Sprintf("index-%x", sha256.Sum256([]byte(name)))
}

// table returns the definition of the hidden table that holds the entries of one index. Its partition key is the term.
// Its clustering columns are the token, the partition key and the clustering of the indexed row, so the entries of one
// term are in token order. Only buckets and vector indexes use the column "block".
func table(of *schema.Table, name string, id uint64) *schema.Table {
	t := &schema.Table{ID: of.ID, Keyspace: of.Keyspace, Name: name, Options: schema.DefaultOptions(), NextColumnID: 5}
	binary.BigEndian.PutUint64(t.ID[8:], id)
	blob := types.Native(types.Blob)
	t.PartitionKey = []*schema.Column{{Name: "term", Kind: schema.PartitionKey, Type: blob}}
	for i, name := range []string{"token", "key", "row"} {
		t.Clustering = append(t.Clustering,
			&schema.Column{ID: schema.ColumnID(i + 1), Name: name, Kind: schema.Clustering, Type: blob})
	}
	t.Regulars = []*schema.Column{{ID: 4, Name: "block", Kind: schema.Regular, Type: blob}}
	return t.Finish()
}

// OfPartitions reports whether entries refer to whole partitions, as they do for static and partition key columns.
func (index *Index) OfPartitions() bool {
	return index.kind == schema.Static || index.kind == schema.PartitionKey
}

// OfKeys reports whether the column is part of the partition key.
func (index *Index) OfKeys() bool { return index.kind == schema.PartitionKey }

// OfClustering reports whether the column is a clustering column.
func (index *Index) OfClustering() bool { return index.kind == schema.Clustering }

// Serves reports whether the index can find the rows that may satisfy a predicate.
func (index *Index) Serves(p *row.Predicate) bool {
	if p.Column.ID != index.column || p.Op == row.NotEqual || p.Op.Excludes() || index.Vectors != nil {
		return false
	}
	// A predicate ignores the same differences in text whichever index is read. If a column has several indexes, one
	// that normalizes in another way would miss matching rows.
	foldsAlike := index.folds == p.Column.FoldsOf(index.part)
	switch {
	case index.hasTextTerms():
		return index.servesText(p)
	case p.Op == row.Like:
		return false
	case p.Op == row.Contains:
		return index.part == "values" && foldsAlike
	case p.Op == row.ContainsKey:
		return index.part == "keys" && foldsAlike
	case p.Element != nil:
		return index.part == "entries" && p.Op == row.Equal
	case p.Op == row.Equal && !foldsAlike:
		return false
	case index.folds != 0 && p.Op != row.Equal:
		return false // folded terms do not sort like the original texts
	}
	return index.part == "" || index.part == "full"
}

// servesRanges reports whether Spans may return a range of terms.
func (index *Index) servesRanges() bool {
	return index.Vectors == nil &&
		(index.hasTextTerms() || (index.folds == 0 && (index.part == "" || index.part == "full")))
}

// term appends to dst the term for an indexed value, normalized and truncated to termMax. values has one element, or a
// key and a value for an index on map entries.
func (index *Index) term(dst []byte, values ...[]byte) []byte {
	from := len(dst)
	if index.folds != 0 {
		// There is only one value here, because indexes on map entries do not normalize text.
		values = [][]byte{index.folds.Fold(values[0])}
	}
	dst = index.fullTerm(dst, values...)
	return dst[:min(len(dst), from+termMax)]
}

// fullTerm appends the untruncated term of some values.
func (index *Index) fullTerm(dst []byte, values ...[]byte) []byte {
	return types.AppendClustering(dst, index.types, nil, values)
}

// eachOf calls the callback for each term of one column value. It builds the terms in scratch, and returns scratch for
// reuse.
func (index *Index) eachOf(v, scratch []byte, found func(term []byte) error) ([]byte, error) {
	if index.hasTextTerms() {
		return index.eachOfText(v, scratch, found)
	}
	if index.frozen != nil {
		return index.eachOfFrozen(v, scratch, found)
	}
	scratch = index.term(scratch[:0], v)
	return scratch, found(scratch)
}

// eachOfFrozen calls found for the term of each element of a frozen collection.
func (index *Index) eachOfFrozen(collection, scratch []byte, found func(term []byte) error) ([]byte, error) {
	for it := index.frozen.Elements(collection); ; {
		key, ok := it.Next()
		if !ok {
			return scratch, nil
		}
		value := key
		if index.frozen.Kind == types.Map {
			value, _ = it.Next()
		}
		switch index.part {
		case "entries":
			scratch = index.term(scratch[:0], orEmpty(key), orEmpty(value))
		case "keys":
			scratch = index.term(scratch[:0], orEmpty(key))
		default:
			scratch = index.term(scratch[:0], orEmpty(value))
		}
		if err := found(scratch); err != nil {
			return scratch, err
		}
	}
}

// Span is an inclusive range of terms. A nil end is unbounded.
type Span struct{ From, To []byte }

// Spans returns the ranges of terms whose entries include all rows that may satisfy the i-th predicate, which the index
// must serve. If that is a bound of a range, the span also has the other bound, if there is one among the predicates.
func (index *Index) Spans(ps []row.Predicate, i int) (out []Span) {
	p := &ps[i]
	if index.hasTextTerms() {
		return index.likeSpans(p)
	}

	if p.Op == row.Equal || p.Op == row.Contains || p.Op == row.ContainsKey {
		for _, v := range p.Values {
			values := [][]byte{v}
			if p.Element != nil {
				values = [][]byte{p.Element, v}
			}
			t := index.term(nil, values...)
			out = append(out, Span{t, t})
		}
		return out
	}

	var common Span
	for _, bound := range ps {
		if !index.Serves(&bound) || len(bound.Values) != 1 {
			continue
		}
		switch bound.Op {
		case row.Greater, row.GreaterOrEqual:
			common.From = index.term(nil, bound.Values[0])
		case row.Less, row.LessOrEqual:
			common.To = index.term(nil, bound.Values[0])
		}
	}
	return []Span{common}
}

func (s Span) equal(o Span) bool { return bytes.Equal(s.From, o.From) && bytes.Equal(s.To, o.To) }

// Exact reports whether the span is one term.
func (s Span) Exact() bool { return s.From != nil && string(s.From) == string(s.To) }

// Contains reports whether a term lies in the span.
func (s Span) Contains(term []byte) bool {
	return (s.From == nil || string(term) >= string(s.From)) && (s.To == nil || string(term) <= string(s.To))
}

// Key is the partition key of a term.
func Key(term []byte) row.Key { return row.Key{Prefix: Partitioner{}.Prefix(term), Bytes: term} }

// Each calls the callback for every term of a row. t may be any version of the indexed table's definition. The term is
// valid only during the call. Each returns scratch for reuse.
func (index *Index) Each(t *schema.Table, r *row.Row, scratch []byte, found func(term []byte) error) ([]byte, error) {
	if r == nil || r.Static != (index.kind == schema.Static) || index.kind == schema.PartitionKey {
		return scratch, nil
	}

	if index.kind == schema.Clustering {
		vs := row.ReadValues(t.ClusteringTypes(), len(t.Clustering), r.Clustering.Values)
		for range index.at {
			vs.Next()
		}
		v, ok := vs.Next()
		if !ok {
			return scratch, vs.Err()
		}
		return index.eachOf(orEmpty(v), scratch, found)
	}

	col := t.ColumnByID(index.column)
	if col == nil {
		return scratch, nil
	}
	for i := range r.Cells {
		c := &r.Cells[i]
		if int(c.Column) != col.Position || c.Flags&row.Tombstone != 0 {
			continue
		}

		var err error
		v := orEmpty(c.Value)
		switch {
		case index.frozen != nil:
			scratch, err = index.eachOf(v, scratch, found)
		case index.part == "entries":
			scratch = index.term(scratch[:0], c.Path, v)
			err = found(scratch)
		case index.part == "keys", index.part == "values" && col.Type.Kind == types.Set:
			scratch, err = index.eachOf(c.Path, scratch, found)
		default:
			scratch, err = index.eachOf(v, scratch, found)
		}
		if err != nil {
			return scratch, err
		}
	}
	return scratch, nil
}

// EachOfKey is like Each, but for an index on a partition key column.
func (index *Index) EachOfKey(t *schema.Table, key, scratch []byte, found func(term []byte) error) ([]byte, error) {
	parts := types.SplitKey(nil, key, len(t.PartitionKey))
	if index.at >= len(parts) {
		return scratch, nil
	}
	return index.eachOf(parts[index.at], scratch, found)
}

func orEmpty(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}
