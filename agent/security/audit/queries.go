package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"helenus/internal/adminapi/report"
)

// QuerySettings are the full_query_logging_options. They use only those fields of Settings that concern the files.
type QuerySettings Settings

// DefaultQuerySettings returns the same defaults as for the audit log.
func DefaultQuerySettings() QuerySettings { return QuerySettings(DefaultSettings()) }

// QueryKeys returns the keys that QuerySettings.Set accepts.
func QueryKeys() []string {
	return strings.Fields("log_dir roll_cycle block max_queue_weight max_log_size archive_command")
}

// Set changes the setting with the given key of full_query_logging_options.
func (s *QuerySettings) Set(key, text string) error {
	switch {
	case key == "log_dir":
		s.Dir = text
		return nil
	case slices.Contains(QueryKeys(), key):
		return (*Settings)(s).Set(key, text)
	}
	return errors.New("unknown key")
}

// queryLog is the full query log while it is enabled.
type queryLog struct {
	settings   QuerySettings
	stream     *stream
	stop, done chan struct{}
}

// LogsQueries reports whether the full query log is on. If it is on with "block: true" and its queue is full, it first
// waits for up to a second. It must be called before a statement runs, on a goroutine that may block.
func (l *Log) LogsQueries() bool {
	if l == nil {
		return false
	}
	q := l.queries.Load()
	if q != nil {
		q.stream.awaitSpace() // unlike for the audit log, a statement runs even if its record will be lost
	}
	return q != nil
}

// LogQuery adds a statement to the full query log, if that is on. It never blocks.
func (l *Log) LogQuery(s *Query) {
	if q := l.queries.Load(); q != nil {
		var buf [1024]byte
		q.stream.addLine(s.appendJSON(buf[:0], l.host))
	}
}

// enableQueries starts from the configuration file, not from an earlier call, as nodetool does.
func (l *Log) enableQueries(_ context.Context, r report.AuditLogRequest) (report.QueryLog, error) {
	s := l.opts.Queries
	for _, key := range slices.Sorted(maps.Keys(r.Options)) {
		if err := s.Set(key, r.Options[key]); err != nil {
			return report.QueryLog{}, report.Errorf(report.Invalid, "%s: %v", key, err)
		}
	}
	if err := (*Settings)(&s).Check(); err != nil {
		return report.QueryLog{}, report.Errorf(report.Invalid, "%v", err)
	}
	if given := r.Options["log_dir"]; given != "" && !path.IsAbs(given) {
		return report.QueryLog{}, report.Errorf(report.Invalid, "%q is not an absolute path on the node's machine",
			given)
	}
	s.Dir = cmp.Or(s.Dir, l.opts.Settings.Dir)

	l.switching.Lock()
	defer l.switching.Unlock()
	if q := l.queries.Load(); q != nil {
		return report.QueryLog{}, report.Errorf(report.Conflict,
			"Already logging to %s; run ctl disablefullquerylog first", q.settings.Dir)
	}
	claim, err := l.claimQueryDir(s.Dir)
	if err != nil {
		return report.QueryLog{}, err
	}
	q := &queryLog{settings: s, stop: make(chan struct{}), done: make(chan struct{}),
		stream: newStream(l, s.Dir, report.QueryLogName, (*Settings)(&s).limits(), false)}
	l.writers.Go(func() {
		defer close(q.done)
		q.stream.run(q.stop)
		_ = claim.Close() // it has no data
	})
	l.queryDir = s.Dir
	l.queries.Store(q)
	l.opts.Log.Info("enabled the full query log", "dir", s.Dir)
	return l.showQueries(), nil
}

// claimQueryDir creates and locks a directory. Two nodes in one directory would delete each other's files.
func (l *Log) claimQueryDir(dir string) (claim io.Closer, err error) {
	if err = l.opts.FS.MkdirAll(dir); err == nil {
		claim, err = l.opts.FS.Lock(dir + "/" + report.QueryLogName + ".lock")
	}
	if err != nil {
		return nil, report.Errorf(report.Invalid,
			"the directory of the full query log must be writable and used by no other node: %v", err)
	}
	return claim, nil
}

// disableQueries returns when the queued statements are in their file.
func (l *Log) disableQueries(ctx context.Context, _ report.Empty) (report.QueryLog, error) {
	l.switching.Lock()
	defer l.switching.Unlock()
	err := l.stopQueriesLocked(ctx)
	return l.showQueries(), err
}

func (l *Log) stopQueriesLocked(ctx context.Context) error {
	q := l.queries.Swap(nil)
	if q == nil {
		return nil
	}
	close(q.stop)
	select {
	case <-q.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("the full query log is disabled, but its last records are not written yet: %w", ctx.Err())
	}
}

// resetQueries disables the full query log and deletes its files, both in the configured directory and in the one that
// was last used. It leaves all other files alone.
func (l *Log) resetQueries(ctx context.Context, _ report.Empty) (report.QueryLog, error) {
	l.switching.Lock()
	defer l.switching.Unlock()
	err := l.stopQueriesLocked(ctx)
	for _, dir := range []string{l.queryDir, l.showQueries().Directory} {
		if dir != "" && err == nil {
			err = l.deleteQueries(dir)
		}
	}
	return l.showQueries(), err
}

func (l *Log) deleteQueries(dir string) error {
	claim, err := l.claimQueryDir(dir)
	if err != nil {
		return err
	}
	files := series{fs: l.opts.FS, dir: dir, name: report.QueryLogName}
	if err = files.scan(); err == nil {
		err = files.trim(-1, l.opts.Now(), 0) // not 0, which would leave empty files
	}
	return errors.Join(err, claim.Close())
}

// showQueries returns the settings in effect, or the settings from the configuration file while the full query log is
// disabled.
func (l *Log) showQueries() report.QueryLog {
	s, q := l.opts.Queries, l.queries.Load()
	if q != nil {
		s = q.settings
	}
	return report.QueryLog{Enabled: q != nil, Directory: cmp.Or(s.Dir, l.opts.Settings.Dir), RollCycle: s.RollCycle,
		Block: s.Block, LogBytesMax: s.LogBytesMax, QueueBytesMax: s.QueueBytesMax}
}
