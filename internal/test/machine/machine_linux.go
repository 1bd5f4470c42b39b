package machine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"helenus/internal/test/netns"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testlog"
)

// Machine is a server or a workstation. Its methods must be called from one goroutine at a time, except Try.
type Machine struct {
	*netns.Host
	Network *netns.Network // which connects the machines
	Shell
	// Home is the working directory of commands, and their $HOME.
	Home string
	// Programs is where the test finds this host's helenus-agent and ctl. They are hard links, so remove one before
	// replacing it.
	Programs string
	// Log has the output of all runs of the agent.
	Log testlog.Buffer
	// Env has further environment variables for the agent.
	Env []string
	// Settings override the agent's configuration and MemoryLimit. Each has the form name=value.
	Settings []string

	t       *testing.T
	root    string // holds the private directories
	bin     string
	volumes []string           // see Mount
	pid     atomic.Int64       // of the agent
	stop    context.CancelFunc // kills the agent; nil unless it was started
	stopped chan struct{}      // closed when the agent has exited for good
}

// MemoryLimit is the memory_limit of the agents, in bytes.
const MemoryLimit = 256 << 20

// serviceUser is the ID of the user and group helenus.
const serviceUser = 990

// New returns servers with the addresses 10.0.0.1 and up, and a workstation at the next address. It skips the test if
// namespaces are not available.
func New(t *testing.T, count int) (servers []*Machine, workstation *Machine) {
	t.Helper()
	network, err := netns.New(count + 1)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(network.Close)
	if _, err := exec.LookPath("setpriv"); err != nil {
		t.Skip(err)
	}
	bin := t.TempDir()
	programs := []string{"ctl", "helenus-agent"}
	for _, name := range programs {
		testagent.BuildAs(t, filepath.Join(bin, name))
	}
	var all []*Machine
	for i, host := range network.Hosts {
		m := &Machine{Host: host, Network: network, Home: t.TempDir(), Programs: t.TempDir(), t: t, root: t.TempDir()}
		m.bin = m.Programs
		check(t, os.Chmod(m.Programs, 0o755))
		for _, name := range programs {
			check(t, os.Link(filepath.Join(bin, name), filepath.Join(m.Programs, name)))
		}
		m.Shell = NewShell(t, host.Address.String(), m.Try)
		all = append(all, m)
		if i < count {
			m.makeServer()
		}
	}
	return all[:count], all[count]
}

func (m *Machine) makeServer() {
	for _, dir := range []string{"/var/lib", "/run", "/etc"} {
		check(m.t, os.MkdirAll(m.Path(dir), 0o755))
		m.Bind(m.Path(dir), dir)
	}
	// The service's user cannot enter the test's temporary directory.
	m.Bind(m.bin, "/usr/local/bin")
	m.bin = "/usr/local/bin"
	for name, format := range map[string]string{
		"/etc/passwd": "root:x:0:0::/root:/bin/sh\nhelenus:x:%[1]d:%[1]d::/var/lib/helenus:/bin/false\n",
		"/etc/group":  "root:x:0:\nhelenus:x:%d:\n",
	} {
		check(m.t, os.WriteFile(m.Path(name), fmt.Appendf(nil, format, serviceUser), 0o644))
	}
	m.Wipe()
	m.t.Cleanup(func() {
		m.Kill()
		if m.t.Failed() && m.Log.Len() > 0 {
			m.t.Logf("log of %s:\n%s", m.Address, &m.Log)
		}
	})
}

// SetName gives the machine a host name, and lines for its /etc/hosts besides that of localhost.
func (m *Machine) SetName(name, hosts string) {
	m.Name = name
	file := m.Path("/etc/hosts")
	_, noPrivateEtc := os.Stat(filepath.Dir(file))
	check(m.t, os.MkdirAll(filepath.Dir(file), 0o755))
	check(m.t, os.WriteFile(file, []byte("127.0.0.1 localhost\n"+hosts), 0o644))
	if noPrivateEtc != nil {
		m.Bind(file, "/etc/hosts")
	}
}

