package cqlring

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus"
	"helenus/balance"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/pause"
)

// keyspaces reads the replication of the user keyspaces. System keyspaces hold very little data and are ignored.
func (r *reader) keyspaces(ctx context.Context) error {
	rows, err := r.session.QueryRecords(ctx, "SELECT keyspace_name, replication FROM system_schema.keyspaces")
	if err != nil {
		return fmt.Errorf("read system_schema.keyspaces: %w", err)
	}
	for _, row := range rows {
		name := row.Text("keyspace_name")
		if name == "system" || strings.HasPrefix(name, "system_") || strings.HasPrefix(name, "dse_") {
			continue
		}
		k, err := balance.ParseKeyspace(name, row.TextMap("replication"))
		if err != nil {
			return err
		}
		if k.RF > 0 || len(k.DCs) > 0 {
			r.ring.Keyspaces = append(r.ring.Keyspaces, k)
		}
	}
	slices.SortFunc(r.ring.Keyspaces, func(a, b balance.Keyspace) int { return strings.Compare(a.Name, b.Name) })
	return nil
}

// rangeSize is a node's estimate of how many bytes one replica of a table has in the token range (start, end].
type rangeSize struct {
	start, end string
	bytes      float64
}

// estimates combines the size estimates of all nodes, each of which covers that node's primary ranges. It stores them
// in the ring's keyspaces as bytes per token, and adds a note on how accurate they are.
func (r *reader) estimates(reports []nodeReport) {
	sizes, disks := map[string][]rangeSize{}, map[string]usage{}
	whole := true
	for i, a := range reports {
		if a.err != nil {
			whole = false
			r.note("cannot read size estimates from %s, so its ranges are assumed to be average: %v",
				r.peers[i].node.ID, a.err)
		}
		for name, more := range a.sizes {
			sizes[name] = append(sizes[name], more...)
		}
		for name, more := range a.disks {
			disks[name] = usage{disks[name].mib + more.mib, disks[name].tables + more.tables}
		}
	}

	known, scaled := false, true
	for i := range r.ring.Keyspaces {
		k := &r.ring.Keyspaces[i]
		total := r.setDensity(k, sizes[k.Name])
		known = known || total > 0
		if total > 0 {
			r.noteHugePartition(k, total, reports)
			scaled = whole && scale(k, total, disks[k.Name]) && scaled
		}
	}

	for i := range r.ring.Keyspaces {
		if k := &r.ring.Keyspaces[i]; known && k.PerToken == "" {
			k.PerToken = "0" // other keyspaces have estimates, so this one is empty
		}
	}

	r.ring.Estimated = known
	switch {
	case known && scaled:
		r.note("sizes are disk usage, distributed according to the nodes' range estimates")
	case known:
		r.note("sizes are uncompressed estimates; compressed tables will stream less")
	default:
		r.note("no node has size estimates yet; run nodetool flush, then nodetool refreshsizeestimates")
	}
}

// largestPartition is the largest partition that a node is known to have in a keyspace. Its size is a table's maximum
// partition size or, if the node does not report that, the highest mean partition size of any range.
type largestPartition struct {
	table string
	bytes float64
}

func (r *nodeReport) notePartition(row client.Record, bytes float64) {
	if name := row.Text("keyspace_name"); bytes > r.largest[name].bytes {
		r.largest[name] = largestPartition{row.Text("table_name"), bytes}
	}
}

// noteHugePartition adds a note if one partition is larger than a node's ideal share, since no token assignment can
// then balance the ring. total is the size of one replica of the keyspace. It must be the uncompressed size, because
// that is how partition sizes are reported.
func (r *reader) noteHugePartition(k *balance.Keyspace, total float64, reports []nodeReport) {
	// Find the largest number of nodes over which the keyspace is divided. Datacenters in which every node has all of
	// the data do not count.
	nodes := 0
	in := map[string]int{}
	for _, p := range r.peers {
		in[p.node.DC]++
		if k.RF > 0 && k.RF < len(r.peers) {
			nodes = len(r.peers)
		}
	}
	for dc, rf := range k.DCs {
		if rf > 0 && rf < in[dc] {
			nodes = max(nodes, in[dc])
		}
	}
	most, on := largestPartition{}, ""
	for i, a := range reports {
		if h := a.largest[k.Name]; h.bytes > most.bytes {
			most, on = h, r.peers[i].node.ID
		}
	}
	if share := total / float64(max(nodes, 1)); nodes > 0 && most.bytes > share {
		r.note("a partition of table %s.%s on %s holds about %.0f bytes, "+
			"more than a node's ideal share of %.0f; moving tokens cannot split it", k.Name, most.table, on, most.bytes,
			share)
	}
}

