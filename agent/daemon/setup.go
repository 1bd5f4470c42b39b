package daemon

import (
	"cmp"
	"context"
	crand "crypto/rand"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"time"

	"github.com/spf13/cobra"

	"helenus"
	"helenus/agent/cluster/metalog"
	"helenus/agent/config"
	"helenus/agent/platform"
	"helenus/agent/security/ca"
	"helenus/internal/textfile"
	"helenus/internal/vfs"
)

// defaultConfigPath is read if --config is not given. The systemd service reads it too.
const defaultConfigPath = "/etc/helenus/helenus.yaml"

// configTemplate is the file that init and join write.
//
//go:embed helenus.yaml.tmpl
var configTemplate string

// setup is what init and join have in common. Both prepare the data directory first and write the configuration last,
// so a host that has a configuration is complete. Both can be repeated: they keep what an earlier run has done.
type setup struct {
	now  func() time.Time
	out  io.Writer // set by parse
	home home      // set by parse

	// From the command line. The template reads the exported fields.
	Address, Seeds   string
	Insecure         bool
	cluster, snitch  string
	data             []string
	datacenter, rack string
	set              overrides
	noStart          bool
	ec2              ec2Flags
	file             string
	given            map[string]bool // the flags that were given

	existing *config.Config    // the configuration in file, if that exists
	shared   map[string]string // the cluster's settings, after a join
}

// newSetup returns a setup with the defaults of all flags.
func newSetup(now func() time.Time) *setup {
	return &setup{
		now:     now,
		Address: "127.0.0.1",
		cluster: "helenus",
		set:     overrides{},
	}
}

// addFlags adds the flags that init and join share.
func (s *setup) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&s.Address, "address", s.Address,
		"The `address` at which other nodes and clients reach this node: an IP address, a network interface, or auto")
	var data []string
	f.Func("data", "Data `directory` (default "+serviceHome+"); repeat it for each disk. The first one also has the "+
		"commit log", func(dir string) error {
		dir, err := filepath.Abs(dir)
		data = append(data, dir)
		s.data = data
		return err
	})
	f.StringVar(&s.snitch, "snitch", "", "Snitch `class` (default "+gossipingSnitch+", or the cluster's in a join)")
	f.StringVar(&s.datacenter, "dc", "", "Datacenter `name` of this node; it cannot be changed later")
	f.StringVar(
		&s.rack,
		"rack",
		"",
		"Rack `name` of this node, usually its availability zone; it cannot be changed later",
	)
	f.BoolVar(&s.noStart, "no-start", false, "Do not start the systemd service")
	s.set.addFlag(cmd, "Add a setting to the configuration")
	s.ec2.add(f)
}

// parse completes s from the command line. It expects the required arguments and an optional FILE.
func (s *setup) parse(cmd *cobra.Command, values []string, required ...string) (err error) {
	if name := firstGiven(cmd, "bucket", "bucket-region", "format-instance-store", "volume"); name != "" &&
		!s.ec2.enabled {
		return fmt.Errorf("--%s needs --ec2", name)
	}

	s.out = cmd.OutOrStdout()
	s.home, err = findHome()
	if err != nil {
		return err
	}
	if s.data == nil {
		s.data = []string{s.home.dir}
	}
	s.given, s.file = givenFlags(cmd), s.home.configFile()
	switch n := len(required); {
	case s.set["listen_interface"] != "": // the address also goes into other settings, and to the cluster
		return fmt.Errorf("use --address %s instead of --set listen_interface", s.set["listen_interface"])
	case len(values) < n:
		return fmt.Errorf("missing %s; see %s --help", required[len(values)], cmd.CommandPath())
	case len(values) > n+1:
		return fmt.Errorf("too many arguments; see %s --help", cmd.CommandPath())
	case len(values) > n:
		s.file = s.home.relocate(values[n])
	}
	return nil
}

// resolveAddress replaces an --address that is auto or a network interface by an IP address. The configuration gets the
// result, so that a later change of the host's routes cannot move the node.
func (s *setup) resolveAddress() error {
	if _, err := net.InterfaceByName(s.Address); err == nil || s.Address == config.AddressAuto {
		address, err := hostAddress(s.Address, false)
		if err != nil {
			return fmt.Errorf("--address: %w", err)
		}
		s.Address = address.String()
	}
	return nil
}

