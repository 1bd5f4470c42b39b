package diagnose

import (
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"helenus/internal/adminapi/report"
	"helenus/internal/cgroup"
)

// Linux is a System that reads /proc and /sys. On other operating systems it finds nothing.
type Linux struct {
	root         fs.FS
	synchronized func() *bool
}

// NewLinux returns the System of this process.
func NewLinux() Linux { return Linux{os.DirFS("/"), clockSynchronized} }

// Describe implements System.
func (l Linux) Describe() *report.System {
	files, err := fs.ReadDir(l.root, "proc/self/fd")
	if err != nil {
		return nil
	}
	s := &report.System{
		OpenFiles:         int64(len(files)),
		OpenFilesMax:      l.number("proc/self/limits", "Max open files"),
		MemoryMaps:        int64(strings.Count(l.read("proc/self/maps"), "\n")),
		MemoryMapsMax:     l.number("proc/sys/vm/max_map_count", ""),
		SwapBytes:         cgroup.SwapBytes(l.root, l.number("proc/meminfo", "SwapTotal:")<<10),
		SwappedBytes:      l.number("proc/self/status", "VmSwap:") << 10,
		Swappiness:        l.number("proc/sys/vm/swappiness", ""),
		ClockSynchronized: l.synchronized(),
		EphemeralPorts: portRanges(
			strings.Join(strings.Fields(l.read("proc/sys/net/ipv4/ip_local_port_range")), "-")),
		ReservedPorts: portRanges(l.read("proc/sys/net/ipv4/ip_local_reserved_ports")),
	}
	return s
}

// FileSystem implements System. The format of mountinfo is in proc_pid_mountinfo(5).
func (l Linux) FileSystem(dir string) (kind string) {
	if absolute, err := filepath.Abs(dir); err == nil {
		dir = absolute
	}
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved
	}
	longest := 0
	for line := range strings.Lines(l.read("proc/self/mountinfo")) {
		mount, source, _ := strings.Cut(line, " - ")
		fields := strings.Fields(mount)
		if len(fields) < 5 {
			continue
		}
		point := strings.TrimSuffix(strings.ReplaceAll(fields[4], `\040`, " "), "/") + "/"
		// A later mount at the same point hides an earlier one.
		if strings.HasPrefix(dir+"/", point) && len(point) >= longest {
			longest = len(point)
			kind, _, _ = strings.Cut(source, " ")
		}
	}
	return kind
}

// read returns the text of a file, or "" if it cannot be read.
func (l Linux) read(name string) string {
	text, _ := fs.ReadFile(l.root, name)
	return string(text)
}

// after returns the rest of the first line of a file that starts with prefix.
func (l Linux) after(name, prefix string) string {
	for line := range strings.Lines(l.read(name)) {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			return strings.TrimSpace(rest)
		}
	}
	return ""
}

// number returns the number that follows prefix in a file, or 0 if there is none.
func (l Linux) number(name, prefix string) int64 {
	word, _, _ := strings.Cut(l.after(name, prefix), " ")
	n, _ := strconv.ParseInt(word, 10, 64)
	return n
}

// portRanges parses a list such as "7000,9042-9043".
func portRanges(text string) (out []report.PortRange) {
	for part := range strings.SplitSeq(strings.TrimSpace(text), ",") {
		from, to, _ := strings.Cut(part, "-")
		if first, err := strconv.Atoi(from); err == nil {
			last, _ := strconv.Atoi(to)
			out = append(out, report.PortRange{First: first, Last: max(first, last)})
		}
	}
	return out
}
