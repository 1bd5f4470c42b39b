package classic

import (
	"cmp"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Print writes the block of settings with which a log of cassandra-stress begins, and from which report tools take the
// command, the consistency level and the threads. Print writes only the lines of that block that have the same meaning
// here.
func (s *Settings) Print(w io.Writer) {
	heading := func(name string) { fmt.Fprintf(w, "%s:\n", name) }
	line := func(name string, value any) { fmt.Fprintf(w, "  %s: %v\n", name, value) }
	fmt.Fprintln(w, "******************** Stress Settings ********************")

	heading("Command")
	line("Type", s.Command)
	line("Count", withCommas(cmp.Or(s.Partitions, -1)))
	if s.Duration > 0 {
		line("Duration", fmt.Sprintf("%d SECONDS", s.Duration/time.Second))
	}
	line("No Warmup", s.NoWarmup)
	line("Consistency Level", s.Level)
	line("Serial Consistency Level", s.Serial)
	if s.Partitions > 0 || s.Duration > 0 {
		line("Target Uncertainty", "not applicable")
	} else {
		line("Target Uncertainty", fmt.Sprintf("%.3f", s.Uncertainty))
	}
	line("Key Size (bytes)", s.KeySize)

	heading("Rate")
	line("Auto", s.Rate.Threads == 0)
	if s.Rate.Threads == 0 {
		line("Min Threads", s.Rate.Least)
		line("Max Threads", s.Rate.Most)
	} else {
		line("Thread Count", s.Rate.Threads)
		line("OpsPer Sec", max(s.Rate.Fixed, s.Rate.Throttle))
	}

	heading("Population")
	if p := s.Population; p.Dist.IsZero() {
		line("Sequence", fmt.Sprintf("%d..%d", p.Low, p.High))
	} else {
		line("Distribution", p.Dist)
	}
	line("Wrap", s.Population.Dist.IsZero() && !s.Population.Once)

	heading("Errors")
	line("Ignore", s.Errors.Ignore)
	line("Tries", s.Errors.Retries+1)

	heading("Log")
	line("No Summary", s.Log.NoSummary)
	line("No Settings", s.Log.NoSettings)
	line("File", cmp.Or(s.Log.File, "null"))
	line("Interval Millis", s.Log.Interval.Milliseconds())
	line("Level", strings.ToUpper(s.Log.Level))

	heading("Mode")
	line("Username", cmp.Or(s.Mode.User, "null"))
	line("Connections Per Host", s.Mode.Connections)
	line("Compression", strings.ToUpper(s.Mode.Compression))

	heading("Node")
	line("Nodes", "["+strings.Join(s.Nodes.Addresses, ", ")+"]")
	line("Is White List", s.Nodes.Only)
	line("Datacenter", cmp.Or(s.Nodes.Datacenter, "null"))

	if s.Command != "user" {
		heading("Schema")
		line("Keyspace", s.Schema.Keyspace)
	}
	fmt.Fprintln(w)
}

var lastThreeDigits = regexp.MustCompile(`(\d)(\d{3})\b`)

// withCommas separates the thousands of a number.
func withCommas(n int64) string {
	text := strconv.FormatInt(n, 10)
	for lastThreeDigits.MatchString(text) {
		text = lastThreeDigits.ReplaceAllString(text, "$1,$2")
	}
	return text
}
