package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/agent/cluster/gossip"
	"helenus/agent/config"
	"helenus/agent/recovery"
	"helenus/internal/adminapi/report"
	"helenus/internal/metrics"
	"helenus/store"
)

// diskTrouble is the set of problems that this node logs, advertises in gossip and shows in ctl status.
type diskTrouble struct {
	hungErr     error // which disk operation does not return; nil if there is none
	writesErr   error // why writes are rejected; nil: they are accepted
	transient   bool  // the write failure is transient, and the store retries
	log         bool  // the commit log failed, not an SSTable
	corrupt     []store.CorruptFile
	lost        []store.TableLoss
	streamsErr  error // why incoming streams are stalled; nil if they are not
	metadataErr error // why this node cannot store metadata changes
	clientsErr  error // why the native transport is suspended
}

func (m *Monitor) diskTrouble() diskTrouble {
	f := m.opts.Store.WriteFailure()
	return diskTrouble{
		hungErr:     m.checkHungDisk(),
		writesErr:   f.Err,
		transient:   f.Temporary,
		log:         f.Log,
		corrupt:     m.opts.Store.CorruptFiles(),
		lost:        m.opts.Store.Losses(),
		streamsErr:  cmp.Or(m.opts.SetAside.Waiting(), m.opts.Stream.Waiting(), m.opts.Mover.Waiting()),
		metadataErr: m.opts.Cluster.StorageError(),
		clientsErr:  m.opts.Service.Suspended(),
	}
}

// hungAfter is how long a write or a sync may take before its disk counts as hung.
const hungAfter = 30 * time.Second

// checkHungDisk returns an error if a disk operation has been running for hungAfter.
func (m *Monitor) checkHungDisk() error {
	name, took := m.opts.Disks.Oldest()
	if took < hungAfter {
		return nil
	}
	return fmt.Errorf("%s: a write to %s has not returned for over %s", report.DiskHung, name, hungAfter)
}

// noteHungDisk reports whether a disk is hung. If that differs from the previous result, it tells the other nodes.
func (m *Monitor) noteHungDisk(was bool) bool {
	err := m.checkHungDisk()
	if hung := err != nil; hung == was {
		return was
	}
	m.opts.Signal.Raise() // before logging, because the log may be on that disk
	if err != nil {
		m.opts.Log.Error("a disk does not respond; check the volume and the kernel log", "error", err)
	} else {
		m.opts.Log.Info("the disk responds again")
	}
	return err != nil
}

// troubleBytesMax bounds the description, because every node keeps it in gossip.
const troubleBytesMax = 400

// String describes all problems. It is empty if there are none.
func (d diskTrouble) String() string {
	var all []string
	if d.hungErr != nil { // first, because ctl doctor looks for it there
		all = append(all, d.hungErr.Error())
	}
	if d.writesErr != nil {
		text := report.RejectsWrites
		if !d.transient { // the error does not show that: a full disk can cause either kind
			text = "rejects writes until a restart: "
		}
		all = append(all, text+d.writesErr.Error())
	}

	if n := len(d.corrupt); n > 0 {
		kind := "%d corrupt SSTable%s: %s"
		if !slices.ContainsFunc(d.corrupt, func(f store.CorruptFile) bool { return !f.MayPass() }) {
			kind = "I/O errors in %d SSTable%s: %s"
		}
		text := fmt.Sprintf(kind, n, map[bool]string{true: "s"}[n > 1], d.corrupt[0].Name)
		if n > 1 {
			text += " and others"
		}
		all = append(all, text)
	}
	if n := len(d.lost); n > 0 {
		text := "cannot read data of " + d.lost[0].Table.QualifiedName()
		if i := slices.IndexFunc(d.lost, func(l store.TableLoss) bool { return !l.MayPass() }); i >= 0 {
			text = "has lost data of " + d.lost[i].Table.QualifiedName()
		}
		if n > 1 {
			text += " and other tables"
		}
		all = append(all, text+", and does not serve the affected ranges (see ctl recover)")
	}

	if d.clientsErr != nil {
		all = append(all, d.clientsErr.Error())
	}
	if d.metadataErr != nil {
		all = append(all, d.metadataErr.Error())
	}
	if d.streamsErr != nil {
		all = append(all, "streaming is stalled: "+d.streamsErr.Error())
	}

	for i, problem := range all {
		all[i] = strings.ReplaceAll(problem, report.TroubleSeparator, ", ")
	}
	text := strings.Join(all, report.TroubleSeparator)
	return text[:min(len(text), troubleBytesMax)]
}

