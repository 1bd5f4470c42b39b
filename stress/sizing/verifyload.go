package sizing

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math"
	"strings"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/stress/campaign"
	"helenus/stress/capacity"
	"helenus/stress/classic"
	"helenus/stress/ops"
	"helenus/stress/profile"
)

const (
	// verifyPrefix starts the names of a verification's keyspaces.
	verifyPrefix = "ctl_verify_"
	// progressTable is in each of them, and has one row that says how far the load has come.
	progressTable = "ctl_verify_progress"

	// stepsMin is the least number of steps of a load. An interrupted load repeats one step.
	stepsMin = 50
	// stepOverhead is about what it takes to connect and to prepare the statements for a step.
	stepOverhead = 200 * time.Millisecond
	// passesMax limits over how many inserts a partition is spread, unless one would then exceed insertBytesMax.
	passesMax      = 25
	insertBytesMax = 256 << 10

	// sameWithin is the fraction by which the data or the machines may fall short of the plan without a remark.
	sameWithin = 0.1
)

// verifiedTable is a table of the candidate, as it is tried on the cluster.
type verifiedTable struct {
	*experiment
	part    *part
	weights []classic.Weight // of the mix

	wanted int64 // the partitions for Extent.Density
	// total is the number of partitions to load. It is less than wanted if the disks are too small.
	total       int64
	loadedBytes float64 // per node, after the load
	// The load writes a slice of every partition in each of its passes, as the table's own inserts would over time. A
	// pass has several steps, and done counts the completed steps of all passes.
	passes, stepsPerPass, done int
}

func (v *verifier) newTable(index int) (*verifiedTable, error) {
	p := &v.candidate.parts[index]
	w, err := p.Workload()
	if err != nil {
		return nil, err
	}
	w.Replicas = int(p.replicas)

	t := &verifiedTable{part: p}
	t.wanted = int64(max(v.Density*p.bytes*float64(len(v.cluster.nodes))/p.replicas/t.partitionBytes(), 1))
	passes := max(min(p.Visits, passesMax), math.Ceil(t.partitionBytes()/insertBytesMax))
	// A pass writes at least one whole row, so more passes than rows would write the data several times.
	t.passes = int(max(min(passes, p.PartitionRows), 1))
	t.stepsPerPass = (stepsMin + t.passes - 1) / t.passes

	// The name is a hash of everything that determines what the steps write, so that a different load is never resumed.
	name := sha256.Sum256(fmt.Appendf(nil, "%d %d %d %d %s", index, t.wanted, t.passes, w.Replicas, w.Text))
	t.experiment, err = newExperiment(
		v.cluster,
		v.Experiment,
		w,
		fmt.Sprintf("%s%x", verifyPrefix, name[:4]),
	)
	if err != nil {
		return nil, err
	}

	t.weights, err = w.weights()
	return t, err
}

func (t *verifiedTable) partitionBytes() float64 { return t.part.RowBytes * t.part.PartitionRows }

func (t *verifiedTable) steps() int { return t.passes * t.stepsPerPass }

// nodeBytes returns what some partitions take on each node.
func (t *verifiedTable) nodeBytes(partitions int64) float64 {
	return float64(partitions) * t.partitionBytes() * t.part.replicas / float64(len(t.cluster.nodes))
}

// bytesLeft returns what the load has yet to write to each node.
func (t *verifiedTable) bytesLeft() float64 {
	return t.nodeBytes(t.total) * float64(t.steps()-t.done) / float64(t.steps())
}

// goals returns the objectives for the table. One that only receives the writes of other datacenters has none.
func (t *verifiedTable) goals() capacity.Goals {
	if t.part.rate == 0 {
		return nil
	}
	return t.part.goals
}

