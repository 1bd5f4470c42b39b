package parse

import (
	"strings"

	"helenus"
)

const (
	// depthMax limits the nesting of expressions, types and relations, and thereby the stack depth of the parser and of
	// code that walks the tree.
	depthMax = 128
	// chainMax limits the number of consecutive operators, as in a + b + c, because each adds a level to the tree.
	chainMax = 512
	// sizeMax limits the length of a statement in bytes, so that offsets fit in an int32.
	sizeMax = 1 << 30
)

const tooDeep = "statement nests deeper than 128 levels"

// Parse reads one statement, with any number of semicolons after it. The tree
// aliases cql. Errors are *helenus.Error with CodeSyntax.
func Parse(cql string) (Statement, error) {
	if len(cql) > sizeMax {
		return nil, helenus.Errorf(helenus.CodeSyntax, "statement of %d bytes is longer than %d", len(cql), sizeMax)
	}
	p := parser{lexer: lexer{src: cql}}
	p.tok = p.lexer.next()
	s := p.statement()
	for p.accept(tokSemicolon) {
	}
	if !p.failed && p.tok.kind != tokEOF {
		p.mismatch(tokEOF)
	}
	if p.failed {
		return nil, p.error()
	}
	return s, nil
}

// Literal parses a single term, such as a stored function argument.
func Literal(cql string) (Expr, error) {
	p := parser{lexer: lexer{src: cql}}
	p.tok = p.lexer.next()
	e := p.term()
	if !p.failed && p.tok.kind != tokEOF {
		p.mismatch(tokEOF)
	}
	if p.failed {
		return nil, p.error()
	}
	return e, nil
}

// parser is a recursive descent parser with up to two tokens of lookahead.
//
// Its methods do not return errors. The first failure is stored in the parser and replaces the current token with
// tokStop. No rule accepts that token, so all methods return without consuming more input, and Parse then reports the
// failure.
type parser struct {
	lexer   lexer
	tok     token
	ahead   token
	peeked  bool
	failed  bool
	failure failure
	depth   int
	marks   []Marker
	// constants holds preallocated Constants. They are small and numerous, so allocating them in blocks is cheaper.
	constants []Constant
	// lastEnd is the end offset of the previous token, and seen is the furthest offset that the parser reached before
	// backtracking. Both are used only for error excerpts.
	lastEnd, seen int32
	// beforeColumn is set while parsing the right side of SET c = v + c. It makes addition stop before `+ c`, because a
	// term cannot contain a column.
	beforeColumn bool
}

// state is a checkpoint for backtracking.
type state struct {
	tok, ahead token
	peeked     bool
	pos, marks int
	depth      int
}

func (p *parser) save() state {
	return state{tok: p.tok, ahead: p.ahead, peeked: p.peeked, pos: p.lexer.pos, marks: len(p.marks), depth: p.depth}
}

func (p *parser) restore(s state) {
	p.tok = s.tok
	p.ahead = s.ahead
	p.peeked = s.peeked
	p.depth = s.depth
	p.lexer.pos = s.pos
	p.marks = p.marks[:s.marks]
	p.failed = false
}

func (p *parser) advance() {
	if p.failed {
		return
	}
	p.lastEnd = p.tok.end
	if p.peeked {
		p.tok, p.peeked = p.ahead, false
	} else {
		p.tok = p.lexer.next()
	}
}

// peek returns the kind of the next token.
func (p *parser) peek() kind {
	if p.failed {
		return tokStop
	}
	if !p.peeked {
		p.ahead = p.lexer.next()
		p.peeked = true
	}
	return p.ahead.kind
}

func (p *parser) at(k kind) bool { return p.tok.kind == k }

func (p *parser) accept(k kind) bool {
	if p.tok.kind != k || p.failed {
		return false
	}
	p.advance()
	return true
}

// atWord reports whether the current token is an identifier that equals word, ignoring case. It is used for words that
// are keywords only in certain places and are ordinary names elsewhere, like those added in Cassandra 6.
func (p *parser) atWord(word string) bool {
	return p.tok.kind == tokIdent && strings.EqualFold(p.lexer.src[p.tok.start:p.tok.end], word)
}

// aheadIsWord is like atWord, for the token after the current one.
func (p *parser) aheadIsWord(word string) bool {
	return p.peek() == tokIdent && strings.EqualFold(p.lexer.src[p.ahead.start:p.ahead.end], word)
}

func (p *parser) acceptWord(word string) bool {
	if !p.atWord(word) || p.failed {
		return false
	}
	p.advance()
	return true
}

func (p *parser) expectWord(word string) {
	if !p.acceptWord(word) {
		p.noViable()
	}
}

// acceptAll accepts first if it is present, and then requires the rest.
func (p *parser) acceptAll(first kind, rest ...kind) bool {
	if !p.accept(first) {
		return false
	}
	for _, k := range rest {
		p.expect(k)
	}
	return true
}

func (p *parser) expect(k kind) {
	if !p.accept(k) {
		p.mismatch(k)
	}
}

// expectText parses a token of kind k and returns its text.
func (p *parser) expectText(k kind) string {
	t := p.tok
	if !p.accept(k) {
		p.mismatch(k)
		return ""
	}
	return p.text(t)
}

// enter increases the nesting depth. If that exceeds depthMax, it fails and returns false. The caller must call leave
// in either case.
func (p *parser) enter() bool {
	p.depth++
	if p.depth > depthMax {
		p.plain(tooDeep)
		return false
	}
	return true
}

func (p *parser) leave() { p.depth-- }

func (p *parser) chain(n int) bool {
	if n > chainMax {
		p.plain("more than 512 operators in a row")
		return false
	}
	return true
}

