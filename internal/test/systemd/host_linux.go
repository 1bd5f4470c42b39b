package systemd

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"helenus/internal/pause"
	"helenus/internal/test/machine"
	"helenus/internal/test/netns"
	"helenus/internal/test/testenv"
)

var (
	//go:embed image.sh
	imageScript string
	//go:embed boot.sh
	bootScript string
)

const (
	// patience bounds each command and each wait. It only turns a hang into a failure.
	patience     = 15 * time.Minute
	pollInterval = 100 * time.Millisecond
)

// Host is a machine that runs systemd. Try may be called from any goroutine while the host is up; the other methods
// belong to the test's goroutine.
type Host struct {
	machine.Shell
	// Net is the host's network namespace. Its Start method runs one of this machine's programs there.
	Net  *netns.Host
	Name string

	t                  testing.TB
	image, dir, cgroup string
	unshare            *exec.Cmd // the parent of systemd; nil while the host is down
	pid                string    // of systemd, as this machine sees it
}

// New returns n hosts at 10.0.0.1 and the following addresses, which have not booted yet. It skips the test if this
// machine cannot run them. They are destroyed when the test ends, and print their journals if it has failed.
func New(t testing.TB, n int) []*Host {
	testenv.Need(t, testenv.Systemd, "mmdebstrap", "unshare", "nsenter", "findmnt")
	network, err := netns.New(n)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(network.Close)
	mounts, _ := exec.Command("findmnt", "--noheadings", "--types=cgroup2", "--output=TARGET").Output()
	cgroups, _, _ := strings.Cut(string(mounts), "\n")
	if cgroups == "" || unix.Access(cgroups, unix.W_OK) != nil {
		t.Skip("needs a writable cgroup2 file system")
	}
	image := buildImage(t)
	var hosts []*Host
	for i, ns := range network.Hosts {
		h := &Host{Net: ns, Name: fmt.Sprint("host", i+1), t: t, image: image, dir: t.TempDir()}
		h.Shell = machine.NewShell(t, h.Name, h.Try)
		for _, dir := range []string{"upper", "work", "root"} {
			h.check(os.Mkdir(filepath.Join(h.dir, dir), 0o755))
		}
		h.cgroup, err = os.MkdirTemp(cgroups, "helenus-test-")
		h.check(err)
		t.Cleanup(h.destroy)
		hosts = append(hosts, h)
	}
	return hosts
}

// buildImage returns the directory of the shared root file system. Its name changes with the script that builds it.
func buildImage(t testing.TB) string {
	cache, err := os.UserCacheDir()
	image := filepath.Join(cache, "helenus-peer", fmt.Sprintf("debian-%08x", crc32.ChecksumIEEE([]byte(imageScript))))
	if err = cmp.Or(err, os.MkdirAll(filepath.Dir(image), 0o755)); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("sh", "-c", imageScript, "image.sh", image).CombinedOutput(); err != nil {
		t.Fatalf("build the root file system: %v\n%s", err, out)
	}
	return image
}

// WriteFile creates a file and its parent directories on the host, whether that is up or down.
func (h *Host) WriteFile(path string, data []byte, mode fs.FileMode) {
	h.t.Helper()
	root := filepath.Join(h.dir, "upper")
	if h.unshare != nil {
		root = "/proc/" + h.pid + "/root"
	}
	h.check(os.MkdirAll(filepath.Dir(root+path), 0o755))
	h.check(os.WriteFile(root+path, data, mode))
}

// Copy copies a file of this machine to path on the host.
func (h *Host) Copy(local, path string) {
	h.t.Helper()
	data, err := os.ReadFile(local)
	h.check(err)
	h.WriteFile(path, data, 0o755)
}

// SetUserData makes cloud-init apply userData at the first boot.
func (h *Host) SetUserData(userData string) {
	h.t.Helper()
	const seed = "/var/lib/cloud/seed/nocloud/"
	h.WriteFile(seed+"user-data", []byte(userData), 0o600)
	h.WriteFile(seed+"meta-data", []byte("instance-id: "+h.Name+"\n"), 0o600)
}

// Boot starts the host, and returns when it accepts commands. Its units may still be starting; see AwaitStartup.
func (h *Host) Boot() {
	h.t.Helper()
	// The cgroup namespace is rooted at the cgroup of the process that creates it.
	const enter = `echo $$ >"$0/cgroup.procs" && exec unshare --pid --kill-child --mount --uts --ipc --cgroup sh -c "$@"`
	cmd := exec.Command("sh", "-c", enter, h.cgroup, bootScript, "boot.sh", h.image, h.dir, h.Name)
	console, err := os.Create(filepath.Join(h.dir, "console"))
	h.check(err)
	defer console.Close()
	cmd.Stdout, cmd.Stderr = console, console
	h.check(h.Net.Start(cmd))
	h.unshare = cmd
	h.await("systemd to start", func() bool {
		if h.hasExited() {
			out, _ := os.ReadFile(console.Name())
			h.t.Fatalf("%s cannot boot:\n%s", h.Name, out)
		}
		children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", cmd.Process.Pid))
		h.pid = strings.TrimSpace(string(children))
		if name, _ := os.ReadFile("/proc/" + h.pid + "/comm"); string(name) != "systemd\n" {
			return false
		}
		_, err := os.Stat("/proc/" + h.pid + "/root/run/systemd/private")
		return err == nil
	})
}