// replicaMix returns the mix and the rate that give each node of the cluster the replica work of the candidate's busiest
// node. A replica gets the writes of all datacenters, whichever nodes are down. It gets the reads of its own datacenter,
// and surge times as many while other replicas are down. It takes part in all those that search the whole ring.
func (t *verifiedTable) replicaMix(surge float64) (mix string, rate float64) {
	p := t.part
	weights := sum(t.weights, func(w *classic.Weight) float64 { return w.Share })
	ownPart := p.share * float64(len(t.cluster.nodes))
	var entries []string
	for _, w := range t.weights {
		own := w.Share / weights
		switch {
		case !p.isRead(w.Name):
			own *= p.total * ownPart
		case t.Profile.ReachOf(w.Name) == profile.AllRanges:
			own *= p.rate * surge
		default:
			own *= p.rate * surge * ownPart
		}
		entries = append(entries, weightText(w.Name, own))
		rate += own
	}
	return strings.Join(entries, ","), rate
}

// noteLimitedSearches notes the queries whose work on a node of a larger ring depends on how soon they find their rows.
func (v *verifier) noteLimitedSearches(t *verifiedTable) {
	if v.candidate.nodes <= float64(len(v.cluster.nodes)) || t.part.rate == 0 {
		return
	}
	for _, w := range t.weights {
		if w.Share > 0 && t.Profile.ReachOf(w.Name) == profile.RangesUntilLimit {
			v.shorten("The query %v of %v has no partition key. If it rarely reaches its LIMIT, each of %v nodes gets "+
				"more of it than these did.", w.Name, t.Profile.File, v.candidate.nodes)
		}
	}
}

// load brings the nodes to the planned density, and waits for their compactions.
func (v *verifier) load(ctx context.Context) error {
	if err := v.planLoad(ctx); err != nil {
		return err
	}

	left := func() float64 { return sum(v.tables, func(t **verifiedTable) float64 { return (*t).bytesLeft() }) }
	began := v.Env.Now()
	atStart := left()
	for _, t := range v.tables {
		for t.done < t.steps() {
			if err := v.checkDisks(ctx, t.nodeBytes(t.total)/float64(t.steps())); err != nil {
				return err
			}
			if err := t.loadStep(ctx, v.inFlight()); err != nil {
				return err
			}

			// A long load reports every step.
			due := t.done%(t.steps()/10) == 0 || v.Env.Now().Sub(began) > 10*time.Minute
			if due && t.done < t.steps() {
				seconds := v.Env.Now().Sub(began).Seconds() * left() / (atStart - left())
				v.progress("Loaded %v of %v; about %v left to load", percent(float64(t.done)/float64(t.steps())),
					t.Profile.File, duration(seconds))
			}
		}

		v.progress("Flushing %v, and waiting for its compactions", t.Profile.File)
		if err := t.quiesce(ctx); err != nil {
			return err
		}

		stored, err := v.cluster.meter(ctx, t.keyspace, func() error { return nil })
		if err != nil {
			return err
		}
		t.loadedBytes = float64(stored.SSTableBytes) / float64(len(v.cluster.nodes))
		v.result.LoadedBytes += t.loadedBytes
		t.partitions = int64(max(float64(t.total)*t.part.Hot, 1))
	}

	if density := v.result.LoadedBytes / v.result.PlannedBytes; density < 1-sameWithin {
		v.shorten("The nodes had only %v of the planned data, so more of it was cached, and compaction had less to do.",
			percent(density))
	}
	return nil
}

// planLoad creates the tables, decides how much to load or finds where an earlier load stopped, and reports how long
// the verification will take.
func (v *verifier) planLoad(ctx context.Context) error {
	hosts, err := v.readHosts(ctx)
	if err != nil {
		return err
	}
	v.compareMachines(hosts)

	wanted := sum(v.tables, func(t **verifiedTable) float64 { return (*t).nodeBytes((*t).wanted) })
	// The later runs write too. Compaction removes what they overwrite, which bounds the space that they take, unless
	// they have conditional inserts. checkDisks keeps those below the limit.
	written := v.candidate.flushed() * v.runTime().Seconds() * loadFactorMax
	free, total := headroom(hosts)

	for _, t := range v.tables {
		if err := t.open(ctx); err != nil {
			return err
		}
	}
	if err := fitTables(v.tables, free-min(written, total/10)); err != nil {
		return err
	}

	loadSeconds := 0.0
	for _, t := range v.tables {
		if t.done > 0 {
			v.progress("Resuming the load of %v at %v", t.Profile.File, percent(float64(t.done)/float64(t.steps())))
		}
		loadSeconds += t.bytesLeft()/v.loadRate(t) + float64(t.steps()-t.done)*stepOverhead.Seconds()
	}

	planned := sum(v.tables, func(t **verifiedTable) float64 { return (*t).nodeBytes((*t).total) })
	if planned < (1-sameWithin)*wanted {
		v.progress(
			"Only %v of %v per node fit below the disk limit of %v",
			size(planned),
			size(wanted),
			percent(fillMax),
		)
	}
	v.progress("Verifying %v on %v nodes: about %v to load %v on each, and then at most %v", v.result.Candidate,
		len(v.cluster.nodes), duration(loadSeconds), size(planned), duration(v.runTime().Seconds()))
	return nil
}

