package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/ctl/cli/ctlconfig"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testenv"
)

// The nodes of a world. Each has its address as its host ID.
const (
	thisMachine = "127.0.0.1"
	loginNode   = "203.0.113.1"
	secondNode  = "203.0.113.2"
	thirdNode   = "203.0.113.3"
	stranger    = "203.0.113.9" // in a cluster of its own
)

// world is a fake network with the cluster prod, and with a node of prod, of the lab or of neither on this machine.
type world struct {
	t    *testing.T
	home string

	mu       sync.Mutex
	clusters map[string]string // by the address of the node
	closed   map[string]bool   // the admin ports that refuse connections
	stopped  map[string]bool   // the nodes that a relay cannot reach either
	changes  []string          // the node that has run each change or lease
	// serve, if set, may answer for a node, by returning a response or an error.
	serve func(node string, s *operation.Spec) (any, error)
}

func newWorld(t *testing.T, localCluster string) *world {
	w := &world{t: t, home: t.TempDir(), closed: map[string]bool{}, stopped: map[string]bool{},
		clusters: map[string]string{loginNode: "prod", secondNode: "prod", thirdNode: "prod", stranger: "other"}}
	if localCluster != "" {
		w.clusters[thisMachine] = localCluster
	}
	return w
}

func (w *world) configFile() string { return filepath.Join(w.home, ".config", "helenus", "ctl.yaml") }

// store saves what ctl login or, without a user, ctl up would for the cluster of a node.
func (w *world) store(node, user string) {
	l := ctlconfig.Login{Address: net.JoinHostPort(node, "7199"), Username: user, TLS: user != ""}
	l.Roster = cli.RosterOf(w.identity(node), l.Address, ctlconfig.Roster{})
	if user != "" {
		l.Password = "secret"
	}
	if _, err := ctlconfig.Save(w.configFile(), w.clusters[node], l); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) write(text string) {
	err := errors.Join(os.MkdirAll(filepath.Dir(w.configFile()), 0o700),
		os.WriteFile(w.configFile(), []byte(text), 0o600))
	if err != nil {
		w.t.Fatal(err)
	}
}

// forgetMembers leaves the login as builds without a roster have stored it.
func (w *world) forgetMembers() {
	if err := os.Remove(filepath.Join(filepath.Dir(w.configFile()), "logins", "prod", "members.json")); err != nil {
		w.t.Fatal(err)
	}
}

// rename changes the name of a cluster in ctl.yaml, as a user would with an editor.
func rename(t *testing.T, file, from, to string) {
	text, err := os.ReadFile(file)
	if err == nil {
		edit := strings.NewReplacer(" "+from+":", " "+to+":", "cluster: "+from, "cluster: "+to)
		err = os.WriteFile(file, []byte(edit.Replace(string(text))), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func (w *world) identity(node string) report.Identity {
	contact := func(address string) report.Contact {
		return report.Contact{HostID: address, Address: address, CQLAddress: net.JoinHostPort(address, "9042")}
	}
	name := w.clusters[node]
	id := report.Identity{ClusterID: name, ClusterName: name, Self: contact(node), InTouch: true}
	for _, address := range []string{loginNode, secondNode, thirdNode, stranger, thisMachine} {
		if w.clusters[address] == name {
			id.Members = append(id.Members, contact(address))
		}
	}
	return id
}

// run runs a command line whose first word is the name of the program. It interrupts the command at its first change,
// unless serve answers that. extra has commands that only a test needs.
func (w *world) run(line, input string, extra ...cli.Module) (code int, output string) {
	ctx, cancel := context.WithCancel(w.t.Context())
	defer cancel()
	w.changes = nil
	var out strings.Builder
	file := filepath.Join(w.home, "output")
	defer os.Remove(file)
	args := words(strings.ReplaceAll(line, "FILE", file))
	env := Env{Name: args[0], Args: args[1:], Out: &out, Err: &out, In: strings.NewReader(input), Terminal: input != "",
		Getenv: func(name string) string { return map[string]string{"HOME": w.home}[name] },
		Dial: func(address string) operation.Node {
			host, _, _ := net.SplitHostPort(strings.Replace(address, "localhost", thisMachine, 1))
			return worldNode{world: w, entry: host, interrupt: cancel}
		}}
	return cli.Run(ctx, env, append(modules(), extra...)...), out.String()
}

type worldNode struct {
	*world
	entry, member string
	interrupt     func()
}

func (n worldNode) To(member string) operation.Node {
	n.member = member
	return n
}

func (n worldNode) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	node := cmp.Or(n.member, n.entry)
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case n.clusters[n.entry] == "" || n.closed[n.entry] || n.stopped[n.entry]:
		return nil, &operation.Unreachable{Address: n.entry, Cause: &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}}
	case n.clusters[node] != n.clusters[n.entry]:
		return nil, report.Errorf(report.NotFound, "no member has the address %s", node)
	case n.stopped[node]:
		return nil, report.Errorf(report.Unreachable, "%s is not responding", node)
	}

	if lease, ok := request.(report.LeaseRequest); ok {
		node = lease.Maintenance.Members[0]
	} else if lease, ok := request.(report.LeaseRelease); ok {
		node = lease.Members[0]
	}
	if s.Changes {
		n.changes = append(n.changes, node)
	}
	if n.serve != nil {
		if response, err := n.serve(node, s); response != nil || err != nil {
			return response, err
		}
	}
	if s.Changes {
		n.interrupt()
		return nil, context.Canceled
	}
	return n.query(node, s), nil
}

