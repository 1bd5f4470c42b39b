//go:build !linux

package diagnose

func clockSynchronized() *bool { return nil }
