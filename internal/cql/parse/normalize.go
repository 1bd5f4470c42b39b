package parse

import "bytes"

// NormalizedBytesMax is about the length at which AppendNormalized cuts a statement off.
const NormalizedBytesMax = 8 << 10

// ellipsis stands for omitted text.
const ellipsis = "…"

// AppendNormalized appends the form of a valid statement that is the same for all its values, and reveals none of them:
//
//   - It is on one line, without comments and without a final semicolon.
//   - Literals, including null, become ?.
//   - A list of values after IN or in a collection becomes a single …, whatever its length.
//   - A batch has each of its different statements once.
//
// It must not be used for text that does not parse, in which any word may be a value whose quotes are missing.
func AppendNormalized(dst []byte, cql string) []byte {
	n := normalizer{out: dst, start: len(dst), item: -1}
	l := lexer{src: cql}
	for before := (token{}); ; {
		t := l.next()
		if t.kind == tokEOF || t.kind == tokStop {
			return n.out
		}
		if len(n.out)-n.start > NormalizedBytesMax {
			return append(n.out, ellipsis...)
		}
		n.add(t, before, cql[t.start:t.end])
		before = t
		if t.kind == kwIn || t.kind == tokLBracket || t.kind == tokLBrace {
			before = n.collapse(&l, t)
		}
	}
}

// normalizer builds the result of AppendNormalized.
type normalizer struct {
	out       []byte
	start     int  // of the result in out
	item      int  // where the current statement of a batch starts in out, or -1
	inBatch   bool // between BEGIN and APPLY
	needSpace bool
	// searched is where the last list that could not be collapsed had something other than a value. Nested lists before
	// it are not searched again, which would take quadratic time.
	searched int32
}

func (n *normalizer) add(t, before token, text string) {
	switch t.kind {
	case tokSemicolon:
		return
	case kwBegin:
		n.inBatch = true
	case kwInsert, kwUpdate, kwDelete, kwApply:
		if n.inBatch {
			n.endItem()
			n.item = len(n.out)
			n.needSpace = true
		}
	}
	hasGap := t.start > before.end && len(n.out) > n.start
	if hasGap || n.needSpace {
		n.out = append(n.out, ' ')
	}
	n.needSpace = false
	if isLiteral(t.kind) || (t.kind == kwNull && before.kind != kwNot) {
		text = "?"
	}
	n.out = append(n.out, text[:min(len(text), NormalizedBytesMax)]...)
}

// endItem ends a statement of a batch, and drops it if the batch already has the same one.
func (n *normalizer) endItem() {
	if n.item < 0 {
		return
	}
	n.out = append(n.out, ';')
	if bytes.Contains(n.out[n.start:n.item], n.out[n.item:]) {
		n.out = n.out[:n.item]
	}
}

// collapse replaces a list that contains only values with an ellipsis. The list starts at or after the token opening.
// collapse returns the last token that it consumed.
func (n *normalizer) collapse(l *lexer, opening token) token {
	ahead := *l
	if opening.start < n.searched || (opening.kind == kwIn && ahead.next().kind != tokLParen) {
		return opening
	}

	for depth := 1; ; {
		t := ahead.next()
		switch t.kind {
		case tokLParen, tokLBracket, tokLBrace:
			depth++
		case tokRParen, tokRBracket, tokRBrace:
			depth--
		case tokComma, tokColon, tokMarker, tokMinus, kwNull:
		default:
			if !isLiteral(t.kind) {
				n.searched = t.start
				return opening
			}
		}
		if depth > 0 {
			continue
		}

		if opening.kind == kwIn {
			n.out = append(n.out, " ("...)
		}
		n.out = append(n.out, ellipsis...)
		n.out = append(n.out, l.src[t.start:t.end]...)
		*l = ahead
		return t
	}
}

func isLiteral(k kind) bool {
	switch k {
	case tokString, tokInteger, tokFloat, tokBoolean, tokUUID, tokHex, tokDuration, tokNaN, tokInfinity:
		return true
	}
	return false
}