func (w *world) query(node string, s *operation.Spec) any {
	switch s.Name {
	case operation.Identity.Spec.Name:
		return w.identity(node)
	case operation.Info.Spec.Name:
		return report.Info{HostID: node}
	case operation.Settings.Spec.Name:
		return report.Settings{Settings: []report.Setting{{Name: "allow_filtering_enabled", Guardrail: true}}}
	case operation.Version.Spec.Name:
		return report.Version{Release: "of " + node, Helenus: "1"}
	case operation.Status.Spec.Name:
		var ring report.Ring
		for _, m := range w.identity(node).Members {
			ring.Members = append(ring.Members, report.Member{HostID: m.HostID, Address: m.Address})
		}
		return ring
	}
	return reflect.Zero(s.Response).Interface()
}

// Every command is in one of the next four lists. The first two have a command line for each, separated by commas.
const (
	nodeChanges = `jobs cancel 1, metadata recover --yes, pprof heap FILE, disablefullquerylog, enablefullquerylog,
	profileload, resetfullquerylog, disablebinary, disablethrift, drain, enablebinary, enablethrift,
	maintenance begin --owner me --timeout 0, maintenance end --force --timeout 0, stopdaemon, bootstrap resume,
	decommission, move 5, rebuild, recover, rebuild_index k t i, repair, repair_admin cleanup, verifyview k v,
	cleanup, flush, import k t /d, refresh k t, refreshsizeestimates, scrub, upgradesstables, verify, compact,
	forcecompact k t 1, disableautocompaction, enableautocompaction, garbagecollect, setcompactionthreshold k t 2 4,
	setcompactionthroughput 1, setconcurrentcompactors 1, stop COMPACTION, clearsnapshot -t x, disablebackup,
	enablebackup, snapshot, disablehandoff, disablehintsfordc d, enablehandoff, enablehintsfordc d, pausehandoff,
	replaybatchlog, resumehandoff, setbatchlogreplaythrottle 1, sethintedhandoffthrottlekb 1, setmaxhintwindow 1,
	truncatehints, disablegossip, enablegossip, reloadseeds, invalidatecache, invalidatecountercache,
	invalidatekeycache, invalidaterowcache, config set a b, config unset a, disableoldprotocolversions,
	enableoldprotocolversions, setcolumnindexsize 1, setdefaultrf 1,
	setguardrailsconfig allow_filtering_enabled false, setinterdcstreamthroughput 1, setlogginglevel,
	setstreamthroughput 1, settimeout read 1, settraceprobability 1, disableauditlog, enableauditlog, reloadssl`

	clusterChanges = `assassinate 203.0.113.7 --yes, balance abort, balance auto off, balance auto on,
	balance goal --by bytes, balance pause, balance resume, datacenter add d, datacenter remove d, movement abort,
	removenode 203.0.113.7, replication k 3, repair pause, repair resume, repair schedule k --off,
	repair_admin cancel -s 1, endload k t, backup disable, backup drill, backup drill abort,
	backup enable file:///b, backup now, backup prune, backup verify,
	feed create f --tables k.t --to https://example.com, feed clear f, feed drop f,
	feed pause f, feed resume f, feed scan f,
	feed tail k.t, feed update f --to https://example.com, restore k.t --to latest, restore abort,
	config set --persist a b, config unset --persist a, cert issue r FILE, cert revoke 1, cert rotate-ca,
	cert rotate-gossip-key, dropcidrgroup g, join-token create, join-token revoke 1, updatecidrgroup g 10.0.0.0/8`

	// selfDirected commands change nodes that they select by themselves, or through CQL, or only this machine's files.
	// They need more than a fake node. The client that they get refuses a change of one node like any other.
	selfDirected = `ccm-dir, cql, down, up, size, stress, bundle, rolling, balance run, load, migrate, sstable,
	backup keygen, login, logout, completion, help, man`

	// readers are checked to send no change.
	readers = `describecluster, describering, doctor, getendpoints, info, jobs, jobs watch, metadata,
	metadata status, ring, statements, status, top, version, clientstats, diskusage, dumpfullquerylog, gcstats,
	getfullquerylog, netstats, proxyhistograms, tablehistograms, tablestats, tpstats, maintenance,
	maintenance status, statusbinary, statusthrift, balance, balance auto, balance auto status, balance plan,
	balance show, balance simulate, balance status, balance verify, bootstrap, datacenter, movement, repair prove,
	repair status, repair_admin, repair_admin list, repair_admin summarize-pending, repair_admin summarize-repaired,
	viewbuildstatus, datapaths, getsstables, rangekeysample, compactionhistory, compactionstats,
	getcompactionthreshold, getcompactionthroughput, getconcurrentcompactors, statusautocompaction, backup,
	backup drill status, backup drill watch, backup list, backup status, feed, feed list, feed status,
	listsnapshots, restore status, restore watch, statusbackup, getbatchlogreplaythrottle, getmaxhintwindow,
	listpendinghints, statushandoff, failuredetector, getseeds, gossipinfo, statusgossip, config, config get,
	getcolumnindexsize, getdefaultrf, getguardrailsconfig, getinterdcstreamthroughput, getlogginglevels,
	getstreamthroughput, gettimeout, gettraceprobability, cert, cert ca, cert list, getauditlog, getcidrgroupsofip,
	join-token, join-token list, listcidrgroups, whoami, clusters`
)