// render returns the text of the configuration and what a node would load from it.
func (s *setup) render() (string, *config.Config, error) {
	var data []string
	for _, dir := range s.data {
		data = append(data, strconv.Quote(filepath.Join(dir, "data")))
	}
	address := strconv.Quote(s.Address)
	if ip, err := netip.ParseAddr(s.Address); err == nil && ip.Is4() {
		address = s.Address // Scripts read it with grep and cut, and would keep the quotes.
	}

	values := map[string]string{
		"cluster_name": strconv.Quote(s.cluster), "listen_address": address,
		"rpc_address": address, "endpoint_snitch": gossipingSnitch,
		"data_file_directories": "[" + strings.Join(data, ", ") + "]",
		"commitlog_directory":   strconv.Quote(filepath.Join(s.data[0], "commitlog")),
		"auto_snapshot_ttl":     "7d",
		"native_transport_port": "9042", // the default, but without it Medusa connects to port 9142
	}
	if s.file == "-" && s.datacenter+s.rack == "" {
		values["endpoint_snitch"] = "SimpleSnitch" // needs no second file
	}
	if !s.Insecure {
		maps.Copy(values, map[string]string{
			"certificates":              config.CertificatesManaged,
			"server_encryption_options": "{internode_encryption: all}",
			"client_encryption_options": "{enabled: true, require_client_auth: optional}",
			"authenticator":             config.MutualTLSOrPasswordAuthenticator,
			"authorizer":                config.CassandraAuthorizer,
			"admin_address":             address,
		})
	}

	// Later sources override earlier ones, so the values of --set take precedence.
	maps.Copy(values, s.shared)
	if s.snitch != "" {
		values["endpoint_snitch"] = s.snitch
	}
	maps.Copy(values, s.set)

	take := func(name string) string {
		if name == "rpc_address" && s.set[name] == "" && s.set["rpc_interface"] != "" {
			delete(values, name)
			name = "rpc_interface"
		}
		defer delete(values, name)
		return name + ": " + values[name]
	}
	t, err := template.New("helenus.yaml").Funcs(template.FuncMap{"setting": take, "remaining": func() (lines string) {
		for _, name := range slices.Sorted(maps.Keys(values)) {
			lines += "\n" + take(name)
		}
		return lines
	}}).Parse(configTemplate)
	if err != nil {
		return "", nil, err
	}

	var text strings.Builder
	view := *s
	view.Seeds = cmp.Or(s.Seeds, s.Address)
	if err := t.Execute(&text, view); err != nil {
		return "", nil, err
	}

	loaded, err := s.load("the new configuration", []byte(text.String()), nil)
	if err != nil {
		return "", nil, err
	}
	return text.String(), &loaded.Config, nil
}

// load parses a configuration without the environment, which the service does not share.
func (s *setup) load(name string, text []byte, set overrides) (*config.Loaded, error) {
	return config.Load(config.Sources{FileName: name, File: text, Flags: set, HostAddress: hostAddress,
		Relocate: s.home.relocate})
}

const gossipingSnitch = "GossipingPropertyFileSnitch"

