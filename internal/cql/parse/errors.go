package parse

import (
	"fmt"
	"strings"

	"helenus"
)

// failure records why parsing stopped. The message is formatted only at the end, because backtracking discards many
// failures.
//
// Messages imitate those of Cassandra's ANTLR parser, as in:
//
//	line 1:9 no viable alternative at input 'FORM' (SELECT * [FORM]...)
//
// The part in parentheses is called the excerpt. An "alternative" is one of the forms that a grammar rule allows.
type failure struct {
	form   failureForm
	at     token // the unexpected token
	mark   token // the first token of the alternative; the excerpt puts it in brackets
	end    int32 // where the excerpt ends
	behind bool  // the excerpt ends before the unexpected token; see noViableBehind
	want   kind  // the expected token, for a mismatch
	text   string
}

type failureForm uint8

const (
	noViable failureForm = iota
	mismatch
	plain
)

func (p *parser) stop(f failure) {
	if p.failed {
		return
	}
	switch {
	case f.behind:
		f.end = p.lastEnd
	case f.at.start == f.mark.start:
		f.end = f.mark.start + int32(len(p.text(f.mark)))
	default:
		f.end = f.at.start + int32(len(p.text(f.at)))
	}
	p.failed = true
	p.failure = f
	p.peeked = false
	p.tok.kind = tokStop
}

// mismatch fails because the grammar requires a token of kind want here, and the current token is of another kind.
func (p *parser) mismatch(want kind) {
	p.stop(failure{form: mismatch, at: p.tok, mark: p.tok, want: want})
}

// noViable fails because the current token does not start any of the forms that the grammar allows here. The name comes
// from Cassandra's message, "no viable alternative".
func (p *parser) noViable() { p.noViableFrom(p.tok) }

// noViableFrom is like noViable, for a construct that began at the earlier token mark. The error's excerpt puts mark in
// brackets.
func (p *parser) noViableFrom(mark token) {
	p.stop(failure{form: noViable, at: p.tok, mark: mark})
}

// noViableBehind is like noViableFrom, but the error's excerpt ends before the unexpected token instead of after it.
// Cassandra's messages look like this wherever its parser needs three tokens of lookahead.
func (p *parser) noViableBehind(mark token) {
	p.stop(failure{form: noViable, at: p.tok, mark: mark, behind: true})
}

// noViableNext is like noViable, for a construct that begins at the current token and is invalid at the next one.
func (p *parser) noViableNext() {
	p.peek()
	p.stop(failure{form: noViable, at: p.ahead, mark: p.tok})
}

// furthest returns the offset up to which the source has been read.
func (p *parser) furthest() int32 {
	if p.failed {
		return p.failure.at.end
	}
	return p.tok.end
}

// plain fails with the given message, without adding a position or an excerpt.
func (p *parser) plain(text string) { p.stop(failure{form: plain, text: text}) }

// messageBytesMax limits the length of an error message. The message quotes parts of the statement, which can be of any
// size, and must fit into a string of the native protocol.
const messageBytesMax = 8 << 10

// error returns the failure for the client, as valid UTF-8.
func (p *parser) error() error {
	text := p.message()
	if len(text) > messageBytesMax {
		text = text[:messageBytesMax] + "..."
	}
	return helenus.Errorf(helenus.CodeSyntax, "%s", strings.ToValidUTF8(text, "\uFFFD"))
}

// message formats the failure as Cassandra does.
func (p *parser) message() string {
	src, f := p.lexer.src, p.failure
	if f.form == plain {
		return f.text
	}
	if p.lexer.errText != "" {
		line, column := position(src, p.lexer.errAt)
		return fmt.Sprintf("line %d:%d %s", line, column, p.lexer.errText)
	}
	text, where := "<EOF>", "0:-1"
	if f.at.kind != tokEOF {
		text = p.text(f.at)
		line, column := position(src, int(f.at.start))
		where = fmt.Sprintf("%d:%d", line, column)
	}
	var message string
	if f.form == mismatch {
		message = fmt.Sprintf("line %s mismatched input '%s' expecting %s", where, text, kindNames[f.want])
		if text == ";" && strings.TrimSpace(src[f.at.end:]) == "" {
			return message // Cassandra prints no excerpt for a semicolon at the end
		}
	} else {
		message = fmt.Sprintf("line %s no viable alternative at input '%s'", where, text)
	}
	return message + excerpt(src, f, max(f.end, p.seen), int(f.mark.start)+len(p.text(f.mark)))
}

// position converts a byte offset to a line and column as Cassandra counts them. Lines start at 1. Columns start at 0
// and count UTF-16 code units.
func position(src string, offset int) (line, column int) {
	before := src[:offset]
	line = 1 + strings.Count(before, "\n")
	for _, r := range before[strings.LastIndexByte(before, '\n')+1:] {
		column++
		if r > 0xFFFF {
			column++
		}
	}
	return line, column
}

// excerptTokens is the number of tokens that an excerpt shows before the token in brackets. Runs of white space count
// as tokens.
const excerptTokens = 10

// excerpt returns the text around the failure, with f.mark in brackets. To match Cassandra, it drops line breaks and
// measures a string token without its quotes.
func excerpt(src string, f failure, readEnd int32, markEnd int) string {
	if f.mark.kind == tokEOF || (f.at.kind == tokEOF && !f.behind) {
		return ""
	}
	pieces := pieces(src, int(f.at.start))
	from := 0
	for i, start := range pieces {
		if start == int(f.mark.start) {
			from = pieces[max(0, i-excerptTokens)]
		}
	}
	end := min(len(src), max(markEnd, int(readEnd)))
	var b strings.Builder
	b.WriteString(" (")
	if from > 0 {
		b.WriteString("...")
	}
	b.WriteString(src[from:f.mark.start])
	b.WriteString("[" + src[f.mark.start:markEnd] + "]")
	b.WriteString(src[markEnd:end])
	if end < len(strings.TrimRight(src, "\n")) {
		b.WriteString("...")
	}
	b.WriteString(")")
	return strings.ReplaceAll(b.String(), "\n", "")
}

// pieces returns the offsets of all tokens up to the one at offset limit. As in Cassandra's lexer, each run of white
// space and each comment counts as a token.
func pieces(src string, limit int) []int {
	var starts []int
	l := lexer{src: src}
	for l.pos <= limit {
		hidden := l.pos
		if !l.skipHidden() {
			break
		}
		for hidden < l.pos {
			starts = append(starts, hidden)
			hidden = hiddenEnd(src, hidden)
		}
		t := l.next()
		if t.kind == tokStop || t.kind == tokEOF {
			break
		}
		starts = append(starts, int(t.start))
	}
	return starts
}

// hiddenEnd returns the end of one run of white space or one comment.
func hiddenEnd(src string, i int) int {
	if rest := src[i:]; strings.HasPrefix(rest, "/*") {
		return i + 2 + strings.Index(rest[2:], "*/") + 2
	} else if rest[0] == '-' || rest[0] == '/' {
		return i + strings.IndexAny(rest, "\r\n") + 1
	}
	for i < len(src) && strings.IndexByte(" \t\r\n", src[i]) >= 0 {
		i++
	}
	return i
}
