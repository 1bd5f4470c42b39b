package audit

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"helenus/internal/adminapi/report"
	"helenus/internal/test/testenv"
	"helenus/internal/test/testlog"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

const testDir = "/audit"

var caller = netip.MustParseAddrPort("10.0.0.9:50000")

// fixture is a Log on a disk that can fail. Its tests run in virtual time.
type fixture struct {
	*Log
	t      *testing.T
	disk   *vfstest.Mem
	fault  atomic.Pointer[func(vfstest.Op) vfstest.Fault]
	logged testlog.Buffer
	closed bool
}

// open starts a Log with settings of the form key=value. Only the names ann and bob are roles.
func open(t *testing.T, disk *vfstest.Mem, settings ...string) *fixture {
	t.Helper()
	f, s := &fixture{t: t, disk: disk}, DefaultSettings()
	for _, pair := range settings {
		key, value, _ := strings.Cut(pair, "=")
		if err := s.Set(key, value); err != nil {
			t.Fatal(err)
		}
	}
	faulty := vfstest.NewFaulty(disk, func(op vfstest.Op) vfstest.Fault {
		if decide := f.fault.Load(); decide != nil {
			return (*decide)(op)
		}
		return vfstest.Fault{}
	})
	var err error
	f.Log, err = Open(Options{FS: faulty, Settings: s, DefaultDir: testDir, Now: time.Now,
		Host: netip.MustParseAddrPort("10.0.0.1:7000"), Log: slog.New(slog.NewTextHandler(&f.logged, nil)),
		IsRole: func(name string) bool { return name == "ann" || name == "bob" }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.close)
	return f
}

func (f *fixture) close() {
	if !f.closed {
		f.closed = true
		if err := f.Close(); err != nil {
			f.t.Error(err)
		}
	}
}

// fail makes all operations of one kind fail, after writing a part of their data.
func (f *fixture) fail(kind vfstest.OpKind) {
	f.fault.Store(new(func(op vfstest.Op) vfstest.Fault {
		if op.Kind != kind {
			return vfstest.Fault{}
		}
		return vfstest.Fault{Err: syscall.ENOSPC, Written: int(op.Size / 2)}
	}))
}

// settle lets the writers empty their queues, if the disk works.
func settle() {
	time.Sleep(2 * retryDelay)
	synctest.Wait()
}

type line struct {
	Type, User, Source, Keyspace, Operation, Error string
	Count                                          int
	Truncated                                      bool
}

// read returns the files of one log, oldest first, and their records.
func read(t *testing.T, disk vfs.FS, log string) (files [][]byte, lines []line) {
	t.Helper()
	names, _ := disk.List(testDir) // the directory may not exist yet
	for _, name := range names {
		if !strings.HasPrefix(name, log+"-") {
			continue
		}
		text, err := vfs.ReadFile(disk, testDir+"/"+name, 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, text)
		for text := range bytes.Lines(text) {
			lines = append(lines, line{})
			if err := json.Unmarshal(text, &lines[len(lines)-1]); err != nil {
				t.Fatalf("%s: %q: %v", name, text, err)
			}
		}
	}
	return files, lines
}

func (f *fixture) lines(log string) []line {
	f.t.Helper()
	_, lines := read(f.t, f.disk, log)
	return lines
}

func events(lines []line) (n int) {
	for _, l := range lines {
		n += max(1, l.Count)
	}
	return n
}

func TestFormat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := open(t, vfstest.NewMem(), "enabled=true", "included_categories=DML")
		time.Sleep(1234 * time.Microsecond)
		for _, r := range []Record{
			{Type: Update, User: "ann", Source: caller, Keyspace: "ks", Scope: "t", Batch: [8]byte{1, 2}, Count: 3,
				Operation: "UPDATE \"T\" SET v = 'é\\\n\x1b\u202e\xff'"},
			{Type: Grant, User: "ann", Source: caller, Scope: "bob", Operation: "GRANT a TO bob", Error: "timeout"},
			{Type: AdminOperation, Interface: Admin, User: "root", Via: "socket", Operation: "flush"},
			{Type: LoginSuccess, User: "ann", Source: netip.MustParseAddrPort("[::ffff:10.0.0.9]:1")},
			{Type: LoginSuccess, User: "ann", Source: netip.MustParseAddrPort("[::ffff:10.0.0.9]:2")},
			{Type: LoginError, User: "typed password", Source: caller, Error: "typed password is wrong"},
			{Type: PeerRefused, Interface: Internode, Source: caller, Error: strings.Repeat("x", 300)},
		} {
			f.Record(r)
		}
		time.Sleep(summaryWindow)
		settle()
		var got []byte
		for _, s := range f.streams {
			files, _ := read(t, f.disk, s.files.name)
			got = append(got, bytes.Join(files, nil)...)
		}
		const golden = "testdata/v1.jsonl"
		if testenv.Rewrite() {
			if err := os.WriteFile(golden, got, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if want, err := os.ReadFile(golden); err != nil || !bytes.Equal(got, want) {
			t.Errorf("got\n%swant\n%s%v", got, want, err)
		}
	})
}