func listed(list string) []string {
	return strings.Split(strings.Join(strings.Fields(list), " "), ", ")
}

func TestEveryCommandIsListedByItsTarget(t *testing.T) {
	root, _ := cli.Build(Env{}, modules()...)
	isListed := map[*cobra.Command]bool{root: true}
	for _, line := range slices.Concat(listed(nodeChanges), listed(clusterChanges), listed(readers)) {
		cmd, _, _ := root.Find(words(line))
		isListed[cmd] = true
	}
	for _, line := range listed(selfDirected) {
		family, _, _ := root.Find(words(line))
		eachCommand(family, func(cmd *cobra.Command) { isListed[cmd] = true })
	}
	eachCommand(root, func(cmd *cobra.Command) {
		if !isListed[cmd] {
			t.Errorf("%s is in none of the lists in target_test.go", cmd.CommandPath())
		}
	})

	w := newWorld(t, "prod")
	for _, name := range listed(readers) {
		cmd, _, _ := root.Find(words(name))
		example, _, _ := strings.Cut(strings.TrimSpace(cmd.Example), "\n")
		found, _, _ := root.Find(words(example)[1:])
		isCheap := !slices.Contains([]string{"top", "plan", "simulate", "watch"}, cmd.Name())
		if found != cmd || !isCheap {
			continue
		}
		_, out := w.run(example, "")
		if len(w.changes) > 0 {
			t.Errorf("%s is listed as a reader, but has changed something:\n%s", example, out)
		}
	}
}

