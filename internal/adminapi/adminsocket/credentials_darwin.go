package adminsocket

import "golang.org/x/sys/unix"

// credentials returns the user and the first 16 groups that the peer's process had when it connected.
func credentials(fd int) (uid uint32, groups []uint32, err error) {
	cred, err := unix.GetsockoptXucred(fd, unix.SOL_LOCAL, unix.LOCAL_PEERCRED)
	if err != nil {
		return 0, nil, err
	}
	return cred.Uid, cred.Groups[:cred.Ngroups], nil
}