// text returns the text of a token. For a string or a quoted name, it removes the quotes and undoes the escaping.
func (p *parser) text(t token) string {
	s := p.lexer.src[t.start:t.end]
	switch t.kind {
	case tokString:
		if s[0] == '$' {
			return s[2 : len(s)-2]
		}
		if t.escaped {
			return strings.ReplaceAll(s[1:len(s)-1], "''", "'")
		}
		return s[1 : len(s)-1]
	case tokQuoted:
		if t.escaped {
			return strings.ReplaceAll(s[1:len(s)-1], `""`, `"`)
		}
		return s[1 : len(s)-1]
	}
	return s
}

// lower is like strings.ToLower for ASCII words. It returns s itself if s is already in lower case.
func lower(s string) string {
	for i := range len(s) {
		if s[i]-'A' < 26 {
			return strings.ToLower(s)
		}
	}
	return s
}

// isReserved reports whether k is a reserved keyword.
func isReserved(k kind) bool { return k >= kwSelect && k <= kwOr }
func isNative(k kind) bool   { return k >= kwAscii && k <= kwVarint }
func isSpecial(k kind) bool  { return k >= kwTtl && k <= kwDistinct }

// isName reports whether a token can be an identifier.
func isName(k kind) bool { return k == tokIdent || k == tokQuoted || k >= kwKeys }

// isColumnName is like isName, but also allows the empty quoted name.
func isColumnName(k kind) bool { return isName(k) || k == tokEmptyQuoted }

// isFunctionName reports whether a token can be the last part of a function's name.
func isFunctionName(k kind) bool {
	return (isName(k) && !isSpecial(k)) || k == kwCount || k == kwToken
}

// nameText returns the text of an identifier: lower case unless quoted.
func (p *parser) nameText(t token) string {
	if t.kind == tokQuoted {
		return p.text(t)
	}
	if t.kind == tokEmptyQuoted {
		return ""
	}
	return lower(p.lexer.src[t.start:t.end])
}

// name parses an identifier.
func (p *parser) name() string {
	t := p.tok
	if !isName(t.kind) || p.failed {
		p.noViable()
		return ""
	}
	p.advance()
	return p.nameText(t)
}

// columnName parses the name of a column. Unlike other names, it may be the empty quoted name "".
func (p *parser) columnName() string {
	if p.accept(tokEmptyQuoted) {
		return ""
	}
	return p.name()
}

// named parses the name of a schema object, which cannot be a bind marker.
func (p *parser) named(things string) string {
	if p.at(tokMarker) {
		p.plain("Bind variables cannot be used for " + things + " names")
		return ""
	}
	return p.name()
}

func (p *parser) keyspaceName() string { return p.named("keyspace") }

// qualified parses [keyspace.]name. things is the kind of object, for error messages. It fails at once if the next
// token cannot follow a name, so that the error has the same position as in Cassandra.
func (p *parser) qualified(things string) QualifiedName {
	first := p.tok
	n := QualifiedName{Name: p.named(things)}
	if p.failed {
		return n
	}
	if p.accept(tokDot) {
		n.Keyspace = n.Name
		n.Name = p.named(things)
		return n
	}
	if !followsTable(p.tok.kind) {
		p.noViableFrom(first)
	}
	return n
}

func (p *parser) table() QualifiedName { return p.qualified("table") }

// followsTable reports whether any grammar rule allows k after a table name.
func followsTable(k kind) bool {
	switch k {
	case tokEOF, tokSemicolon, tokLParen, kwWhere, kwWith, kwUsing, kwSet, kwGroup, kwOrder, kwPer, kwLimit,
		kwAllow, kwTo, kwFrom, kwOf, kwNorecursive, kwAs, kwPrimary, kwAdd, kwDrop, kwAlter, kwRename, kwJson, kwLike:
		return true
	}
	return false
}

// names parses name {, name}.
func (p *parser) names() []string {
	list := []string{p.name()}
	for p.accept(tokComma) {
		list = append(list, p.name())
	}
	return list
}

// ifNotExists and ifExists parse the clause of that name if it is present.
func (p *parser) ifNotExists() bool { return p.acceptAll(kwIf, kwNot, kwExists) }
func (p *parser) ifExists() bool    { return p.acceptAll(kwIf, kwExists) }

// statement parses a statement of any kind.
func (p *parser) statement() Statement {
	switch p.tok.kind {
	case kwSelect:
		return p.selectStatement()
	case kwInsert:
		return p.insert()
	case kwUpdate:
		return p.update()
	case kwDelete:
		return p.delete()
	case kwBegin:
		return p.batch()
	case kwUse:
		p.advance()
		return &Use{Keyspace: p.keyspaceName()}
	case kwTruncate:
		p.advance()
		p.accept(kwTable)
		return &Truncate{Table: p.table()}
	case kwCreate:
		return p.create()
	case kwAlter:
		return p.alter()
	case kwDrop:
		return p.drop()
	case kwDescribe, kwDesc:
		return p.describe()
	case kwGrant, kwRevoke:
		return p.grant()
	case kwList:
		return p.list()
	case kwAdd:
		p.advance()
		p.expect(kwIdentity)
		return p.addIdentity()
	}

	if s := p.annotation(); s != nil {
		return s
	}
	p.noViable()
	return nil
}

// unsupported consumes the rest of a statement that is recognized but not implemented.
func (p *parser) unsupported(feature string) Statement {
	end := p.tok.start
	for !p.at(tokEOF) && !p.at(tokStop) {
		if !p.at(tokSemicolon) {
			end = p.tok.end
		}
		p.advance()
	}
	if p.at(tokStop) {
		p.noViable()
	}
	return &Unsupported{Feature: feature, Text: strings.TrimSpace(p.lexer.src[:end])}
}
