//go:build !linux

package vfs

import (
	"os"

	"golang.org/x/sys/unix"
)

// fileMapping is empty, because only Linux has CachedReaderAt.
type fileMapping struct{}

func (*fileMapping) release() {}

func blockBytes(st *unix.Statfs_t) uint64 { return uint64(st.Bsize) }

// isCorruptStructure reports false, because only Linux has EUCLEAN.
func isCorruptStructure(error) bool { return false }

// fdatasync uses os.File.Sync, which on macOS also flushes the drive's cache.
func fdatasync(f *os.File) error { return f.Sync() }

func preallocate(f *os.File, size int64) error { return extend(f, size) }

func writeBack(*os.File) error { return nil }

func isOnlyUser(*os.File) bool { return false }
