package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent"
	"helenus/agent/config"
	"helenus/agent/platform"
	"helenus/agent/security/ca"
	"helenus/internal/metrics"
	"helenus/internal/vfs"
)

var testProgram = Program{Version: "test", Now: time.Now}

// A mistake on the command line or in the file ends the program at once, with
// its place and a way out.
func TestMistakesEndTheStart(t *testing.T) {
	file := filepath.Join(t.TempDir(), "helenus.yaml")
	if err := os.WriteFile(file, []byte("cluster_name: x\ncomitlog_sync: batch\nnum_tokens: many\n"),
		0o644); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		args []string
		want []string
	}{
		{[]string{"stray", "--config", file}, []string{`unexpected argument "stray"`}},
		{[]string{"--config", file + ".gone"},
			[]string{"does not exist; create it", "docs/operations/configuration.md"}},
		{[]string{"--config", file},
			[]string{file + ":2: unknown setting comitlog_sync; did you mean commitlog_sync?",
				file + ":3: num_tokens"}},
		{[]string{"--set", "admin_port"}, []string{"expected name=value"}},
		{[]string{"--set", "admin_prt=1"}, []string{"unknown setting admin_prt; did you mean admin_port?"}},
	} {
		err := testProgram.Run(t.Context(), tt.args)
		if err == nil {
			t.Fatalf("%v: the agent ran", tt.args)
		}
		for _, want := range tt.want {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%v: no %q in\n%v", tt.args, want, err)
			}
		}
	}
}

// --check prints the settings that differ from their defaults, each with its source. --all adds the others.
func TestShow(t *testing.T) {
	loaded, err := config.Load(config.Sources{FileName: "helenus.yaml", Flags: map[string]string{"num_tokens": "4"},
		File: []byte("memory_limit: 1GiB\nread_request_timeout: 7s\nstorage_port: 7000\n")})
	if err != nil {
		t.Fatal(err)
	}
	shown := func(all bool) (lines []string) {
		var out strings.Builder
		if err := show(&out, loaded, all); err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(out.String()) {
			lines = append(lines, strings.Join(strings.Fields(line), " "))
		}
		return lines
	}

	all := shown(true)
	changed := []string{
		"memory_limit 1GiB helenus.yaml:1",
		"num_tokens 4 flag",
		"read_request_timeout 7s helenus.yaml:2",
	}
	unchanged := []string{
		"file_cache_size 256MiB default",
		"initial_token - default",
		"storage_port 7000 helenus.yaml:3",
	}
	for _, want := range slices.Concat(changed, unchanged) {
		if !slices.Contains(all, want) {
			t.Errorf("no %q in %q", want, all)
		}
	}

	rest := fmt.Sprintf("# The other %d settings have their default values; add --all to print them.", len(all)-3)
	if got := shown(false); !slices.Equal(got, append(changed, rest)) {
		t.Errorf("without --all: %q", got)
	}
}