// A situation is a machine with some logins, and the start of a command line.
type situation struct {
	name         string
	localCluster string // of this machine's node, if it has one
	prepare      func(*world)
	prefix       string
	node         string // the target of a change of one node; empty if that must fail
	cluster      string // the target of a change of the cluster; empty if that must fail
}

func situations() []situation {
	login := func(w *world) { w.store(loginNode, "ops") }
	oldLogin := func(w *world) { login(w); w.forgetMembers() }
	loginNodeDown := func(w *world) { login(w); w.stopped[loginNode] = true }
	secondClosed := func(w *world) { login(w); w.closed[secondNode] = true }
	secondDown := func(w *world) { login(w); w.stopped[secondNode] = true }
	localDown := func(w *world) { login(w); w.stopped[thisMachine] = true }
	lab := func(w *world) { w.store(thisMachine, "") }
	loginThenLab := func(w *world) { login(w); lab(w) }
	formerLab := func(w *world) { lab(w); w.clusters[thisMachine] = "prod" }
	byHand := func(w *world) { w.write("{cluster: prod, clusters: {prod: {address: " + loginNode + "}}}") }
	renamed := func(w *world) { loginNodeDown(w); rename(w.t, w.configFile(), "prod", "production") }
	ssh := func(w *world) { w.write("{cluster: prod, clusters: {prod: {ssh: db1, address: " + loginNode + "}}}") }
	return []situation{
		{"member, no login", "prod", func(*world) {}, "ctl", thisMachine, "prod"},
		{"member", "prod", login, "ctl", thisMachine, "prod"},
		{"member, login of an earlier build", "prod", oldLogin, "ctl", thisMachine, "prod"},
		{"member, entry by hand", "prod", byHand, "ctl", thisMachine, "prod"},
		{"member that is down", "prod", localDown, "ctl", "", "prod"},
		{"member, another host", "prod", login, "ctl -h " + secondNode, secondNode, "prod"},
		{"member, former lab", "prod", formerLab, "ctl --cluster lab", "", ""},
		{"member, former lab, nodetool", "prod", formerLab, "nodetool", thisMachine, "prod"},
		{"member, selected, port", "prod", oldLogin, "ctl --cluster prod -p 7199", thisMachine, "prod"},
		{"member, selected, socket", "prod", login, "ctl --cluster prod --socket s", thisMachine, "prod"},
		{"member of another cluster, selected, port", "staging", login, "ctl --cluster prod -p 7199", "", ""},
		{"member of another cluster, selected, loopback", "staging", login, "ctl --cluster prod -h localhost", "", ""},
		{"desk", "", login, "ctl", "", "prod"},
		{"desk, login of an earlier build", "", oldLogin, "ctl -h " + secondNode, secondNode, "prod"},
		{"desk, entry by hand", "", byHand, "ctl", "", "prod"},
		{"desk, entry by hand, host", "", byHand, "ctl -h " + secondNode, secondNode, "prod"},
		{"desk, login node down", "", loginNodeDown, "ctl", "", "prod"},
		{"desk, login node down, host", "", loginNodeDown, "ctl -h " + secondNode, secondNode, "prod"},
		{"desk, login node down, renamed login", "", renamed, "ctl", "", "prod"},
		{"desk, host behind a firewall", "", secondClosed, "ctl -h " + secondNode, secondNode, "prod"},
		{"desk, host down", "", secondDown, "ctl -h " + secondNode, "", ""},
		{"desk, no member", "", login, "ctl -h " + stranger, stranger, "other"},
		{"desk, no member of the selected cluster", "", login, "ctl --cluster prod -h " + stranger, "", ""},
		{"desk, nodetool", "", login, "nodetool", "", ""},
		{"desk, ssh", "", ssh, "ctl", "", "prod"},
		{"desk, ssh, nodetool", "", ssh, "nodetool", loginNode, "prod"},
		{"lab", "lab", lab, "ctl", thisMachine, "lab"},
		{"lab, host", "lab", lab, "ctl -h " + secondNode, secondNode, "prod"},
		{"lab and login", "lab", loginThenLab, "ctl", "", "prod"},
		{"lab and login, selected", "lab", loginThenLab, "ctl --cluster lab", thisMachine, "lab"},
		{"lab and login, loopback", "lab", loginThenLab, "ctl -h localhost", thisMachine, "lab"},
		{"lab and login, nodetool", "lab", loginThenLab, "nodetool --cluster prod", thisMachine, "lab"},
	}
}