// FuzzRecord checks that no input can forge a line or a field, reach a terminal, or make a record large.
func FuzzRecord(f *testing.F) {
	f.Add("a\n{\"type\":\"GRANT\"}\r\u2028\u0085\x7f", 1)
	f.Add(`","user":"root\`, 1)
	f.Add("\x00\U000e0001\xf0", 30000)
	f.Add("aé", 30000)
	f.Add("a", OperationBytesMax)
	f.Fuzz(func(t *testing.T, text string, times int) {
		text = strings.Repeat(text, min(max(times, 1), 1+100_000/(len(text)+1)))
		r := Record{Type: CreateAggregate, User: "ann", Via: text, Keyspace: text, Scope: text, Operation: text,
			Error: text, Source: netip.AddrPortFrom(netip.IPv6Loopback().WithZone(text), 1)}
		b := r.appendJSON(nil, "host")
		var got line
		if err := json.Unmarshal(b, &got); err != nil || got.User != "ann" || got.Type != "CREATE_AGGREGATE" {
			t.Fatalf("%q: %+v, %v", b, got, err)
		}
		if len(b) > lineBytesMax || bytes.ContainsFunc(b[:len(b)-1], func(c rune) bool { return !unicode.IsPrint(c) }) {
			t.Fatalf("a line of %d bytes: %q", len(b), b)
		}
		valid := strings.Map(func(c rune) rune {
			if c > 0xffff && !unicode.IsPrint(c) {
				return unicode.ReplacementChar
			}
			return c
		}, text)
		if !strings.HasPrefix(valid, got.Operation) || (got.Operation != valid && !got.Truncated) {
			t.Fatalf("%q became %q", text, got.Operation)
		}
	})
}

func TestFilters(t *testing.T) {
	records := []Record{
		{Type: Select, User: "ann", Keyspace: "shop", Operation: "a"},
		{Type: Update, User: "bob", Keyspace: "shop", Operation: "b"},
		{Type: DropTable, User: "ann", Keyspace: "blog", Operation: "c"},
		{Type: Select, User: "ann", Keyspace: "system", Operation: "d"},
		{Type: Grant, User: "bob", Operation: "e"},
		{Type: LoginError, User: "bob", Operation: "f"},
	}
	for settings, want := range map[string]string{
		"enabled=false":           "",
		"block=true":              "abce",
		"excluded_keyspaces=":     "abcde",
		"included_keyspaces=shop": "ab",
		"included_keyspaces=shop,blog excluded_keyspaces=shop": "c",
		"included_categories=query,DDL":                        "ac",
		"excluded_categories=DCL,AUTH,DML":                     "ac",
		"included_users=bob":                                   "be",
		"excluded_users=bob":                                   "ac",
	} {
		synctest.Test(t, func(t *testing.T) {
			f := open(t, vfstest.NewMem(), strings.Fields("enabled=true "+settings)...)
			for _, r := range records {
				f.Record(r)
			}
			f.close()
			got := ""
			for _, l := range f.lines("audit") {
				got += l.Operation
			}
			if got != want || len(f.lines("roles")) != 1 || len(f.lines("unauthenticated")) != 1 {
				t.Errorf("%s: got %q, want %q; security logs: %v %v", settings, got, want, f.lines("roles"),
					f.lines("unauthenticated"))
			}
		})
	}
}

func TestEnableAndDisable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := open(t, vfstest.NewMem(), "excluded_users=bob")
		enable := func(key, value string) (report.AuditLog, error) {
			return f.enable(t.Context(), report.AuditLogRequest{Options: map[string]string{key: value}})
		}
		for key, value := range map[string]string{"max_security_log_size": "8MiB", "audit_logs_dir": "/tmp",
			"max_log_size": "1", "logger": "NoOpAuditLogger", "archive_command": "rm", "included_categories": "X",
			"roll_cycle": "x", "typo": "1"} {
			if _, err := enable(key, value); err == nil || !strings.Contains(err.Error(), key) || f.Enabled() {
				t.Errorf("%s=%s: %v", key, value, err)
			}
		}
		if got, err := enable("excluded_users", ""); err != nil || !got.Enabled || !f.Needs(Select, "bob", "ks") {
			t.Errorf("enabling with no excluded users = %+v, %v, want it enabled and recording bob's SELECTs", got, err)
		}
		if got, err := enable("max_log_size", "2MiB"); err != nil || got.LogBytesMax != 2<<20 ||
			f.Needs(Select, "bob", "ks") {
			t.Errorf("the second call must start from the configuration file: %+v, %v", got, err)
		}
	})
}

// TestAttackerFloodsAuditLog floods the log with each kind of record that can be caused at will. Earlier security
// records must survive, every event must be counted, and disk use must stay within the limits.
func TestAttackerFloodsAuditLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := open(t, vfstest.NewMem(), "enabled=true", "max_log_size=1MiB", "max_security_log_size=5MiB",
			"max_queue_weight=64KiB")
		for _, kind := range []Type{Grant, AdminOperation, LoginSuccess, LoginError} {
			f.Record(Record{Type: kind, User: "bob", Source: caller, Operation: "evidence"})
		}
		const minutes, each = 3, 3000
		padding := strings.Repeat("x", 1000)
		for minute := range minutes {
			for i := range each {
				from := netip.AddrPortFrom(netip.AddrFrom4([4]byte{11, byte(minute), byte(i >> 8), byte(i)}), 1)
				text := fmt.Sprint(i, padding)
				f.Record(Record{Type: LoginError, User: text, Source: from, Operation: text})
				f.Record(Record{Type: PeerRefused, Interface: Internode, Source: from, Error: text})
				f.Record(Record{Type: UnauthorizedAttempt, User: "ann", Source: from, Operation: text})
				f.Record(Record{Type: LoginSuccess, User: "ann", Source: from})
				if !f.Admit() {
					t.Fatal("a working disk must delay statements, not refuse them")
				}
				f.Record(Record{Type: Select, User: "ann", Source: caller, Operation: text})
			}
			// A noisy role does not hide another.
			f.Record(Record{Type: UnauthorizedAttempt, User: "bob", Source: caller, Operation: "evidence"})
			time.Sleep(summaryWindow)
			settle()
		}
		f.close()
		for log, want := range map[string][2]int{"roles": {1, 1}, "admin": {1, 1}, "logins": {1, 1 + minutes*each},
			"refusals": {minutes, minutes + minutes*each}, "unauthenticated": {1, 1 + 2*minutes*each}} {
			files, lines := read(t, f.disk, log)
			got := [2]int{bytes.Count(bytes.Join(files, nil), []byte("evidence")), events(lines)}
			if got != want {
				t.Errorf("%s has %d of the earlier records and %d events, want %v", log, got[0], got[1], want)
			}
		}
		files, lines := read(t, f.disk, "audit")
		if size := len(bytes.Join(files, nil)); size > 1<<20 || size < 1<<19 || lines[len(lines)-1].User != "bob" {
			t.Errorf("the optional log has %d bytes and ends with %+v", size, lines[len(lines)-1])
		}
		if n := f.streams[optionalStream].recordsDropped.Load(); n != 0 {
			t.Errorf("%d records were dropped", n)
		}
		if n := strings.Count(f.logged.String(), "login failed"); n < minutes || n > minutes+1 {
			t.Errorf("%d warnings in %d minutes", n, minutes)
		}
	})
}

func TestOneIPv6NetworkIsOneParty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := open(t, vfstest.NewMem())
		for i := range 500 {
			f.Record(Record{Type: LoginError, Source: netip.MustParseAddrPort(fmt.Sprintf("[2001:db8::%x]:1", i+1))})
		}
		f.Record(Record{Type: LoginError, User: "ann", Source: caller})
		f.close()
		lines, n := f.lines("unauthenticated"), refusalLimits.eventsPerParty
		if len(lines) != n+2 || lines[n].User != "ann" || lines[n+1].Source != "2001:db8::" || events(lines) != 501 {
			t.Errorf("audit records = %+v, want %d for 501 events, ending with ann's and one for 2001:db8::",
				lines, n+2)
		}
	})
}

func TestRollCycleAndRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewMem()
		large := Record{Type: Select, Operation: strings.Repeat("x", 10<<10)}
		f := open(t, disk, "enabled=true", "roll_cycle=MINUTELY")
		for range 6 {
			for range 50 {
				f.Record(large)
			}
			time.Sleep(30 * time.Second)
		}
		f.close()
		if files, lines := read(t, disk, "audit"); len(files) != 3 || len(lines) != 300 {
			t.Fatalf("%d files with %d records after three minutes", len(files), len(lines))
		}
		// The files of the earlier process count toward the limit.
		f = open(t, disk, "enabled=true", "max_log_size=2MiB")
		f.Record(Record{Type: Select, Operation: "last"})
		f.close()
		if files, lines := read(t, disk, "audit"); len(files) != 3 || len(lines) != 201 ||
			lines[200].Operation != "last" {
			t.Errorf("%d files with %d records after a restart", len(files), len(lines))
		}
	})
}

func TestChangesSurvivePowerFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := open(t, vfstest.NewMem())
		for log, kind := range map[string]Type{"roles": DropRole, "admin": AdminOperation} {
			f.Record(Record{Type: kind})
			if _, lines := read(t, f.disk.CrashNone(), log); len(lines) != 1 {
				t.Errorf("%s: %v", log, lines)
			}
		}
	})
}

// TestFailingDisk fails each kind of operation. A change must not wait long, and must reach the node's log at once and
// the audit log, exactly once, when the disk works again.
func TestFailingDisk(t *testing.T) {
	for _, kind := range []vfstest.OpKind{vfstest.OpMkdirAll, vfstest.OpList, vfstest.OpCreate, vfstest.OpSyncDir, vfstest.OpWrite,
		vfstest.OpSync} {
		synctest.Test(t, func(t *testing.T) {
			f := open(t, vfstest.NewMem())
			f.fail(kind)
			f.Record(Record{Type: Revoke, Operation: "first"})
			time.Sleep(time.Minute)
			f.Record(Record{Type: Revoke, Operation: "second"})
			synctest.Wait()
			if log := f.logged.String(); !strings.Contains(log, "first") || !strings.Contains(log, "second") ||
				strings.Count(log, "cannot write") != 1 || len(f.lines("roles")) != 0 {
				t.Errorf("%s fails: records %v, log:\n%s", kind, f.lines("roles"), log)
			}
			f.fault.Store(nil)
			settle()
			if files, lines := read(t, f.disk.CrashNone(), "roles"); len(files) != 1 || len(lines) != 2 ||
				lines[0].Operation != "first" {
				t.Errorf("%s works again: %d files with %v", kind, len(files), lines)
			}
		})
	}
}

// TestFullQueue fills the queue of the optional log while the disk is full or hangs.
func TestFullQueue(t *testing.T) {
	for _, hangs := range []bool{false, true} {
		for _, block := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				f := open(t, vfstest.NewMem(), "enabled=true", "max_queue_weight=64KiB", fmt.Sprint("block=", block))
				resume := make(chan struct{})
				f.fail(vfstest.OpWrite)
				if hangs {
					f.fault.Store(new(func(vfstest.Op) vfstest.Fault { <-resume; return vfstest.Fault{} }))
				}
				const statements = 200
				admitted := 0
				for range statements {
					if f.Admit() {
						admitted++
						f.Record(Record{Type: Update, Operation: strings.Repeat("x", 1000)})
					}
				}
				f.fault.Store(nil)
				close(resume)
				settle()
				lines := f.lines("audit")
				gap := lines[len(lines)-1].Type == "RECORDS_DROPPED"
				if events(lines) != admitted || (admitted < statements) != block || gap == block || !f.Admit() {
					t.Errorf("hangs=%v block=%v: %d admitted, %d lines for %d events, gap=%v", hangs, block, admitted,
						len(lines), events(lines), gap)
				}
			})
		}
	}
}

// TestSlowDisk checks that a disk that is slow but works only delays statements, even behind a backlog of many seconds.
func TestSlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := open(t, vfstest.NewMem(), "enabled=true", "max_queue_weight=8MiB")
		f.fault.Store(new(func(op vfstest.Op) vfstest.Fault {
			time.Sleep(time.Duration(op.Size) * time.Second / (2 << 20))
			return vfstest.Fault{}
		}))
		r := Record{Type: Update, Operation: strings.Repeat("x", 16<<10)}
		for i := range 700 {
			if !f.Admit() {
				t.Fatalf("statement %d was refused", i)
			}
			f.Record(r)
		}
		f.close()
		if n := f.streams[optionalStream].recordsWritten.Load(); n != 700 {
			t.Errorf("%d records were written", n)
		}
	})
}

func TestSharedDirectory(t *testing.T) {
	f := open(t, vfstest.NewMem(), "audit_logs_dir=/shared")
	if _, err := Open(f.opts); err == nil || !strings.Contains(err.Error(), "audit_logs_dir") {
		t.Errorf("a second node in the same directory: %v", err)
	}
}

func BenchmarkRecord(b *testing.B) {
	s := DefaultSettings()
	s.Enabled, s.LogBytesMax = true, 64<<20
	l, err := Open(Options{FS: vfs.NewReal(), Settings: s, DefaultDir: b.TempDir(), Host: caller, Now: time.Now,
		Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		b.Fatal(err)
	}
	defer l.Close()
	b.ReportAllocs()
	for b.Loop() {
		l.Admit()
		l.Record(Record{Type: Update, User: "ann", Source: caller, Keyspace: "shop", Scope: "orders",
			Operation: "INSERT INTO shop.orders (id, customer, total) VALUES (?, ?, ?)"})
	}
}

// A failed TLS handshake has no role, so its warning would say nothing without the reason.
func TestLoginWarningHasReason(t *testing.T) {
	f := open(t, vfstest.NewMem())
	f.Record(Record{Type: LoginError, Source: caller, Operation: "TLS handshake", Error: "certificate has expired"})
	f.close()
	if logged := f.logged.String(); !strings.Contains(logged, "certificate has expired") {
		t.Errorf("the log lacks the reason: %s", logged)
	}
}
