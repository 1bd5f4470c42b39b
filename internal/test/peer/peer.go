// Package peer runs external programs for tests: a real Apache Cassandra to compare with, a Python environment with
// cqlsh and the driver, emulators of AWS, OpenTofu and cloud-init.
//
// All are downloaded from the public registries on first use. Tests that need them are skipped unless HELENUS_WITH
// lists cassandra, clients or cloud. The package also builds the previous release of Helenus.
package peer

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// Timeouts.
const (
	stopTimeout = time.Minute
	pollPeriod  = 100 * time.Millisecond
	joinDelay   = 5 * time.Second // Cassandra's ring delay for a joining node
)

// Options change how a Cassandra is run.
type Options struct {
	Release    string   // one of the Release constants; default Release
	Tokens     []string // the node's tokens; default 16 random ones
	Datacenter string   // default datacenter1
	JMX        JMX
	Heap       string     // default 512m
	YAML       string     // overrides keys of cassandra.yaml
	Seed       *Cassandra // a running node whose cluster to join, or nil
	Rack       string     // if it and Datacenter are "", the node uses SimpleSnitch
	// Replaces, if set, is a dead node of the seed's cluster whose place this node takes.
	Replaces *Cassandra
	// OwnYAML, if set, returns more settings that depend on the node's address and directory.
	OwnYAML func(address, dir string) string
	// Measured enables the JVM's optimizing compiler, for benchmarks. Otherwise the JVM uses only its fast first-tier
	// compiler, which halves the run time of functional tests.
	Measured bool
	// Tuned gives Cassandra 5.0 the settings of its cassandra_latest.yaml, and its options for the garbage collector.
	Tuned bool
	// UnsyncedSchema skips syncing schema changes to disk. They are lost if the node is killed.
	UnsyncedSchema bool
	// RingDelay is how long the node waits for the others to learn of its move or join. The default is short, so writes
	// at that time can miss the new replica.
	RingDelay time.Duration
	// Address and Launch, if set, put the node on another host, such as a network namespace.
	Address string
	Launch  func(*exec.Cmd) error
}

// Cassandra is a Cassandra node, running or stopped.
type Cassandra struct {
	dir      string
	address  string
	cluster  string
	version  string
	jmx      JMX
	jmxPort  int
	program  string // the path of java
	heap     string
	delay    time.Duration // Cassandra's ring delay
	replaces *Cassandra    // see Options
	lib      string
	cmd      *exec.Cmd
	start    func(*exec.Cmd) error
	ended    chan struct{}
	release  func() // frees the address
	stop     sync.Once

	measured, tuned, unsyncedSchema bool
}

// Start runs a Cassandra on a loopback address of its own until the test ends.
func Start(t testing.TB, opt Options) *Cassandra {
	t.Helper()
	c := prepare(t, opt)
	c.launch(t)
	t.Cleanup(func() { c.Stop(t) })
	return c
}

// CQL returns the CQL address of a Cassandra node: HELENUS_PEER_CQL if set, otherwise that of a new node that runs
// until the test ends.
func CQL(t testing.TB, opt Options) string {
	t.Helper()
	if addr := testenv.Peer(); addr != "" {
		return addr
	}
	return net.JoinHostPort(Start(t, opt).Address(), "9042")
}

// Offline prepares a Cassandra installation without starting it, for its offline tools.
func Offline(t testing.TB) *Cassandra {
	t.Helper()
	return OfflineRelease(t, Release)
}

// OfflineRelease is Offline for one of the Release constants.
func OfflineRelease(t testing.TB, release string) *Cassandra {
	t.Helper()
	c := prepare(t, Options{Release: release})
	t.Cleanup(c.release)
	return c
}

