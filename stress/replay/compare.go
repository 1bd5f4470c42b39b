package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/cql/client"
	"helenus/internal/pause"
	"helenus/stress"
	"helenus/stress/fql"
)

// CompareOptions configure Compare.
type CompareOptions struct {
	// Target is Helenus, and Reference the cluster whose results are taken as correct. Each has its credentials, and
	// its contact points in Addresses.
	Target, Reference stress.Config
	Rate              float64       // the most requests per second to each cluster; must be positive
	Duration          time.Duration // if positive, no read starts later
	// Progress, if set, is called every ten seconds with the number of reads that have been started.
	Progress func(reads int64)
}

// Outcome is the result of comparing a request.
type Outcome string

// The outcomes.
const (
	Equal        Outcome = "equal"
	Different    Outcome = "different"    // every attempt showed the same difference
	Failed       Outcome = "failed"       // every attempt failed on the target, and only there
	Inconclusive Outcome = "inconclusive" // the reference failed, or the difference kept changing
	Skipped      Outcome = "skipped"
)

// Comparison is the result of Compare.
type Comparison struct {
	Verdict Outcome           `json:"verdict"` // Equal, Different or Inconclusive
	Total   map[Outcome]int64 `json:"total"`
	Kinds   []KindComparison  `json:"kinds"`
	// Skipped counts what the plan has skipped. Of that, only the writes have a kind.
	Skipped fql.Skipped `json:"skipped"`
}

// KindComparison counts the outcomes of one kind. Reads that the comparison did not reach are skipped.
type KindComparison struct {
	*Kind
	Outcomes map[Outcome]int64 `json:"outcomes"`
	Examples []Example         `json:"examples,omitempty"`
}

// Example is a request that was not equal.
type Example struct {
	Outcome Outcome `json:"outcome"`
	Where   string  `json:"where"`
	Detail  string  `json:"detail"`
}

const (
	compareWorkers   = 32
	examplesMax      = 3 // per kind and outcome
	progressInterval = 10 * time.Second
)

// repeatPauses are the pauses before a read that was not equal is repeated. Under dual writes, a write reaches the two
// clusters at different times.
var repeatPauses = [...]time.Duration{50 * time.Millisecond, 250 * time.Millisecond, time.Second}

type comparer struct {
	plan              *Plan
	target, reference *cluster
	indexed           map[indexedColumn]bool

	mu     sync.Mutex
	result Comparison
}

// Compare sends the plan's reads to two clusters, and compares the results. It also prepares one write of each kind on
// the target. If it ends early, it returns the comparison so far with the error; otherwise one of them is nil.
func Compare(ctx context.Context, plan *Plan, opts CompareOptions) (*Comparison, error) {
	assert.That(!plan.opts.Writes, "replay: a comparison must not send writes")
	c := &comparer{plan: plan, target: newCluster(opts.Target, opts.Rate),
		reference: newCluster(opts.Reference, opts.Rate)}
	defer c.target.close()
	defer c.reference.close()
	conn, err := c.connect(ctx)
	if err != nil {
		return nil, err
	}

	c.result.Skipped = plan.Skipped
	for _, k := range plan.Kinds {
		c.result.Kinds = append(c.result.Kinds, KindComparison{Kind: k, Outcomes: map[Outcome]int64{}})
	}
	err = c.prepareWrites(ctx, conn)
	if err == nil {
		err = c.compareReads(ctx, opts)
	}
	c.conclude(err == nil)
	return &c.result, err
}

// connect connects to both clusters, and returns the connection to the target.
func (c *comparer) connect(ctx context.Context) (*client.Conn, error) {
	conn, err := c.target.connection(ctx)
	if err != nil {
		return nil, err
	}
	other, err := c.reference.connection(ctx)
	if err != nil {
		return nil, err
	}

	members, err := client.Members(ctx, conn, conn.Addr())
	if err != nil {
		return nil, err
	}
	others, err := client.Members(ctx, other, other.Addr())
	if err != nil {
		return nil, fmt.Errorf("the reference: %w", err)
	}
	if slices.ContainsFunc(members, func(m client.Member) bool { return isSameNode(m, others[0]) }) {
		return nil, fmt.Errorf("%s is a node of the target, which would be compared with itself", other.Addr())
	}
	c.indexed, err = indexedColumns(ctx, conn)
	return conn, err
}

// isSameNode also recognizes a node under another name, whose results would always be equal. The host ID is not enough,
// because a copy may have that of its original.
func isSameNode(a, b client.Member) bool {
	identity := func(m client.Member) [3]string {
		return [3]string{hostID(m.Record), fmt.Sprint(cmp.Or(m.Record["peer"], m.Record["broadcast_address"])),
			cmp.Or(m.Text("peer_port"), m.Text("broadcast_port"))}
	}
	return a.Address == b.Address || identity(a) == identity(b)
}

// prepareWrites finds the writes that the target does not support. PREPARE changes no data.
func (c *comparer) prepareWrites(ctx context.Context, conn *client.Conn) error {
	for _, k := range c.plan.Kinds {
		for _, s := range k.firstWrite {
			within, cancel := context.WithTimeout(ctx, requestTimeout)
			_, err := conn.Prepare(within, s.text, s.keyspace)
			cancel()
			if err == nil {
				continue
			}
			if !isFromNode(err) {
				return fmt.Errorf("prepare a write on %s: %w", conn.Addr(), err)
			}

			outcome := Inconclusive
			if isRejection(err) {
				outcome = Failed
			}
			c.count(k.index, Example{outcome, k.firstWriteAt.String(),
				"the target cannot prepare this write: " + c.plan.redact(err).Error()})
			break
		}
	}
	return nil
}