// inspect returns the configuration that the node will have, and checks whatever can be checked before anything is
// changed. An existing file is kept, so flags that contradict it are an error.
func (s *setup) inspect() (*config.Config, error) {
	_, wanted, err := s.render()
	if err != nil {
		return nil, err
	}

	text, err := textfile.Read(s.file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return wanted, cmp.Or(checkLocal("--address", wanted.ListenAddress), checkWritable(s.file),
			checkSandbox(s.file, directories(wanted)))
	case err != nil:
		return nil, fmt.Errorf("%w; run this command with sudo", err)
	}

	loaded, err := s.load(s.file, text, nil)
	if err != nil {
		return nil, fmt.Errorf("%s already exists and is invalid; correct or remove it: %w", s.file, err)
	}
	have := &loaded.Config
	withSet, err := s.load(s.file, text, s.set)
	if err != nil {
		return nil, err
	}

	location, _ := textfile.Read(s.locationFile())  // a missing file differs from any flag
	entries, _ := textfile.JavaProperties(location) // and so does an invalid one
	values := map[string]string{}
	for _, e := range entries {
		values[e.Key] = e.Value
	}
	otherDatacenter := s.given["dc"] && values["dc"] != s.datacenter
	otherRack := s.given["rack"] && values["rack"] != s.rack
	for _, c := range []struct {
		differs bool
		what    string
	}{
		{have.Certificates != wanted.Certificates, "certificates: " + have.Certificates},
		{s.given["cluster"] && have.ClusterName != wanted.ClusterName, "cluster_name: " + have.ClusterName},
		{s.given["address"] && have.ListenAddress != wanted.ListenAddress, "listen_address: " + have.ListenAddress},
		{s.given["data"] && !slices.Equal(have.DataDirectories, wanted.DataDirectories),
			"its data in " + strings.Join(have.DataDirectories, ", ")},
		{s.given["snitch"] && have.Snitch != wanted.Snitch, "endpoint_snitch: " + have.Snitch},
		{have.Snitch == gossipingSnitch && (otherDatacenter || otherRack), "another location in " + s.locationFile()},
		{!reflect.DeepEqual(withSet.Config, *have), "other values than those of --set"},
	} {
		if c.differs {
			return nil, fmt.Errorf("%s already exists with %s, and was not overwritten; remove it, or change the flags",
				s.file, c.what)
		}
	}

	s.existing = have
	return have, nil
}

// checkWritable returns an error unless file and its missing parents can be created.
func checkWritable(file string) error {
	probe, err := os.CreateTemp(nearestExisting(filepath.Dir(file)), ".helenus")
	if err != nil {
		return fmt.Errorf("cannot write %s: %w; run this command with sudo, or give another FILE", file,
			errors.Unwrap(err))
	}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}

// nearestExisting returns path if it exists, and otherwise its nearest ancestor that does.
func nearestExisting(path string) string {
	for {
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) || path == filepath.Dir(path) {
			return path
		}
		path = filepath.Dir(path)
	}
}

// node is the data directory of the node that is being set up.
type node struct {
	store ca.Store
	host  helenus.HostID
	used  bool // an agent has run in it
}

