package java

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// kind is the kind of a token.
type kind uint8

const (
	end kind = iota
	word
	number
	quoted
	character
	sign
)

type token struct {
	kind  kind
	text  string // as written
	value str    // the value of a string or character literal
	start int
}

// SyntaxError is a compile-time error in a function body.
type SyntaxError struct {
	Line int
	Text string
}

func (e *SyntaxError) Error() string { return fmt.Sprintf("Line %d: %s", e.Line, e.Text) }

// signs are the operators and separators, longer ones first.
var signs = []string{">>>=", "<<=", ">>=", ">>>", "...", "->", "::", "++", "--", "&&", "||", "==", "!=", "<=", ">=",
	"+=", "-=", "*=", "/=", "%=",
	"&=", "|=", "^=", "<<", ">>", "+", "-", "*", "/", "%", "=", "<", ">", "!", "~", "?", ":", "&", "|", "^", "(", ")",
	"{", "}", "[", "]", ";", ",", ".", "@"}

// tokens splits a body into tokens.
func tokens(src string) ([]token, error) {
	if at := structuralEscape.FindStringIndex(src); at != nil {
		return nil, &SyntaxError{Line: lineOf(src, at[0]), Text: "the escape " + src[at[0]:at[1]] + " is not supported"}
	}
	var out []token
	for i := 0; ; {
		i = skip(src, i)
		if i >= len(src) {
			return append(out, token{kind: end, text: "the end", start: len(src)}), nil
		}
		t, next, err := scan(src, i)
		if err != nil {
			return nil, &SyntaxError{Line: lineOf(src, i), Text: err.Error()}
		}
		out = append(out, t)
		i = next
	}
}

func lineOf(src string, at int) int { return 1 + strings.Count(src[:at], "\n") }

// skip skips white space and comments.
func skip(src string, i int) int {
	for i < len(src) {
		rest := src[i:]
		switch {
		case strings.IndexByte(" \t\r\n\f", src[i]) >= 0:
			i++
		case strings.HasPrefix(rest, "//"):
			if n := strings.IndexAny(rest, "\r\n"); n >= 0 {
				i += n
			} else {
				return len(src)
			}
		case strings.HasPrefix(rest, "/*"):
			n := strings.Index(rest[2:], "*/")
			if n < 0 {
				return i // leave an unclosed comment for the parser to reject
			}
			i += n + 4
		default:
			return i
		}
	}
	return i
}

func scan(src string, i int) (token, int, error) {
	r, _ := utf8.DecodeRuneInString(src[i:])
	switch {
	case r == '"' || r == '\'':
		return scanQuoted(src, i)
	case r >= '0' && r <= '9', r == '.' && i+1 < len(src) && src[i+1] >= '0' && src[i+1] <= '9':
		j := i + 1
		isHex := strings.HasPrefix(src[i:], "0x")
		for ; j < len(src); j++ {
			isSign := src[j] == '+' || src[j] == '-'
			isExponentSign := isSign && !isHex && strings.IndexByte("eE", src[j-1]) >= 0
			if !isWordByte(src[j]) && src[j] != '.' && !isExponentSign {
				break
			}
		}
		return token{kind: number, text: src[i:j], start: i}, j, nil
	case r == '_' || r == '$' || unicode.IsLetter(r):
		j := i
		for j < len(src) {
			r, n := utf8.DecodeRuneInString(src[j:])
			if r != '_' && r != '$' && !unicode.IsLetter(r) && !unicode.IsDigit(r) {
				break
			}
			j += n
		}
		return token{kind: word, text: src[i:j], start: i}, j, nil
	}

	for _, s := range signs {
		if strings.HasPrefix(src[i:], s) {
			return token{kind: sign, text: s, start: i}, i + len(s), nil
		}
	}
	return token{}, 0, fmt.Errorf("illegal character %q", r)
}

func isWordByte(c byte) bool {
	return c == '_' || (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z')
}

var (
	// structuralEscape matches the Unicode escapes of line breaks, quotes, backslashes and comment characters. Java
	// translates escapes before it splits the source into tokens, so these could end a literal or a comment. We reject
	// them.
	structuralEscape = regexp.MustCompile(`\\u+00(0[aAdD]|2[27aAfF]|5[cC])`)
	escape           = regexp.MustCompile(`^\\(u[0-9a-fA-F]{4}|[0-3][0-7]{2}|[0-7]{1,2}|[btnfr"'\\])`)
	integerLiteral   = regexp.MustCompile(`^(0x[0-9a-f]+(_+[0-9a-f]+)*|0b[01]+(_+[01]+)*|\d+(_+\d+)*)l?$`)
	floatLiteral     = regexp.MustCompile(`^(\d+\.?\d*|\.\d+)(e[-+]?\d+)?[fd]?$`)
)

func scanQuoted(src string, i int) (token, int, error) {
	quote, rest := src[i], src[i+1:]
	value := str{}
	for rest != "" && rest[0] != quote && rest[0] != '\n' && rest[0] != '\r' {
		_, n := utf8.DecodeRuneInString(rest)
		if rest[0] != '\\' {
			value = append(value, newStr(rest[:n])...)
			rest = rest[n:]
			continue
		}

		e := escape.FindString(rest)
		if e == "" {
			return token{}, 0, fmt.Errorf("illegal escape in %.20s", rest)
		}
		unit, _ := strconv.ParseUint(e[1:], 8, 16)
		if k := strings.IndexByte(`btnfr"'\`, e[1]); k >= 0 {
			unit = uint64("\b\t\n\f\r\"'\\"[k])
		} else if e[1] == 'u' {
			unit, _ = strconv.ParseUint(e[2:], 16, 16)
		}
		value = append(value, char(unit))
		rest = rest[len(e):]
	}

	if rest == "" || rest[0] != quote {
		return token{}, 0, fmt.Errorf("unclosed literal")
	}

	next := len(src) - len(rest) + 1
	t := token{kind: quoted, text: src[i:next], value: value, start: i}
	if quote == '\'' {
		t.kind = character
		if len(value) != 1 {
			return token{}, 0, fmt.Errorf("a character literal has one character")
		}
	}
	return t, next, nil
}

// numberLiteral returns the value of a numeric literal, or nil if it is malformed or out of range. negated is true if a
// minus sign precedes the literal, which makes 2147483648 and 9223372036854775808L valid.
func numberLiteral(s string, negated bool) any {
	s = strings.ToLower(s)
	if integerLiteral.MatchString(s) {
		digits, long := strings.CutSuffix(strings.ReplaceAll(s, "_", ""), "l")
		bits := 32
		if long {
			bits = 64
		}
		n, err := strconv.ParseUint(digits, 0, bits)
		limit := uint64(1) << (bits - 1)
		overflows := n > limit || (n == limit && !negated)
		switch {
		case err != nil, s[0] != '0' && overflows:
			return nil
		case long:
			return int64(n)
		}
		return int32(n)
	}

	bits := 64
	if strings.HasSuffix(s, "f") {
		bits = 32
	}
	x, err := strconv.ParseFloat(strings.TrimRight(s, "fd"), bits)
	mantissa, _, _ := strings.Cut(s, "e")
	switch {
	case err != nil, !floatLiteral.MatchString(s), x == 0 && strings.ContainsAny(mantissa, "123456789"):
		return nil
	case bits == 32:
		return float32(x)
	}
	return x
}
