//go:build linux

package e2e

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// usage is a server's resource usage, either cumulative or over an interval.
type usage struct {
	cpu  time.Duration
	read int64 // bytes read from disk
	// ends maps each end of an internode connection to the bytes that it has sent so far. For an interval, sent and
	// lost are set instead.
	ends map[string]int64
	sent int64
	lost int // ends that were closed, whose last bytes are not counted
}

func (s *server) usage() usage {
	s.t.Helper()
	u := usage{ends: s.ends()}
	u.cpu, u.read = s.cpu(), s.io("read_bytes")
	return u
}

// since returns the usage since an earlier sample.
func (u usage) since(earlier usage) usage {
	d := usage{cpu: u.cpu - earlier.cpu, read: u.read - earlier.read}
	for end, sent := range u.ends {
		before := earlier.ends[end]
		if before > sent { // a new connection between the same ports
			before, d.lost = 0, d.lost+1
		}
		d.sent += sent - before
	}
	for end := range earlier.ends {
		if _, there := u.ends[end]; !there {
			d.lost++
		}
	}
	return d
}

// ends returns the TCP payload bytes sent by both ends of every internode connection. All nodes are on this machine, so
// this covers all internode traffic.
func (s *server) ends() map[string]int64 {
	s.t.Helper()
	if len(s.nodes) == 1 {
		return nil
	}
	text, err := exec.Command("ss", "-tinHO").Output()
	if err != nil {
		s.t.Fatalf("run ss (from iproute2) to count internode bytes: %v", err)
	}
	var peers []string
	for _, n := range s.nodes {
		peers = append(peers, n.peers)
	}
	return connectionEnds(string(text), peers)
}

// connectionEnds parses the output of ss. Each line has the state, two queue lengths, the local and remote address, and
// then key:value details.
func connectionEnds(text string, peers []string) map[string]int64 {
	wanted := map[netip.AddrPort]bool{}
	for _, p := range peers {
		wanted[netip.MustParseAddrPort(p)] = true
	}
	ends := map[string]int64{}
	for line := range strings.SplitSeq(text, "\n") {
		words := strings.Fields(line)
		if len(words) < 5 {
			continue
		}
		here, there := endpoint(words[3]), endpoint(words[4])
		if !wanted[here] && !wanted[there] {
			continue
		}
		end := here.String() + " " + there.String()
		ends[end] = 0 // ss omits zero counters
		for _, w := range words[5:] {
			if n, ok := strings.CutPrefix(w, "bytes_sent:"); ok {
				ends[end], _ = strconv.ParseInt(n, 10, 64) // always a valid number
			}
		}
	}
	return ends
}

// endpoint parses an address printed by ss. Java's sockets use IPv4-mapped IPv6 addresses.
func endpoint(text string) netip.AddrPort {
	a, err := netip.ParseAddrPort(text)
	if err != nil {
		return netip.AddrPort{} // bound to a device, so not one of ours
	}
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}

// A cluster counts as quiet when all its nodes together use at most a fifth of a CPU.
const (
	quietFor  = 200 * time.Millisecond
	quietCPU  = quietFor / 5
	behindMax = 20 * time.Second
)

// settle waits until a cluster is quiet and returns how long that took. Below ALL, replicas keep working after the
// client has its response, and that deferred work must be counted. A single node has none.
func (s *server) settle() time.Duration {
	s.t.Helper()
	if len(s.nodes) == 1 {
		return 0
	}
	return s.awaitQuiet()
}

// awaitQuiet waits until the nodes use little CPU time, or for just over behindMax, and returns how long that took.
func (s *server) awaitQuiet() time.Duration {
	s.t.Helper()
	began, used := time.Now(), s.cpu()
	for {
		behind := time.Since(began)
		wait(quietFor)
		now := s.cpu()
		if now-used <= quietCPU || behind > behindMax {
			return behind
		}
		used = now
	}
}

// TestConnectionEnds parses recorded ss output, including Java's IPv6 sockets.
func TestConnectionEnds(t *testing.T) {
	const text = `ESTAB 0 275      127.0.0.1:54054      127.0.8.1:9042 bbr bytes_sent:111 bytes_acked:110
ESTAB 0 0 [::ffff:127.0.8.2]:40001 [::ffff:127.0.8.1]:7000 cubic rto:204 bytes_sent:1000 bytes_acked:1000 data_segs_out:3
ESTAB 0 0 [::ffff:127.0.8.1]:7000 [::ffff:127.0.8.2]:40001 cubic rto:204 bytes_sent:30 bytes_acked:30
ESTAB 0 0 127.0.8.1:40002 127.0.8.2:7000 cubic rto:204
ESTAB 0 0 127.0.9.1:40002 127.0.9.2:7000 cubic bytes_sent:5
ESTAB 0 0 127.0.0.53%lo:53 127.0.0.1:40002 cubic bytes_sent:5
`
	ends := connectionEnds(text, []string{"127.0.8.1:7000", "127.0.8.2:7000"})
	if len(ends) != 3 || ends["127.0.8.2:40001 127.0.8.1:7000"] != 1000 ||
		ends["127.0.8.1:7000 127.0.8.2:40001"] != 30 {
		t.Fatalf("connection ends = %v, want 3, with 1000 bytes sent to 127.0.8.1:7000 and 30 sent back", ends)
	}
	later := usage{cpu: 5, read: 7,
		ends: map[string]int64{"127.0.8.2:40001 127.0.8.1:7000": 1500, "127.0.8.1:40002 127.0.8.2:7000": 20, "new": 3}}
	got := later.since(usage{cpu: 2, read: 1, ends: ends})
	if got.cpu != 3 || got.read != 6 || got.sent != 500+20+3 || got.lost != 1 {
		t.Errorf("usage difference = %+v, want cpu 3, read 6, sent 523 and lost 1", got)
	}
}

// deviceWritten syncs, and returns the bytes written so far to the device of the temporary directory; ok is false if
// that is not a block device. Other servers are suspended, so a difference is one server's writes plus the file
// system's journal. The per-process write_bytes is not used because it counts whole folios.
func deviceWritten() (bytes int64, ok bool) {
	unix.Sync()
	var st unix.Stat_t
	if err := unix.Stat(os.TempDir(), &st); err != nil {
		return 0, false
	}
	text, _ := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev)))
	const sectors, sectorBytes = 6, 512 // field index; the unit is always 512 bytes
	fields := strings.Fields(string(text))
	if len(fields) <= sectors {
		return 0, false
	}
	n, err := strconv.ParseInt(fields[sectors], 10, 64)
	return n * sectorBytes, err == nil
}

// written records the write amplification of do, which returns the logical bytes that it wrote.
func (s *server) written(how string, do func() int64) {
	before, ok := deviceWritten()
	size := do()
	after, _ := deviceWritten()
	if ok {
		s.note("%.2f bytes written to disk per byte of data, for %d MiB, %s", float64(after-before)/float64(size),
			size>>20, how)
	}
}

func TestDeviceWritten(t *testing.T) {
	before, ok := deviceWritten()
	if !ok {
		t.Skip("the temporary directory is not on a block device")
	}
	const size = 8 << 20
	if err := os.WriteFile(filepath.Join(t.TempDir(), "f"), make([]byte, size), 0o600); err != nil {
		t.Fatal(err)
	}
	if after, _ := deviceWritten(); after-before < size {
		t.Errorf("%d bytes after writing %d", after-before, size)
	}
}