// impairs reports whether d keeps the node from working as a replica. A node that only cannot stream serves as usual.
func (d diskTrouble) impairs() bool {
	d.streamsErr = nil
	return d.String() != ""
}

// Impairment returns this node's problems if they keep it from working as a replica, and otherwise "".
func (m *Monitor) Impairment() string {
	if trouble := m.diskTrouble(); trouble.impairs() {
		return trouble.String()
	}
	return ""
}

// TroubleOf returns the problems that a node advertises, or "".
func (m *Monitor) TroubleOf(id helenus.HostID) string {
	if id == m.opts.Cluster.Self() {
		return m.diskTrouble().String()
	}
	e := m.opts.Gossip.Snapshot().Endpoint(id)
	if e == nil {
		return ""
	}
	return e.Trouble()
}

// NoticeOf returns a node's advice for operators, or "". Unlike a problem, it keeps no command from running.
// What another node says about the files in its directories may be a minute old.
func (m *Monitor) NoticeOf(id helenus.HostID) string {
	if id == m.opts.Cluster.Self() {
		m.scanForNotice()
		return m.notice()
	}
	e := m.opts.Gossip.Snapshot().Endpoint(id)
	if e == nil {
		return ""
	}
	return e.Notice()
}

// scanForNotice is not part of Advertise, which must not read a hung disk.
func (m *Monitor) scanForNotice() {
	m.unlisted.Store(recovery.UnlistedNotice(m.opts.Store))
	m.opts.SetAside.Scan()
}

// notice returns this node's advice for operators, or "". It reads no disk.
func (m *Monitor) notice() string {
	unlisted, _ := m.unlisted.Load().(string)
	all := []string{cmp.Or(recovery.LossNotice(m.opts.Store), unlisted), m.opts.SetAside.Notice()}
	return strings.Join(slices.DeleteFunc(all, func(text string) bool { return text == "" }), "; ")
}

// advertisedNotice returns the notice to put into gossip.
func (m *Monitor) advertisedNotice() string {
	text := m.notice()
	if text != "" {
		m.noticed.Store(true)
	} else if m.noticed.Load() {
		return gossip.NoTrouble
	}
	return text
}

// advertisedTrouble returns the description to put into gossip.
func (m *Monitor) advertisedTrouble(trouble diskTrouble) string {
	text := trouble.String()
	if text != "" {
		m.reported.Store(true)
	} else if m.reported.Load() {
		return gossip.NoTrouble
	}
	return text
}

// policyPause is the polling interval while the stop policy waits for startup to finish.
const policyPause = time.Second

// WatchDisks advertises disk problems as soon as they start or end, and applies disk_failure_policy and
// commit_failure_policy. It returns an error if the policy is die, and nil when ctx is done.
func (m *Monitor) WatchDisks(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.opts.Signal:
		}
		m.Advertise()
		trouble := m.diskTrouble()
		switch policyFor(m.opts.Settings.Config(), trouble) {
		case config.FailureDie:
			return fmt.Errorf("shutting down as the failure policy requires: %s", trouble)
		case config.FailureStop:
			for m.opts.Service.Mode() == report.Starting && ctx.Err() == nil {
				select {
				case <-time.After(policyPause):
				case <-ctx.Done():
				}
			}
			if m.opts.Service.Halt() {
				m.opts.Log.Error("stopped gossip and the native transport as the failure policy "+
					"requires; the admin API stays available", "reason", trouble.String())
			}
		}
	}
}

