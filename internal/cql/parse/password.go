package parse

import (
	"math"
	"regexp"
	"slices"
	"strings"

	"helenus"
)

// beforePassword matches a statement up to the start of a password or password hash. It works on the raw text and not
// on tokens, because the statement may be malformed, for example by a missing quote. A column can also be named
// password, so the word matches only after WITH, AND or HASHED, or before an equals sign or a string. In the pattern, ~
// stands for white space or a comment.
var beforePassword = regexp.MustCompile(strings.ReplaceAll(
	`(?i)\b(?:with|and|hashed)~+(password\b(?:~*=)?)|\b(password~*=)|\b(password)~*['$]`,
	"~", `(?:\s|/\*(?s:.*?)\*/|(?:--|//)[^\r\n]*[\r\n])`))

// HidePassword returns a statement in a form that is safe to log: it is cut off where a password begins.
func HidePassword(cql string) string {
	l, end := lexer{src: cql}, beforeRoleString(cql)
	switch l.next().kind {
	case kwSelect, kwInsert, kwUpdate, kwDelete, kwBegin: // here, password can only be a column name
	default:
		if at := beforePassword.FindStringSubmatchIndex(cql); at != nil {
			end = min(end, max(at[3], at[5], at[7]))
		}
	}
	if end == math.MaxInt {
		return cql
	}
	return cql[:end] + " '" + hiddenPassword + "'"
}

const hiddenPassword = "*******"

// WithoutPassword returns a copy of the statement that is safe to log. Custom options count as secret, too.
func (r *Role) WithoutPassword() *Role {
	c := *r
	c.Options = slices.Clone(r.Options)
	for i := range c.Options {
		o := &c.Options[i]
		if o.Kind == RolePassword || o.Kind == RoleHashedPassword {
			o.Text = hiddenPassword
		}
		o.Map = slices.Clone(o.Map)
		for j := range o.Map {
			o.Map[j].Value = Constant{Kind: String, Text: hiddenPassword}
		}
	}
	return &c
}

// HideUnparsed returns the outline of a text that is not a valid statement, in a form that is safe to log. Any word of
// such a text may be a password whose quotes are missing or wrong. So only keywords are kept, with ? for what is
// between them, and the outline ends at the first string, equals sign or PASSWORD.
func HideUnparsed(cql string) string {
	const wordsMax = 32
	var words []string
	for l := (lexer{src: cql}); ; {
		t := l.next()
		text := cql[t.start:t.end]
		switch {
		case t.kind == tokEOF:
			return strings.Join(words, " ")
		case t.kind == kwPassword:
			return strings.Join(append(words, "PASSWORD", "…"), " ")
		case t.kind == tokStop || t.kind == tokString || t.kind == tokQuoted || t.kind == tokEq ||
			len(words) == wordsMax:
			return strings.Join(append(words, "…"), " ")
		case keyword(text) != tokIdent:
			words = append(words, strings.ToUpper(text))
		case len(words) == 0 || words[len(words)-1] != "?":
			words = append(words, "?")
		}
	}
}

// beforeRoleString finds a password that beforePassword would miss, because the word PASSWORD is misspelled or the
// statement is inside a batch. It takes any string after CREATE or ALTER of a role or user to be a password, unless the
// string is the role's name or is in braces. It returns the end offset of the token before that string, or math.MaxInt
// if there is none.
func beforeRoleString(cql string) int {
	l := lexer{src: cql}
	inRole := false
	braces := 0
	for before, t := l.next(), l.next(); before.kind != tokEOF && before.kind != tokStop; before, t = t, l.next() {
		switch t.kind {
		case kwRole, kwUser:
			inRole = inRole || before.kind == kwCreate || before.kind == kwAlter
		case tokLBrace:
			braces++
		case tokRBrace:
			braces--
		case tokString, tokStop:
			if inRole && braces <= 0 && before.kind != kwRole && before.kind != kwUser && before.kind != kwExists &&
				before.kind != tokString {
				return int(before.end)
			}
		}
	}
	return math.MaxInt
}

// HideValues returns a statement on one line with every literal replaced by ?, so that it can be logged without
// revealing data. Text that cannot be tokenized is omitted.
func HideValues(cql string) string {
	l := lexer{src: cql}
	var out strings.Builder
	for end := 0; ; {
		t := l.next()
		if t.kind == tokEOF {
			return out.String()
		}
		if out.Len() > 0 && int(t.start) > end {
			out.WriteByte(' ')
		}
		switch {
		case t.kind == tokStop:
			out.WriteString(ellipsis)
			return out.String()
		case isLiteral(t.kind):
			out.WriteByte('?')
		default:
			out.WriteString(cql[t.start:t.end])
		}
		end = int(t.end)
	}
}

// ParsePrivately is like Parse, but its errors are safe to log. If the message could quote a password, it gives only
// the position.
func ParsePrivately(cql string) (Statement, error) {
	s, err := Parse(cql)
	if err == nil {
		return s, nil
	}
	shown := HidePassword(cql)
	if shown == cql {
		return nil, err
	}
	if _, before := Parse(shown); before != nil {
		return nil, before
	}
	if word, rest, _ := strings.Cut(err.Error(), " "); word == "line" {
		place, _, _ := strings.Cut(rest, " ")
		return nil, helenus.Errorf(helenus.CodeSyntax, "line %s syntax error after a password (details are hidden)",
			place)
	}
	return nil, err
}