// usage is a keyspace's disk usage in MiB, summed over all its tables on all nodes. tables is the number of values in
// the sum. It indicates the precision, because nodes round each value to a whole MiB.
type usage struct{ mib, tables float64 }

// usageMin is the smallest average table size, in MiB, at which rounding to whole MiB is negligible.
const usageMin = 32

// scale corrects a keyspace's size estimates so that they add up to its real disk usage. The estimates show well how
// data is distributed, but not how much there is: they ignore compression and come from coarse histograms. total is
// their sum for one replica. scale returns false, and changes nothing, if the tables are too small for the rounded disk
// usage to be reliable.
func scale(k *balance.Keyspace, total float64, disk usage) bool {
	copies := k.RF
	for _, rf := range k.DCs {
		copies += rf
	}
	if disk.tables == 0 || disk.mib < usageMin*disk.tables || copies == 0 {
		return false
	}
	k.PerToken = balance.DecimalOf(disk.mib * (1 << 20) / (total * float64(copies)))
	return true
}

// estimates reads one node's size estimates, largest partitions and disk usage.
func (r *nodeReport) estimates(ctx context.Context, s Session) error {
	r.sizes = map[string][]rangeSize{}
	r.disks = map[string]usage{}
	r.largest = map[string]largestPartition{}

	rows, err := s.QueryRecords(ctx, "SELECT * FROM system.table_estimates")
	if err != nil {
		if rows, err = s.QueryRecords(ctx, "SELECT * FROM system.size_estimates"); err != nil {
			return err
		}
	}

	for _, row := range rows {
		if kind, ok := row["range_type"]; ok && kind != "primary" {
			continue
		}
		mean, _ := row["mean_partition_size"].(int64)
		count, _ := row["partitions_count"].(int64)
		name := row.Text("keyspace_name")
		if count > 0 {
			r.notePartition(row, float64(mean))
		}
		r.sizes[name] = append(r.sizes[name],
			rangeSize{row.Text("range_start"), row.Text("range_end"), float64(mean) * float64(count)})
	}

	// Cassandra 3 has neither of the next two tables, so errors are ignored.
	if largest, err := s.QueryRecords(ctx, "SELECT * FROM system_views.max_partition_size"); err == nil {
		for _, row := range largest {
			mib, _ := row["mebibytes"].(int64)
			// The node rounds the size up to a whole MiB, so subtract one to avoid overstating it.
			r.notePartition(row, float64(mib-1)*(1<<20))
		}
	}

	if usages, err := s.QueryRecords(ctx, "SELECT * FROM system_views.disk_usage"); err == nil {
		for _, row := range usages {
			mib, _ := row["mebibytes"].(int64)
			name := row.Text("keyspace_name")
			if mib > 0 {
				r.disks[name] = usage{r.disks[name].mib + float64(mib), r.disks[name].tables + 1}
			}
		}
	}
	return nil
}

// densityFloor is the density assumed for an empty range, as a fraction of the mean. With a density of zero, the
// planner could not place a token in the range.
const densityFloor = 1e-6

// stretch is a token range and its size, summed over a keyspace's tables.
type stretch struct {
	start, width *big.Int // start is an offset from the ring's minimum token
	bytes        float64
}