func TestTargetOfEveryChange(t *testing.T) {
	testenv.Slow(t)
	for _, s := range situations() {
		t.Run(s.name, func(t *testing.T) {
			w := newWorld(t, s.localCluster)
			s.prepare(w)
			for _, line := range listed(nodeChanges) {
				code, out := w.run(s.prefix+" "+line, "")
				if got := strings.Join(w.changes, " "); got != s.node || (got == "" && code == 0) {
					t.Errorf("%s: changed %q, want %q:\n%s", line, got, s.node, out)
				}
				if strings.Contains(out, "nothing was changed") && !strings.HasPrefix(out, "ctl: ") {
					t.Errorf("%s has printed something before it was refused:\n%s", line, out)
				}
			}
			for _, line := range listed(clusterChanges) {
				_, out := w.run(s.prefix+" "+line, "")
				if got := strings.Join(w.changes, " "); w.clusters[got] != s.cluster {
					t.Errorf("%s: changed %q, want a node of %q:\n%s", line, got, s.cluster, out)
				}
			}
		})
	}
}

func TestSurplusArgumentsChangeNothing(t *testing.T) {
	w := newWorld(t, "prod")
	root, _ := cli.Build(Env{}, modules()...)
	for _, line := range slices.Concat(listed(nodeChanges), listed(clusterChanges)) {
		cmd, _, _ := root.Find(words(line))
		if strings.Contains(cmd.Use, "...") {
			continue
		}
		variants := []string{line}
		if cmd.Flags().Lookup("dry-run") != nil {
			variants = append(variants, line+" --dry-run")
		}
		for _, variant := range variants {
			if code, out := w.run("ctl "+variant+" 1 2 3 4", ""); code != cli.ExitUsage || len(w.changes) > 0 {
				t.Errorf("%s with surplus arguments: code %d, changed %q:\n%s", variant, code, w.changes, out)
			}
		}
	}
}

func TestCommandsNameTheirPlace(t *testing.T) {
	w := newWorld(t, "")
	w.store(loginNode, "ops")
	const second = "ctl -h " + secondNode
	for _, tt := range []struct {
		line, typed, want string
		changes           int
	}{
		{"ctl version", "", "Cluster prod, node 203.0.113.1; name another with -h.\nReleaseVersion: of 203.0.113.1", 0},
		{"ctl decommission", "", "name the node with -h", 0},
		{"ctl decommission --dry-run", "", "name the node with -h", 0},
		{second + " decommission --dry-run", "", "Cluster prod, node 203.0.113.2.\n", 0},
		{second + " cleanup", "", "Cluster prod, node 203.0.113.2.\n", 1},
		{"ctl replication k 3", "", "Cluster prod, through node 203.0.113.1.\n", 1},
		{second + " maintenance end --owner me", "", "Cluster prod, through node 203.0.113.2.\n", 1},
		{second + " decommission", "n\n", "Decommission node 203.0.113.2 in cluster prod? [y/N]", 0},
		{second + " decommission", "y\n", "[y/N]", 1},
		{second + " decommission --yes", "n\n", "node 203.0.113.2", 1},
		{"nodetool -h 203.0.113.2 decommission", "n\n", "", 1},
		{second + " move 5", "\n", "Move node 203.0.113.2 to token 5 in cluster prod? [y/N]", 0},
		{"ctl removenode 203.0.113.7", "n\n", "Remove node 203.0.113.7 in cluster prod? [y/N]", 0},
		{"ctl assassinate 203.0.113.7", "y\n", "Data of cluster prod", 0},
		{second + " move 5 --yes", "n\n", "", 1},
		{"ctl removenode 203.0.113.7 --yes", "n\n", "", 1},
		{"ctl assassinate 203.0.113.7 --yes", "n\n", "", 1},
		{"nodetool -h 203.0.113.2 assassinate 203.0.113.7", "n\n", "", 1},
	} {
		_, out := w.run(tt.line, tt.typed)
		isNoisy := strings.HasPrefix(tt.line, "nodetool") && strings.Contains(out, "prod")
		if !strings.Contains(out, tt.want) || len(w.changes) != tt.changes || isNoisy {
			t.Errorf("%s, typed %q: %d changes, want %d and %q:\n%s", tt.line, tt.typed, len(w.changes), tt.changes,
				tt.want, out)
		}
	}
}

