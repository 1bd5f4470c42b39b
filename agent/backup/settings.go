package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/agent/job"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/meta"
)

// Kind is the kind of the metadata job that holds the backup's settings.
const Kind = meta.BackupJob

type record = job.Record[report.BackupSettings, cursor]

type cursor struct {
	// Requested is the Unix second of the last ctl backup now. Base backups from before it are due.
	Requested int64
	// DrillsSince is the Unix second at which the drills were scheduled.
	DrillsSince int64
	// HistoryBegan is chain.History.Began of the history that the cluster has started last, for replacing its marker.
	HistoryBegan int64 `json:",omitzero"`
}

var defaults = report.BackupSettings{
	BaseSeconds:      24 * 3600,
	ArchiveSeconds:   10,
	RetentionSeconds: 7 * 24 * 3600,
	BytesPerSecond:   64 << 20,
	LogBytes:         16 << 30,
}

// SettingsOf returns the backup's settings. Enabled is false and URL is empty if backup was never enabled.
func SettingsOf(s *meta.State) report.BackupSettings {
	settings, _, _ := record{Kind: Kind}.Load(s) // only this package writes the job
	return settings
}

func seconds(n int64) time.Duration { return time.Duration(n) * time.Second }

// changed returns the settings after a change, or an error that names an invalid one.
func changed(s *meta.State, old report.BackupSettings, c report.BackupChange) (report.BackupSettings, error) {
	next := old
	if old.URL == "" {
		next = defaults
	}
	next.Enabled = true
	set(&next.URL, c.URL)
	set(&next.BaseSeconds, c.BaseSeconds)
	set(&next.ArchiveSeconds, c.ArchiveSeconds)
	set(&next.RetentionSeconds, c.RetentionSeconds)
	set(&next.DrillSeconds, c.DrillSeconds)
	set(&next.BytesPerSecond, c.BytesPerSecond)
	set(&next.LogBytes, c.LogBytes)
	set(&next.Recipients, c.Recipients)
	set(&next.Datacenters, c.Datacenters)
	if err := validate(s, &next); err != nil {
		return next, report.Errorf(report.Invalid, "%v", err)
	}
	switch same := next.URL == old.URL; {
	case c.NewHistory && same && old.Enabled && old.Diverged == nil:
		return next, report.Errorf(report.Conflict, "this cluster continues history %d, and needs no new one",
			destinationOf(old).history)
	case !c.NewHistory && same && old.Diverged != nil:
		return next, errDiverged(old)
	}
	next.Diverged = nil
	return next, nil
}

func set[T any](field, value *T) {
	if value != nil {
		*field = *value
	}
}

// secondsMax keeps every interval far from overflowing a time.Duration.
const secondsMax = 100 * 365 * 24 * 3600

// validate checks the settings and normalizes their URL.
func validate(s *meta.State, next *report.BackupSettings) error {
	if next.URL == "" {
		return errors.New("name where to store the backup, as in ctl backup enable s3://bucket/prefix")
	}
	u, err := bucket.ParseURL(next.URL)
	if err != nil {
		return err
	}
	next.URL = u.String()

	if _, err := bucket.ParseRecipients(next.Recipients); err != nil {
		return err
	}
	for _, dc := range next.Datacenters {
		if !slices.ContainsFunc(s.Nodes, func(n *meta.Node) bool { return n.Datacenter == helenus.Datacenter(dc) }) {
			return fmt.Errorf("the cluster has no datacenter %q; ctl status lists them", dc)
		}
	}

	drillsTooOften := next.DrillSeconds != 0 && next.DrillSeconds < 60
	switch {
	case next.ArchiveSeconds < 1 || next.ArchiveSeconds > 3600:
		return errors.New("the archive interval must be between 1s and 1h")
	case next.BaseSeconds < 60 || next.RetentionSeconds < 60 || drillsTooOften:
		return errors.New("the base backup interval, the retention and the drill interval must be at least 1m")
	case max(next.BaseSeconds, next.RetentionSeconds, next.DrillSeconds) > secondsMax:
		return errors.New("the base backup interval, the retention and the drill interval must be at most 100 years")
	case next.BytesPerSecond != 0 && next.BytesPerSecond < 1<<10:
		return errors.New("the rate limit must be at least 1KiB per second, or 0 for no limit")
	case next.LogBytes < 1<<20:
		return errors.New("the limit of the unarchived commit log must be at least 1MiB")
	}
	return nil
}