// stretches sums the sizes by range, and returns the ranges in ring order.
func (r *reader) stretches(keyspace string, sizes []rangeSize) []*stretch {
	byStart := map[string]*stretch{}
	var out []*stretch
	for _, m := range sizes {
		s := byStart[m.start]
		if s == nil {
			start, ok1 := r.place(m.start)
			end, ok2 := r.place(m.end)
			if !ok1 || !ok2 {
				r.note("keyspace %s: cannot parse the size estimate for range (%s, %s]", keyspace, m.start, m.end)
				return nil
			}
			width := end.Sub(end, start)
			if width.Sign() <= 0 {
				width.Add(width, r.ring.Circumference)
			}
			s = &stretch{start, width, 0}
			byStart[m.start] = s
			out = append(out, s)
		}
		s.bytes += m.bytes
	}
	slices.SortFunc(out, func(a, b *stretch) int { return a.start.Cmp(b.start) })
	return out
}

// setDensity records the sizes in k as bytes per token, and returns their sum. Ranges without an estimate get the mean
// density.
func (r *reader) setDensity(k *balance.Keyspace, sizes []rangeSize) float64 {
	all := r.stretches(k.Name, sizes)
	total, width := 0.0, 0.0
	for _, s := range all {
		total += s.bytes
		width += float(s.width)
	}
	if total == 0 {
		return 0
	}
	mean := total / width
	k.PerToken = "1"
	for i, s := range all {
		k.Density = append(k.Density, r.density(s.start, max(s.bytes/float(s.width), mean*densityFloor)))
		toNext := new(big.Int).Sub(all[(i+1)%len(all)].start, s.start)
		if toNext.Sign() <= 0 {
			toNext.Add(toNext, r.ring.Circumference)
		}
		if s.width.Cmp(toNext) < 0 {
			end := new(big.Int).Add(s.start, s.width)
			k.Density = append(k.Density, r.density(end.Mod(end, r.ring.Circumference), mean))
		}
	}
	slices.SortFunc(k.Density, func(a, b balance.Density) int { return compareTokens(r.ring, a.After, b.After) })
	return total
}

// place returns a token's offset from the ring's minimum token.
func (r *reader) place(token string) (*big.Int, bool) {
	if _, err := r.ring.ParseToken(token); err != nil {
		return nil, false
	}
	n, ok := new(big.Int).SetString(token, 10)
	if !ok {
		return nil, false
	}
	return n.Sub(n, r.ring.Min), true
}

func (r *reader) density(at *big.Int, perToken float64) balance.Density {
	token := new(big.Int).Add(at, r.ring.Min)
	p, _ := r.ring.ParseToken(token.String()) // cannot fail: the offset is within the ring
	return balance.Density{After: p, Factor: balance.DecimalOf(perToken)}
}

func compareTokens(r *balance.Ring, a, b balance.Position) int {
	x, _ := new(big.Int).SetString(r.FormatToken(a), 10)
	y, _ := new(big.Int).SetString(r.FormatToken(b), 10)
	return x.Cmp(y)
}

func float(n *big.Int) float64 {
	f, _ := new(big.Float).SetInt(n).Float64()
	return f
}

// number parses a load, which gossip stores as a Java double. It returns nil if s is invalid.
func number(s string) *big.Int {
	v, err := strconv.ParseFloat(s, 64)
	if err != nil || !(v >= 0 && v < 1e18) {
		return nil
	}
	n, _ := big.NewFloat(v).Int(nil)
	return n
}

// loadPoll is how often ReadLoad asks whether the measurement has finished.
const loadPoll = 100 * time.Millisecond

// ReadLoad returns the load that a Helenus cluster measures, or nil if the node at contact cannot measure it.
func ReadLoad(ctx context.Context, connect Connect, contact string) (*report.RingLoad, error) {
	s, err := connect(ctx, contact)
	if err != nil {
		return nil, fmt.Errorf("contact %s: %w", contact, err)
	}
	defer func() { _ = s.Close() }() // it only reads
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	for {
		rows, err := s.QueryRecords(ctx, "SELECT * FROM system_views.ring_load")
		var refused *helenus.Error
		switch {
		case errors.As(err, &refused) && refused.Code == helenus.CodeInvalid: // there is no such table
			return nil, nil
		case err != nil:
			return nil, fmt.Errorf("read system_views.ring_load of %s: %w", contact, err)
		case len(rows) > 0:
			var load *report.RingLoad
			err := json.Unmarshal([]byte(rows[0].Text("json")), &load)
			return load, err
		}
		pause.For(ctx, loadPoll)
	}
}
