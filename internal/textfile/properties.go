package textfile

import (
	"cmp"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"unicode/utf16"
)

// Property is one entry of a properties file.
type Property struct {
	Key, Value string
	Line       int
}

// Properties returns the entries of a file with lines such as "key=value" or "key: value", in their order. Lines that
// start with #, ! or ; are comments. A value is taken as it is written, so a password needs no escapes.
func Properties(text []byte) []Property {
	var entries []Property
	for number, line := range Lines(string(text)) {
		line = strings.TrimSpace(line)
		if !isComment(line) && line[0] != ';' {
			key, value := cut(line)
			entries = append(entries, Property{key, strings.TrimSpace(value), number})
		}
	}
	return entries
}

// JavaProperties is like Properties for the format of java.util.Properties, in which a backslash escapes a character or
// continues a line. It rejects non-ASCII bytes, which Java would read as Latin-1. An error is a *LineError.
func JavaProperties(text []byte) ([]Property, error) {
	var entries []Property
	for number, line := range joinedLines(string(text)) {
		if strings.ContainsFunc(line, needsEscape) {
			err := fmt.Errorf("%q contains non-ASCII or control characters; escape them as \\uXXXX", line)
			return nil, &LineError{number, err}
		}

		key, value := cut(line)
		key, keyErr := unescape(key)
		value, valueErr := unescape(value)
		if err := cmp.Or(keyErr, valueErr); err != nil {
			return nil, &LineError{number, err}
		}
		entries = append(entries, Property{key, strings.TrimSpace(value), number})
	}
	return entries, nil
}

// joinedLines iterates over the lines that are no comments, each with the lines that continue it.
func joinedLines(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		var joined strings.Builder
		first := 0 // the number of the line that is being continued, or 0
		for number, line := range Lines(text) {
			line = strings.TrimLeft(line, blanks)
			if first == 0 && isComment(line) {
				continue
			}
			first = cmp.Or(first, number)
			if continued(line) {
				joined.WriteString(line[:len(line)-1])
				continue
			}

			if !yield(first, joined.String()+line) {
				return
			}
			joined.Reset()
			first = 0
		}
		if first != 0 {
			yield(first, joined.String())
		}
	}
}

// isComment reports whether a line without its indentation is empty or a comment.
func isComment(line string) bool { return line == "" || line[0] == '#' || line[0] == '!' }

const (
	blanks      = " \t\f"
	asciiDelete = 0x7f // the first character after the printable ones
)

// needsEscape reports whether r is a non-ASCII character, or a control character other than a blank.
func needsEscape(r rune) bool {
	isControl := r < ' ' && r != '\t' && r != '\f'
	return isControl || r >= asciiDelete
}

// continued reports whether a line ends with a backslash that is not escaped.
func continued(line string) bool {
	return (len(line)-len(strings.TrimRight(line, `\`)))%2 == 1
}

// cut splits a line into key and value at the first unescaped '=', ':' or blank.
func cut(line string) (key, value string) {
	end := 0
	for end < len(line) && !strings.ContainsRune("=:"+blanks, rune(line[end])) {
		if line[end] == '\\' {
			end++
		}
		end++
	}
	end = min(end, len(line))
	value = strings.TrimLeft(line[end:], blanks)
	if value != "" && (value[0] == '=' || value[0] == ':') {
		value = strings.TrimLeft(value[1:], blanks)
	}
	return line[:end], value
}

// unescape decodes a key or a value, which must be ASCII.
func unescape(s string) (string, error) {
	if !strings.Contains(s, `\`) {
		return s, nil
	}

	var units []uint16 // a character may be escaped as a surrogate pair
	for i := 0; i < len(s); i++ {
		if s[i] != '\\' {
			units = append(units, uint16(s[i]))
			continue
		}
		i++
		if i == len(s) {
			break // Java drops a trailing backslash
		}
		switch s[i] {
		case 't':
			units = append(units, '\t')
		case 'n':
			units = append(units, '\n')
		case 'r':
			units = append(units, '\r')
		case 'f':
			units = append(units, '\f')
		case 'u':
			n, err := strconv.ParseUint(s[i+1:min(i+5, len(s))], 16 /* base */, 16 /* bitSize */)
			if err != nil || i+5 > len(s) {
				return "", fmt.Errorf(`%q: \u must be followed by four hexadecimal digits`, s)
			}
			units = append(units, uint16(n))
			i += 4
		default:
			units = append(units, uint16(s[i]))
		}
	}
	return string(utf16.Decode(units)), nil
}

// EscapeJavaValue returns a value as JavaProperties needs it to be written.
func EscapeJavaValue(value string) string {
	var out strings.Builder
	for _, unit := range utf16.Encode([]rune(value)) {
		if r := rune(unit); needsEscape(r) || r == '\\' {
			fmt.Fprintf(&out, `\u%04x`, unit)
		} else {
			out.WriteRune(r)
		}
	}
	return out.String()
}
