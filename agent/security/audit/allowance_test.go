package audit

import (
	"bytes"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/vfs/vfstest"
)

func (f *fixture) contents(log string) []byte {
	files, _ := read(f.t, f.disk, log)
	return bytes.Join(files, nil)
}

func (f *fixture) checkAllowance(t Type, role string) error {
	release, err := f.Reserve(t, role)
	release()
	return err
}

func largeGrant(role string) Record {
	return Record{Type: Grant, User: role, Operation: strings.Repeat("x", OperationBytesMax)}
}

// Not even a role that is never refused can push out a young record, also across a restart.
func TestRecordsHaveMinimumAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const logBytes = 1 << 20
		disk := vfstest.NewMem()
		f := open(t, disk, "max_security_log_size=6MiB")
		f.Record(Record{Type: CreateRole, User: "bob", Operation: "evidence"})
		for range 2 * logBytes / OperationBytesMax {
			f.Record(largeGrant("ann"))
		}
		if err := f.checkAllowance(Grant, "bob"); err != nil {
			t.Errorf("another role's flood has locked bob out: %v", err)
		}
		f.close()
		time.Sleep(7*day - time.Minute)
		f = open(t, disk, "max_security_log_size=6MiB")
		f.Record(largeGrant("ann"))
		if !bytes.Contains(f.contents("roles"), []byte("evidence")) {
			t.Error("a young record was deleted")
		}
		time.Sleep(2 * time.Minute)
		f.Record(largeGrant("ann"))
		if n := len(f.contents("roles")); n > logBytes {
			t.Errorf("the log has %d bytes once its records are old enough", n)
		}
	})
}

func TestAttackerExhaustsAllowance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const logBytes = 1 << 20
		f := open(t, vfstest.NewMem(), "max_security_log_size=6MiB")
		fill := func(role string) (sizeBytes int) {
			for f.checkAllowance(Grant, role) == nil && sizeBytes < logBytes {
				f.Record(largeGrant(role))
				sizeBytes += OperationBytesMax
			}
			return sizeBytes
		}
		if ann, bob := fill("ann"), fill("bob"); ann != logBytes/2 || bob != logBytes/4 {
			t.Errorf("the first role could write %d bytes and the second %d, want a half and a quarter", ann, bob)
		}
		if err := f.checkAllowance(Truncate, "ann"); err != nil {
			t.Errorf("another log: %v", err)
		}
		time.Sleep(7 * day)
		if f.checkAllowance(Grant, "ann") == nil {
			t.Error("the allowance has returned before the records could be deleted")
		}
		time.Sleep(day / 2)
		if err := f.checkAllowance(Grant, "ann"); err != nil {
			t.Error(err)
		}
	})
}

// No number of concurrent changes can push a record out of the queue of a disk that works.
func TestAttackerFillsQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const changes = 2 * securityQueueBytes / OperationBytesMax
		f := open(t, vfstest.NewMem())
		f.fault.Store(new(func(vfstest.Op) vfstest.Fault {
			time.Sleep(time.Millisecond)
			return vfstest.Fault{}
		}))
		var all sync.WaitGroup
		for range changes {
			all.Go(func() { f.Record(largeGrant("ann")) })
		}
		all.Wait()
		if n := bytes.Count(f.contents("roles"), []byte(`"user":"ann"`)); n != changes {
			t.Errorf("%d of %d changes were recorded", n, changes)
		}
	})
}

// Logins cannot be refused, so those beyond the allowance are only counted.
func TestLoginsBeyondAllowanceAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const minutes, each = 20, 500
		f := open(t, vfstest.NewMem(), "max_security_log_size=6MiB")
		for range minutes {
			for i := range each {
				from := netip.MustParseAddrPort(fmt.Sprintf("[2001:db8::%x]:1", i))
				f.Record(Record{Type: LoginSuccess, User: "ann", Source: from})
			}
			time.Sleep(summaryWindow + time.Second)
		}
		f.close()
		if n, size := events(f.lines("logins")), len(f.contents("logins")); n != minutes*each || size > 1<<20 {
			t.Errorf("%d events in %d bytes", n, size)
		}
	})
}