// hasExited reports whether the systemd of a host that was booted has exited.
func (h *Host) hasExited() bool {
	state, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", h.unshare.Process.Pid))
	return strings.Contains(string(state), ") Z")
}

// AwaitStartup waits until all enabled units have started, including cloud-init, and fails if one has failed.
func (h *Host) AwaitStartup() {
	h.t.Helper()
	h.Run("systemctl is-system-running --wait || { systemctl --failed; exit 1; }")
}

// Reboot shuts the host down in an orderly way, and boots it again.
func (h *Host) Reboot() {
	h.t.Helper()
	_, _ = h.Try("systemctl start --no-block --job-mode=replace-irreversibly reboot.target") // may die with the host
	hung := time.AfterFunc(patience, func() { _ = h.unshare.Process.Kill() })
	_ = h.unshare.Wait() // the kernel reports a reboot of a PID namespace as a signal
	if !hung.Stop() {
		h.t.Fatalf("%s did not shut down", h.Name)
	}
	h.PowerOff()
	h.Boot()
}

// WhileRebooting runs work in another goroutine. Until that returns, it boots each of the hosts that shuts down, as
// its firmware would. work must not use these hosts.
func WhileRebooting(hosts []*Host, work func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		work()
	}()
	for {
		select {
		case <-done:
			return
		case <-time.After(pollInterval):
		}
		for _, h := range hosts {
			if h.hasExited() {
				h.PowerOff()
				h.Boot()
			}
		}
	}
}

// PowerOff kills all processes of the host. Unlike a real power failure, it loses no data that they have written.
func (h *Host) PowerOff() {
	h.t.Helper()
	if h.unshare == nil {
		return
	}
	_ = h.unshare.Process.Kill() // it may have exited already
	_ = h.unshare.Wait()
	h.unshare = nil
	h.await("its processes to exit", func() bool {
		events, err := os.ReadFile(filepath.Join(h.cgroup, "cgroup.events"))
		h.check(err)
		return strings.Contains(string(events), "populated 0")
	})
	// The next systemd must find an empty cgroup, and the kernel removes only those without children.
	var groups []string
	h.check(filepath.WalkDir(h.cgroup, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			groups = append(groups, path)
		}
		return err
	}))
	for _, group := range slices.Backward(groups) {
		h.check(os.Remove(group))
	}
	h.check(os.Mkdir(h.cgroup, 0o755))
}

// Try runs a shell script as root in /root, without a terminal, and returns its standard output and error, trimmed. The
// script stops at the first command that fails.
func (h *Host) Try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "--target", h.pid, "--all", "/bin/sh", "-ec", "cd; "+script)
	cmd.Env = []string{"HOME=/root", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// Await repeats a script until it succeeds.
func (h *Host) Await(script string) {
	h.t.Helper()
	h.await(script, func() bool {
		_, err := h.Try(script)
		return err == nil
	})
}

func (h *Host) await(what string, done func() bool) {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for !done() {
		if !pause.For(ctx, pollInterval) {
			h.t.Fatalf("%s: timed out waiting for %s", h.Name, what)
		}
	}
}

func (h *Host) destroy() {
	if h.t.Failed() && h.unshare != nil {
		journal, _ := h.Try("journalctl --no-pager --lines=40; tail -n 40 /var/log/cloud-init-output.log 2>/dev/null")
		h.t.Logf("%s:\n%s", h.Name, journal)
	}
	h.PowerOff()
	if err := os.Remove(h.cgroup); !errors.Is(err, fs.ErrNotExist) {
		h.check(err)
	}
}

func (h *Host) check(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatalf("%s: %v", h.Name, err)
	}
}

// BuildPackages runs the script behind make packages, and returns the directory that has the results. variables are
// those of cmd/packages/build, such as "FORMATS=deb".
func BuildPackages(t testing.TB, variables ...string) string {
	t.Helper()
	module, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	cmd := exec.Command(filepath.Join(filepath.Dir(string(module)), "cmd/packages/build"))
	cmd.Env = slices.Concat(os.Environ(), []string{"DIST=" + dir}, variables)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build the packages: %v\n%s", err, out)
	}
	return dir
}
