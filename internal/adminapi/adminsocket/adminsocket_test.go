package adminsocket

import (
	"net"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"testing"
)

func TestListenReplacesOnlyAStaleSocket(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Listen(path); err == nil {
		t.Fatal("a regular file was replaced")
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	first, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Listen(path); err == nil {
		t.Fatal("a socket in use was replaced")
	}
	first.(*net.UnixListener).SetUnlinkOnClose(false) // as if the process were killed
	first.Close()
	second, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	defer second.Close()

	client, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	raw, err := client.(*net.UnixConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	_ = raw.Control(func(fd uintptr) {
		if uid, groups, err := credentials(int(fd)); err != nil || int(uid) != os.Geteuid() ||
			!slices.Contains(groups, uint32(os.Getegid())) {
			t.Errorf("uid %d, groups %v, %v", uid, groups, err)
		}
	})
}

func TestPrivilegedUsers(t *testing.T) {
	group, err := user.LookupGroupId("1")
	if err != nil {
		t.Skip("needs a group with the ID 1")
	}
	const other = 4_000_000
	for _, tt := range []struct {
		uid    uint32
		groups []uint32
		want   bool
	}{{0, nil, true}, {uint32(os.Geteuid()), nil, true}, {other, []uint32{7, 1}, true},
		{other, []uint32{0, 7}, false}} {
		if got := peerOf(tt.uid, tt.groups, group.Name); got.Privileged != tt.want {
			t.Errorf("uid %d in %v: %+v", tt.uid, tt.groups, got)
		}
	}
	if got := peerOf(other, []uint32{0}, "no such group"); got != (Peer{Name: "uid 4000000"}) {
		t.Errorf(`peer with an unknown admin group = %+v, want the unprivileged "uid 4000000"`, got)
	}
}
