package snitch

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"
)

// fileBytesMax limits the size of a properties file. It is enough for 100,000 addresses.
const fileBytesMax = 4 << 20

// property is one entry of a Java properties file.
type property struct {
	key, value string
	line       int
}

// properties is a parsed Java properties file.
type properties struct {
	name       string
	missingErr error // non-nil if the file does not exist
	entries    []property
	notes      []string // about repeated keys
}

// readProperties reads and parses a file. A missing file is not an error; it is recorded in properties.missing.
func readProperties(read func(string) ([]byte, error), name string) (*properties, error) {
	p := &properties{name: name}
	data, err := read(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		p.missingErr = err
		return p, nil
	case err != nil:
		return nil, fmt.Errorf("snitch: read %s: %w", name, err)
	case len(data) > fileBytesMax:
		return nil, fmt.Errorf("snitch: %s is %d bytes, exceeding the limit of %d", name, len(data), fileBytesMax)
	}
	return p, p.parse(data)
}

// errorAt returns an error prefixed with the file name and line.
func (p *properties) errorAt(line int, format string, args ...any) error {
	return fmt.Errorf("snitch: %s:%d: %w", p.name, line, fmt.Errorf(format, args...))
}

// get returns the entry for key, or nil.
func (p *properties) get(key string) *property {
	for i := range p.entries {
		if p.entries[i].key == key {
			return &p.entries[i]
		}
	}
	return nil
}

// parse parses the java.util.Properties format. It rejects non-ASCII bytes, which Java would read as Latin-1. If a key
// is repeated, the last value wins, as in Java.
func (p *properties) parse(data []byte) error {
	data = bytes.TrimPrefix(data, []byte("\ufeff")) // the byte order mark of some editors
	lines := strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(data)), "\n")

	seen := make(map[string]int)
	for i := 0; i < len(lines); i++ {
		text := strings.TrimLeft(lines[i], blanks)
		at := i + 1
		if text == "" || text[0] == '#' || text[0] == '!' {
			continue
		}
		for continued(text) && i+1 < len(lines) {
			i++
			text = text[:len(text)-1] + strings.TrimLeft(lines[i], blanks)
		}
		if strings.ContainsFunc(text, needsEscape) {
			return p.errorAt(at, "%q contains non-ASCII or control characters; escape them as \\uXXXX", text)
		}

		key, value := cut(text)
		entry := property{line: at}
		var err error
		entry.key, err = unescape(key)
		if err == nil {
			entry.value, err = unescape(value)
		}
		if err != nil {
			return p.errorAt(at, "%w", err)
		}
		entry.value = strings.TrimSpace(entry.value)

		if before, ok := seen[entry.key]; ok {
			if p.entries[before].value != entry.value {
				p.notes = append(p.notes, fmt.Sprintf("%s:%d: %s replaces the value on line %d", p.name, at, entry.key,
					p.entries[before].line))
				p.entries[before] = entry
			}
			continue
		}
		seen[entry.key] = len(p.entries)
		p.entries = append(p.entries, entry)
	}
	return nil
}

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

func unescape(s string) (string, error) {
	if !strings.Contains(s, `\`) {
		return s, nil
	}

	var out strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] != '\\' {
			out.WriteByte(s[i])
			continue
		}
		i++
		if i == len(s) {
			break // Java drops a trailing backslash
		}
		switch s[i] {
		case 't':
			out.WriteByte('\t')
		case 'n':
			out.WriteByte('\n')
		case 'r':
			out.WriteByte('\r')
		case 'f':
			out.WriteByte('\f')
		case 'u':
			n, err := strconv.ParseUint(s[i+1:min(i+5, len(s))], 16 /* base */, 16 /* bitSize */)
			if err != nil || i+5 > len(s) {
				return "", fmt.Errorf(`%q: \u must be followed by four hexadecimal digits`, s)
			}
			out.WriteRune(rune(n))
			i += 4
		default:
			out.WriteByte(s[i])
		}
	}
	return out.String(), nil
}
