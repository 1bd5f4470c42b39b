// Package audit writes a node's audit log: who did what, from where, and when.
//
// The audit log is seven series of files with one JSON record per line. Six of them are the security logs, which are
// always on: role changes, admin operations, DROP and TRUNCATE, logins, refusals of authenticated callers, and failures
// of unauthenticated ones. The seventh is the optional log that Cassandra's audit_logging_options configure, which can
// hold every statement. Each series has its own queue, goroutine and share of the disk, so a flood of one kind of record
// can neither delay nor displace another kind. Logins, refusals and failures are also summarized, because they can be
// caused at any rate. Security records are kept for a minimum age, and each role has an allowance of them.
//
// The full query log is a further series. It exists only while an operator has switched it on, and may be in a
// directory of its own.
//
// The package bounds and escapes what it is given, but it does not know what is secret. Callers must keep passwords,
// hashes, tokens and keys out of a Record. See docs/operations/security.md and docs/format/audit.md.
package audit

import (
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"helenus/internal/checked"
	"helenus/internal/lock"
	"helenus/internal/metrics"
	"helenus/internal/vfs"
)

// Options configure a Log.
type Options struct {
	FS       vfs.FS
	Settings Settings
	Queries  QuerySettings
	// DefaultDir is the directory to use if Settings name none. It must belong to this node alone.
	DefaultDir string
	Host       netip.AddrPort // this node's broadcast address
	// IsRole reports whether a role exists. A failed login is recorded with its user name only if that is a role,
	// because people type their password into the wrong field.
	IsRole func(name string) bool
	// OnChange is called with each record of a role change or an admin operation. It must not block, and may be nil.
	OnChange func(Record)
	Now      func() time.Time
	Log      *slog.Logger
}

// Log is the audit log of one node. It is safe for concurrent use. A nil *Log is disabled and records nothing.
type Log struct {
	opts    Options
	host    string
	dirLock io.Closer // nil for the default directory

	streams   [streamCount]*stream
	summaries map[summaryKey]*summary // not changed after Open
	logins    [interfaceCount]struct{ succeeded, failed metrics.Counter }
	refusals  [interfaceCount]metrics.Counter

	changing checked.Mutex          // serializes changes of optional
	optional atomic.Pointer[filter] // nil while the optional log is disabled

	switching lock.Mutex               // serializes changes of queries, and guards queryDir
	queries   atomic.Pointer[queryLog] // nil while the full query log is disabled
	queryDir  string                   // where it was last enabled

	stop    chan struct{}
	writers sync.WaitGroup
}

// The series of files.
const (
	optionalStream = iota
	rolesStream
	adminStream
	dropsStream
	loginsStream
	refusalsStream
	unauthenticatedStream // takes the refusals of parties that have not authenticated
	streamCount
)

type summaryKey struct {
	kind   Type
	stream int
}

const (
	// securityQueueBytes limits the unwritten records of each security log.
	securityQueueBytes = 4 << 20
	// closeTimeout limits how long a stopping node waits for a disk that does not respond.
	closeTimeout = 10 * time.Second
)

// Open starts the audit log. Files are created when their first record is written. The caller must call Close.
func Open(opts Options) (*Log, error) {
	l := &Log{opts: opts, host: opts.Host.String(), stop: make(chan struct{}),
		summaries: map[summaryKey]*summary{}}
	s := &l.opts.Settings
	if s.Dir == "" {
		s.Dir = opts.DefaultDir
	} else if err := l.lockDir(); err != nil {
		return nil, fmt.Errorf("audit_logs_dir must be writable and used by no other node: %w", err)
	}

	security := limits{queueBytes: securityQueueBytes, diskBytes: s.SecurityBytesMax / (streamCount - 1),
		roll: day, keep: s.SecurityAgeMin}
	names := [streamCount]string{"audit", "roles", "admin", "drops", "logins", "refusals", "unauthenticated"}
	for i, name := range names {
		l.streams[i] = newStream(l, s.Dir, name, security, i != optionalStream)
	}

	for t := range typeCount {
		switch to := t.info().stream; to {
		case loginsStream:
			l.summaries[summaryKey{t, to}] = newSummary(l.streams[to], t, loginLimits)
		case refusalsStream:
			for _, to := range []int{refusalsStream, unauthenticatedStream} {
				l.summaries[summaryKey{t, to}] = newSummary(l.streams[to], t, refusalLimits)
			}
		}
	}

	l.configure(*s)
	for _, s := range l.streams {
		l.writers.Go(func() { s.run(l.stop) })
	}
	return l, nil
}

// lockDir claims a directory that the operator has chosen. Two nodes in one directory would delete each other's files.
func (l *Log) lockDir() error {
	err := l.opts.FS.MkdirAll(l.opts.Settings.Dir)
	if err == nil {
		l.dirLock, err = l.opts.FS.Lock(l.opts.Settings.Dir + "/lock")
	}
	if err != nil {
		l.dirLock = nil
	}
	if vfs.DiskFull(err) { // a node must start on a full disk, so that an operator can free space
		return nil
	}
	return err
}

// Close writes the pending summaries and records, and closes the files. Later records are discarded.
func (l *Log) Close() error {
	if l == nil {
		return nil
	}
	for _, s := range l.summaries {
		s.close()
	}
	if q := l.queries.Swap(nil); q != nil {
		close(q.stop)
	}
	close(l.stop)
	done := make(chan struct{})
	go func() { l.writers.Wait(); close(done) }()
	timeout := time.NewTimer(closeTimeout)
	defer timeout.Stop()
	select {
	case <-done:
	case <-timeout.C:
		return fmt.Errorf("audit: the disk of %s did not respond for %s", l.opts.Settings.Dir, closeTimeout)
	}
	if l.dirLock != nil {
		return l.dirLock.Close()
	}
	return nil
}