// Wipe kills the agent, and leaves the server without configuration and data, as after a reinstallation.
func (m *Machine) Wipe() {
	m.Kill()
	data := m.Path("/var/lib/helenus")
	check(m.t, errors.Join(os.RemoveAll(m.Path("/etc/helenus")), os.RemoveAll(data), os.Mkdir(data, 0o750),
		os.Chown(data, serviceUser, serviceUser)))
	for _, volume := range m.volumes {
		entries, err := os.ReadDir(volume)
		check(m.t, err)
		for _, e := range entries {
			check(m.t, os.RemoveAll(filepath.Join(volume, e.Name())))
		}
	}
}

// Mount makes a directory of the test appear at a path of the server, and gives it to the user helenus. Wipe empties it.
// Path does not lead into it.
func (m *Machine) Mount(volume, at string) {
	check(m.t, errors.Join(os.MkdirAll(m.Path(at), 0o750), os.Chown(volume, serviceUser, serviceUser)))
	m.Bind(volume, at)
	m.volumes = append(m.volumes, volume)
}

// Path returns where the test finds a file that a server sees under /etc or /var/lib, or a relative name in Home.
func (m *Machine) Path(name string) string {
	if filepath.IsAbs(name) {
		return filepath.Join(m.root, name)
	}
	return filepath.Join(m.Home, name)
}

// Read returns the content of a file; see Path.
func (m *Machine) Read(name string) string {
	m.t.Helper()
	text, err := os.ReadFile(m.Path(name))
	check(m.t, err)
	return string(text)
}

// Write creates or replaces a file; see Path.
func (m *Machine) Write(name, text string) {
	m.t.Helper()
	check(m.t, os.WriteFile(m.Path(name), []byte(text), 0o600))
}

// Files returns the content of everything in a server's private directories, by path. Directories have no content.
func (m *Machine) Files() map[string]string {
	files := map[string]string{}
	check(m.t, filepath.WalkDir(m.root, func(path string, _ fs.DirEntry, err error) error {
		text, _ := os.ReadFile(path) // fails for a directory
		files[strings.TrimPrefix(path, m.root)] = string(text)
		return err
	}))
	return files
}

func (m *Machine) command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env = m.Home, []string{"HOME=" + m.Home, "PATH=" + m.bin + ":" + os.Getenv("PATH"), "LANG=C.UTF-8"}
	return cmd
}

// Try runs a shell script as root, and returns its standard output and error. It leaves out sudo.
func (m *Machine) Try(script string) (string, error) {
	var out testlog.Buffer
	cmd := m.command(context.Background(), "sh", "-ec", strings.ReplaceAll(script, "sudo ", ""))
	cmd.Stdout, cmd.Stderr = &out, &out
	err := m.Start(cmd)
	if err == nil {
		err = cmd.Wait()
	}
	return out.String(), err
}

// StartAgent runs the agent as the user helenus, and waits until it serves clients. Like systemd, it starts the agent
// again after ctl has stopped it.
func (m *Machine) StartAgent() {
	m.t.Helper()
	m.Launch()
	m.AwaitReady()
}

// Launch is like StartAgent, but does not wait.
func (m *Machine) Launch() {
	ctx, stop := context.WithCancel(context.Background())
	stopped := make(chan struct{})
	m.stop, m.stopped = stop, stopped
	args := []string{"--reuid=helenus", "--regid=helenus", "--clear-groups", "--pdeathsig=keep", "helenus-agent",
		"--set", fmt.Sprintf("memory_limit=%dMiB", MemoryLimit>>20)}
	for _, setting := range m.Settings {
		args = append(args, "--set", setting)
	}
	go func() {
		defer close(stopped)
		for err := error(nil); err == nil; {
			cmd := m.command(ctx, "setpriv", args...)
			cmd.Dir = "/"
			cmd.Stdout = &m.Log
			cmd.Stderr = &m.Log
			cmd.Env = append(cmd.Env, m.Env...)
			if err = m.Start(cmd); err == nil {
				m.pid.Store(int64(cmd.Process.Pid))
				err = cmd.Wait()
			}
			fmt.Fprintf(&m.Log, "the agent has exited with error %v\n", err)
		}
	}()
}

