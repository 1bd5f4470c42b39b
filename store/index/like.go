package index

import (
	"bytes"
	"unicode/utf8"

	"helenus/internal/cql/fold"
	"helenus/internal/cql/schema"
	"helenus/store/row"
)

const (
	// suffixBytesMax is the length in bytes at which terms are truncated in an index that includes suffixes. A text has
	// as many suffixes as characters, so they must be short.
	suffixBytesMax = 24
	// suffixedTextBytesMax is the length of the longest text whose suffixes are indexed.
	suffixedTextBytesMax = 1 << 10
)

// longTerm is a reserved term whose entries list the rows with a text longer than suffixedTextBytesMax. Every substring
// search reads all of these rows.
var longTerm = []byte{2}

// likes configures an index that serves LIKE (a SASI index in Cassandra). Its terms are the output of the index's text
// analyzer. If indexSuffixes is set, as it is in mode CONTAINS, every suffix of a term is indexed too. A search for a
// substring then becomes a search for the suffixes that begin with it.
type likes struct {
	schema.SASI
	indexSuffixes bool
}

// hasTextTerms reports whether the index has analyzed text terms, as LIKE needs.
func (index *Index) hasTextTerms() bool { return index.likes != nil && index.likes.Texts }

// servesText does the work of Serves for an index with analyzed text terms.
func (index *Index) servesText(p *row.Predicate) bool {
	if len(p.Values) != 1 || p.Element != nil {
		return false
	}
	if p.Op == row.Like {
		pattern := fold.ParsePattern(p.Values[0])
		return *p.Column.Analysis() == index.likes.Analysis && (index.likes.indexSuffixes || !pattern.Leading)
	}
	return p.Op == row.Equal && index.likes.Split == fold.Whole && index.likes.Rules == p.Column.FoldsOf("")
}

// likeTerm appends the term of a text that has been analysed.
func (index *Index) likeTerm(dst, text []byte) []byte {
	longest := termMax
	if index.likes.indexSuffixes {
		longest = suffixBytesMax
	}
	from := len(dst)
	dst = index.fullTerm(dst, text)
	return dst[:min(len(dst), from+longest)]
}

// eachOfText calls found for the terms of a text.
func (index *Index) eachOfText(text, scratch []byte, found func(term []byte) error) ([]byte, error) {
	var err error
	one := func(text []byte) bool {
		scratch = index.likeTerm(scratch[:0], text)
		err = found(scratch)
		return err == nil
	}
	if index.likes.indexSuffixes && len(text) > suffixedTextBytesMax {
		return scratch, found(longTerm)
	}
	index.likes.Terms(text, func(term []byte) bool {
		if !one(term) || !index.likes.indexSuffixes {
			return err == nil
		}
		for len(term) > 0 {
			_, size := utf8.DecodeRune(term)
			if term = term[size:]; len(term) > 0 && !one(term) {
				return false
			}
		}
		return true
	})
	return scratch, err
}

// likeSpans returns the terms of the texts that may match a predicate.
func (index *Index) likeSpans(p *row.Predicate) (out []Span) {
	pattern := fold.Pattern{Text: p.Values[0]}
	if p.Op == row.Like {
		pattern = fold.ParsePattern(p.Values[0])
	}
	// A matching row has every term of the pattern, so it is enough to search for the longest one.
	var longest []byte
	some := false
	index.likes.Terms(pattern.Text, func(text []byte) bool {
		if !some || len(text) > len(longest) {
			longest = bytes.Clone(text)
			some = true
		}
		return true
	})
	switch {
	case !some:
		return []Span{{longTerm, longTerm}} // nothing can match
	case pattern.Trailing, pattern.Leading && len(longest) == 0: // an empty suffix matches every text
		out = append(out, index.beginningWith(longest))
	default:
		t := index.likeTerm(nil, longest)
		out = append(out, Span{t, t})
	}
	if index.likes.indexSuffixes {
		out = append(out, Span{longTerm, longTerm})
	}
	return out
}

// beginningWith returns the span of all terms with a given prefix. The prefix is cut at its first zero byte, whose
// encoding depends on what follows it.
func (index *Index) beginningWith(text []byte) Span {
	text, _, _ = bytes.Cut(text, []byte{0})
	from := index.likeTerm(nil, text)
	from = from[:min(len(from), 1+len(text))] // keep the leading byte and the text; drop the terminator
	return Span{from, append(bytes.Clone(from), 0xff)}
}
