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
	"helenus/internal/bytesize"
)

const (
	hotMillis   = 2000 // sampling duration
	hotCapacity = 1000
	hotCount    = 10
	// hotTTL is how long a sample is reused for other viewers.
	hotTTL = 2 * time.Second
)

type cachedHotPage struct {
	at   time.Time
	page *hotPage
}

type hotPage struct {
	Lists  []hotList
	Errors []string
}

// hotList ranks partitions by one sampler.
type hotList struct {
	Title, Unit string
	Rows        []hotRow
}

type hotRow struct {
	report.Sampled
	Share float64 // Count as a fraction of the first row's
	Text  string
}

// hotKinds are the samplers shown, named as in report.Profile.
var hotKinds = [...]struct {
	name, title, unit string
	micros, bytes     bool
	most              bool // combine replicas by maximum instead of by sum
}{
	{name: "reads", title: "Most read", unit: "reads per second"},
	{name: "writes", title: "Most written", unit: "writes per second"},
	{name: "read_micros", title: "Slowest reads", unit: "maximum latency", micros: true, most: true},
	{name: "read_tombstones", title: "Most tombstones", unit: "maximum scanned per read", most: true},
	{name: "write_bytes", title: "Largest writes", unit: "maximum mutation size", bytes: true, most: true},
}

func (c *Console) hotPartitions(ctx context.Context, _ *http.Request, out *content) error {
	// The sample is shared between viewers, so it may not pass the check of the operation that takes it.
	if need := operation.ProfileLoad.Spec.Level; operation.CallerOf(ctx).Level < need {
		return report.Errorf(report.Forbidden, "This page shows partition keys, so it needs the access level %s.", need)
	}
	if err := c.hotLock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer c.hotLock.Release(1)
	about, err := operation.DescribeCluster.Ask(ctx, c.opt.Node, report.Empty{})
	if err != nil {
		return err
	}
	out.Title, out.Cluster = "Hot partitions", about.Name
	if g := c.hot; g.page != nil && c.opt.Now().Sub(g.at) < hotTTL {
		out.Body = g.page
		return nil
	}
	ring, err := operation.Status.Ask(ctx, c.opt.Node, report.KeyspaceRequest{})
	if err != nil {
		return err
	}
	page := c.profile(ctx, ring.Members)
	if ctx.Err() == nil {
		c.hot = cachedHotPage{c.opt.Now(), page}
	}
	out.Body = page
	return nil
}

// profile samples all live nodes concurrently and merges the results. Nodes that fail are listed on the page.
func (c *Console) profile(ctx context.Context, members []report.Member) *hotPage {
	page := &hotPage{}
	found := make([]report.Profile, len(members))
	failures := make([]string, len(members))
	var wg sync.WaitGroup
	for i := range members {
		if members[i].Liveness != report.Up {
			continue
		}
		wg.Go(func() {
			var err error
			found[i], err = operation.ProfileLoad.Ask(ctx, c.to(&members[i]),
				report.ProfileRequest{Millis: hotMillis, Capacity: hotCapacity, Count: 5 * hotCount})
			if err != nil {
				failures[i] = members[i].Address + ": " + err.Error()
			}
		})
	}
	wg.Wait()

	for _, text := range failures {
		if text != "" {
			page.Errors = append(page.Errors, text)
		}
	}

	for _, kind := range hotKinds {
		sums := map[[2]string]int64{}
		for _, p := range found {
			for _, s := range p.Samplers[kind.name] {
				at := [2]string{s.Table, s.Partition}
				if kind.most {
					sums[at] = max(sums[at], s.Count)
				} else {
					sums[at] += s.Count
				}
			}
		}

		list := hotList{Title: kind.title, Unit: kind.unit}
		for at, n := range sums {
			if n > 0 {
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
			switch {
			case kind.micros:
				r.Text = overview.Micros(float32(r.Count))
			case kind.bytes:
				r.Text = bytesize.Format(r.Count)
			case kind.most:
				r.Text = overview.Rate(float32(r.Count))
			default:
				r.Text = overview.Rate(float32(r.Count) * 1000 / hotMillis)
			}
		}
		page.Lists = append(page.Lists, list)
	}
	return page
}
