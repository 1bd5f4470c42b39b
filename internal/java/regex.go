package java

import (
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode/utf16"

	"helenus/internal/regexsize"
)

// regex is a Java regular expression that has been translated for Go's regexp package. Only patterns that mean the same
// in both engines are accepted.
type regex struct {
	source string // in Go's syntax
	tree   *syntax.Regexp
	dollar bool // the pattern has a $, which in Java also matches before a final line break
	// repeats is set if the pattern has *, + or {n,m}. branches is set if it has | or a group with a quantifier.
	repeats, branches bool
	repeatedGroup     bool // a capturing group is repeated, so the engines may capture different text
}

const (
	patternMax  = 1000
	regexEscape = `\\[dDwWsStnrf[:punct:] ]`
	regexMember = `(?:` + regexEscape + `|[^\\\[\]&])`
)

// regexToken matches one supported element: a class, an escape, a group opening, a quantifier or a literal.
var regexToken = regexp.MustCompile(`^(?:\[\^?` + regexMember + `+\]|` + regexEscape +
	`|\(\?:|(?:[*+?]|\{(?:0|[1-9]\d*)(?:,(?:0|[1-9]\d*)?)?\})\??|[^\\\[{])`)

// classRange matches a range that starts or ends with a predefined class or a hyphen.
var classRange = regexp.MustCompile(`\\[dDwWsS]-[^\]]|[^\[]-\\[dDwWsS]|--`)

func parseRegex(pattern str) *regex {
	if len(pattern) > patternMax {
		unsupported("a pattern of more than %d characters", patternMax)
	}

	r, rest := &regex{}, wellFormed(pattern)
	var out strings.Builder
	for previous := ""; rest != ""; {
		t := regexToken.FindString(rest)
		specialGroup := previous == "(" && strings.HasPrefix(t, "?")
		unsupportedClass := strings.HasPrefix(t, "[") && (t == "[^]" || classRange.MatchString(t))
		if t == "" || specialGroup || unsupportedClass {
			unsupported("the pattern %q at %q", pattern, rest)
		}
		quantifiesGroup := previous == ")" && strings.ContainsAny(t[:1], "*+?{")
		r.branches = r.branches || t == "|" || quantifiesGroup
		previous = t
		rest = rest[len(t):]

		switch {
		case t == ".":
			t = `[^\n\r\x{85}\x{2028}\x{2029}]`
		case t == "$":
			r.dollar = true
		case t[0] == '[':
			t = strings.NewReplacer(`\\`, `\\`, `\s`, `[:space:]`, `\S`, `[:^space:]`, ":", `\:`, `\:`, `\:`).Replace(t)
		case t == `\s`:
			t = `[[:space:]]`
		case t == `\S`:
			t = `[[:^space:]]`
		}
		out.WriteString(t)
	}

	var err error
	r.source = out.String()
	r.tree, err = syntax.Parse(r.source, syntax.Perl)
	if err != nil {
		unsupported("the pattern %q (%v)", pattern, err)
	}
	r.checkRepeats(pattern, r.tree)
	return r
}

func (r *regex) checkRepeats(pattern str, re *syntax.Regexp) {
	if re.Op == syntax.OpStar || re.Op == syntax.OpPlus || re.Op == syntax.OpRepeat {
		if matchesEmpty(re.Sub[0]) {
			unsupported("the pattern %q, which repeats a group that can be empty,", pattern)
		}
		r.repeats, r.repeatedGroup = true, r.repeatedGroup || re.MaxCap() > 0
	}
	for _, sub := range re.Sub {
		r.checkRepeats(pattern, sub)
	}
}

func matchesEmpty(re *syntax.Regexp) bool {
	switch re.Op {
	case syntax.OpLiteral, syntax.OpCharClass, syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return false
	case syntax.OpAlternate:
		return slices.ContainsFunc(re.Sub, matchesEmpty)
	case syntax.OpConcat, syntax.OpCapture, syntax.OpPlus:
		return !slices.ContainsFunc(re.Sub, func(sub *syntax.Regexp) bool { return !matchesEmpty(sub) })
	case syntax.OpRepeat:
		return re.Min == 0 || matchesEmpty(re.Sub[0])
	}
	return true
}

// parseSearch parses a pattern for split or replace. It rejects patterns that match the empty string, because Java and
// Go continue differently after an empty match.
func parseSearch(pattern str) *regex {
	r := parseRegex(pattern)
	if matchesEmpty(r.tree) {
		unsupported("searching for the pattern %q, which matches the empty string,", pattern)
	}
	return r
}