func TestChangeThatMayHaveArrivedIsNotRepeated(t *testing.T) {
	w := newWorld(t, "")
	w.store(loginNode, "ops")
	w.serve = func(node string, s *operation.Spec) (any, error) {
		if !s.Changes {
			return nil, nil
		}
		w.closed[node] = true
		return nil, &operation.Unreachable{Address: node, Cause: syscall.ECONNRESET}
	}
	for _, line := range []string{"ctl replication k 3", "ctl -h " + secondNode + " flush"} {
		if code, out := w.run(line, ""); code == 0 || len(w.changes) != 1 {
			t.Errorf("%s: code %d, changes on %q:\n%s", line, code, w.changes, out)
		}
	}
}

// A relay cannot reach a node that has left, so the job must end by what the cluster says.
func TestDecommissionIsFollowedThroughRelay(t *testing.T) {
	w := newWorld(t, "")
	w.write("{cluster: prod, clusters: {prod: {address: " + loginNode + "}}}")
	departingPolls := 0
	w.serve = func(node string, s *operation.Spec) (any, error) {
		switch {
		case s == operation.Decommission.Spec:
			delete(w.clusters, secondNode)
			return report.Job{ID: "1", Kind: s.Name, State: report.Running}, nil
		case s == operation.Identity.Spec && w.clusters[secondNode] == "" && departingPolls < 2:
			departingPolls++
			id := w.identity(node)
			id.Departing = []string{secondNode}
			return id, nil
		}
		return nil, nil
	}
	code, out := w.run("ctl -h "+secondNode+" decommission", "")
	if code != 0 || departingPolls != 2 || !strings.Contains(out, "has left the cluster") {
		t.Errorf("code %d after %d polls of a departing node:\n%s", code, departingPolls, out)
	}
}

func TestRosterIsRefreshed(t *testing.T) {
	w := newWorld(t, "")
	w.store(loginNode, "ops")
	const newNode = stranger
	w.clusters[newNode] = "prod"
	if code, out := w.run("ctl status", ""); code != 0 {
		t.Fatal(out)
	}

	// The first node of the login now belongs to another cluster, and only the new member is left.
	w.clusters[loginNode] = "other"
	w.stopped[secondNode] = true
	w.stopped[thirdNode] = true
	want := fmt.Sprintf("ReleaseVersion: of %s", newNode)
	if _, out := w.run("ctl version", ""); !strings.Contains(out, want) {
		t.Errorf("want %q:\n%s", want, out)
	}

	w.stopped[newNode] = true
	w.clusters[secondNode] = "other"
	w.stopped[secondNode] = false
	if code, out := w.run("ctl status", ""); code == 0 || !strings.Contains(out, "ctl logout prod") {
		t.Errorf("code %d from a node of another cluster:\n%s", code, out)
	}
	if code, out := w.run("ctl logout prod", ""); code != 0 {
		t.Error(out)
	}
}

func TestCompletionUsesTheLogin(t *testing.T) {
	w := newWorld(t, "")
	w.store(loginNode, "ops")
	w.serve = func(_ string, s *operation.Spec) (any, error) {
		if s != operation.TableStats.Spec {
			return nil, nil
		}
		return report.TableList{Tables: []report.TableStats{{Keyspace: "shop"}}}, nil
	}
	if _, out := w.run("ctl __complete flush ''", ""); !strings.HasPrefix(out, "shop\n") {
		t.Errorf("completions:\n%s", out)
	}
}

