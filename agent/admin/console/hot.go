package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
)

const (
	hotMillis   = 2000 // sampling duration
	hotCapacity = 1000
	hotCount    = 10
	// hotTTL is how long a sample is reused for other viewers.
	hotTTL = 2 * time.Second
	// hotTimeout keeps a node that hangs from holding up the page.
	hotTimeout = hotMillis*time.Millisecond + 3*time.Second

	// A partition stands out if it has at least 10 requests per second, and an eighth of those to the busiest partitions.
	standOutCountMin = 10 * hotMillis / 1000
	standOutDivisor  = 8
)

type cachedHotPage struct {
	at   time.Time
	page *hotPage
}

type hotPage struct {
	Nodes, Sampled int // the members, and how many of them have returned a sample
	Lists          []hotList
	Errors         []string
}

// hotList ranks partitions by one sampler.
type hotList struct {
	Title, Unit string
	Rows        []hotRow
	Advice      string // empty unless a row stands out
}

type hotRow struct {
	report.Sampled
	Share     float64 // Count as a fraction of the first row's
	Text      string
	StandsOut bool
}

// hotKind is a sampler, named as in report.Profile.
type hotKind struct {
	name, title, unit string
	format            func(count int64) string
	// isSummed adds up the replicas' counts. Otherwise the highest one is shown.
	isSummed bool
	advice   string // for a partition that stands out
}

var hotKinds = [...]hotKind{
	{name: "reads", title: "Most read", unit: "reads per second, on all replicas", format: sampledRate, isSummed: true,
		advice: "Cache it in the application, or spread it over several partitions with a bucket in the key."},
	// Every replica gets every write, so a sum would be a multiple of what the application sends.
	{name: "writes", title: "Most written", unit: "writes per second, on each replica", format: sampledRate,
		advice: "Spread it over several partitions with a bucket in the key, or write it less often."},
	{name: "read_micros", title: "Slowest reads", unit: "maximum latency",
		format: func(n int64) string { return overview.Micros(float32(n)) }},
	{name: "read_tombstones", title: "Most tombstones", unit: "maximum scanned per read",
		format: func(n int64) string { return overview.Count(float64(n)) }},
	{name: "write_bytes", title: "Largest writes", unit: "maximum mutation size", format: overview.Size[int64]},
}

func sampledRate(count int64) string { return overview.Rate(float32(count) * 1000 / hotMillis) }

func (c *Console) hotPartitions(ctx context.Context, _ *http.Request, out *content) error {
	// The sample is shared between viewers, so it may not pass the check of the operation that takes it.
	if need := operation.ProfileLoad.Spec.Level; operation.CallerOf(ctx).Level < need {
		return report.Errorf(report.Forbidden, "This page shows partition keys, so it needs the access level %s.", need)
	}
	cluster, err := c.look(ctx, overview.Request{Only: c.opt.HostID})
	if err != nil {
		return err
	}

	if err := c.hotLock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer c.hotLock.Release(1)
	page := c.hot.page
	if page == nil || c.opt.Now().Sub(c.hot.at) >= hotTTL {
		page = c.profile(ctx, cluster.Members)
		if ctx.Err() == nil {
			c.hot = cachedHotPage{c.opt.Now(), page}
		}
	}
	c.show(out, "Hot partitions", cluster, page)
	return nil
}

// profile samples all live nodes concurrently and merges the results. The other nodes are listed on the page.
func (c *Console) profile(ctx context.Context, members []report.Member) *hotPage {
	ctx, cancel := context.WithTimeout(ctx, hotTimeout)
	defer cancel()

	found := make([]report.Profile, len(members))
	failures := make([]string, len(members))
	var wg sync.WaitGroup
	for i := range members {
		if members[i].Liveness != report.Up {
			failures[i] = "it is down"
			continue
		}
		wg.Go(func() {
			var err error
			found[i], err = operation.ProfileLoad.Ask(ctx, c.to(&members[i]),
				report.ProfileRequest{Millis: hotMillis, Capacity: hotCapacity, Count: 5 * hotCount})
			if err != nil {
				failures[i] = err.Error()
			}
		})
	}
	wg.Wait()

	page := &hotPage{Nodes: len(members)}
	for i, reason := range failures {
		if reason == "" {
			page.Sampled++
		} else {
			page.Errors = append(page.Errors, members[i].Name()+" was not sampled: "+reason)
		}
	}
	for _, kind := range hotKinds {
		page.Lists = append(page.Lists, kind.list(found))
	}
	return page
}

// list merges the samples of all nodes.
func (k hotKind) list(found []report.Profile) hotList {
	counts := map[[2]string]int64{}
	for _, p := range found {
		for _, s := range p.Samplers[k.name] {
			at := [2]string{s.Table, s.Partition}
			if k.isSummed {
				counts[at] += s.Count
			} else {
				counts[at] = max(counts[at], s.Count)
			}
		}
	}

	list := hotList{Title: k.title, Unit: k.unit}
	var total int64
	for at, n := range counts {
		if n > 0 {
			total += n
			list.Rows = append(list.Rows, hotRow{Sampled: report.Sampled{Table: at[0], Partition: at[1], Count: n}})
		}
	}
	slices.SortFunc(list.Rows, func(a, b hotRow) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Table, b.Table),
			cmp.Compare(a.Partition, b.Partition))
	})
	list.Rows = list.Rows[:min(len(list.Rows), hotCount)]

	for i := range list.Rows {
		r := &list.Rows[i]
		r.Share = float64(r.Count) / float64(list.Rows[0].Count)
		r.Text = k.format(r.Count)
		r.StandsOut = k.advice != "" && r.Count >= standOutCountMin && r.Count*standOutDivisor >= total
		if r.StandsOut {
			list.Advice = k.advice
		}
	}
	return list
}
