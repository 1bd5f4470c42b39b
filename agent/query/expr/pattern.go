package expr

import (
	"bytes"
	"regexp"
	"regexp/syntax"

	"helenus"
	"helenus/internal/regexsize"
)

const (
	patternLengthMax = 4 << 10 // parsing a Unicode class takes a thousand times its length
	patternBytesMax  = 4 << 20
)

// Pattern is a client's regular expression. Compiling and matching it count against the limits of the request.
type Pattern struct {
	re        *regexp.Regexp
	sizeBytes int
}

// Pattern compiles a regular expression that must match a whole value.
func (c *Compiler) Pattern(text string) (*Pattern, error) {
	if len(text) > patternLengthMax {
		return nil, helenus.Invalid("A regular expression may have at most %d bytes", patternLengthMax)
	}
	source := "^(?:" + text + ")$"
	tree, err := syntax.Parse(source, syntax.Perl)
	if err != nil {
		return nil, helenus.Invalid("String '%s' is not a valid regular expression", text)
	}
	p := &Pattern{sizeBytes: regexsize.Bytes(tree)}
	if p.sizeBytes > patternBytesMax {
		return nil, helenus.Invalid("The regular expression '%s' is too complex; use fewer counted repetitions", text)
	}
	if err := c.holdCode(p.sizeBytes); err != nil {
		return nil, err
	}
	p.re, err = regexp.Compile(source)
	return p, err
}

// Match reports whether v matches. It returns an error if the request runs out of time.
func (p *Pattern) Match(m *Meter, v []byte) (bool, error) {
	r := &meteredRunes{meter: m, work: p.sizeBytes / stepWork}
	r.text.Reset(v)
	matched := p.re.MatchReader(r)
	return matched, r.err
}

// meteredRunes is a text that ends early if its Meter fails.
type meteredRunes struct {
	text  bytes.Reader
	meter *Meter
	work  int // per rune
	err   error
}

// ReadRune implements io.RuneReader.
func (r *meteredRunes) ReadRune() (rune, int, error) {
	r.err = r.meter.Step(r.work)
	if r.err != nil {
		return 0, 0, r.err
	}
	return r.text.ReadRune()
}