// checkRegex checks the constant pattern of a call. last is the last argument, if that is constant too.
func checkRegex(signature string, pattern str, last any) {
	switch to, constant := last.(str); {
	case strings.Contains(signature, ".matches("):
		parseRegex(pattern)
	case strings.Contains(signature, ".replace") && constant:
		parseSearch(pattern).template(to)
	case len(pattern) > 0 || !strings.Contains(signature, ".split("):
		parseSearch(pattern)
	}
}

func wellFormed(s str) string {
	out := s.String()
	if !slices.Equal(utf16.Encode([]rune(out)), s) {
		unsupported("a regular expression operation on an unpaired surrogate")
	}
	return out
}

var replacementToken = regexp.MustCompile(`(?s)\\.?|\$\d*`)

// template translates a replacement string for Regexp.Expand.
func (r *regex) template(to str) string {
	return replacementToken.ReplaceAllStringFunc(wellFormed(to), func(t string) string {
		switch {
		case t == `\$`:
			return "$$"
		case t[0] == '\\' && len(t) > 1:
			return t[1:]
		case len(t) != 2 || int(t[1]-'0') > r.tree.MaxCap() || (r.repeatedGroup && t != "$0"):
			unsupported("%q in the replacement %q", t, to)
		}
		return "${" + t[1:] + "}"
	})
}

// compile charges the cost of searching s to f. It returns the compiled source, and s converted to UTF-8.
func (r *regex) compile(f *frame, source string, s str) (*regexp.Regexp, string) {
	if r.dollar && len(s) > 0 && slices.Contains(str{'\n', '\r', 0x85, 0x2028, 0x2029}, s[len(s)-1]) {
		unsupported("matching $ against a string that ends with a line terminator")
	}
	// The program is garbage after this operation, so only the largest one counts.
	if n := regexsize.Bytes(r.tree); n > f.patternBytes {
		f.allocate(n - f.patternBytes)
		f.patternBytes = n
	}
	program, _ := syntax.Compile(r.tree.Simplify())
	f.step(len(program.Inst) * (16 + len(s)/8))
	re, err := regexp.Compile(source)
	if err != nil {
		unsupported("the pattern %q (%v)", r.source, err)
	}
	return re, wellFormed(s)
}

// compileSearch is like compile, for operations that find all matches. If the pattern has both repetition and branches,
// each search may read to the end of s before it settles for a short match, so the cost that is charged is quadratic.
func (r *regex) compileSearch(f *frame, s str) (*regexp.Regexp, string) {
	if r.repeats && r.branches {
		f.step(len(s) * len(s) / 64)
	}
	return r.compile(f, r.source, s)
}

func (f *frame) matches(s, pattern str) bool {
	f.step(100 + 16*len(pattern))
	r := parseRegex(pattern)
	re, text := r.compile(f, `^(?:`+r.source+`)$`, s)
	return re.MatchString(text)
}

func (f *frame) replaceRegex(s, pattern, to str, limit int) str {
	f.step(100 + 16*len(pattern))
	r := parseSearch(pattern)
	template := r.template(to)
	re, text := r.compileSearch(f, s)
	f.allocate(16 * len(s) * (1 + re.NumSubexp()))
	var out []byte
	done := 0
	for _, m := range re.FindAllStringSubmatchIndex(text, limit) {
		f.allocate(2 * (len(template) + strings.Count(template, "$")*(m[1]-m[0])))
		out = re.ExpandString(append(out, text[done:m[0]]...), template, text, m)
		done = m[1]
	}
	return newStr(string(out) + text[done:])
}

func (f *frame) split(s, pattern str, limit int32) *list {
	f.step(100 + 16*len(pattern))
	f.allocate(24 * len(s))
	n := int(limit)
	if limit <= 0 || n > len(s) {
		n = len(s) + 1
	}
	var parts []str
	if len(pattern) == 0 {
		for ; len(parts) < n-1 && len(s) > 0; s = s[1:] {
			parts = append(parts, s[:1])
		}
		parts = append(parts, s)
	} else {
		r := parseSearch(pattern)
		re, text := r.compileSearch(f, s)
		for _, part := range re.Split(text, n) {
			parts = append(parts, newStr(part))
		}
	}
	if limit == 0 && len(parts) > 1 {
		for len(parts) > 0 && len(parts[len(parts)-1]) == 0 {
			parts = parts[:len(parts)-1]
		}
	}
	return newArray(f, parts, func(s str) any { return s })
}