// fitTables sets the total of each table whose load has not begun, so that the rest of all loads fits into the free
// bytes of a node. What an earlier load has written is no longer free, and so must not be counted again.
func fitTables(tables []*verifiedTable, free float64) error {
	var fresh []*verifiedTable
	wanted := 0.0
	for _, t := range tables {
		if t.total > 0 {
			free -= t.bytesLeft()
			continue
		}
		fresh = append(fresh, t)
		wanted += t.nodeBytes(t.wanted)
	}
	if len(fresh) > 0 && free <= 0 {
		return &diskLimitError{}
	}
	for _, t := range fresh {
		t.total = int64(max(min(free/wanted, 1)*float64(t.wanted), 1))
	}
	return nil
}

// loadRate estimates the bytes per second that each node can load, from the CPU time of the measured writes and their
// compaction, and from the candidate's disk.
func (v *verifier) loadRate(t *verifiedTable) float64 {
	p := t.part
	rewrites := p.Rewrites * math.Log(max(t.nodeBytes(t.total)/(v.candidate.memory()*flushShare), 4)) /
		math.Log(flushesPerSample)
	insertMicros := p.saturated().CPUMicros
	if p.RowsWritten > 0 {
		insertMicros *= p.WriteCPUShare / min(p.RowsWritten, 1)
	}
	insertBytes := t.partitionBytes() / float64(t.passes) * p.replicas
	secondsPerByte := insertMicros/1e6/insertBytes + rewrites*p.CompactionNanos/1e9
	throughput := min(v.candidate.disk.MiBps, v.candidate.machine.Disk.MiBps) * mib
	return min(v.candidate.cores()/secondsPerByte, throughput/(max(p.WriteAmplification, 1)+2*rewrites))
}

// open creates the keyspace and its tables unless they exist, and reads the progress of an earlier load.
func (t *verifiedTable) open(ctx context.Context) error {
	if err := t.createKeyspace(ctx); err != nil {
		return err
	}
	_, err := t.query(ctx, "CREATE TABLE IF NOT EXISTS %s.%s (id int PRIMARY KEY, partitions bigint, steps int)",
		t.keyspace, progressTable)
	if err != nil {
		return err
	}
	if _, err := t.check(ctx); err != nil {
		return err
	}
	rows, err := t.query(ctx, "SELECT partitions, steps FROM %s.%s WHERE id = 0", t.keyspace, progressTable)
	if len(rows) == 1 {
		t.total, _ = rows[0]["partitions"].(int64)
		t.done, _ = rows[0]["steps"].(int)
	}
	return err
}

// loadStep writes the next step, and records it. It then waits for compaction, whose backlog would otherwise fill the
// disks.
func (t *verifiedTable) loadStep(ctx context.Context, inFlight int) error {
	step := int64(t.done % t.stepsPerPass)
	first := t.total*step/int64(t.stepsPerPass) + 1
	last := t.total * (step + 1) / int64(t.stepsPerPass)
	if first <= last {
		if err := t.write(
			ctx,
			first,
			last,
			ops.Slice{Index: t.done / t.stepsPerPass, Count: t.passes},
			inFlight,
		); err != nil {
			return err
		}
	}
	t.done++
	_, err := t.query(ctx, "INSERT INTO %s.%s (id, partitions, steps) VALUES (0, %d, %d)", t.keyspace, progressTable,
		t.total, t.done)
	if err != nil {
		return err
	}
	return t.cluster.awaitCompactions(ctx, t.keyspace)
}