// policyFor returns the policy that applies to d. Only FailureDie and FailureStop require action. A transient problem
// is not a failure.
func policyFor(cfg *config.Config, d diskTrouble) string {
	policy := cfg.DiskFailurePolicy
	if d.writesErr != nil && !d.transient {
		if d.log {
			policy = cfg.CommitFailurePolicy
		}
		if policy == config.FailureStopParanoid {
			return config.FailureStop
		}
		return policy
	}

	// The policy has been applied to the others before the restart. They could never heal if it were applied again.
	isNew := func(f store.CorruptFile) bool { return !errors.Is(f.Err, store.ErrFailedEarlier) }
	if slices.ContainsFunc(d.corrupt, isNew) {
		switch policy {
		case config.FailureStopParanoid:
			return config.FailureStop
		case config.FailureDie:
			return policy
		}
	}
	return ""
}

// Metrics returns the metrics on corrupt SSTables, lost data and disk space.
func (m *Monitor) Metrics() []metrics.Metric {
	return []metrics.Metric{
		{
			Name:   "corrupt_sstable",
			Help:   "1 for each SSTable that is at least partly unreadable.",
			Kind:   metrics.GaugeKind,
			Labels: []string{"keyspace", "table", "file"},
			Read: func(emit func(metrics.Value)) {
				for _, d := range m.opts.Store.CorruptFiles() {
					emit(metrics.Value{Labels: []string{d.Table.Keyspace, d.Table.Name, d.Name}, Number: 1})
				}
			},
		},
		{
			Name:   "lost_data",
			Help:   "1 for each table of which this node has lost data, and does not serve some ranges.",
			Kind:   metrics.GaugeKind,
			Labels: []string{"keyspace", "table"},
			Read: func(emit func(metrics.Value)) {
				for _, l := range m.opts.Store.Losses() {
					emit(metrics.Value{Labels: []string{l.Table.Keyspace, l.Table.Name}, Number: 1})
				}
			},
		},
		{
			Name:   "healings",
			Help:   "Corrupt SSTables that were rebuilt locally, and slices of lost data that were refetched.",
			Kind:   metrics.CounterKind,
			Labels: []string{"remedy"},
			Read: func(emit func(metrics.Value)) {
				stats := m.opts.Store.Stats()
				emit(
					metrics.Value{
						Labels: []string{string(store.Rebuilt)},
						Number: float64(stats.RebuiltSSTables.Load()),
					},
				)
				emit(metrics.Value{Labels: []string{string(store.Refetched)}, Number: float64(stats.Refetches.Load())})
			},
		},
		{
			Name: "sstable_scanned",
			Help: "SSTable bytes whose checksums the background scan has verified.",
			Unit: metrics.Bytes,
			Kind: metrics.CounterKind,
			Read: func(emit func(metrics.Value)) {
				emit(metrics.Value{Number: float64(m.opts.Store.Stats().ScannedBytes.Load())})
			},
		},
		{
			Name: "data_disk_free",
			Help: "Free space on the volumes of the data directories.",
			Unit: metrics.Bytes,
			Kind: metrics.GaugeKind,
			Read: func(emit func(metrics.Value)) {
				if free, _, err := m.opts.Store.Space(); err == nil {
					emit(metrics.Value{Number: float64(free)})
				}
			},
		},
		{
			Name: "data_disk_reserve",
			Help: "Headroom: the free space below which writes that add data and incoming streams stop.",
			Unit: metrics.Bytes,
			Kind: metrics.GaugeKind,
			Read: func(emit func(metrics.Value)) {
				if _, reserve, err := m.opts.Store.Space(); err == nil {
					emit(metrics.Value{Number: float64(reserve)})
				}
			},
		},
		{
			Name: "writes_refused",
			Help: "1 while this node rejects writes because of a disk problem.",
			Kind: metrics.GaugeKind,
			Read: func(emit func(metrics.Value)) {
				n := 0.0
				if m.opts.Store.WriteFailure().Err != nil {
					n = 1
				}
				emit(metrics.Value{Number: n})
			},
		},
	}
}