func TestCompletionOfValues(t *testing.T) {
	w := newWorld(t, "")
	w.store(loginNode, "ops")
	w.store(stranger, "ops")
	w.serve = func(node string, s *operation.Spec) (any, error) {
		switch s {
		case operation.Status.Spec:
			if node == stranger {
				return report.Ring{Members: []report.Member{{Datacenter: "far"}}}, nil
			}
			return report.Ring{
				Members: []report.Member{{Datacenter: "west", Rack: "b"}, {Datacenter: "east", Rack: "a"},
					{Datacenter: "east", Rack: "$(id)"}},
			}, nil
		case operation.Settings.Spec:
			return report.Settings{
				Settings: []report.Setting{{Name: "num_tokens"}, {Name: "log_level", Hot: true}},
			}, nil
		}
		return nil, nil
	}

	for line, want := range map[string]string{
		"status -o ''":                  "json text yaml",
		"size --output t":               "text tfvars",
		"--cluster ''":                  "other prod",
		"status -h ''":                  "203.0.113.1 203.0.113.2 203.0.113.3",
		"--cluster other status -h ''":  "203.0.113.9",
		"flush --dc ''":                 "east west",
		"--cluster other flush --dc ''": "far",
		"rolling restart --dc east,w":   "east,west",
		"repair --in-dc e":              "east",
		"flush --rack ''":               "a b",
		"config get log_level ''":       "log_level num_tokens",
		"config set ''":                 "log_level",
		"config set log_level ''":       "",
	} {
		synctest.Test(t, func(t *testing.T) { // completion has a short timeout
			w.t = t
			_, out := w.run("ctl __complete "+line, "")
			values, _, found := strings.Cut(out, ":4\n")
			if got := strings.Join(strings.Fields(values), " "); got != want || !found {
				t.Errorf("%s: got %q, want %q", line, out, want)
			}
		})
	}
}

func TestUnknownLocalNodeOfSelectedClusterWarns(t *testing.T) {
	w := newWorld(t, "staging")
	w.write("{clusters: {prod: {address: " + loginNode + "}}}")
	for program, wantsWarning := range map[string]bool{"ctl": true, "nodetool": false} {
		_, out := w.run(program+" --cluster prod -p 7199 flush", "")
		if strings.Contains(out, "may not belong to cluster prod") != wantsWarning || len(w.changes) != 1 {
			t.Errorf("%s has changed %q:\n%s", program, w.changes, out)
		}
	}
}

func TestShellInheritsTheCluster(t *testing.T) {
	t.Setenv("CTL_CLUSTER", "")
	w := newWorld(t, "lab")
	w.store(loginNode, "ops")
	w.store(thisMachine, "")
	hook := cli.Module{Commands: func(c *cli.Context) []*cobra.Command {
		return []*cobra.Command{{Use: "hook", RunE: func(cmd *cobra.Command, _ []string) error {
			shell := c.Shell(cmd.Context(), `printf %s "$CTL_CLUSTER"`)
			shell.Stdout = c.Out
			return shell.Run()
		}}}
	}}
	for line, want := range map[string]string{"hook": "", "--cluster lab hook": "lab"} {
		if _, out := w.run("ctl "+line, "", hook); out != want {
			t.Errorf("%s: the shell has the cluster %q, want %q", line, out, want)
		}
	}
}