// prepare calls work with the node's data directory, as the user that will run the agent. If work fails on a new node,
// the files that were created for it are removed. The exception is trust.ErrUncertain, because the cluster may then
// know the new key.
func (s *setup) prepare(c *config.Config, work func(node) error) error {
	disk := vfs.NewReal()
	data := c.DataDirectories[0]
	n := node{store: ca.Store{FS: disk, DataDir: data}}
	metadata := platform.MetadataDir(data)

	var missing []string // the directories that this run may create, each before its parent
	for _, dir := range directories(c) {
		for existing := nearestExisting(dir); dir != existing; dir = filepath.Dir(dir) {
			missing = append(missing, dir)
		}
	}
	slices.SortFunc(missing, func(a, b string) int { return len(b) - len(a) })
	own := slices.DeleteFunc([]string{n.store.Dir(), metadata, metadata + "_copy"},
		func(dir string) bool { return nearestExisting(dir) == dir })

	err := asNewOwner(s.file, directories(c), func() (err error) {
		if err := checkDirectories(c); err != nil {
			return fmt.Errorf("%w; run this command with sudo, and give --data an empty or new directory", err)
		}
		n.used = metalog.IsUsed(disk, metadata)
		n.host, err = metalog.HostID(disk, metadata, crand.Reader)
		if err != nil {
			return fmt.Errorf("%w; free some space if the disk is full, run this command with sudo, or give "+
				"another --data", err)
		}
		return work(n)
	})

	// work may have waited for hours, during which another run may have set the node up and started it.
	if err == nil || errors.Is(err, ca.ErrUncertain) || metalog.IsUsed(disk, metadata) || n.store.Belongs(n.host) {
		return err
	}
	for _, dir := range own {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	for _, dir := range missing {
		_ = os.Remove(dir) // fails if something else has put files there
	}
	return err
}

// finish writes the configuration unless it exists, and starts the service. It reports whether the service runs.
func (s *setup) finish(ctx context.Context, restart bool) (running bool, err error) {
	c := s.existing
	if c == nil {
		var text string
		if text, c, err = s.render(); err != nil {
			return false, err
		}
		if err := s.writeLocation(c); err != nil {
			return false, err
		}
		if err := writePublic(s.file, text); err != nil {
			return false, err
		}
		fmt.Fprintf(s.out, "Wrote %s.\n", s.file)
	}

	if !s.hasService() {
		if config.InImage(os.Environ()) && s.file == s.home.configFile() {
			fmt.Fprintln(s.out, "Start the node by running the image with the same volume and address.")
		} else {
			fmt.Fprintf(s.out, "Start the node with: helenus-agent --config %s\n", s.file)
		}
		return false, nil
	}

	if err := writeDropIn(c); err != nil {
		return false, err
	}
	if s.noStart {
		fmt.Fprintln(s.out, "Start the node with: sudo systemctl enable --now helenus")
		return false, nil
	}

	fmt.Fprintln(s.out, "Starting the service. Follow its progress with: journalctl -u helenus -f")
	return true, startService(ctx, restart)
}

const (
	locationName    = "cassandra-rackdc.properties"
	locationIsFinal = "They cannot be changed after its first start."
)

func (s *setup) locationFile() string { return filepath.Join(filepath.Dir(s.file), locationName) }

// writeLocation writes the datacenter and rack for the snitch. A file that the operator has written is kept, unless
// flags override it.
func (s *setup) writeLocation(c *config.Config) error {
	given := s.given["dc"] || s.given["rack"]
	if c.Snitch != gossipingSnitch {
		if given {
			fmt.Fprintf(s.out, "Ignoring --dc and --rack, because the cluster uses %s.\n", c.Snitch)
		}
		return nil
	}
	if _, err := os.Stat(s.locationFile()); err == nil && !given {
		fmt.Fprintf(s.out, "The datacenter and rack are in %s. %s\n", s.locationFile(), locationIsFinal)
		return nil
	}
	datacenter, rack := cmp.Or(s.datacenter, "datacenter1"), cmp.Or(s.rack, "rack1")
	fmt.Fprintf(s.out, "This node is in datacenter %s, rack %s. %s\n", datacenter, rack, locationIsFinal)
	return writePublic(s.locationFile(), fmt.Sprintf("dc=%s\nrack=%s\n", textfile.EscapeJavaValue(datacenter),
		textfile.EscapeJavaValue(rack)))
}

// writePublic atomically and durably writes a file that all users can read, whatever the umask is.
func writePublic(name, text string) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	if err := vfs.WriteFile(vfs.NewReal(), name, []byte(text)); err != nil {
		return err
	}
	return os.Chmod(name, 0o644)
}

// findConfig returns the file to read: named if it is set, or else the first default file that exists, or else "".
func findConfig(named string) string {
	h, _ := findHome() // load reports the error
	if named != "" {
		return h.relocate(named)
	}
	files := []string{defaultConfigPath}
	if config.InImage(os.Environ()) {
		// The image always has the last one, which must not hide the secure configuration that init has written.
		files = append(files, h.configFile(), config.ImageCassandraFile)
	}
	for _, file := range files {
		if _, err := os.Stat(file); err == nil {
			return file
		}
	}
	return ""
}

// requireConfig fails unless there is a configuration file or an explicit data directory. A node started by accident
// would otherwise create data in the default directory, where a later node would find it.
func requireConfig(file string, loaded *config.Loaded) error {
	for _, o := range loaded.Origins {
		if file != "" || (o.Name == "data_file_directories" && o.From != "default") {
			return nil
		}
	}
	return fmt.Errorf(`no configuration: --config was not given, and %s does not exist.

  helenus-agent init       creates a cluster whose first node is this host; see init --help
  helenus-agent join       adds this host to a cluster; see join --help
  ctl up                   starts a local test cluster in the directory .lab`, defaultConfigPath)
}
