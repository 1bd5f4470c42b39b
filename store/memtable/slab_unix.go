//go:build linux || darwin

package memtable

import "golang.org/x/sys/unix"

// mapSlab allocates zeroed memory outside the Go heap. It returns nil on failure.
func mapSlab(size int) []byte {
	flags := unix.MAP_ANON | unix.MAP_PRIVATE
	if size >= chunkBytesMax {
		flags |= mapPopulate // an arena that has grown this far will use the pages, and a fault for each costs more
	}
	b, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, flags)
	if err != nil {
		return nil
	}
	return b
}

func unmapSlab(b []byte) { _ = unix.Munmap(b) }
