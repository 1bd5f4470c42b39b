package snitch

import (
	"errors"
	"fmt"
	"io/fs"

	"helenus/internal/textfile"
)

// fileBytesMax limits the size of a properties file. It is enough for 100,000 addresses.
const fileBytesMax = textfile.SettingsBytesMax

// properties is a parsed Java properties file.
type properties struct {
	name       string
	missingErr error // non-nil if the file does not exist
	entries    []textfile.Property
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
func (p *properties) get(key string) *textfile.Property {
	for i := range p.entries {
		if p.entries[i].Key == key {
			return &p.entries[i]
		}
	}
	return nil
}

// parse parses the java.util.Properties format. If a key is repeated, the last value wins, as in Java.
func (p *properties) parse(data []byte) error {
	entries, err := textfile.JavaProperties(data)
	if bad, ok := errors.AsType[*textfile.LineError](err); ok {
		return p.errorAt(bad.Line, "%w", bad.Err)
	}

	seen := make(map[string]int)
	for _, entry := range entries {
		before, ok := seen[entry.Key]
		switch {
		case !ok:
			seen[entry.Key] = len(p.entries)
			p.entries = append(p.entries, entry)
		case p.entries[before].Value != entry.Value:
			p.notes = append(p.notes, fmt.Sprintf("%s:%d: %s replaces the value on line %d", p.name, entry.Line,
				entry.Key, p.entries[before].Line))
			p.entries[before] = entry
		}
	}
	return err
}
