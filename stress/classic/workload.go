package classic

import (
	"fmt"
	"strings"

	"helenus"
	"helenus/stress/gen"
)

// Workload describes a run of one profile, for programs that have no command line. Its texts may come from a file that
// someone else has written: each is parsed by itself, so none can add an option such as --during.
//
// It has only plain values, so that it can be sent to a worker.
type Workload struct {
	Profile     string // the file
	Mix         string // such as insert=1,day=3
	Consistency string
	// Alternates draws each operation's kind by itself, instead of running several of one kind in a row.
	Alternates bool

	// The partitions are drawn from the distribution Dist, or else run from First to Last in sequence. If
	// neither is set, the default of the command line applies.
	Dist        string
	First, Last int64
	// Visits, if set, makes the run write every row of the sequence once, with this many inserts per partition.
	Visits int64
	// OnePartition limits each insert to one partition, whatever the profile says.
	OnePartition bool

	Threads      int // 0 leaves it to the caller of the campaign
	IgnoreErrors bool
}

// Settings returns the settings of the workload.
func (w Workload) Settings() (*Settings, error) {
	s := defaults()
	s.Command = "user"
	s.Workload = &w
	s.Line = fmt.Sprintf("user profile=%s ops(%s) cl=%s", w.Profile, w.Mix, w.Consistency)
	s.Profiles = []string{w.Profile}
	s.NoWarmup = true
	s.Errors.Ignore = w.IgnoreErrors
	s.Rate.Threads = w.Threads
	s.given.threads = w.Threads > 0
	if w.Alternates {
		s.Runs = gen.Fixed(1)
	}

	setMix := weights(func(name string) (string, bool) { return name, true })
	if err := setMix(s, strings.Join(strings.Fields(w.Mix), "")); err != nil {
		return nil, fmt.Errorf("operations %q: %w", w.Mix, err)
	}
	var err error
	s.Level, err = helenus.ParseConsistency(w.Consistency)
	if err != nil {
		return nil, err
	}
	if err := w.setPopulation(s); err != nil {
		return nil, err
	}
	return s, s.complete()
}

func (w Workload) setPopulation(s *Settings) (err error) {
	if w.Dist != "" {
		s.given.dist = true
		s.Population.Dist, err = gen.ParseSpec(w.Dist)
		return err
	}

	s.given.seq = w.Last > 0
	s.Population.Low, s.Population.High = w.First, w.Last
	if w.OnePartition {
		s.Insert.Partitions = gen.Fixed(1)
	}
	if w.Visits == 0 {
		return nil
	}

	s.Population.Once = true
	s.Population.Visits = gen.Fixed(w.Visits)
	s.Insert.Select, err = gen.ParseRatio("fixed(1)/1")
	return err
}