// write writes a slice of the partitions with the numbers from first to last.
func (t *verifiedTable) write(ctx context.Context, first, last int64, slice ops.Slice, inFlight int) error {
	s, err := t.settings(classic.Workload{Mix: "insert=1", First: first, Last: last, Visits: 1, OnePartition: true})
	if err != nil {
		return err
	}
	s.Scratch.Slice = slice
	c, err := campaign.Start(ctx, s, t.Env)
	if err != nil {
		return err
	}
	defer c.Close()
	// Large inserts at the concurrency of small ones would time out.
	const inFlightBytes = 1 << 20 // per node
	fitting := int(inFlightBytes*float64(t.passes)/t.partitionBytes()) * len(t.cluster.nodes)
	_, _, err = c.Probe(ctx, campaign.Probe{InFlight: max(min(inFlight, fitting), 1)})
	return err
}

// host is a node's machine.
type host struct {
	report.Host
	usage report.Usage
}

func (v *verifier) readHosts(ctx context.Context) ([]host, error) {
	return askAll(v.cluster, func(n operation.Node) (h host, err error) {
		h.Host, err = operation.Host.Ask(ctx, n, report.Empty{})
		if err != nil {
			return h, err
		}
		h.usage, err = operation.Usage.Ask(ctx, n, report.KeyspaceRequest{})
		return h, err
	})
}

// compareMachines notes if the nodes do not have the candidate's size, which limits the verdict.
func (v *verifier) compareMachines(hosts []host) {
	m := v.candidate.machine
	for _, h := range hosts {
		cores := float64(h.usage.Cores)
		memory := float64(h.MemoryBytes) / gib
		if cores == math.Ceil(m.VCPUs) && math.Abs(memory/m.MemoryGiB-1) <= sameWithin {
			continue
		}

		v.isSmaller = v.isSmaller || cores < m.VCPUs || memory < (1-sameWithin)*m.MemoryGiB
		v.otherMachine = sentence(
			"a node has %v vCPUs and %v GiB of memory, and %v has %v and %v",
			cores,
			memory,
			m.Name,
			m.VCPUs,
			m.MemoryGiB,
		)
	}

	if v.otherMachine != "" {
		v.shorten("The candidate's type was not tried: %v.", v.otherMachine)
		v.progress("WARNING: the candidate cannot pass, because %v", v.otherMachine)
	}
}

// headroom returns the bytes that every node can write before its disks reach their limit, and the size of the disks
// on the node with the least. Nodes on the same machine are assumed to share them.
func headroom(hosts []host) (free, total float64) {
	sharing := map[string]float64{}
	for _, h := range hosts {
		sharing[h.usage.Machine]++
	}
	free = math.Inf(1)
	for _, h := range hosts {
		size := float64(h.Data.TotalBytes)
		nodes := sharing[h.usage.Machine]
		if own := (float64(h.Data.FreeBytes) - (1-fillMax)*size) / nodes; own < free {
			free = own
			total = size / nodes
		}
	}
	return free, total
}

// diskLimitError means that the verification would fill a disk beyond its limit.
type diskLimitError struct{}

func (*diskLimitError) Error() string {
	return "a node's disk would be more than " + percent(fillMax) + " full; use larger disks, or a lower --density"
}

// checkDisks returns a diskLimitError unless every node can write some more bytes.
func (v *verifier) checkDisks(ctx context.Context, bytes float64) error {
	fits := func() (bool, error) {
		hosts, err := v.readHosts(ctx)
		free, _ := headroom(hosts)
		return free >= bytes, err
	}
	if ok, err := fits(); ok || err != nil {
		return err
	}
	// A running compaction takes space only until it ends.
	for _, keyspace := range v.keyspaces() {
		if err := v.cluster.awaitCompactions(ctx, keyspace); err != nil {
			return err
		}
	}
	if ok, err := fits(); ok || err != nil {
		return err
	}
	return &diskLimitError{}
}
