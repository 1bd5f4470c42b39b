package migrate

import (
	"cmp"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"helenus/ctl/cli"
	"helenus/ctl/load"
	"helenus/internal/token"
)

// progress is what Verify must remember in order to resume. Its size does not depend on the size of the tables.
// The file's name has a digest of the tables and flags; see ctl/FORMAT.md.
type progress struct {
	Format int                       `json:"format"`
	Began  time.Time                 `json:"began"`
	Tables map[string]*tableProgress `json:"tables"` // by name.String

	mu      sync.Mutex // guards Tables, and all that it refers to
	file    cli.ProgressFile
	saved   time.Time
	saveErr error // of the last attempt
}

// tableProgress is the progress of one table.
type tableProgress struct {
	Identity string     `json:"identity"` // changes if the table is altered or recreated in either cluster
	Result   Comparison `json:"result"`   // of all but the unread spans
	Unread   [][]*span  `json:"unread"`   // for each projection
}

// span is a token range that does not wrap around, in the partitioner's text form.
type span struct {
	Left  string `json:"left"`
	Right string `json:"right"`
}

func (s *span) parse(p token.Partitioner) (token.Range, error) {
	left, leftErr := p.Parse(s.Left)
	right, rightErr := p.Parse(s.Right)
	return token.Range{Left: left, Right: right}, cmp.Or(leftErr, rightErr)
}

const (
	progressFormat = 1
	saveInterval   = 10 * time.Second
)

// openProgress returns the progress of the earlier run with the same options if o.Resume is set, and otherwise none.
func (m *Migration) openProgress(o VerifyOptions) (*progress, error) {
	id := load.Digest(m.Source.CQL, m.Target.CQL, m.Include, m.Exclude, o.Consistency, o.IgnoreWriteTime, o.Fix,
		o.TargetIsPrimary, o.Overwrite, o.SamplePercent)
	p := &progress{Format: progressFormat, Began: time.Now(), Tables: map[string]*tableProgress{},
		file: cli.ProgressFile{FS: m.FS, Path: filepath.Join(m.StateDir, "verify-"+id+".json"), Format: progressFormat}}
	if !o.Resume {
		// This replaces the progress of an earlier run, which must not be mistaken for the progress of this run.
		p.save()
		return p, nil
	}
	found, err := p.file.Load(p)
	if err != nil {
		return nil, err
	}
	if !found || p.Tables == nil {
		return nil, cli.Errorf("%s has no unfinished comparison with these tables and flags: repeat those of the "+
			"earlier run, or omit --resume", m.StateDir)
	}
	m.logf("Resuming the comparison that began at %s. The rows that it has compared are not read again.",
		p.Began.Format(time.DateTime))
	return p, nil
}

// save writes the file. A failure does not stop the comparison, because it only makes a later run repeat some work.
func (p *progress) save() {
	p.saved = time.Now()
	p.saveErr = p.file.FS.MkdirAll(filepath.Dir(p.file.Path))
	if p.saveErr == nil {
		p.saveErr = p.file.Save(p)
	}
}

// update makes a change under the lock, and saves the progress if that is due.
func (p *progress) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	if time.Since(p.saved) >= saveInterval {
		p.save()
	}
}

// closeProgress removes the file if nothing is left to read, and otherwise saves it and says how to go on.
func (m *Migration) closeProgress(p *progress, interrupted bool) {
	unfinished := interrupted
	for _, t := range p.Tables {
		unfinished = unfinished || (t != nil && len(slices.Concat(t.Unread...)) > 0)
	}
	if !unfinished {
		_ = p.file.FS.Remove(p.file.Path) // at worst, --resume repeats the result
		return
	}
	p.save()
	if p.saveErr != nil {
		m.warnf("the comparison cannot be resumed: %v", p.saveErr)
		return
	}
	m.logf("The comparison is incomplete. Run it again with --resume to compare only the rest.")
}

// of returns the progress of a table, and must not be called during a scan. Unless an earlier run has begun the same
// table, all of ranges is unread.
func (p *progress) of(s *survey, t *table, ranges []token.Range) *tableProgress {
	identity := load.Digest(t.digest(), s.to.tables[t.String()].digest())
	count := len(projections(t, s.from))
	known := p.Tables[t.String()]
	if known != nil && known.Identity == identity && len(known.Unread) == count &&
		!slices.Contains(slices.Concat(known.Unread...), nil) {
		return known
	}
	fresh := &tableProgress{Identity: identity, Result: Comparison{Table: t.String()}, Unread: make([][]*span, count)}
	format := s.from.partitioner.Format
	for i := range fresh.Unread {
		for _, r := range ranges {
			fresh.Unread[i] = append(fresh.Unread[i], &span{Left: format(r.Left), Right: format(r.Right)})
		}
	}
	p.Tables[t.String()] = fresh
	return fresh
}

// divide returns the bounds that divide the ring evenly into the lowest power of two that is at least count. The first
// and the last are the minimum token.
func divide(p token.Partitioner, count int) []token.Token {
	bounds := []token.Token{{}, {}}
	for len(bounds) <= count {
		var finer []token.Token
		for i, left := range bounds[:len(bounds)-1] {
			finer = append(finer, left, p.Midpoint(left, bounds[i+1]))
		}
		bounds = append(finer, token.Token{})
	}
	return bounds
}

const (
	// A sample takes one stretch from each of sampleParts parts of the ring, in steps of a part's sampleSteps.
	sampleParts = 32
	sampleSteps = 1024
	// SamplePercentMin is the smallest VerifyOptions.SamplePercent.
	SamplePercentMin = 0.1
)

// rangesToCompare returns enough ranges for some scans in parallel. They cover the ring, or a random sample of it.
func rangesToCompare(p token.Partitioner, parallel int, samplePercent float64) (out []token.Range) {
	if samplePercent == 0 {
		bounds := divide(p, 2*parallel)
		for i, left := range bounds[:len(bounds)-1] {
			out = append(out, token.Range{Left: left, Right: bounds[i+1]})
		}
		return out
	}
	bounds := divide(p, sampleParts*sampleSteps)
	steps := int(math.Round(samplePercent / 100 * sampleSteps))
	for part := range sampleParts {
		first := part*sampleSteps + rand.IntN(sampleSteps-steps+1)
		out = append(out, token.Range{Left: bounds[first], Right: bounds[first+steps]})
	}
	return out
}