// --check finds mistakes also in the files that the configuration names, and
// opens and writes nothing.
func TestCheck(t *testing.T) {
	dir := t.TempDir()
	file, data := filepath.Join(dir, "helenus.yaml"), filepath.Join(dir, "data")
	text := "data_file_directories: [" + data + "]\ncommitlog_directory: " + data + "\ngossip_key_file: gossip.key\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]string{
		"AAECAwQFBgcICQoLDA0ODw==\n": "",
		"AAECAwQF":                   "agent: gossip_key_file gossip.key: the key has 6 bytes; want 16, 24 or 32",
		"my secret":                  "agent: gossip_key_file gossip.key: not base64",
	} {
		if err := os.WriteFile(filepath.Join(dir, "gossip.key"), []byte(key), 0o600); err != nil {
			t.Fatal(err)
		}
		err := testProgram.Run(t.Context(), []string{"--config", file, "--check"})
		if (want == "" && err != nil) || (want != "" &&
			(err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "secret"))) {
			t.Errorf("%q: %v, want %q", key, err, want)
		}
	}
	if err := os.Chmod(filepath.Join(dir, "gossip.key"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := testProgram.Run(t.Context(), []string{"--config", file, "--check"}); err == nil ||
		!strings.Contains(err.Error(), "accessible to all users") {
		t.Errorf("with a world-readable key: %v", err)
	}
	if err := os.Remove(filepath.Join(dir, "gossip.key")); err != nil {
		t.Fatal(err)
	}
	if err := testProgram.Run(t.Context(), []string{"--config", file, "--check"}); err == nil ||
		!strings.Contains(err.Error(), "no such file") {
		t.Errorf("without the file: %v", err)
	}
	if _, err := os.Stat(data); err == nil {
		t.Error("--check made the data folder")
	}
}

// setUp runs a command line such as that of init or join, and returns what it printed.
func setUp(t *testing.T, args ...string) (string, error) {
	var out strings.Builder
	root := testProgram.command(args)
	root.SetOut(&out)
	root.SetErr(io.Discard)
	err := root.ExecuteContext(t.Context())
	return out.String(), err
}

// snapshot returns the content of all files under dir, by path. Directories have empty content.
func snapshot(t *testing.T, dir string) map[string]string {
	files := map[string]string{}
	if err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		text, _ := os.ReadFile(path)
		files[path] = string(text)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return files
}

// init secures the node, never replaces a configuration, and changes nothing when repeated.
func TestInit(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "helenus.yaml")
	args := []string{"init", "--cluster", `the "shop"`, "--address", "127.0.0.1", "--data", dir, file, "--dc", "east",
		"--set", "num_tokens=4"}
	out, err := setUp(t, args...)
	if err != nil || !strings.Contains(out, filepath.Join(dir, "data", "first-superuser-password")) ||
		!strings.Contains(out, "ctl join-token create") {
		t.Fatalf("init = %v, want success and output that names the password file and \"ctl join-token create\":\n%s",
			err, out)
	}
	loaded, err := load(file, nil)
	if err != nil {
		t.Fatal(err)
	}
	if c := loaded.Config; c.ClusterName != `the "shop"` || c.NumTokens != 4 || !c.Secured() || !c.ClientTLS.Enabled ||
		c.ClientTLS.Optional || c.Authenticator == config.AllowAllAuthenticator ||
		c.Authorizer != config.CassandraAuthorizer {
		t.Errorf("config after init = %+v, want the given cluster name, 4 tokens, a secured cluster, "+
			"mandatory client TLS, authentication and authorization", c)
	}
	if ttl := loaded.Config.AutoSnapshotTTL; ttl != 7*24*time.Hour {
		t.Errorf("automatic snapshots expire after %v, want a week", ttl)
	}
	if err := testProgram.Run(t.Context(), []string{"--config", file, "--check"}); err != nil {
		t.Errorf("--check: %v", err)
	}
	before := snapshot(t, dir)
	if location := before[filepath.Join(dir, "cassandra-rackdc.properties")]; location != "dc=east\nrack=rack1\n" {
		t.Errorf("location %q", location)
	}
	if want := "datacenter east, rack rack1. They cannot be changed"; !strings.Contains(out, want) {
		t.Errorf("no %q in\n%s", want, out)
	}
	if !strings.Contains(before[file], "\nnative_transport_port: 9042\n") {
		t.Errorf("Medusa would not find the port in\n%s", before[file])
	}
	key := filepath.Join(dir, "data", "node-identity", "node.key")
	for path, text := range before {
		if strings.Contains(text, "PRIVATE KEY") != (path == key) {
			t.Errorf("%s: only the node's own key may be stored in plaintext", path)
		}
	}
	if info, err := os.Stat(key); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the key file: %v, %v", info, err)
	}
	if out, err := setUp(t, args...); err != nil || !strings.Contains(out, "already belongs") {
		t.Errorf("again: %v\n%s", err, out)
	}
	for _, other := range [][]string{{"--cluster", "other"}, {"--insecure"}, {"--dc", "west"},
		{"--set", "num_tokens=8"}, {"--data", t.TempDir()},
		{"--data", dir, "--data", t.TempDir()}, {"--snitch", "SimpleSnitch"}} {
		if _, err := setUp(t, append([]string{"init", file}, other...)...); err == nil ||
			!strings.Contains(err.Error(), "already exists") {
			t.Errorf("%v: %v", other, err)
		}
	}
	if !maps.Equal(before, snapshot(t, dir)) {
		t.Error("repeating init has changed files")
	}

	// The agent never founds a cluster by itself, for example after the loss of its disk.
	if err := os.RemoveAll(filepath.Join(dir, "data")); err != nil {
		t.Fatal(err)
	}
	if err := testProgram.Run(t.Context(), []string{"--config", file}); !errors.Is(err, ca.ErrNotJoined) ||
		!helenus.IsMisconfigured(err) {
		t.Errorf("start without data: %v", err)
	}
	if err := testProgram.Run(t.Context(), []string{"--config", file, "--check-host"}); !errors.Is(err,
		ca.ErrNotJoined) {
		t.Errorf("--check-host without data: %v", err)
	}
}