// Record adds a record to its security log, if its type has one, and to the optional log if the filters select it.
// Callers record every event; repeated logins and refusals are summarized here.
//
// For a role change, an admin operation, a DROP or a TRUNCATE, Record waits until the record is on disk, so that a
// change that a client saw succeed is still in the log after a crash. If that fails or takes more than a second, the
// record stays queued and is also written to the node's log. For all other types Record never blocks.
func (l *Log) Record(r Record) {
	if l == nil {
		return
	}

	if r.Time.IsZero() {
		r.Time = l.opts.Now()
	}
	l.count(&r)
	if r.Type == LoginError && r.User != "" && !l.opts.IsRole(r.User) {
		r.User, r.Error = unknownUser, "unknown role" // the error may quote the name
	}

	// An unauthenticated party must not be able to fill the optional log, where nothing is summarized.
	if f := l.optional.Load(); f != nil && !r.unauthenticated() && f.selects(r.Type, r.User, r.Keyspace) {
		l.streams[optionalStream].add(&r)
	}

	switch to := r.Type.info().stream; to {
	case loginsStream, refusalsStream:
		if r.unauthenticated() {
			to = unauthenticatedStream
		}
		l.summaries[summaryKey{r.Type, to}].add(&r)
	case rolesStream, adminStream, dropsStream:
		if l.opts.OnChange != nil && to != dropsStream {
			l.opts.OnChange(r)
		}
		if !l.streams[to].addAndAwait(&r) {
			line := r.appendJSON(nil, l.host)
			l.opts.Log.Warn("audit record is not on disk", "record", string(line[:len(line)-1]))
		}
	}
}

// unknownUser replaces the name in a failed login if there is no such role.
const unknownUser = "(unknown)"

// Enabled reports whether the optional log is on. While it is off, callers need not build records for statements.
func (l *Log) Enabled() bool { return l != nil && l.optional.Load() != nil }

// Needs reports whether a record with this type, user and keyspace depends on the optional log. That is the case if the
// optional log is on, its filters select the record, and no security log records this type.
func (l *Log) Needs(t Type, user, keyspace string) bool {
	if l == nil || t.info().stream != optionalStream {
		return false
	}
	f := l.optional.Load()
	return f != nil && f.selects(t, user, keyspace)
}

// Admit implements the audit setting "block: true". While the queue of the optional log is full, it waits for up to a
// second. If it returns false, the caller must refuse the statements for which Needs returns true. Admit must be called
// before a statement runs, on a goroutine that may block.
func (l *Log) Admit() bool { return l == nil || l.streams[optionalStream].awaitSpace() }

// configure applies settings to the optional log.
func (l *Log) configure(s Settings) {
	l.changing.Lock()
	defer l.changing.Unlock()
	if !s.Enabled {
		l.optional.Store(nil)
		return
	}
	l.streams[optionalStream].setLimits(s.limits())
	l.optional.Store(newFilter(s))
}

func (l *Log) count(r *Record) {
	switch {
	case r.Type == LoginSuccess:
		l.logins[r.Interface].succeeded.Inc()
	case r.Type == LoginError:
		l.logins[r.Interface].failed.Inc()
	case r.Type.info().stream == refusalsStream:
		l.refusals[r.Interface].Inc()
	}
}

// Metrics returns the metrics of logins, refusals and the log itself.
func (l *Log) Metrics() []metrics.Metric {
	perLog := func(name, help string, kind metrics.Kind, read func(*stream) int64) metrics.Metric {
		return metrics.Metric{Name: name, Help: help, Kind: kind, Labels: []string{"log"},
			Read: func(emit func(metrics.Value)) {
				streams := l.streams[:]
				if q := l.queries.Load(); q != nil {
					streams = append(streams, q.stream)
				}
				for _, s := range streams {
					emit(metrics.Value{Labels: []string{s.files.name}, Number: float64(read(s))})
				}
			}}
	}

	return []metrics.Metric{
		{Name: "auth_logins", Help: "Login attempts.", Kind: metrics.CounterKind,
			Labels: []string{"interface", "result"}, Read: func(emit func(metrics.Value)) {
				for _, i := range []Interface{CQL, Admin} {
					n := &l.logins[i]
					emit(metrics.Value{Labels: []string{i.String(), "success"}, Number: float64(n.succeeded.Load())})
					emit(metrics.Value{Labels: []string{i.String(), "failure"}, Number: float64(n.failed.Load())})
				}
			}},
		{Name: "auth_refusals", Help: "Statements, admin operations and peers that were refused as unauthorized.",
			Kind: metrics.CounterKind, Labels: []string{"interface"}, Read: func(emit func(metrics.Value)) {
				for i := range interfaceCount {
					emit(metrics.Value{Labels: []string{i.String()}, Number: float64(l.refusals[i].Load())})
				}
			}},
		perLog("audit_records", "Records written to the audit log.", metrics.CounterKind,
			func(s *stream) int64 { return s.recordsWritten.Load() }),
		perLog("audit_dropped_records", "Audit records that were lost because their queue was full.",
			metrics.CounterKind, func(s *stream) int64 { return s.recordsDropped.Load() }),
		perLog("audit_write_errors", "Failed attempts to write the audit log.", metrics.CounterKind,
			func(s *stream) int64 { return s.writeErrors.Load() }),
	}
}