// enable checks that every live node can upload to the bucket before it changes the settings, so that a mistake cannot
// stop a backup that works.
func (b *Backup) enable(ctx context.Context, c report.BackupChange) (next report.BackupSettings, err error) {
	s := b.opts.Metadata.State()
	if next, err = changed(s, SettingsOf(s), c); err != nil {
		return next, err
	}

	// Probe the bucket only if necessary. Other changes must work while the bucket is full, because a shorter retention
	// is one remedy for that.
	old := SettingsOf(s)
	history := next.History
	began := int64(0)
	if c.NewHistory {
		began = b.opts.Clock.Now().Unix()
		if old.URL == next.URL && old.Diverged != nil {
			began = old.Diverged.Since.Unix()
		}
	}
	if !old.Enabled || c.NewHistory || old.URL != next.URL || !slices.Equal(old.Datacenters, next.Datacenters) {
		if history, err = b.prepare(ctx, s, next, began); err != nil {
			return next, report.Errorf(report.Conflict, "cannot back up to %s: %v", next.URL, err)
		}
	}

	err = b.record.Update(ctx, func(settings *report.BackupSettings, at *cursor) (err error) {
		if destinationOf(*settings) != destinationOf(old) {
			return errors.New("the backup's URL or history has changed meanwhile; see ctl backup status")
		}
		next, err = changed(s, *settings, c)
		next.History, at.HistoryBegan = history, cmp.Or(began, at.HistoryBegan)
		if c.URL != nil || !settings.Enabled {
			next.Creator = operation.CallerOf(ctx).Creator()
		}
		moved := destinationOf(next) != destinationOf(old)
		if moved || next.DrillSeconds != settings.DrillSeconds || !settings.Enabled {
			at.DrillsSince = b.opts.Clock.Now().Unix()
		}
		*settings = next
		return err
	})
	return next, report.AsConflict(err)
}

// prepare creates the backup's marker, and has the nodes probe the bucket. It returns the history to upload to;
// see chooseHistory for began.
func (b *Backup) prepare(
	ctx context.Context, s *meta.State, next report.BackupSettings, began int64,
) (history int, _ error) {
	raw, err := b.open(ctx, next.URL)
	if err == nil {
		err = chain.Create(ctx, raw, s)
	}
	if err == nil {
		next.History, err = b.chooseHistory(ctx, s, next, began)
	}
	if err != nil {
		return 0, err
	}

	confirm := report.BackupConfirm{URL: next.URL, History: destinationOf(next).history}
	const remedy = "choose another URL, or add --new-history"
	last, err := b.lastClaims(ctx, destinationOf(next))
	if errors.Is(err, chain.ErrDiverged) {
		return 0, fmt.Errorf("%w; %s", err, remedy)
	} else if err != nil {
		return 0, err
	}

	members := b.uploaders(next)
	errs := b.each(ctx, members, func(ctx context.Context, i int, n operation.Node) error {
		_, err := operation.BackupProbe.Ask(ctx, n, report.BackupProbe{URL: next.URL})
		if err != nil {
			return err
		}
		result, err := operation.BackupConfirm.Ask(ctx, n, last.addTo(confirm, members[i].HostID))
		if result.Diverged {
			return fmt.Errorf("%w; %s", chain.ErrDiverged, remedy)
		}
		return err
	}, skipDown)
	return next.History, errors.Join(errs...)
}

// replaceMarkers uploads the objects again that belong to no node's chain, if the bucket has lost them.
func (b *Backup) replaceMarkers(ctx context.Context) error {
	s := b.opts.Metadata.State()
	settings, at, _ := b.record.Load(s)
	raw, err := b.open(ctx, settings.URL)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	h := chain.History{Number: destinationOf(settings).history, Began: at.HistoryBegan}
	return chain.ReplaceMarkers(ctx, raw, s, h)
}

// probeName is the object with which nodes test a bucket.
const probeName = "probe-"

// probe checks that this node reaches the same bucket as the node that has created the backup, and may write and delete
// objects in it.
func (b *Backup) probe(ctx context.Context, r report.BackupProbe) (none report.Empty, err error) {
	raw, err := b.open(ctx, r.URL)
	if err == nil {
		_, err = chain.OpenOwn(ctx, raw, b.opts.Metadata.State().ClusterID)
	}
	if errors.Is(err, chain.ErrEmpty) {
		err = errors.New("this node does not see what another node has written there; a directory must be on a " +
			"file system that all nodes share")
	}
	if err != nil {
		return none, report.AsConflict(err)
	}
	name := probeName + b.opts.Self.String()
	if err = raw.Put(ctx, name, bytes.NewReader(nil)); err == nil {
		if err = raw.Put(ctx, name, bytes.NewReader(nil)); err == nil {
			err = errors.New("the object store ignores If-None-Match, so it could overwrite parts of the backup; " +
				"upgrade it")
		}
	}
	if errors.Is(err, bucket.ErrExists) {
		err = raw.Delete(ctx, name)
	}
	return none, report.AsConflict(err)
}

func (b *Backup) disable(ctx context.Context, _ report.Empty) (next report.BackupSettings, err error) {
	_ = b.sync(ctx, lastArchiveTimeout) // best effort: an unreachable bucket is one reason to disable backup
	err = b.record.Update(ctx, func(settings *report.BackupSettings, _ *cursor) error {
		wasEnabled := settings.Enabled
		settings.Enabled = false
		next = *settings
		if !wasEnabled {
			return job.ErrUnchanged
		}
		return nil
	})
	return next, report.AsConflict(err)
}
