package classic

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus"
	"helenus/stress/gen"
	"helenus/stress/profile"
)

// option is one argument of a command or option group, such as threads= in -rate threads=8. Its set function parses the
// argument's value and stores it in the Settings.
type option struct {
	// name ends with the character that introduces the value, if there is one: =, <, > or an opening parenthesis.
	name string
	help string
	set  func(s *Settings, value string) error
}

// group is a command or an option group such as -rate, with the options that may follow it.
type group struct {
	name, help string
	options    []option
	bare       func(s *Settings, value string) error // handles a positional argument
}

// number returns a setter for an option whose value is an integer from low to high.
func number(low, high int64, into func(*Settings, int64)) func(*Settings, string) error {
	return func(s *Settings, text string) error {
		n, err := gen.ParseInt(text)
		if err != nil {
			return err
		}
		if n < low || n > high {
			return fmt.Errorf("%d is not between %d and %d", n, low, high)
		}
		into(s, n)
		return nil
	}
}

func text(into func(*Settings) *string) func(*Settings, string) error {
	return func(s *Settings, v string) error {
		if v == "" {
			return errors.New("missing value")
		}
		*into(s) = v
		return nil
	}
}

func oneOf(into func(*Settings) *string, words ...string) func(*Settings, string) error {
	return func(s *Settings, v string) error {
		for _, w := range words {
			if strings.EqualFold(v, w) {
				*into(s) = w
				return nil
			}
		}
		return fmt.Errorf("%q: must be one of %s", v, strings.Join(words, ", "))
	}
}

func flag(set func(*Settings)) func(*Settings, string) error {
	return func(s *Settings, _ string) error { set(s); return nil }
}

// ignored is the setter for options that matter only to the Java implementation of cassandra-stress. They are accepted
// so that existing scripts work.
func ignored(*Settings, string) error { return nil }

func spec(into func(*Settings) *gen.Spec) func(*Settings, string) error {
	return func(s *Settings, v string) (err error) {
		*into(s), err = gen.ParseSpec(v)
		return err
	}
}

func ratio(into func(*Settings) *gen.Ratio) func(*Settings, string) error {
	return func(s *Settings, v string) (err error) {
		*into(s), err = gen.ParseRatio(v)
		return err
	}
}

func level(into func(*Settings) *helenus.Consistency) func(*Settings, string) error {
	return func(s *Settings, v string) (err error) {
		*into(s), err = helenus.ParseConsistency(v)
		return err
	}
}

// span parses a duration such as 500ms, 10s, 5m, 2h or 1d. A bare number is in seconds.
func span(text string) (time.Duration, error) {
	t := strings.ToLower(text)
	for _, u := range []struct {
		suffix string
		unit   time.Duration
	}{{"ms", time.Millisecond}, {"s", time.Second}, {"m", time.Minute}, {"h", time.Hour}, {"d", 24 * time.Hour},
		{"", time.Second}} {
		digits, ok := strings.CutSuffix(t, u.suffix)
		if !ok {
			continue
		}
		n, err := strconv.ParseInt(digits, 10, 64)
		if err != nil || n <= 0 || n > int64(math.MaxInt64/u.unit) {
			break
		}
		return time.Duration(n) * u.unit, nil
	}
	return 0, fmt.Errorf("invalid duration %q; expected one like 30s, 10m, 2h or 1d", text)
}

func duration(into func(*Settings) *time.Duration) func(*Settings, string) error {
	return func(s *Settings, v string) (err error) {
		*into(s), err = span(v)
		return err
	}
}

// rate returns a setter for an option whose value is in operations per second, such as 5000/s.
func rate(into func(*Settings) *uint64) func(*Settings, string) error {
	return func(s *Settings, v string) error {
		n, err := gen.ParseInt(strings.TrimSuffix(strings.ToLower(v), "/s"))
		if err != nil || n < 0 || n > math.MaxUint32 {
			return fmt.Errorf("invalid rate %q; expected one like 5000/s", v)
		}
		*into(s) = uint64(n)
		return nil
	}
}

// pairs parses key=value,key=value.
func pairs(text string, each func(key, value string) error) error {
	for part := range strings.SplitSeq(text, ",") {
		key, value, ok := strings.Cut(part, "=")
		if !ok || key == "" || value == "" {
			return fmt.Errorf("expected name=value, got %q", part)
		}
		if err := each(key, value); err != nil {
			return err
		}
	}
	return nil
}

// weights returns a setter for a list of operations and their weights, such as read=3,write=1. known returns the
// canonical form of an operation's name, or false if there is no such operation.
func weights(known func(name string) (string, bool)) func(*Settings, string) error {
	return func(s *Settings, v string) error {
		s.Mix = nil
		sum := 0.0
		err := pairs(v, func(name, value string) error {
			full, ok := known(name)
			share, err := strconv.ParseFloat(value, 64)
			if !ok {
				return fmt.Errorf("unknown operation %q", name)
			}
			if err != nil || !(share >= 0) || share > 1e9 {
				return fmt.Errorf("invalid weight %s=%s", name, value)
			}
			if slices.ContainsFunc(s.Mix, func(w Weight) bool { return strings.EqualFold(w.Name, full) }) {
				return fmt.Errorf("%s is given twice", name)
			}
			sum += share
			s.Mix = append(s.Mix, Weight{full, share})
			return nil
		})
		if err == nil && sum == 0 {
			err = errors.New("at least one operation must have a positive weight")
		}
		return err
	}
}

// strategy returns a setter for the options of a replication or compaction strategy. renamed maps the keys of
// cassandra-stress to the keys of CQL, such as strategy to class.
func strategy(into func(*Settings) *map[string]string, renamed map[string]string) func(*Settings, string) error {
	return func(s *Settings, v string) error {
		m := map[string]string{}
		err := pairs(v, func(key, value string) error {
			if full := renamed[strings.ToLower(key)]; full != "" {
				key = full
			}
			m[key] = value
			return nil
		})
		*into(s) = m
		return err
	}
}

func replication(s *Settings, v string) error {
	err := strategy(func(s *Settings) *map[string]string { return &s.Schema.Replication },
		map[string]string{"strategy": "class", "factor": "replication_factor"})(s, v)
	m := s.Schema.Replication
	class := m["class"]
	m["class"] = class[strings.LastIndexByte(class, '.')+1:]
	if m["class"] == "" {
		m["class"] = "SimpleStrategy"
	}
	if m["class"] == "SimpleStrategy" && m["replication_factor"] == "" {
		m["replication_factor"] = "1"
	}
	return err
}

func batchType(s *Settings, v string) error {
	b, err := profile.ParseBatch(v)
	s.Insert.Batch = &b
	return err
}
