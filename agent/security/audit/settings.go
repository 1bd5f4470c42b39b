package audit

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus/internal/bytesize"
)

// Settings are the audit_logging_options. Start from DefaultSettings and change them with Set. Only Dir,
// SecurityBytesMax and SecurityAgeMin apply to the security logs.
type Settings struct {
	Enabled bool
	Logger  string // Cassandra's class name; the format is the same for all
	Dir     string

	Keyspaces, Categories, Users Selection

	RollCycle        string
	Block            bool // when the queue is full, delay or refuse statements instead of dropping their records
	QueueBytesMax    int64
	LogBytesMax      int64
	SecurityBytesMax int64         // for the six security logs together
	SecurityAgeMin   time.Duration // younger security records are never deleted
	ArchiveCommand   string        // not supported; see Check
}

// Selection selects names. As in Cassandra, an empty Included selects all names, and Excluded takes precedence.
type Selection struct{ Included, Excluded []string }

// DefaultSettings returns Cassandra's defaults, except for a smaller queue, which a node with little memory can afford.
func DefaultSettings() Settings {
	return Settings{Logger: "BinAuditLogger", RollCycle: "HOURLY", Block: true,
		Keyspaces:     Selection{Excluded: []string{"system", "system_schema", "system_virtual_schema"}},
		QueueBytesMax: 16 << 20, LogBytesMax: 16 << 30, SecurityBytesMax: 1 << 30, SecurityAgeMin: 7 * day}
}

const day = 24 * time.Hour

var rollCycles = map[string]time.Duration{"MINUTELY": time.Minute, "HOURLY": time.Hour, "DAILY": day}

// The lower limits of the sizes. They let the longest line fit into a queue and into a file.
const (
	queueBytesMin    = 64 << 10
	logBytesMin      = max(1<<20, filesPerLog*lineBytesMax)
	securityBytesMin = max(5<<20, (streamCount-1)*filesPerLog*lineBytesMax)
)

// Keys returns the keys that Set accepts.
func Keys() []string {
	return strings.Fields(`enabled logger audit_logs_dir included_keyspaces excluded_keyspaces included_categories
		excluded_categories included_users excluded_users roll_cycle block max_queue_weight max_log_size
		max_security_log_size min_security_log_days archive_command`)
}

// Set changes the setting with the given key of audit_logging_options. Lists are separated by commas.
func (s *Settings) Set(key, text string) (err error) {
	switch key {
	case "enabled":
		s.Enabled, err = parseBool(text)
	case "logger":
		s.Logger = text[strings.LastIndexByte(text, '.')+1:]
	case "audit_logs_dir":
		s.Dir = text
	case "included_keyspaces":
		s.Keyspaces.Included = parseList(text)
	case "excluded_keyspaces":
		s.Keyspaces.Excluded = parseList(text)
	case "included_categories":
		s.Categories.Included, err = parseCategories(text)
	case "excluded_categories":
		s.Categories.Excluded, err = parseCategories(text)
	case "included_users":
		s.Users.Included = parseList(text)
	case "excluded_users":
		s.Users.Excluded = parseList(text)
	case "roll_cycle":
		s.RollCycle = strings.ToUpper(text)
		if rollCycles[s.RollCycle] == 0 {
			err = fmt.Errorf("%q is not one of MINUTELY, HOURLY, DAILY", text)
		}
	case "block":
		s.Block, err = parseBool(text)
	case "max_queue_weight":
		s.QueueBytesMax, err = parseSize(text, queueBytesMin, 2<<30-1)
	case "max_log_size":
		s.LogBytesMax, err = parseSize(text, logBytesMin, 1<<50)
	case "max_security_log_size":
		s.SecurityBytesMax, err = parseSize(text, securityBytesMin, 1<<50)
	case "min_security_log_days":
		s.SecurityAgeMin, err = parseDays(text)
	case "archive_command":
		s.ArchiveCommand = text
	default:
		err = errors.New("unknown key")
	}
	return err
}

// Check returns an error if the optional log cannot be enabled with these settings.
func (s *Settings) Check() error {
	switch {
	case s.Logger != "BinAuditLogger" && s.Logger != "FileAuditLogger":
		return fmt.Errorf("logger %s is not supported; use BinAuditLogger or FileAuditLogger, which both write JSON "+
			"lines", s.Logger)
	case s.ArchiveCommand != "":
		return errors.New("archive_command is not supported, because a node runs no other programs; " +
			"remove it, and let a log collector or a timer copy the files")
	}
	return nil
}

func (s *Settings) limits() limits {
	return limits{
		queueBytes: int(s.QueueBytesMax),
		diskBytes:  s.LogBytesMax,
		roll:       rollCycles[s.RollCycle],
		block:      s.Block,
	}
}

func parseBool(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "true", "yes", "on":
		return true, nil
	case "false", "no", "off":
		return false, nil
	}
	return false, fmt.Errorf("%q is not true or false", text)
}

func parseDays(text string) (time.Duration, error) {
	const daysMax = 3650 // one file per day stays below fileCountMax
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 || n > daysMax {
		return 0, fmt.Errorf("%q is not a number of days from 0 to %d", text, daysMax)
	}
	return time.Duration(n) * day, nil
}

func parseList(text string) (names []string) {
	for name := range strings.SplitSeq(text, ",") {
		if name = strings.TrimSpace(name); name != "" {
			names = append(names, name)
		}
	}
	return names
}

func parseCategories(text string) ([]string, error) {
	names := parseList(strings.ToUpper(text))
	for _, name := range names {
		if !slices.Contains(categories, name) {
			return nil, fmt.Errorf("%q is not one of %s", name, strings.Join(categories, ", "))
		}
	}
	return names, nil
}

// parseSize accepts a number of bytes, as Cassandra does, or a number with a unit.
func parseSize(text string, least, most int64) (int64, error) {
	n, ok := bytesize.Parse(text)
	if !ok || n < least || n > most {
		return 0, fmt.Errorf("%q is not a size from %d to %d bytes, such as 16777216 or 16MiB", text, least, most)
	}
	return n, nil
}

// filter decides which records the optional log takes. It is immutable.
type filter struct {
	settings Settings
	types    [typeCount]bool
}

func newFilter(s Settings) *filter {
	f := &filter{settings: s}
	for t := range typeCount {
		f.types[t] = s.Categories.selects(t.info().category)
	}
	return f
}

func (f *filter) selects(t Type, user, keyspace string) bool {
	return f.types[t] && f.settings.Keyspaces.selects(keyspace) && f.settings.Users.selects(user)
}

func (s *Selection) selects(name string) bool {
	return !slices.Contains(s.Excluded, name) && (len(s.Included) == 0 || slices.Contains(s.Included, name))
}
