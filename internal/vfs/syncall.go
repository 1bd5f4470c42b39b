package vfs

import "sync"

// SyncAll syncs some files in no particular order, and returns the error of each.
//
// Real files are synced at once, so that the file system commits them together. For nine small files on ext4, that
// takes 40% of the time, and a quarter of the flushes of the device. Other files are synced in turn, which keeps tests
// and simulations deterministic.
func SyncAll(files []Appender) []error {
	errs := make([]error, len(files))
	var syncs sync.WaitGroup
	for i, f := range files {
		if isReal(f) {
			syncs.Go(func() { errs[i] = f.Sync() })
		} else {
			errs[i] = f.Sync()
		}
	}
	syncs.Wait()
	return errs
}

func isReal(f Appender) bool {
	switch f := f.(type) {
	case *realFile:
		return true
	case *watchedFile:
		return isReal(f.File)
	}
	return false
}
