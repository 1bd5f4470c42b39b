package sizing

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus/internal/pause"
	"helenus/stress"
	"helenus/stress/campaign"
)

// A trial is disturbed if other processes use this much of a machine, or if other requests are this frequent.
const othersBusyMax, otherRequestsMax = 0.3, 0.05

// partialLoads are the fixed rates at which CPU time is measured, as fractions of the rate that saturates the nodes.
var partialLoads = []float64{0.1, 0.3, 0.6}

// trial is one run of a load, and what it cost.
type trial struct {
	*stress.Result
	used   spent
	client campaign.ClientLoad
}

func (e *experiment) try(ctx context.Context, c *campaign.Campaign, p campaign.Probe) (t trial, err error) {
	t.used, err = e.cluster.meter(ctx, e.keyspace, func() (err error) {
		t.Result, t.client, err = c.Probe(ctx, p)
		return err
	})
	return t, err
}

// inFlightMax returns the requests in flight that saturate a node.
func (e *experiment) inFlightMax() int { return 128 * min(max(e.cores/2, 1), 8) }

// runTrials measures the mix on the sample. It runs two rounds, so that no figure depends on a single moment.
func (e *experiment) runTrials(ctx context.Context) error {
	c, err := e.startMix(ctx, e.Mix)
	if err != nil {
		return err
	}
	defer c.Close()

	m := &e.result
	inFlight := e.inFlightMax() * m.Nodes
	// This trial fills the caches, and determines how often the later trials must flush.
	first, err := e.try(ctx, c, campaign.Probe{InFlight: inFlight, Duration: e.Trial / 4})
	if err != nil {
		return err
	}
	m.setTraffic(&first)

	var saturated []trial
	partial := make([][]trial, len(partialLoads))
	for range 2 {
		t, err := e.trySteadily(ctx, c, campaign.Probe{InFlight: inFlight, Duration: e.Trial}, first.Rate)
		if err != nil {
			return err
		}
		saturated = append(saturated, t)

		for i, fraction := range partialLoads {
			p := campaign.Probe{InFlight: inFlight, Duration: e.Trial / 2, Rate: max(fraction*saturated[0].Rate, 1)}
			t, err := e.trySteadily(ctx, c, p, p.Rate)
			if err != nil {
				return err
			}
			partial[i] = append(partial[i], t)
		}
	}

	m.Steps = []Step{newStep(saturated)}
	for _, trials := range slices.Backward(partial) {
		// On disturbed machines, a fixed rate can turn out as high as the next one.
		if s := newStep(trials); s.Rate < m.Steps[0].Rate {
			m.Steps = slices.Insert(m.Steps, 0, s)
		}
	}
	return e.measureWrites(ctx)
}

// trySteadily runs a trial, starting without a compaction backlog. During the trial, it flushes as often as a node
// would if its memtables were scaled down along with the data. rate is the expected rate.
func (e *experiment) trySteadily(
	ctx context.Context, c *campaign.Campaign, p campaign.Probe, rate float64,
) (trial, error) {
	if err := e.cluster.awaitCompactions(ctx, e.keyspace); err != nil {
		return trial{}, err
	}

	// More frequent flushes would measure their fixed cost, which a real node does not notice.
	const flushIntervalMin = time.Second
	seconds := e.result.SampleRows / flushesPerSample / (rate * e.result.RowsWritten)
	interval := max(time.Duration(min(seconds, 3600)*float64(time.Second)), flushIntervalMin)

	running, stop := context.WithCancel(ctx)
	flushed := make(chan error, 1)
	go func() {
		var err error
		for err == nil && pause.For(running, interval) {
			err = e.cluster.flush(ctx, e.keyspace)
		}
		flushed <- err
	}()

	t, err := e.try(ctx, c, p)
	stop()
	if err = cmp.Or(err, <-flushed); err != nil {
		return t, err
	}

	load := "saturated"
	if p.Rate > 0 {
		load = "fixed rate"
	}
	e.progress("%12s: %7s op/s, %5s µs of CPU per operation", load, number(t.Rate),
		number(newStep([]trial{t}).CPUMicros))
	return t, e.judge(&t)
}

