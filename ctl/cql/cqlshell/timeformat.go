package cqlshell

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// timeFormat is the DATETIMEFORMAT of a COPY, in the notation of strftime. It is not translated into one layout of
// package time, in which literal text could be taken for a field.
type timeFormat struct {
	text    string
	pattern *regexp.Regexp // has a group for each directive
	parts   []directive
	hasZone bool
}

// directive is one field of a timeFormat.
type directive struct {
	pattern         string
	reading, output string // layouts of package time
}

var directives = map[string]directive{
	"%Y": {`\d{4}`, "2006", "2006"},
	"%y": {`\d\d`, "06", "06"},
	"%m": {`\d\d?`, "1", "01"},
	"%b": {`[a-z]{3}`, "Jan", "Jan"},
	"%B": {`[a-z]+`, "January", "January"},
	"%d": {`\d\d?`, "2", "02"},
	"%j": {`\d{3}`, "002", "002"},
	"%a": {`[a-z]{3}`, "Mon", "Mon"},
	"%A": {`[a-z]+`, "Monday", "Monday"},
	"%H": {`\d\d?`, "15", "15"},
	"%I": {`\d\d?`, "3", "03"},
	"%p": {`[ap]m`, "PM", "PM"},
	"%M": {`\d\d?`, "4", "04"},
	"%S": {`\d\d?`, "5", "05"},
	"%f": {`\d{1,9}`, fractionLayout, ".000"},
	"%z": {`Z|[+-]\d\d:?\d\d`, "Z0700", "-0700"},
}

const fractionLayout = ".999999999"

// formatPart matches a directive, or the literal text up to the next one.
var formatPart = regexp.MustCompile(`(?s)%.?|[^%]+`)

func parseTimeFormat(text string) (*timeFormat, error) {
	f := &timeFormat{text: text}
	var pattern strings.Builder
	for _, part := range formatPart.FindAllString(text, -1) {
		switch d, ok := directives[part]; {
		case ok:
			pattern.WriteString("(" + d.pattern + ")")
			f.parts = append(f.parts, d)
			f.hasZone = f.hasZone || part == "%z"
		case part == "%%" || part[0] != '%':
			pattern.WriteString(regexp.QuoteMeta(strings.Replace(part, "%%", "%", 1)))
		default:
			return nil, fmt.Errorf("DATETIMEFORMAT does not support %s; use %%Y, %%y, %%m, %%b, %%B, %%d, %%j, %%a, "+
				"%%A, %%H, %%I, %%p, %%M, %%S, %%f and %%z", part)
		}
	}
	if len(f.parts) == 0 {
		return nil, errors.New("DATETIMEFORMAT needs directives, as in '%d.%m.%Y %H:%M'")
	}

	var err error
	f.pattern, err = regexp.Compile("(?i)^" + pattern.String() + "$")
	return f, err
}

// parse reports whether text has the shape of the format, and if so returns its time. The default zone is UTC.
func (f *timeFormat) parse(text string) (at time.Time, matches bool, _ error) {
	groups := f.pattern.FindStringSubmatch(text)
	if groups == nil {
		return at, false, nil
	}

	var layout, value string
	for i, d := range f.parts {
		layout += "|" + d.reading
		value += "|"
		if d.reading == fractionLayout {
			value += "."
		}
		value += strings.ToUpper(strings.ReplaceAll(groups[i+1], ":", ""))
	}
	at, err := time.Parse(layout, value)
	if err != nil {
		return at, true, fmt.Errorf("%q is not a valid time in the format %s", text, f.text)
	}
	return at, true, nil
}

func (f *timeFormat) format(at time.Time) string {
	return formatPart.ReplaceAllStringFunc(f.text, func(part string) string {
		if d, ok := directives[part]; ok {
			return strings.TrimPrefix(at.Format(d.output), ".")
		}
		return strings.Replace(part, "%%", "%", 1)
	})
}
