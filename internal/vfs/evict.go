package vfs

// evicter is a File whose pages can be removed from the page cache.
type evicter interface{ evict() }

// Evict asks the kernel to remove a file, or all files below a directory, from the page cache. That is only advice, and
// works only for real files on Linux, so there are no errors.
func Evict(fsys FS, name string) {
	if IsDir(fsys, name) {
		entries, _ := fsys.List(name)
		for _, entry := range entries {
			Evict(fsys, Join(name, entry))
		}
		return
	}
	f, err := fsys.OpenRead(name)
	if err != nil {
		return
	}
	if e, ok := f.(evicter); ok {
		e.evict()
	}
	_ = f.Close() // nothing was written
}