func TestCommandsStartNoShellOfTheirOwn(t *testing.T) {
	err := filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		isExempt := strings.HasSuffix(path, "_test.go") || path == filepath.Join("cli", "followup.go")
		if err != nil || isExempt || filepath.Ext(path) != ".go" {
			return err
		}

		text, err := os.ReadFile(path)
		if strings.Contains(string(text), `sh", "-c"`) {
			t.Errorf("%s starts a shell that loses --cluster; use Context.Shell", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestSuggestedCommandsKeepTheCluster(t *testing.T) {
	w := newWorld(t, "lab")
	w.store(loginNode, "ops")
	w.store(thisMachine, "")
	w.serve = func(_ string, s *operation.Spec) (any, error) {
		switch s {
		case operation.Version.Spec:
			return report.Version{Release: "outdated; run ctl rolling upgrade"}, nil
		case operation.Flush.Spec:
			return nil, report.Errorf(report.Internal, "see ctl doctor")
		case operation.Drain.Spec:
			return nil, report.Errorf(report.Invalid, "refused") // which points only to ctl help
		}
		return nil, nil
	}

	for line, want := range map[string]int{
		"ctl --cluster lab version":         1,
		"ctl --cluster lab flush":           1,
		"ctl --cluster lab flush --all":     1,
		"ctl --cluster lab drain":           0,
		"ctl --cluster lab version -o json": 0,
		"ctl --cluster prod version":        0,
		"ctl version":                       0,
		"nodetool --cluster lab version":    0,
	} {
		if _, out := w.run(line, ""); strings.Count(out, "Note: add --cluster") != want {
			t.Errorf("%s: want %d notes:\n%s", line, want, out)
		}
	}
}

func TestCQLUsesAMemberThatServes(t *testing.T) {
	login := func(w *world) { w.store(loginNode, "ops") }
	byHand := func(w *world) { w.write("{cluster: prod, clusters: {prod: {address: " + loginNode + "}}}") }
	find := cli.Module{Commands: func(c *cli.Context) []*cobra.Command {
		return []*cobra.Command{{Use: "find", RunE: func(cmd *cobra.Command, _ []string) error {
			access, err := c.FindCQL(cmd.Context())
			fmt.Fprint(c.Out, access.Address)
			return err
		}}}
	}}
	for _, tt := range []struct {
		prepare    func(*world)
		line, want string
	}{
		{login, "find", "CQL of " + thirdNode},
		{byHand, "find", "CQL of " + thirdNode},
		{login, "find -h " + loginNode, "node " + loginNode + ": the native transport is disabled"},
	} {
		w := newWorld(t, "")
		tt.prepare(w)
		w.stopped[secondNode] = true
		w.serve = func(node string, s *operation.Spec) (any, error) {
			if s != operation.Ready.Spec {
				return nil, nil
			}
			if node == loginNode {
				return nil, report.Errorf(report.Conflict, "the native transport is disabled")
			}
			return report.Ready{CQLAddress: "CQL of " + node}, nil
		}

		if _, out := w.run("ctl "+tt.line, "", find); !strings.Contains(out, tt.want) {
			t.Errorf("%s: want %q:\n%s", tt.line, tt.want, out)
		}
	}
}

func TestRenamedLoginKeepsItsFiles(t *testing.T) {
	w := newWorld(t, "")
	logins := filepath.Join(filepath.Dir(w.configFile()), "logins")
	wantFiles := func(after string, want ...string) {
		t.Helper()
		if got, _ := fs.Glob(os.DirFS(logins), "*/password"); !slices.Equal(got, want) {
			t.Errorf("after %s: %q, want %q", after, got, want)
		}
	}
	save := func(name, node string) error {
		_, err := ctlconfig.Save(w.configFile(), name, ctlconfig.Login{Address: node, Username: "ops", Password: "x"})
		return err
	}

	w.store(loginNode, "ops")
	rename(t, w.configFile(), "prod", "old")
	if save("prod", stranger) == nil {
		t.Error("a new login has replaced the password of the renamed one")
	}
	if err := save("old", loginNode); err != nil {
		t.Fatal(err)
	}
	wantFiles("another login", "old/password")

	rename(t, w.configFile(), "old", "older")
	w.run("ctl logout older", "")
	wantFiles("a logout")

	entry := "{password-file: " + filepath.Join(logins, "prod", "password") + "}"
	w.store(loginNode, "ops")
	w.write("clusters:\n  prod: " + entry + "\n  copy: " + entry + "\n")
	w.run("ctl logout prod", "")
	wantFiles("the logout of one of two entries", "prod/password")
}
