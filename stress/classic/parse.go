package classic

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"helenus/stress/gen"
)

// Error is a usage error. Topic is the help topic that covers it.
type Error struct{ Text, Topic string }

func (e *Error) Error() string { return e.Text }

func usageError(topic, format string, args ...any) error {
	return &Error{fmt.Sprintf(format, args...), topic}
}

// Is reports whether args use cassandra-stress syntax: single-dash option groups, or arguments such as n=100 and
// no-warmup.
func Is(args []string) bool {
	for _, a := range args {
		if !strings.HasPrefix(a, "-") && (strings.ContainsAny(a, "=<>(") || strings.EqualFold(a, "no-warmup")) {
			return true
		}
		for _, g := range options() {
			if !strings.HasPrefix(a, "--") && strings.EqualFold(a, g.name) {
				return true
			}
		}
	}
	return false
}

var (
	blankBefore = regexp.MustCompile(`\s+([,=()])`)
	blankAfter  = regexp.MustCompile(`([,=(])\s+`)
	// Spaces are significant in file names and titles.
	named = regexp.MustCompile(`^(?i)(title|revision|file|hdrfile|profile|truststore|keystore)=`)
)

// blank is a placeholder that protects the spaces in file names and titles while words splits the command line.
const blank = "\x1f"

// words normalizes the arguments as cassandra-stress does. It joins them, removes the spaces around commas, equals
// signs and parentheses, and splits the result at the remaining spaces. As a result, "ops(insert=1," and "read=2)"
// become one word.
func words(args []string) []string {
	args = slices.Clone(args)
	for i, a := range args {
		if named.MatchString(a) {
			args[i] = strings.ReplaceAll(a, " ", blank)
		}
	}
	line := strings.Join(args, " ")
	line = blankBefore.ReplaceAllString(line, "$1")
	line = blankAfter.ReplaceAllString(line, "$1")
	all := strings.Fields(line)
	for i := range all {
		all[i] = strings.ReplaceAll(all[i], blank, " ")
	}
	return all
}

// commandFirst moves double-dash options from before the command to the end, because the parser expects the command to
// be the first word.
func commandFirst(all []string) []string {
	var moved []string
	for len(all) > 0 {
		at := slices.IndexFunc(options(), func(g group) bool {
			return strings.HasPrefix(g.name, "--") && strings.EqualFold(g.name, all[0])
		})
		if at < 0 {
			break
		}
		n := 2
		if options()[at].bare == nil {
			n = 1
		}
		n = min(n, len(all))
		moved = append(moved, all[:n]...)
		all = all[n:]
	}
	return append(slices.Clone(all), moved...)
}

var secret = regexp.MustCompile(`(?is)(password=).+`)

// Shown returns the command line for display, with passwords masked.
func Shown(args []string) string {
	args = slices.Clone(args)
	for i := range args {
		args[i] = secret.ReplaceAllString(args[i], "$1***")
	}
	return strings.Join(args, " ")
}

// Parse parses a command line without the program name. Usage errors have the type *Error.
func Parse(args []string) (*Settings, error) {
	s := defaults()
	s.Line = Shown(args)
	s.Args = args
	seen := map[string]bool{}
	s.given.words = seen

	// The value of --during is a shell command. Remove it first, because words would split it at its spaces.
	if i := slices.Index(args, "--during"); i >= 0 && i+1 < len(args) {
		s.Own.During, seen["--during"] = args[i+1], true
		args = append(slices.Clone(args[:i]), args[i+2:]...)
	}

	all := commandFirst(words(args))
	if len(all) == 0 {
		return nil, usageError("",
			"No command given; use write, read, mixed, counter_write, counter_read, user, help, print or version")
	}

	name := strings.ReplaceAll(strings.ToLower(all[0]), "_", "")
	switch name {
	case "-?", "-h", "--help":
		name = "help"
	}
	if full, ok := basic(name); ok {
		name = strings.ReplaceAll(full, "_", "")
	}

	command, ok := commands()[name]
	if !ok {
		return nil, usageError("",
			"Unknown command %q; use write, read, mixed, counter_write, counter_read, user, help, print or version",
			all[0])
	}
	s.Command = command.name

	at, rest := command, all[1:]
	count := 0
	for i := 0; i <= len(rest); i++ {
		if i < len(rest) && (!strings.HasPrefix(rest[i], "-") || s.Command == "help") {
			if err := at.accept(s, rest[i], seen); err != nil {
				return nil, err
			}
			count++
			continue
		}

		if at.bare != nil && len(at.options) == 0 && count == 0 && at.name != "help" {
			return nil, usageError(at.name, "%s needs an argument: %s", at.name, at.help)
		}
		if i == len(rest) {
			break
		}

		next := slices.IndexFunc(options(), func(g group) bool { return strings.EqualFold(g.name, rest[i]) })
		if next < 0 {
			return nil, usageError("", "Unknown option %s; available: %s", rest[i], strings.Join(optionNames(), " "))
		}
		at = options()[next]
		count = 0
		if seen[at.name] {
			return nil, usageError(at.name, "%s is given twice", at.name)
		}
		seen[at.name] = true

		switch at.name {
		case "--verify":
			s.Own.Verify = true
		case "--no-routing":
			s.Own.Routing = false
		}
	}
	return s, s.complete()
}

func optionNames() (names []string) {
	for _, g := range options() {
		names = append(names, g.name)
	}
	return names
}

