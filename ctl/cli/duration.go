package cli

import (
	"math"
	"strconv"
	"strings"
	"time"
)

// ParseDuration parses a duration in cassandra.yaml's syntax, such as "12h". units is the list of accepted units that
// nodetool's error message shows.
func ParseDuration(text, units string) (time.Duration, error) {
	digits := strings.TrimRight(text, "dhmsnu")
	n, err := strconv.ParseInt(digits, 10, 32)
	unit, ok := map[string]time.Duration{"d": 24 * time.Hour, "h": time.Hour, "m": time.Minute, "s": time.Second,
		"ms": time.Millisecond, "us": time.Microsecond, "ns": time.Nanosecond}[text[len(digits):]]
	if err != nil || !ok || n < 0 || n > int64(math.MaxInt64/unit) {
		return 0, Usagef("Invalid duration: %s Accepted units:[%s] where case matters and only "+
			"non-negative values.", text, units)
	}
	return time.Duration(n) * unit, nil
}

// FormatSeconds formats a duration in its largest unit, such as "1.5 hours". It returns "" for less than a second.
func FormatSeconds(seconds int64) string {
	for _, u := range []struct {
		seconds int64
		name    string
	}{{24 * 3600, "day"}, {3600, "hour"}, {60, "minute"}, {1, "second"}} {
		if n := float64(seconds) / float64(u.seconds); n >= 1 {
			text := strconv.FormatFloat(math.Round(n*10)/10, 'f', -1, 64) + " " + u.name
			if text != "1 "+u.name {
				text += "s"
			}
			return text
		}
	}
	return ""
}