func TestInitEscapesLocation(t *testing.T) {
	dir := t.TempDir()
	args := []string{"init", "--cluster", "shop", "--address", "127.0.0.1", "--data", dir, "--dc", "Zürich Ost",
		filepath.Join(dir, "helenus.yaml")}
	for range 2 { // the second run must recognize its own file
		if out, err := setUp(t, args...); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	if err := testProgram.Run(t.Context(), []string{"--config", args[len(args)-1], "--check"}); err != nil {
		t.Errorf("--check: %v", err)
	}
}

func TestInitFlags(t *testing.T) {
	all, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	loopback := all[slices.IndexFunc(all, func(i net.Interface) bool { return i.Flags&net.FlagLoopback != 0 })]
	dir := t.TempDir()
	file := filepath.Join(dir, "helenus.yaml")
	if out, err := setUp(t, "init", "--address", loopback.Name, "--snitch", "RackInferringSnitch", "--data", dir+"/a",
		"--data", dir+"/b", file); err != nil {
		t.Fatalf("init with an interface name and two data directories: %v\n%s", err, out)
	}
	loaded, err := load(file, nil)
	if err != nil {
		t.Fatal(err)
	}
	if c := loaded.Config; c.ListenAddress != "127.0.0.1" || c.Snitch != "RackInferringSnitch" ||
		!slices.Equal(directories(&c),
			[]string{dir + "/a/data", dir + "/b/data", dir + "/a/commitlog", dir + "/a/hints"}) {
		t.Errorf("config after init = %+v, want address 127.0.0.1, RackInferringSnitch, data in a and b, "+
			"and the commit log and hints in a", c)
	}
	if out, err := setUp(t, "init", "--set", "rpc_interface="+loopback.Name, "-"); err != nil ||
		!strings.Contains(out, "\nrpc_interface: "+loopback.Name+"\n") {
		t.Errorf("rpc_interface: %v\n%s", err, out)
	}
	for setting, want := range map[string]string{"rpc_address=192.0.2.1": "not an address of this host",
		"hints_directory=" + file + "/hints": "cannot use directory",
		"native_transport_port=7199":         "native_transport_port and admin_port are both 7199"} {
		err := testProgram.Run(t.Context(), []string{"--config", file, "--check-host", "--set", setting})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", setting, err, want)
		}
	}
}

// A supervisor must retry if an interface is missing, which may appear later, but not if a setting is invalid.
func TestPermanentErrors(t *testing.T) {
	for setting, permanent := range map[string]bool{"num_tokens=many": true, "listen_interface=missing0": false,
		"endpoint_snitch=PropertyFileSnitch": true, "gossip_key_file=missing": true, "storage_port=9042": true} {
		dir := t.TempDir()
		err := testProgram.Run(t.Context(), []string{"--set", "data_file_directories=" + dir, "--set",
			"commitlog_directory=" + dir, "--set", setting})
		if err == nil || helenus.IsMisconfigured(err) != permanent {
			t.Errorf("%s: %v; want permanent: %t", setting, err, permanent)
		}
	}
}

// --check-host and a start agree about directories that the node has used, and the start fails permanently.
func TestUsedDirectories(t *testing.T) {
	dir := t.TempDir()
	args := func(data ...string) []string {
		return []string{"--set", "data_file_directories=[" + dir + "/" + strings.Join(data, ","+dir+"/") + "]",
			"--set", "commitlog_directory=" + dir + "/log", "--set", "log_level=error"}
	}
	loaded, err := load("", map[string]string{"data_file_directories": "[" + dir + "/a," + dir + "/b]",
		"commitlog_directory": dir + "/log"})
	if err != nil {
		t.Fatal(err)
	}
	node, err := agent.New(loaded.Config, platform.Env{FS: vfs.NewReal(), Net: platform.RealNet(), Now: time.Now,
		Rand: random, Log: slog.New(slog.DiscardHandler), Metrics: metrics.New(), MemoryBytes: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	for want, data := range map[string][]string{"": {"a", "b", "new"}, "/b had data of this node": {"a"},
		"in the right order": {"b", "a"}} {
		err := testProgram.Run(t.Context(), append(args(data...), "--check-host"))
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%v: %v, want %q", data, err, want)
		}
	}
	if err := node.Close(); err != nil {
		t.Fatal(err)
	}
	if err := testProgram.Run(t.Context(), args("a")); !helenus.IsMisconfigured(err) ||
		!strings.Contains(err.Error(), "/b had data of this node") {
		t.Errorf("start: %v", err)
	}
}

func TestCheckPort(t *testing.T) {
	held, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = held.Close() }()
	c := config.Config{DataDirectories: []string{t.TempDir()}, CommitLogDirectory: t.TempDir(),
		RPCAddress: "127.0.0.1", NativePort: held.Addr().(*net.TCPAddr).Port}
	if err := checkHost(&c); err != nil {
		t.Errorf("a port that the node may hold: %v", err)
	}
	c.NativePort = 942
	ln, refusal := net.Listen("tcp", c.Listeners()[0].String())
	if refusal == nil {
		_ = ln.Close()
	}
	if err := checkHost(&c); (err != nil) != errors.Is(refusal, fs.ErrPermission) {
		t.Errorf("a privileged port: %v, but binding it returns %v", err, refusal)
	}
}

