package lab

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"helenus/ctl/cli"
	"helenus/internal/textfile"
	"helenus/internal/yaml"
)

// ccmNode is a node that ccm has configured.
type ccmNode struct {
	dir      string // has conf and logs; its parent belongs to the cluster
	settings map[string]yaml.Node
}

var (
	jmxPort = regexp.MustCompile(`(?m)^\s*JMX_PORT="?(\d+)`)
	// Cassandra's distributed tests set this for every node. Helenus has no such check, and rejects the setting.
	tombstoneCheck = regexp.MustCompile(`(?m)^corrupted_tombstone_strategy:.*$`)
)

// launchForCCM does what Cassandra's bin/cassandra does: it starts a node in the background, and writes its process ID
// to the file after -p. args begins with the path of helenus-agent.
func launchForCCM(c *cli.Context, args []string) error {
	conf := c.Getenv("CASSANDRA_CONF")
	pidAt := slices.Index(args, "-p") + 1
	if conf == "" || pidAt < 2 || pidAt == len(args) {
		return cli.Usagef("bin/cassandra needs CASSANDRA_CONF and -p FILE; start the node with ccm")
	}

	options := c.Getenv("JVM_EXTRA_OPTS") + " " + strings.Join(args[1:], " ")
	n := &ccmNode{dir: filepath.Dir(conf)}
	flags, err := n.configure(c)
	if err != nil {
		return cli.Errorf("cannot configure the node in %s: %w", n.dir, err)
	}

	log, err := os.OpenFile(filepath.Join(n.dir, "logs", "system.log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()

	agent := exec.Command(args[0], flags...)
	agent.Env = append(os.Environ(), "JVM_EXTRA_OPTS="+options) // the agent reads or refuses some of them
	agent.Dir = n.dir
	agent.Stdout = log
	agent.Stderr = log
	agent.SysProcAttr = &syscall.SysProcAttr{Setsid: true}

	// Check the configuration first. ccm shows only what this process prints, and would wait for minutes for a node
	// that has exited.
	check := exec.Command(args[0], append(flags, "--check")...)
	check.Dir, check.Env = agent.Dir, agent.Env
	var problems bytes.Buffer
	check.Stderr = &problems // the standard output lists all settings, which would bury the cause
	if err := check.Run(); err != nil {
		_, _ = log.Write(problems.Bytes()) // the error has it too
		return cli.Errorf("%s: %w: %s", args[0], err, bytes.TrimSpace(problems.Bytes()))
	}

	if err := agent.Start(); err != nil {
		return err
	}
	return os.WriteFile(args[pidAt], []byte(strconv.Itoa(agent.Process.Pid)), 0o644)
}

// configure translates ccm's files, and returns the agent's flags.
func (n *ccmNode) configure(c *cli.Context) ([]string, error) {
	conf := filepath.Join(n.dir, "conf")
	text, err := textfile.Read(filepath.Join(conf, "cassandra.yaml"))
	if err != nil {
		return nil, err
	}
	root, _, err := yaml.ParseConfig(text)
	if err != nil {
		return nil, err
	}
	n.settings = entriesOf(root)
	env, err := textfile.Read(filepath.Join(conf, "cassandra-env.sh"))
	port := jmxPort.FindSubmatch(env)
	if port == nil {
		return nil, cmp.Or(err, errors.New("cassandra-env.sh has no JMX_PORT"))
	}
	file := filepath.Join(conf, "helenus.yaml")
	if err := os.WriteFile(file, tombstoneCheck.ReplaceAll(text, nil), 0o600); err != nil {
		return nil, err
	}
	if err := n.allowTestLogin(c); err != nil {
		return nil, err
	}

	// ccm runs the launchers of several nodes at once.
	cluster, err := os.Open(filepath.Dir(n.dir))
	if err != nil {
		return nil, err
	}
	defer cluster.Close()
	if err := syscall.Flock(int(cluster.Fd()), syscall.LOCK_EX); err != nil {
		return nil, err
	}

	flags, err := n.secretFlags()
	if err != nil {
		return nil, err
	}
	seeds, err := n.seeds()
	return append(flags, "--config", file, "--set", "admin_port="+string(port[1]), "--set", "seed_provider="+seeds), err
}

// seedMarker is a file in which a seed that has started has its address, until "ccm clear" deletes its data.
const seedMarker = "started-by-ccm"

// startedSeeds returns the paths of all files that are named seedMarker.
func (n *ccmNode) startedSeeds() []string {
	cluster := filepath.Dir(n.dir)
	started, _ := fs.Glob(os.DirFS(cluster), "*/data0/"+seedMarker) // the pattern is valid
	for i, name := range started {
		started[i] = filepath.Join(cluster, name)
	}
	return started
}

// secretFlags returns the flags that give the node its cluster's secret, without which a cluster with passwords admits
// no node. The secret is created before the first node starts, because a test may turn passwords on at any time, and
// a node with a secret does not talk to nodes that run without it.
func (n *ccmNode) secretFlags() ([]string, error) {
	file, err := filepath.Abs(filepath.Join(n.dir, "..", "helenus-cluster-secret"))
	if err != nil {
		return nil, err
	}
	if !exists(file) && len(n.startedSeeds()) == 0 {
		if err := writeSecret(file, []byte(rand.Text()+"\n")); err != nil {
			return nil, err
		}
	}

	encryption, _ := entriesOf(n.settings["server_encryption_options"])["internode_encryption"].Scalar()
	hasOwnSecret := cmp.Or(encryption, "none") != "none" ||
		n.setting("cluster_secret")+n.setting("cluster_secret_file") != ""
	if hasOwnSecret || !exists(file) {
		return nil, nil
	}
	return []string{"--set", "cluster_secret_file=" + file}, nil
}

// seeds returns the node's seeds. ccm lists all nodes, or those created before this one, and may start any of them
// first. The first seed to start therefore founds the cluster alone. The others list the seeds that have started, and
// leave themselves out, so that they cannot found a second one.
func (n *ccmNode) seeds() (string, error) {
	provider := entriesOf(firstItem(n.settings["seed_provider"]))
	listed, _ := entriesOf(firstItem(provider["parameters"]))["seeds"].Scalar()
	host := cmp.Or(n.setting("broadcast_address"), n.setting("listen_address"))
	self := net.JoinHostPort(host, n.setting("storage_port"))
	all := strings.Split(strings.ReplaceAll(listed, " ", ""), ",")
	others := slices.DeleteFunc(slices.Clone(all), func(seed string) bool { return seed == host || seed == self })

	if len(others) == len(all) {
		return listed, nil
	}

	own := filepath.Join(n.dir, "data0", seedMarker)
	alone := true
	for _, path := range n.startedSeeds() {
		if path != own {
			address, err := os.ReadFile(path)
			if err != nil {
				return "", err
			}
			others = append(others, string(address))
			alone = false
		}
	}

	if alone {
		others = []string{self}
	}
	return strings.Join(others, ","), replaceFile(own, self)
}

// allowTestLogin makes cassandra the first superuser's password, as tests expect, unless other hosts could use it.
func (n *ccmNode) allowTestLogin(c *cli.Context) error {
	data, _ := firstItem(n.settings["data_file_directories"]).Scalar()
	// The cluster remembers the password, so this file keeps any of its nodes from being opened to other hosts later.
	marker := filepath.Join(n.dir, "..", "helenus-test-login")
	authenticator := n.setting("authenticator")
	if n.settings["authenticator"].IsNull() || strings.HasSuffix(authenticator, "AllowAllAuthenticator") {
		return nil
	}
	if exposed := n.exposedBy(c); exposed != "" && exists(marker) {
		return fmt.Errorf("%s is not a loopback address, but the cluster has the test login; change the password of "+
			"cassandra, and delete %s", exposed, marker)
	} else if exposed != "" {
		return nil
	}
	password := filepath.Join(cmp.Or(data, n.dir), "first-superuser-password")
	if exists(password) {
		return nil
	}
	return errors.Join(replaceFile(marker, ""), replaceFile(password, "cassandra\n"))
}

// exposedBy returns a setting through which other hosts can reach the node, or "".
func (n *ccmNode) exposedBy(c *cli.Context) string {
	for _, name := range strings.Fields("listen_address listen_interface rpc_address rpc_interface admin_address") {
		value := cmp.Or(c.Getenv("HELENUS_"+strings.ToUpper(name)), n.setting(name), "localhost")
		if address, _ := netip.ParseAddr(value); value != "localhost" && !address.IsLoopback() {
			return name
		}
	}
	return ""
}

func (n *ccmNode) setting(name string) string {
	if n.settings[name].IsNull() {
		return ""
	}
	text, _ := n.settings[name].Scalar()
	return text
}

// entriesOf returns the entries of a mapping. The agent reports a value of the wrong kind.
func entriesOf(n yaml.Node) map[string]yaml.Node {
	out := map[string]yaml.Node{}
	entries, _ := n.Entries()
	for _, e := range entries {
		out[e.Key] = e.Value
	}
	return out
}

func firstItem(n yaml.Node) yaml.Node {
	if items := n.Items(); len(items) > 0 {
		return items[0]
	}
	return yaml.Node{}
}
