package survey

import (
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/escape"
)

// NeedFile is the name for the result of Need. No table's file has it.
const NeedFile = "need.yaml"

// Need returns the need file, which refers to each table's profile by its File.
func (s *Survey) Need() string {
	var b strings.Builder
	comment := func(indent string, lines ...string) {
		for _, line := range lines {
			fmt.Fprintf(&b, "%s# %s\n", indent, escape.Line(line))
		}
	}

	comment("", "Written by ctl size --from. Check what was assumed, here and in each profile:")
	comment("", bullets(s.Assumptions)...)
	if len(s.LeftOut) > 0 {
		comment("", "Left out:")
		comment("", bullets(s.LeftOut)...)
	}

	b.WriteString("tables:\n")
	for _, t := range s.Tables {
		rates := map[string]int{}
		for datacenter, rate := range t.Rates {
			if rate > 0 {
				rates[datacenter] = whole(rate)
			}
		}
		if len(rates) == 0 {
			rates[slices.Min(slices.Collect(maps.Keys(t.Replicas)))] = 1
		}

		fmt.Fprintf(&b, "  - profile: %s\n", t.File)
		fmt.Fprintf(&b, "    ops: %s  # weights\n", t.weights())
		fmt.Fprintf(&b, "    cl: %s\n", t.Consistency)
		fmt.Fprintf(&b, "    rate: %s  # client operations per second at the peak\n", s.byDatacenter(rates))
		fmt.Fprintf(&b, "    replicas: %s\n", s.byDatacenter(t.Replicas))
		if t.Fitted {
			fmt.Fprintf(&b, "    data: %d  # rows in one replica\n", whole(t.Rows))
		} else {
			fmt.Fprintf(&b, "    data: %dMiB  # on disk, in one replica\n", whole(t.DiskBytes/(1<<20)))
		}
	}
	return b.String()
}

// whole rounds to a positive integer.
func whole(x float64) int { return int(math.Round(within(x, 1, 1e15))) }

func (t *Table) weights() string {
	switch len(t.Operations) {
	case 0:
		return "partition=1"
	case 1:
		return t.Operations[0].Name + "=1"
	}
	var entries []string
	for _, o := range t.Operations {
		weight := strconv.Itoa(whole(o.Rate))
		if o.Rate < 10 { // rounding would change its share too much
			weight = strconv.FormatFloat(max(o.Rate, 0.01), 'f', 2, 64)
		}
		entries = append(entries, o.Name+"="+weight)
	}
	return strings.Join(entries, ",")
}

func (s *Survey) byDatacenter(values map[string]int) string {
	if len(s.Datacenters) == 1 {
		return fmt.Sprint(values[s.Datacenters[0]])
	}
	var names, parts []string
	for _, datacenter := range s.Datacenters {
		name := distinct(safeName(datacenter), "", names)
		names = append(names, name)
		if n := values[datacenter]; n > 0 {
			parts = append(parts, fmt.Sprintf("%s=%d", name, n))
		}
	}
	return strings.Join(parts, ",")
}

// fileName returns a name for a table's profile that no other table of the survey has.
func (s *Survey) fileName(n tableName) string {
	var taken []string
	for _, t := range s.Tables {
		taken = append(taken, t.File)
	}
	return distinct(safeName(n.keyspace)+"."+safeName(n.table), ".yaml", taken)
}

var unsafeInName = regexp.MustCompile(`^-|[^\w-]`)

// safeName makes a name from the cluster safe as a part of a file name and of a YAML scalar. Without that, a slash
// would let the cluster write outside the directory.
func safeName(name string) string {
	name = unsafeInName.ReplaceAllString(name, "_")
	return name[:min(len(name), 100)]
}

// distinct returns stem and suffix, with a number between them if the name is taken. It ignores case, as some file
// systems do.
func distinct(stem, suffix string, taken []string) string {
	name := stem + suffix
	for n := 2; slices.ContainsFunc(taken, func(other string) bool { return strings.EqualFold(other, name) }); n++ {
		name = fmt.Sprintf("%s-%d%s", stem, n, suffix)
	}
	return name
}

func bullets(lines []string) (out []string) {
	for _, line := range lines {
		out = append(out, "- "+line)
	}
	return out
}