// prepare gets the libraries, an address and a configuration.
func prepare(t testing.TB, opt Options) *Cassandra {
	t.Helper()
	testenv.Need(t, testenv.Cassandra, "micromamba", "mvn")
	if runtime.GOOS != "linux" {
		t.Skip("needs Linux for additional loopback addresses")
	}
	c := &Cassandra{
		dir:            t.TempDir(),
		version:        cmp.Or(opt.Release, Release),
		jmx:            opt.JMX,
		heap:           opt.Heap,
		delay:          time.Second,
		replaces:       opt.Replaces,
		release:        func() {},
		measured:       opt.Measured,
		tuned:          opt.Tuned,
		unsyncedSchema: opt.UnsyncedSchema,
	}
	if opt.Seed != nil {
		c.delay = joinDelay
	}
	c.delay = cmp.Or(opt.RingDelay, c.delay)
	if c.heap == "" {
		c.heap = "512m"
	}
	c.lib, c.program = libraries(t, c.version), javaFor(t, c.version)
	c.address, c.start = opt.Address, opt.Launch
	if opt.Launch == nil {
		c.address, c.release = takeAddress(t)
		c.start = (*exec.Cmd).Start
	}
	c.configureJMX(t)
	c.configure(t, opt)
	return c
}

// cacheDir returns a directory that keeps downloads between runs.
func cacheDir(t testing.TB, name string) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(cache, "helenus-peer", name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

// once calls fill unless the cache directory is already complete. A file lock serializes concurrent test processes.
func once(t testing.TB, dir string, fill func()) {
	t.Helper()
	unlock, err := lockFile(dir+".lock", syscall.LOCK_EX)
	if err != nil {
		t.Fatal(err)
	}
	defer unlock()
	done := filepath.Join(dir, ".done")
	if _, err := os.Stat(done); err == nil {
		return
	}
	fill()
	if err := os.WriteFile(done, nil, 0o644); err != nil {
		t.Fatal(err)
	}
}

func lockFile(name string, how int) (unlock func(), err error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), how); err != nil {
		f.Close()
		return nil, err
	}
	return func() { f.Close() }, nil
}

// output runs a command and returns its output. It fails the test if the command fails.
func output(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	text, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(cmd.Args[:min(3, len(cmd.Args))], " "), err, text)
	}
	return string(text)
}

// takeAddress reserves an address in 127.0.8.0/24, exclusively across all test processes.
func takeAddress(t testing.TB) (string, func()) {
	t.Helper()
	dir := cacheDir(t, "addresses")
	for n := 1; n <= 250; n++ {
		address := fmt.Sprintf("127.0.8.%d", n)
		unlock, err := lockFile(filepath.Join(dir, address), syscall.LOCK_EX|syscall.LOCK_NB)
		if err != nil {
			continue
		}
		// A test that was killed may have left a Cassandra behind.
		if ln, err := net.Listen("tcp", net.JoinHostPort(address, "7000")); err == nil {
			ln.Close()
			return address, unlock
		}
		unlock()
	}
	t.Fatal("no free address in 127.0.8.0/24")
	return "", nil
}

// Address is the node's address, for clients and for nodes.
func (c *Cassandra) Address() string { return c.address }

// DataDir returns the data directory.
func (c *Cassandra) DataDir() string { return filepath.Join(c.dir, "data") }

