package lab

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"helenus/ctl/cli"
	"helenus/internal/yaml"
)

func TestCCMTestLoginNeedsLoopback(t *testing.T) {
	cluster, c := t.TempDir(), &cli.Context{Env: cli.Env{Getenv: func(string) string { return "" }}}
	for _, step := range []struct {
		node, address string
		login, fails  bool
	}{
		{"node1", "0.0.0.0", false, false},
		{"node2", "127.0.0.2", true, false},
		{"node3", "192.0.2.1", false, true},
	} {
		n := &ccmNode{dir: filepath.Join(cluster, step.node)}
		for name, text := range map[string]string{
			"cassandra-env.sh": `JMX_PORT="7100"`,
			"cassandra.yaml": "authenticator: {class_name: PasswordAuthenticator}\nrpc_address: " + step.address +
				"\ndata_file_directories: [" + n.dir + "/data0]\n",
		} {
			if err := replaceFile(filepath.Join(n.dir, "conf", name), text); err != nil {
				t.Fatal(err)
			}
		}
		_, err := n.configure(c)
		login := exists(n.dir + "/data0/first-superuser-password")
		if login != step.login || (err != nil) != step.fails {
			t.Errorf("%+v: login %t, %v", step, login, err)
		}
	}
}

// ccm's first node lists only itself as a seed, but the second one may start before it.
func TestCCMSeedsFoundOneCluster(t *testing.T) {
	cluster := t.TempDir()
	for _, step := range []struct{ host, listed, want string }{
		{"b", "a,b", "b:7000"},
		{"b", "a,b", "b:7000"},
		{"a", "a", "b:7000"},
		{"c", "a", "a"},
	} {
		root, err := yaml.Parse([]byte("storage_port: 7000\nlisten_address: " + step.host +
			"\nseed_provider: [{parameters: [{seeds: '" + step.listed + "'}]}]\n"))
		if err != nil {
			t.Fatal(err)
		}
		n := &ccmNode{dir: filepath.Join(cluster, step.host), settings: entriesOf(root)}
		if got, err := n.seeds(); got != step.want || err != nil {
			t.Errorf("%+v: got %s, %v", step, got, err)
		}
	}
}

func TestCCMDirOverwritesOnlyItsOwnFiles(t *testing.T) {
	other, dir := t.TempDir(), t.TempDir()
	ctl := filepath.Join(other, "ctl")
	if err := replaceFile(ctl, "program"); err != nil {
		t.Fatal(err)
	}
	if _, err := writeCCMDir(other, ctl, "agent"); err == nil || !strings.Contains(err.Error(), "other files") {
		t.Errorf("a directory with other files: %v", err)
	}
	for range 2 {
		_, err := writeCCMDir(dir, ctl, "agent")
		if text, _ := os.ReadFile(ctl); err != nil || string(text) != "program" {
			t.Errorf("ctl is now %q: %v", text, err)
		}
	}
}

// The check of the configuration prints all settings, which would bury its error.
func TestCCMLaunchReportsOnlyErrors(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "node1")
	for name, text := range map[string]string{
		"conf/cassandra-env.sh": `JMX_PORT="7100"`,
		"conf/cassandra.yaml":   "rpc_address: 127.0.0.1\n",
		"logs/system.log":       "",
		"agent":                 "#!/bin/sh\necho all settings\necho the cause >&2\nexit 1\n",
	} {
		if err := replaceFile(filepath.Join(dir, name), text); err != nil {
			t.Fatal(err)
		}
	}
	agent := filepath.Join(dir, "agent")
	if err := os.Chmod(agent, 0o700); err != nil {
		t.Fatal(err)
	}
	env := map[string]string{"CASSANDRA_CONF": filepath.Join(dir, "conf")}
	c := &cli.Context{Env: cli.Env{Getenv: func(name string) string { return env[name] }}}
	err := launchForCCM(c, []string{agent, "-p", filepath.Join(dir, "pid")})
	if err == nil || !strings.Contains(err.Error(), "the cause") || strings.Contains(err.Error(), "all settings") {
		t.Errorf("got %v", err)
	}
}