// measureWrites measures the part of the cost that the writes have. Only they reach other datacenters.
func (e *experiment) measureWrites(ctx context.Context) error {
	m := &e.result
	if e.reads == "" {
		m.WriteCPUShare, m.WriteInternodeBytes = 1, m.InternodeBytes
	}
	if e.reads == "" || e.writes == "" {
		return nil
	}
	e.progress("Measuring the writes alone")
	c, err := e.startMix(ctx, e.writes)
	if err != nil {
		return err
	}
	defer c.Close()
	t, err := e.try(ctx, c, campaign.Probe{InFlight: e.inFlightMax() * m.Nodes, Duration: e.Trial / 4})
	if err != nil {
		return err
	}
	m.WriteCPUShare = min(e.writeShare*newStep([]trial{t}).CPUMicros/m.saturated().CPUMicros, 1)
	m.WriteInternodeBytes = e.writeShare * float64(t.used.InternodeBytes) / float64(max(t.Operations, 1))
	return e.quiesce(ctx)
}

// judge returns an error if a trial says more about the client or about other load than about the nodes.
func (e *experiment) judge(t *trial) error {
	if t.client.Limits() {
		return fmt.Errorf("the measurement was limited by %s", t.client)
	}
	if float64(t.used.OtherRequests) > otherRequestsMax*float64(t.Operations) {
		return e.disturbed(fmt.Sprintf("the nodes served %d requests for other keyspaces", t.used.OtherRequests))
	}
	return e.disturbed(e.busyMachines(&t.used, clientSeconds(t.Result)))
}

// clientSeconds returns the CPU time that the client took for a run.
func clientSeconds(r *stress.Result) float64 {
	return r.ClientCPU / 1e6 * float64(r.Operations+r.ErrorCount())
}

// busyMachines describes the load that other processes than the nodes and this client put on the nodes' machines. It
// returns "" if that is negligible.
func (e *Experiment) busyMachines(used *spent, clientSeconds float64) string {
	own, _ := e.Env.Read("/proc/sys/kernel/random/boot_id") // as in report.Usage.Machine
	busy := 0.0
	for machine, cpu := range used.machines {
		if machine == strings.TrimSpace(string(own)) {
			cpu.others -= clientSeconds
		}
		busy = max(busy, cpu.others/cpu.offered)
	}
	if busy > othersBusyMax {
		return "other processes or the hypervisor took " + percent(busy) + " of the CPU of a node's machine"
	}
	return ""
}

// disturbed turns a problem, if there is one, into an error or a warning.
func (e *experiment) disturbed(problem string) error {
	if problem == "" {
		return nil
	}
	if !e.AllowBusy {
		return fmt.Errorf("the machines are too busy to measure on: %s; use idle ones, or accept unreliable figures "+
			"with --allow-busy", problem)
	}
	const unreliable = "The CPU costs are unreliable: "
	if !slices.ContainsFunc(e.result.Warnings, func(w string) bool { return strings.HasPrefix(w, unreliable) }) {
		e.progress("WARNING: %s", problem)
		e.result.warn(unreliable + problem + ".")
	}
	return nil
}

// newStep combines trials of the same load.
func newStep(trials []trial) Step {
	var results []*stress.Result
	var seconds, loads float64
	for _, t := range trials {
		results = append(results, t.Result)
		seconds += t.used.ProcessSeconds - t.used.MaintenanceSeconds
		loads += float64(t.used.BlockLoads)
	}
	all := stress.Sum(results)
	operations := float64(max(all.Operations, 1))
	return Step{Rate: all.Rate, CPUMicros: seconds * 1e6 / operations, BlockLoads: loads / operations}
}

// setTraffic sets the figures that do not depend on the load.
func (m *Measurement) setTraffic(t *trial) {
	each := func(total int64) float64 { return float64(total) / float64(max(t.Operations, 1)) }
	m.InternodeBytes, m.ClientBytes = each(t.used.InternodeBytes), each(t.used.ClientBytes)
	for i, kind := range m.Operations {
		if !kind.Reads { // a query that writes reports no rows
			m.RowsWritten += each(max(t.Tallies[i].Rows, t.Tallies[i].Operations))
		}
	}
}