// PID returns the process ID of the agent's latest run.
func (m *Machine) PID() int { return int(m.pid.Load()) }

// AwaitReady waits until the agent serves clients.
func (m *Machine) AwaitReady() {
	m.t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return m.Dial(ctx, network, address)
		}}}
	testagent.Eventually(m.t, m.Address.String()+" to be ready", func() string {
		select {
		case <-m.stopped:
			m.t.Fatalf("the agent of %s has failed", m.Address)
		default:
		}
		response, err := client.Get("http://127.0.0.1:7199/readyz")
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return response.Status
		}
		return ""
	})
}

// Kill kills the agent if it runs.
func (m *Machine) Kill() {
	if m.stop != nil {
		m.stop()
		<-m.stopped
		m.stop = nil
	}
}

// Password waits until the server has created the initial superuser, and returns its password.
func (m *Machine) Password() string {
	m.t.Helper()
	testagent.Eventually(m.t, "the initial superuser", func() string {
		if strings.Contains(m.Log.String(), "created initial superuser") {
			return ""
		}
		return "it is not in the log"
	})
	return strings.TrimSpace(m.Run("cat /var/lib/helenus/data/first-superuser-password"))
}

// Section returns the text under a second-level heading of a Markdown file.
func Section(t *testing.T, file, heading string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	check(t, err)
	_, section, found := strings.Cut(string(text), "\n## "+heading+"\n")
	section = "\n" + section // so that Blocks finds a block right below the heading
	if !found {
		t.Fatalf("%s has no section %q", file, heading)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	return section
}

var (
	indentedBlock = regexp.MustCompile(`\n\n((?: {4}.*\n)+)`)
	indentation   = regexp.MustCompile(`(?m)^ +`)
	joinToken     = regexp.MustCompile(`helenus1-[0-9a-f-]+`)
)

// Blocks returns the indented code blocks of Markdown text, without their indentation.
func Blocks(text string) (blocks []string) {
	for _, m := range indentedBlock.FindAllStringSubmatch(text, -1) {
		blocks = append(blocks, indentation.ReplaceAllString(m[1], ""))
	}
	return blocks
}

// Install creates a cluster on three servers with the commands of the file guide, and starts its agents. It skips
// those that install the package, and appends initFlags to init. It returns the commands that each server has run.
func Install(t *testing.T, guide string, servers []*Machine, initFlags string) (setup []string) {
	t.Helper()
	return install(t, guide, servers, initFlags, true)
}

// InstallInDefaultRack is like Install, but leaves out --rack, as the guide of release 0.6.0 did.
func InstallInDefaultRack(t *testing.T, guide string, servers []*Machine) {
	t.Helper()
	install(t, guide, servers, "", false)
}

var rackFlag = regexp.MustCompile(` --rack \S+`)

func install(t *testing.T, guide string, servers []*Machine, initFlags string, hasRacks bool) (setup []string) {
	t.Helper()
	blocks := Blocks(Section(t, guide, "Create the cluster"))
	if len(blocks) < 2 {
		t.Fatalf("%s lacks the commands for the first host or for the others", guide)
	}
	token := "TOKEN"
	for i, m := range servers {
		for line := range strings.Lines(blocks[min(i, 1)]) {
			zone := fmt.Sprintf("zone-%c", 'a'+i)
			line = strings.NewReplacer("TOKEN", token, "ZONE", zone).Replace(strings.TrimSpace(line))
			if strings.HasPrefix(line, "sudo helenus-agent init") {
				line += " " + initFlags
			}

			wanted := []string{"rack " + zone + ". They cannot be changed"}
			if !hasRacks {
				line = rackFlag.ReplaceAllString(line, "")
				wanted = nil
			}

			switch {
			case strings.HasPrefix(line, "sudo apt "):
			case strings.HasPrefix(line, "sudo helenus-agent "):
				m.Run(line, wanted...)
				m.StartAgent()
				setup = append(setup, line)
			default:
				token = joinToken.FindString(m.Run(line))
			}
		}
	}
	return setup
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
