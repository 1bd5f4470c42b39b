package config

import (
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// ignoredNames lists the Cassandra settings that do not apply to Helenus. Each paragraph has the reason, in lines that
// start with #, and then the names. "name=old" also gives an old name, and "name.*" stands for those keys of a
// supported mapping that it accepts and ignores.
//
//go:embed ignored.txt
var ignoredNames string

// names knows every name that a configuration may contain.
type names struct {
	supported map[string]*setting
	ignored   map[string]string // the reason, by current name
	old       map[string]renamed
}

// renamed leads from an old name to the current one.
type renamed struct {
	name    string
	convert converter // nil if the value is written in the same way
}

// converter rewrites a value that was given under an old name in the syntax of the current name.
type converter func(text string) (string, error)

// newNames returns the names, with the supported settings bound to the fields of c.
func newNames(c *Config) names {
	n := names{supported: map[string]*setting{}, ignored: map[string]string{}, old: map[string]renamed{}}
	for _, s := range settings(c) {
		n.supported[s.name] = s
		for old, convert := range s.old {
			n.old[old] = renamed{s.name, convert}
		}
	}
	for paragraph := range strings.SplitSeq(ignoredNames, "\n\n") {
		var reason []string
		for line := range strings.Lines(paragraph) {
			if text, ok := strings.CutPrefix(line, "#"); ok {
				reason = append(reason, strings.TrimSpace(text))
				continue
			}
			for _, entry := range strings.Fields(line) {
				name, old, wasRenamed := strings.Cut(entry, "=")
				n.ignored[name] = strings.Join(reason, " ")
				if wasRenamed {
					n.old[old] = renamed{name: name}
				}
			}
		}
	}
	return n
}

// Names returns the sorted names of all implemented settings.
func Names() []string { return slices.Sorted(maps.Keys(newNames(&Config{}).supported)) }

// Current translates a setting's name and value, which may come from an older Cassandra release, to the current name
// and syntax. It fails with the reason if the setting does not apply to Helenus. An unknown name is returned unchanged.
func Current(name, text string) (string, string, error) {
	n := newNames(&Config{})
	r, _ := n.find(name)
	if why := n.ignored[r.name]; why != "" {
		return "", "", fmt.Errorf("%s does not apply to Helenus. %s", name, why)
	}
	v, err := r.value(value{text: text})
	if err != nil {
		return "", "", fmt.Errorf("%s: %w", name, err)
	}
	return r.name, v.text, nil
}

// unitSuffixes maps the suffixes of names from before Cassandra 4.1, as in read_request_timeout_in_ms, to their units.
var unitSuffixes = map[string]string{"_in_ms": "ms", "_in_secs": "s", "_in_sec": "s", "_in_minutes": "m",
	"_in_mb": "MiB", "_in_kb": "KiB", "_in_bytes": "B"}

// find returns the current name of a setting, and reports whether it is known.
func (n names) find(name string) (renamed, bool) {
	isCurrent := func(name string) bool { return n.supported[name] != nil || n.ignored[name] != "" }
	if isCurrent(name) {
		return renamed{name: name}, true
	}
	if r, ok := n.old[name]; ok {
		return r, true
	}
	for suffix, unit := range unitSuffixes {
		if stem, ok := strings.CutSuffix(name, suffix); ok && isCurrent(stem) {
			return renamed{stem, inUnit(unit)}, true
		}
	}
	// Cassandra also accepts the keys of a mapping as dotted names.
	if group, _, _ := strings.Cut(name, "."); n.ignored[group] != "" {
		return renamed{name: name}, true
	}
	return renamed{name: name}, false
}

// nearest returns a "did you mean" suggestion for a misspelled name, or "" if no known name is close.
func (n names) nearest(name string) string {
	return nearest(name, slices.AppendSeq(slices.Collect(maps.Keys(n.supported)), maps.Keys(n.ignored)))
}

// value converts a value that was given under the old name.
func (r renamed) value(v value) (value, error) {
	if r.convert == nil {
		return v, nil
	}
	text, err := v.scalar()
	if err == nil && text != "" {
		text, err = r.convert(text)
	}
	return value{text: text}, err
}

// fromInteger returns a converter for an old name that takes an integer.
func fromInteger(format func(n int64) string) converter {
	return func(text string) (string, error) {
		const bitSize = 46 // small enough that no conversion overflows
		n, err := strconv.ParseInt(ungrouped(text), 10, bitSize)
		if err != nil {
			return "", fmt.Errorf("%q is not an integer", text)
		}
		return format(n), nil
	}
}

func inUnit(unit string) converter {
	return fromInteger(func(n int64) string { return fmt.Sprint(n, unit) })
}

// megabits converts decimal megabits per second.
func megabits() converter {
	const bytesPerMegabit = 1_000_000 / 8
	return fromInteger(func(n int64) string { return fmt.Sprint(n*bytesPerMegabit, "B/s") })
}

// bytesOrAuto converts a number of bytes, where -1 lets the node choose.
func bytesOrAuto() converter {
	return fromInteger(func(n int64) string {
		if n == -1 {
			return "auto"
		}
		return fmt.Sprint(n, "B")
	})
}

// withoutSystem converts an old threshold on the number of keyspaces or tables to a guardrail. The threshold included
// Cassandra's system keyspaces or tables, but the guardrail does not, so the converter subtracts their count.
func withoutSystem(count int64) converter {
	return fromInteger(func(n int64) string { return fmt.Sprint(max(1, n-count)) })
}

// fractionalMillis converts a decimal number of milliseconds.
func fractionalMillis(text string) (string, error) {
	millis, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return "", fmt.Errorf("%q is not a number", text)
	}
	return fmt.Sprintf("%.0fus", millis*1000), nil
}