// configure writes the node's configuration.
func (c *Cassandra) configure(t testing.TB, opt Options) {
	t.Helper()
	seed, snitch := c.address, "SimpleSnitch"
	// Addresses are reused at once. With the same name, the node would join a cluster that still gossips to its
	// address.
	c.cluster = fmt.Sprintf("peer-%08x", rand.Uint32())
	if opt.Seed != nil {
		seed, c.cluster = opt.Seed.address, opt.Seed.cluster
	}
	if opt.OwnYAML != nil {
		opt.YAML += opt.OwnYAML(c.address, c.dir)
	}
	if opt.Rack+opt.Datacenter != "" {
		snitch = "GossipingPropertyFileSnitch"
	}
	text := fmt.Sprintf(`cluster_name: %[7]s
num_tokens: %[6]d
partitioner: org.apache.cassandra.dht.Murmur3Partitioner
data_file_directories: [%[1]s/data]
commitlog_directory: %[1]s/commitlog
saved_caches_directory: %[1]s/saved_caches
hints_directory: %[1]s/hints
cdc_raw_directory: %[1]s/cdc_raw
commitlog_sync: periodic
seed_provider:
  - class_name: org.apache.cassandra.locator.SimpleSeedProvider
    parameters:
      - seeds: "%[3]s"
listen_address: %[2]s
rpc_address: %[2]s
start_native_transport: true
endpoint_snitch: %[4]s
auto_snapshot: false
%[5]s`, c.dir, c.address, seed, snitch, c.durations("commitlog_sync_period: 10s\n"+testagent.LongTimeouts),
		cmp.Or(len(opt.Tokens), 16), c.cluster)
	if len(opt.Tokens) > 0 {
		text += "initial_token: '" + strings.Join(opt.Tokens, ",") + "'\n"
	}
	if opt.Tuned {
		text += latestProfile
	}
	place := "dc=" + cmp.Or(opt.Datacenter, "datacenter1") + "\nrack=" + cmp.Or(opt.Rack, "rack1") + "\n"
	const logback = `<configuration><appender name="a" class="ch.qos.logback.core.ConsoleAppender"><target>System.%s</target>` +
		`<encoder><pattern>%%-5level [%%thread] %%date{ISO8601} %%F:%%L - %%msg%%n</pattern></encoder></appender>` +
		`<root level="%s"><appender-ref ref="a"/></root></configuration>`
	for name, text := range map[string]string{
		"cassandra.yaml":              without(text, opt.YAML) + opt.YAML,
		"cassandra-rackdc.properties": place,
		"logback.xml":                 fmt.Sprintf(logback, "out", "INFO"),
		"logback-tools.xml":           fmt.Sprintf(logback, "err", "WARN"),
	} {
		if err := os.WriteFile(filepath.Join(c.dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// without returns the YAML document in its first argument, minus the top-level keys that its second argument also
// defines.
func without(text, more string) string {
	var kept []string
	for _, line := range strings.SplitAfter(text, "\n") {
		key, _, isKey := strings.Cut(line, ":")
		if !isKey || strings.HasPrefix(key, " ") || !strings.Contains("\n"+more, "\n"+key+":") {
			kept = append(kept, line)
		}
	}
	return strings.Join(kept, "")
}

// java returns a command that runs one of Cassandra's main classes.
func (c *Cassandra) java(class string, options, args []string) *exec.Cmd {
	line := c.releaseOptions()
	if !c.measured {
		line = append(line, "-XX:TieredStopAtLevel=1")
	}
	line = append(line, options...)
	line = append(line, "-Dcassandra.storagedir="+c.dir, "-Dcassandra.config=file://"+c.dir+"/cassandra.yaml",
		"-cp", c.dir+":"+c.lib+"/*", class)
	return exec.Command(c.program, append(line, args...)...)
}

// moduleOptions returns the JVM options that Cassandra needs on Java 17.
func moduleOptions() []string {
	line := []string{"-XX:+UseG1GC", "-Djdk.attach.allowAttachSelf=true", "-Dio.netty.tryReflectionSetAccessible=true"}
	for _, p := range []string{"java.base/jdk.internal.misc", "java.base/java.lang.ref",
		"java.management.rmi/com.sun.jmx.remote.internal.rmi",
		"java.management/com.sun.jmx.remote.security", "java.rmi/sun.rmi.registry", "java.rmi/sun.rmi.server",
		"java.sql/java.sql",
		"jdk.unsupported/sun.misc"} {
		line = append(line, "--add-exports="+p+"=ALL-UNNAMED")
	}
	for _, p := range []string{"java.lang.module", "java.lang", "java.lang.reflect", "java.util", "java.nio", "java.io",
		"sun.nio.ch",
		"jdk.internal.loader",
		"jdk.internal.ref", "jdk.internal.reflect", "jdk.internal.math", "jdk.internal.module",
		"jdk.internal.util.jar"} {
		line = append(line, "--add-opens=java.base/"+p+"=ALL-UNNAMED")
	}
	return append(line, "--add-opens=jdk.management/com.sun.management.internal=ALL-UNNAMED")
}

func (c *Cassandra) logFile() string { return filepath.Join(c.dir, "log") }

// launch starts the node and waits until it serves.
func (c *Cassandra) launch(t testing.TB) {
	t.Helper()
	log, err := os.Create(c.logFile())
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	options := []string{"-Xms" + c.heap, "-Xmx" + c.heap,
		"-Dcassandra.ring_delay_ms=" + strconv.FormatInt(c.delay.Milliseconds(), 10),
		"-Dcassandra.skip_wait_for_gossip_to_settle=0", "-Dcassandra-foreground=yes",
		// a decommission waits this long, by default two write timeouts
		"-Dcassandra.batchlog.replay_timeout_in_ms=5000",
		"-Dchronicle.analytics.disable=true"}
	options = append(options, c.jmxOptions(t)...)
	if c.tuned {
		options = append(options, tunedCollector...)
	}
	if c.replaces != nil {
		// A replacement at another address waits for two broadcasts of the load, by default two minutes.
		options = append(options, "-Dcassandra.replace_address_first_boot="+c.replaces.address,
			"-Dcassandra.broadcast_interval_ms=5000")
	}
	if c.unsyncedSchema {
		options = append(options, "-Dcassandra.unsafesystem=true", "-Dcassandra.test.flush_local_schema_changes=false",
			"-Dcassandra.streaminghistogram.spoolsize=100")
	}
	c.cmd = c.java("org.apache.cassandra.service.CassandraDaemon", options, nil)
	c.cmd.Stdout, c.cmd.Stderr = log, log
	if err := c.start(c.cmd); err != nil {
		t.Fatal(err)
	}
	c.ended = make(chan struct{})
	go func(cmd *exec.Cmd, ended chan struct{}) {
		_ = cmd.Wait() // failures show in its log
		close(ended)
	}(c.cmd, c.ended)
	ticker := time.NewTicker(pollPeriod)
	defer ticker.Stop()
	for {
		text, err := os.ReadFile(c.logFile())
		if err == nil && strings.Contains(string(text), "Startup complete") {
			return
		}
		select {
		case <-ticker.C:
		case <-c.ended:
			// The log of the shutdown follows the cause.
			text, _ = os.ReadFile(c.logFile())
			if at := bytes.Index(text, []byte("encountered during startup")); at >= 0 {
				text = text[at:min(at+2000, len(text))]
			}
			t.Fatalf("Cassandra exited during startup:\n%s", tail(text))
		}
	}
}

func tail(text []byte) string { return string(text[max(0, len(text)-3000):]) }

// Stop shuts the node down gracefully. Its files and offline tools remain usable.
func (c *Cassandra) Stop(t testing.TB) {
	t.Helper()
	c.stop.Do(func() {
		defer c.release()
		if err := c.cmd.Process.Signal(syscall.SIGTERM); err != nil {
			return // already exited
		}
		select {
		case <-c.ended:
		case <-time.After(stopTimeout):
			t.Logf("Cassandra did not stop within %s; killing it", stopTimeout)
			_ = c.cmd.Process.Kill()
			<-c.ended
		}
	})
}

// PID returns the node's process ID.
func (c *Cassandra) PID() int { return c.cmd.Process.Pid }

// Dir holds all the node's files.
func (c *Cassandra) Dir() string { return c.dir }

// Kill kills the node with SIGKILL.
func (c *Cassandra) Kill() {
	_ = c.cmd.Process.Kill() // it may have exited already
	<-c.ended
}

// Restart starts a killed node again.
func (c *Cassandra) Restart(t testing.TB) {
	t.Helper()
	c.launch(t)
}

// Nodetool runs nodetool against the node.
func (c *Cassandra) Nodetool(t testing.TB, args ...string) string {
	t.Helper()
	args = append([]string{"-h", c.jmxHost(), "-p", strconv.Itoa(c.jmxPort)}, args...)
	return output(t, c.java("org.apache.cassandra.tools.NodeTool", c.toolOptions(), args))
}

// NodetoolScript writes a script that runs nodetool against any of the given nodes, and returns its path. The script
// must be called with -h and a node's address as its first arguments, like nodetool on a real cluster.
func NodetoolScript(t testing.TB, nodes ...*Cassandra) string {
	t.Helper()
	var text strings.Builder
	text.WriteString("#!/bin/sh\nhost=$2\nshift 2\ncase $host in\n")
	for _, c := range nodes {
		fmt.Fprintf(&text, "%s) host=%s port=%d ;;\n", c.address, c.jmxHost(), c.jmxPort)
	}
	text.WriteString("*) echo \"no node $host\" >&2; exit 1 ;;\nesac\nexec")
	for _, arg := range nodes[0].java("org.apache.cassandra.tools.NodeTool", nodes[0].toolOptions(), nil).Args {
		text.WriteString(" '" + arg + "'")
	}
	text.WriteString(" -h $host -p $port \"$@\"\n")
	name := filepath.Join(t.TempDir(), "nodetool")
	if err := os.WriteFile(name, []byte(text.String()), 0o755); err != nil {
		t.Fatal(err)
	}
	return name
}

// Tool runs an offline tool, for example SSTableExport, SSTableMetadataViewer
// or StandaloneVerifier, with the node's configuration and schema.
func (c *Cassandra) Tool(t testing.TB, class string, args ...string) string {
	t.Helper()
	text, err := c.TryTool(class, args...)
	if err != nil {
		t.Fatalf("%s: %v\n%s", class, err, text)
	}
	return text
}

// TryTool is Tool for a tool that may fail.
func (c *Cassandra) TryTool(class string, args ...string) (string, error) {
	text, err := c.java("org.apache.cassandra.tools."+class, c.toolOptions(), args).CombinedOutput()
	return string(text), err
}

// ToolCPU runs an offline tool with the JVM's optimizing compiler, as Cassandra's scripts do, and returns its CPU time.
func (c *Cassandra) ToolCPU(t testing.TB, stdout *os.File, class string, args ...string) time.Duration {
	t.Helper()
	cmd := c.java("org.apache.cassandra.tools."+class, append(c.toolOptions(), "-XX:TieredStopAtLevel=4"), args)
	var stderr strings.Builder
	cmd.Stdout, cmd.Stderr = stdout, &stderr
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s: %v\n%s", class, err, &stderr)
	}
	return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
}

// Java compiles and runs a single-file Java program with Cassandra's classes on the class path. It passes input on
// standard input and returns the standard output.
func (c *Cassandra) Java(t testing.TB, file, input string) string {
	t.Helper()
	if _, err := exec.LookPath("javac"); err != nil {
		t.Skip("needs javac")
	}
	if needsJava8(c.version) { // which cannot run source files; the class must be named after the file
		output(t, exec.Command(c.program+"c", "-proc:none", "-cp", c.lib+"/*", "-d", c.dir, file))
		file = strings.TrimSuffix(filepath.Base(file), ".java")
	}
	cmd := c.java(file, c.toolOptions(), nil)
	cmd.Stdin = strings.NewReader(input)
	var errors strings.Builder
	cmd.Stderr = &errors
	text, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", file, err, tail([]byte(errors.String())))
	}
	return string(text)
}

func (c *Cassandra) toolOptions() []string {
	return []string{"-Xmx256m", "-Dfile.encoding=UTF-8",
		"-Dlogback.configurationFile=" + filepath.Join(c.dir, "logback-tools.xml")}
}
