package adminsocket

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// credentials returns the user and all groups that the peer's process had when it connected.
func credentials(fd int) (uid uint32, groups []uint32, err error) {
	cred, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return 0, nil, err
	}
	// x/sys has no wrapper for SO_PEERGROUPS. If the buffer is too small, the kernel reports the size that it needs.
	for size := uint32(256); ; {
		groups = make([]uint32, size/4)
		_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_PEERGROUPS,
			uintptr(unsafe.Pointer(&groups[0])), uintptr(unsafe.Pointer(&size)), 0)
		switch errno {
		case 0:
			return cred.Uid, append(groups[:size/4], cred.Gid), nil
		case unix.ERANGE:
		default: // before Linux 4.13, only the primary group is known
			return cred.Uid, []uint32{cred.Gid}, nil
		}
	}
}
