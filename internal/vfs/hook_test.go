package vfs_test

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

func TestTraceAndHook(t *testing.T) {
	m := vfstest.NewMem()
	var trace strings.Builder
	var images []string
	fsys := vfstest.NewTraced(m, &trace, func(op vfstest.Op) {
		images = append(images, string(op.Kind)+":"+content(m.CrashNone(), "d/f"))
	})
	must(t, fsys.MkdirAll("d"))
	must(t, vfs.WriteFile(fsys, "d/f", []byte("bytes")))
	_, err := fsys.OpenRead("d/none")
	if err == nil {
		t.Fatal("opened nothing")
	}
	get(t, fsys, "d/f")
	want := `mkdir d
create d/f.tmp
write d/f.tmp 0+5
sync d/f.tmp
close d/f.tmp
rename d/f.tmp d/f
syncdir d
open d/none ! no such file or directory
open d/f
read d/f 0+5
close d/f
`
	if trace.String() != want {
		t.Fatalf("trace:\n%s", trace.String())
	}
	wantImages := "mkdir:- create:- write:- sync:- rename:- syncdir:bytes"
	if got := strings.Join(images, " "); got != wantImages {
		t.Fatalf("crash images = %q, want %q", got, wantImages)
	}
}

func TestFaults(t *testing.T) {
	m := vfstest.NewMem()
	var next vfstest.Fault
	var on vfstest.OpKind
	fsys := vfstest.NewFaulty(m, func(op vfstest.Op) vfstest.Fault {
		if op.Kind == on {
			return next
		}
		return vfstest.Fault{}
	})
	on, next = vfstest.OpSync, vfstest.Fault{Err: syscall.EIO}
	err := vfs.WriteFile(fsys, "f", []byte("0123"))
	if !errors.Is(err, syscall.EIO) || !strings.Contains(err.Error(), "f.tmp") {
		t.Fatal(err)
	}
	on, next = vfstest.OpWrite, vfstest.Fault{Err: syscall.ENOSPC, Written: 3}
	f, err := fsys.Create("g")
	must(t, err)
	if n, err := f.Write([]byte("0123")); n != 3 || !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("Write with an injected fault = %d, %v, want 3, ENOSPC", n, err)
	}
	on, next = vfstest.OpRead, vfstest.Fault{Flip: []int64{0, 9, 999}}
	if got := get(t, fsys, "g"); got != "132" {
		t.Fatalf(`content with flipped bits = %q, want "132"`, got)
	}
	on, next = vfstest.OpCreate, vfstest.Fault{Err: syscall.EIO}
	if _, err := fsys.Create("h"); !errors.Is(err, syscall.EIO) {
		t.Fatal(err)
	}
	if _, err := m.Stat("h"); err == nil {
		t.Fatal("the failed operation happened")
	}
}