// isRejection reports whether the statement itself is the cause of an error.
func isRejection(err error) bool {
	e, ok := errors.AsType[*helenus.Error](err)
	return ok && (e.Code == helenus.CodeInvalid || e.Code == helenus.CodeSyntax)
}

func (c *comparer) compareReads(ctx context.Context, opts CompareOptions) error {
	workers, ctx := errgroup.WithContext(ctx)
	workers.SetLimit(compareWorkers)
	began := time.Now()
	reported := began
	var started int64
	for r, err := range c.plan.spool.all(ctx) {
		if err != nil {
			if failure := workers.Wait(); failure != nil {
				return failure
			}
			return err
		}
		if ctx.Err() != nil {
			return cmp.Or(workers.Wait(), ctx.Err())
		}
		if opts.Duration > 0 && time.Since(began) >= opts.Duration {
			break
		}
		if opts.Progress != nil && time.Since(reported) >= progressInterval {
			reported = time.Now()
			opts.Progress(started)
		}
		started++
		workers.Go(func() error { return c.compareRead(ctx, r) })
	}
	return workers.Wait()
}

// finding is the result of one attempt.
type finding struct {
	outcome Outcome
	difference
}

// compareRead repeats a read until both clusters agree, or repeatPauses are used up.
func (c *comparer) compareRead(ctx context.Context, r *request) error {
	r.restoreUnset()
	now := time.Now() // the same for all attempts, so that a difference in ttl() does not change
	found, err := c.attempt(ctx, r, now)
	if err != nil {
		return err
	}

	hasChanged := false
	for _, wait := range repeatPauses {
		if found.outcome == Equal || found.outcome == Skipped {
			break
		}
		if !pause.For(ctx, wait) {
			return ctx.Err()
		}
		again, err := c.attempt(ctx, r, now)
		if err != nil {
			return err
		}
		hasChanged = hasChanged || again != found
		found = again
	}

	example := Example{Outcome: found.outcome, Detail: found.what}
	if hasChanged && (found.outcome == Different || found.outcome == Failed) {
		example.Outcome = Inconclusive
		example.Detail = "the results kept changing, and at last " + found.what
	}
	if c.plan.opts.ShowValues && found.values != "" {
		example.Detail += fmt.Sprintf(": %.2000s", found.values)
	}
	if found.outcome != Equal {
		example.Where = c.plan.where(r)
	}
	c.count(r.kind, example)
	return nil
}

func (c *comparer) attempt(ctx context.Context, r *request, now time.Time) (finding, error) {
	var target, reference *result
	var both errgroup.Group
	both.Go(func() (err error) {
		target, err = c.target.read(ctx, r, now)
		return err
	})
	both.Go(func() (err error) {
		reference, err = c.reference.read(ctx, r, now)
		return err
	})
	if err := both.Wait(); err != nil {
		return finding{}, err
	}
	return c.judge(r, target, reference), nil
}

func (c *comparer) judge(r *request, target, reference *result) finding {
	switch {
	case reference.err != nil:
		return c.failure(Inconclusive, "the reference", reference.err)
	case target.err != nil:
		return c.failure(Failed, "the target", target.err)
	}

	s := r.statements[0]
	rules := rulesFor(s.read, usesIndex(s, c.indexed))
	switch d := rules.compare(target, reference); {
	case d == difference{}:
		return finding{outcome: Equal}
	case d.isUncertain:
		d.what += ", which a value that is computed from a TTL or the current time allows"
		return finding{Skipped, d}
	case rules.isArbitrary(r, target, reference):
		return finding{Skipped, difference{what: "the rows differ, which a vector search or a part of an index " +
			"query allows"}}
	default:
		return finding{Different, d}
	}
}

func (c *comparer) failure(outcome Outcome, side string, err error) finding {
	return finding{outcome, difference{what: side + " failed: " + c.plan.redact(err).Error()}}
}

func (c *comparer) count(kind int, example Example) {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := &c.result.Kinds[kind]
	k.Outcomes[example.Outcome]++
	if example.Outcome != Equal && k.Outcomes[example.Outcome] <= examplesMax {
		k.Examples = append(k.Examples, example)
	}
}

// conclude sets the totals and the verdict.
func (c *comparer) conclude(isComplete bool) {
	total := map[Outcome]int64{}
	for _, k := range c.result.Kinds {
		k.Outcomes[Skipped] = k.Requests + k.SkippedWrites
		for _, outcome := range []Outcome{Equal, Different, Failed, Inconclusive} {
			k.Outcomes[Skipped] -= k.Outcomes[outcome]
			total[outcome] += k.Outcomes[outcome]
		}
		total[Skipped] += k.Outcomes[Skipped]
	}
	c.result.Total = total

	// A statement that Helenus cannot parse is either unsupported or corrupt.
	hasDoubt := total[Inconclusive] > 0 || c.plan.Skipped[skipUnparsed].Count > 0
	switch {
	case total[Different]+total[Failed] > 0:
		c.result.Verdict = Different
	case hasDoubt || total[Equal] == 0 || !isComplete:
		c.result.Verdict = Inconclusive
	default:
		c.result.Verdict = Equal
	}
}
