package lab

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// processStart returns the boot ID and the process's start time in clock ticks. Together with the PID, they identify a
// process uniquely. It fails if the process has exited.
func processStart(pid int) (string, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return "", err
	}
	start, ok := runsSince(text)
	if !ok {
		return "", os.ErrProcessDone
	}
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(boot)) + "+" + start, err
}

// runsSince extracts a process's start time from the contents of /proc/PID/stat. ok is false if the process has exited.
// A zombie process counts as exited only once all its threads are gone, since until then its ports may still be open.
func runsSince(stat []byte) (start string, ok bool) {
	// See proc(5). The second field is the command name in parentheses and may contain any character, so skip past it.
	// The state is field 3, the thread count is field 20 and the start time is field 22.
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) < 20 {
		return "", false
	}
	state, threads := fields[0], fields[17]
	exitedZombie := state == "Z" && (threads == "0" || threads == "1")
	if state == "X" || exitedZombie {
		return "", false
	}
	return fields[19], true
}

// portOwner describes the process that listens on the address at, in a form that can be appended to an error message.
// It reads the socket tables through /proc/thread-self instead of /proc/self, because the calling thread may be in a
// different network namespace from the main thread.
func portOwner(at netip.AddrPort) string {
	inodes := map[string]bool{}
	for _, table := range []string{"/proc/thread-self/net/tcp", "/proc/thread-self/net/tcp6"} {
		listeners(table, at, inodes)
	}
	links, err := filepath.Glob("/proc/[0-9]*/fd/*")
	if err != nil || len(inodes) == 0 {
		return ""
	}
	for _, link := range links {
		target, err := os.Readlink(link)
		if err != nil || !inodes[target] {
			continue
		}
		pid := strings.Split(link, "/")[2]
		command, err := os.ReadFile("/proc/" + pid + "/cmdline")
		if err != nil {
			continue
		}
		words := strings.Join(strings.Fields(string(bytes.ReplaceAll(command, []byte{0}, []byte{' '}))), " ")
		return fmt.Sprintf(" by process %s: %.120s", pid, words)
	}
	return " by a process of another user"
}

// listeners reads a socket table such as /proc/net/tcp, and adds to inodes each listening socket that conflicts with
// the address at. The keys have the form "socket:[1234]", like the links in /proc/PID/fd.
func listeners(table string, at netip.AddrPort, inodes map[string]bool) {
	f, err := os.Open(table)
	if err != nil {
		return
	}
	defer f.Close()
	const listening = "0A"
	for lines := bufio.NewScanner(f); lines.Scan(); {
		// The columns are: sl local_address rem_address st tx:rx tr:tm retrnsmt uid timeout inode.
		fields := strings.Fields(lines.Text())
		if len(fields) < 10 || fields[3] != listening {
			continue
		}
		local, err := socketAddress(fields[1])
		if err != nil || local.Port() != at.Port() || !sameAddress(local.Addr(), at.Addr()) {
			continue
		}
		if _, err := strconv.ParseUint(fields[9], 10, 64); err == nil {
			inodes["socket:["+fields[9]+"]"] = true
		}
	}
}

// sameAddress reports whether listeners on a and b conflict. The unspecified address conflicts with all others.
func sameAddress(a, b netip.Addr) bool {
	return a == b || a.IsUnspecified() || b.IsUnspecified()
}

// socketAddress parses an address such as "0100007F:2352". In /proc/net/tcp, each 32-bit word of the address is in host
// byte order, and the port is plain hexadecimal.
func socketAddress(text string) (netip.AddrPort, error) {
	address, port, _ := strings.Cut(text, ":")
	b, err := hex.DecodeString(address)
	if err != nil || (len(b) != 4 && len(b) != 16) {
		return netip.AddrPort{}, fmt.Errorf("%q is not an address", text)
	}
	for i := 0; i < len(b); i += 4 {
		binary.NativeEndian.PutUint32(b[i:], binary.BigEndian.Uint32(b[i:]))
	}
	n, err := strconv.ParseUint(port, 16, 16)
	ip, _ := netip.AddrFromSlice(b)
	return netip.AddrPortFrom(ip.Unmap(), uint16(n)), err
}