// accept passes an argument to the option that it names.
func (g *group) accept(s *Settings, word string, seen map[string]bool) error {
	lower := strings.ToLower(word)
	for _, o := range g.options {
		value, ok := "", false
		last := o.name[len(o.name)-1]
		switch {
		case last == '(':
			ok = strings.HasPrefix(lower, o.name) && strings.HasSuffix(lower, ")")
			if ok {
				value = word[len(o.name) : len(word)-1]
			}
		case strings.IndexByte("=<>", last) >= 0:
			ok = strings.HasPrefix(lower, o.name) && !(last != '=' && strings.HasPrefix(lower, o.name+"="))
			if ok {
				value = word[len(o.name):]
			}
		default:
			ok = lower == o.name
		}
		if !ok {
			continue
		}

		key := g.name + " " + o.name
		if seen[key] {
			return usageError(g.name, "%s: %s is given twice", g.name, strings.TrimRight(o.name, "=<>("))
		}
		seen[key] = true
		if err := o.set(s, value); err != nil {
			return usageError(g.name, "%s %s: %v", g.name, word, err)
		}
		return nil
	}

	if g.bare != nil && !seen[g.name+" bare"] {
		seen[g.name+" bare"] = true
		if err := g.bare(s, word); err != nil {
			return usageError(g.name, "%s %s: %v", g.name, word, err)
		}
		return nil
	}
	return usageError(g.name, "%s: unknown argument %q", g.name, word)
}

// complete fills in dependent defaults and rejects conflicting options.
func (s *Settings) complete() error {
	switch s.Command {
	case "help", "version":
		return nil
	case "print":
		if s.Distribution.IsZero() {
			return usageError("print", "print needs a distribution: dist=gaussian(1..100)")
		}
		return nil
	case "user":
		if len(s.Profiles) == 0 {
			return usageError("user", "user needs profile=FILE")
		}
		if len(s.Mix) == 0 {
			return usageError("user", "user needs the operations to run, such as 'ops(insert=1)'")
		}
	case "mixed":
		if len(s.Mix) == 0 {
			s.Mix = []Weight{{"read", 1}, {"write", 1}}
		}
	default:
		s.Mix = []Weight{{s.Command, 1}}
	}

	if s.Partitions > 0 && s.Duration > 0 {
		return usageError(s.Command, "n= and duration= cannot be combined")
	}
	if err := s.rejectConflicts(); err != nil {
		return err
	}
	if err := s.completePopulation(); err != nil {
		return err
	}
	return s.completeRate()
}

// rejectConflicts returns an error for an option that would have no effect, or cannot work, given the other options.
func (s *Settings) rejectConflicts() error {
	if s.Partitions > 0 || s.Duration > 0 {
		const why = "those already set the length of the run"
		if err := s.Refuse("n= and duration=", []Refusal{{"err<", why}, {"n>", why}, {"n<", why}}); err != nil {
			return err
		}
	}
	switch {
	case s.Given("-graph") && s.Graph.File == "":
		return usageError("-graph", "-graph needs file=")
	case s.Own.Verify && s.Errors.SkipValidation:
		return usageError("--verify", "--verify and -errors skip-read-validation cannot be combined")
	case s.Own.Verify && (s.Command == "write" || s.Command == "counter_write"):
		return usageError("--verify", "--verify: %s reads nothing", s.Command)
	case s.Own.Driver == "gocql" && s.Mode.Unprepared:
		return usageError("--driver",
			"--driver gocql and -mode unprepared cannot be combined: that driver prepares all statements")
	}
	return nil
}

func (s *Settings) completePopulation() error {
	p := &s.Population
	most := s.Partitions
	if most <= 0 {
		most = 1_000_000
	}
	onlyInserts := s.Command == "user" && len(s.Mix) == 1 && strings.EqualFold(s.Mix[0].Name, "insert")
	onlyWrites := s.Command == "write" || s.Command == "counter_write" || onlyInserts
	switch {
	case s.given.seq && s.given.dist:
		return usageError("-pop", "-pop: seq= and dist= cannot be combined")
	case s.given.seq, s.given.dist:
	case onlyWrites || p.Once || !p.Lookback.IsZero():
		p.Low, p.High = 1, most
	default:
		p.Dist = gen.MustSpec(fmt.Sprintf("gaussian(1..%d)", most))
	}
	if s.given.dist && p.Once {
		return usageError("-pop", "-pop: no-wrap requires seq=")
	}
	return nil
}

// threadsDefault is the thread count if -rate gives none and the load either has a set rate or writes a set number of
// partitions. For other loads, the thread count is found by a search.
const threadsDefault = 200

func (s *Settings) completeRate() error {
	r := &s.Rate
	switch {
	case s.given.threads && s.given.auto:
		return usageError("-rate", "-rate: threads= and auto cannot be combined")
	case r.Fixed > 0 && r.Throttle > 0:
		return usageError("-rate", "-rate: fixed= and throttle= cannot be combined")
	case r.Least > r.Most:
		return usageError("-rate", "-rate: threads>=%d exceeds threads<=%d", r.Least, r.Most)
	}

	shaped := len(s.Own.Shape) > 0 || s.Own.Trace != ""
	paced := r.Fixed > 0 || r.Throttle > 0 || shaped
	if shaped && (r.Fixed > 0 || r.Throttle > 0) {
		return usageError("--shape", "--shape and a fixed rate cannot be combined")
	}

	if s.given.threads || s.given.auto {
		if s.given.auto && paced {
			return usageError("-rate", "-rate: a fixed rate needs threads=, not auto")
		}
		if s.given.auto {
			r.Threads = 0
		}
		return nil
	}

	isWrite := s.Command == "write" || s.Command == "counter_write"
	if paced || (s.Partitions > 0 && isWrite) {
		r.Threads = threadsDefault
		return nil
	}
	r.Auto = true
	return nil
}

var errNoTopic = errors.New("unknown command or option")