func TestChosenSettings(t *testing.T) {
	s := setup{snitch: "SimpleSnitch", set: overrides{"cluster_name": "x", "num_tokens": "4"}}
	got := s.chosen(&config.Config{ClusterName: "x", Snitch: "SimpleSnitch", Partitioner: "Murmur3Partitioner"})
	if !maps.Equal(got, map[string]string{"cluster_name": "x", "endpoint_snitch": "SimpleSnitch"}) {
		t.Errorf("chosen: %v", got)
	}
}

func TestInitInsecure(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "helenus.yaml")
	out, err := setUp(t, "init", "--insecure", "--seeds", "127.0.0.1,127.0.0.2", "--data", dir, file)
	if err != nil || !strings.Contains(out, "not secured") {
		t.Fatalf("init --insecure = %v, want success and \"not secured\" in the output:\n%s", err, out)
	}
	if loaded, err := load(file, nil); err != nil || loaded.Config.Secured() || len(loaded.Config.Seeds) != 2 {
		t.Errorf("config after init --insecure = %+v, %v, want an unsecured one with 2 seeds", loaded, err)
	}
	if text := snapshot(t, dir)[file]; !strings.Contains(text, "\nlisten_address: 127.0.0.1\n") {
		t.Errorf("a script cannot read listen_address with grep and cut:\n%s", text)
	}
}

// A failed init or join names the cause, and leaves no files behind.
func TestSetupErrors(t *testing.T) {
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err = errors.Join(err, closed.Close()); err != nil {
		t.Fatal(err)
	}
	token := "helenus1-" + strings.Repeat("ab", 16) + "-" + strings.Repeat("cd", 32)
	notCA := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(notCA, []byte("text"), 0o600); err != nil {
		t.Fatal(err)
	}
	for want, args := range map[string][]string{
		"malformed or incomplete":      {"join", "127.0.0.1", token[:70]},
		"cannot reach the cluster":     {"join", closed.Addr().String(), token},
		"not an address of this host":  {"init", "--address", "192.0.2.1"},
		"use --address e0":             {"init", "--set", "listen_interface=e0"},
		"cannot use the CA":            {"init", "--ca", notCA},
		"must be a PEM file":           {"init", "--ca", notCA + ".missing"},
		"did you mean commitlog_sync?": {"init", "--set", "comitlog_sync=batch"},
	} {
		dir := t.TempDir()
		_, err := setUp(t, append(args, "--data", filepath.Join(dir, "lib"),
			filepath.Join(dir, "etc", "helenus.yaml"))...)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "abab") {
			t.Errorf("%v: %v, want %q", args, err, want)
		}
		if left := snapshot(t, dir); len(left) != 1 {
			t.Errorf("%v left %v", args, slices.Collect(maps.Keys(left)))
		}
	}
}

func TestNoConfiguration(t *testing.T) {
	if _, err := os.Stat(defaultConfigPath); err == nil {
		t.Skip("this machine has a " + defaultConfigPath)
	}
	if err := testProgram.Run(t.Context(), nil); err == nil ||
		!strings.Contains(err.Error(), "helenus-agent init") {
		t.Errorf("without a configuration: %v", err)
	}
}

// A run that fails after a long wait must not delete what another run has set up meanwhile, for this node or beside it.
func TestFailedSetupKeepsOtherData(t *testing.T) {
	for _, other := range []string{"lib/one", "lib/two"} {
		dir := t.TempDir()
		failing := config.Config{DataDirectories: []string{dir + "/lib/one/data"},
			CommitLogDirectory: dir + "/lib/one/commitlog"}
		_ = newSetup(time.Now).prepare(&failing, func(node) error {
			if _, err := setUp(t, "init", "--data", filepath.Join(dir, other), dir+"/helenus.yaml"); err != nil {
				t.Fatal(err)
			}
			return context.Canceled
		})
		if _, err := os.Stat(filepath.Join(dir, other, "data/node-identity/credentials")); err != nil {
			t.Errorf("%s: %v", other, err)
		}
	}
}
