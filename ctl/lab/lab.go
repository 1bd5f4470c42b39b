// Package lab implements ctl up and ctl down, which run a cluster of helenus-agent processes on this machine.
//
// A lab is a directory with one subdirectory per node, holding its configuration, data, log and PID file. That
// directory is the only state, apart from an entry in ctl.yaml (register.go): each command reconstructs the lab from
// it, while holding a file lock. ctl up first plans and validates everything (plan.go), then writes configurations and
// starts processes (up.go), then waits for the cluster to form (wait.go).
package lab

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
)

// Module returns the up and down commands.
func Module() cli.Module {
	return cli.Module{Commands: func(c *cli.Context) []*cobra.Command {
		return cli.InTopic(cli.TopicStart,
			cli.Define("up", "Start a local cluster (a lab) in the background",
				"ctl up --nodes 3\nctl up --nodes 6 --datacenters 2 --dir two-dcs", upCmd(c)),
			cli.Define("down", "Stop a local cluster, or kill one of its nodes", "ctl down\nctl down --node 2",
				downCmd(c)),
			cli.Define("ccm-dir DIR", "Write an installation directory with which ccm runs Helenus",
				"ctl ccm-dir ~/helenus-ccm", ccmDirCmd(c)),
		)
	}}
}

// lab is a directory that holds a cluster, with one subdirectory per node: node1, node2 and so on.
type lab struct{ dir string }

// labNodesMax limits the size of a lab. Up to this size, the default ports of nodes that share an address do not
// collide.
const labNodesMax = 99

// flag returns the --dir flag to include in suggested commands, or "" for the default directory.
func (l lab) flag() string {
	if l.dir == labDir {
		return ""
	}
	return " --dir " + l.dir
}

// node returns the node with the given number, which need not exist.
func (l lab) node(number int) labNode {
	return labNode{number, filepath.Join(l.dir, fmt.Sprintf("node%d", number))}
}

// keyFile holds the key that encrypts the lab's gossip.
func (l lab) keyFile() string { return filepath.Join(l.dir, "gossip.key") }

// makeKey generates the gossip key if it does not exist.
func (l lab) makeKey() error {
	if exists(l.keyFile()) {
		return nil
	}
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails
	if err := writeSecret(l.keyFile(), []byte(base64.StdEncoding.EncodeToString(key)+"\n")); err != nil {
		return fmt.Errorf("create gossip key: %w", err)
	}
	return nil
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

// nodes returns the lab's nodes in order. A node exists if it has a configuration file; a gap in the numbers is an
// error. A lab whose directory does not exist has no nodes.
func (l lab) nodes() ([]labNode, error) {
	entries, err := os.ReadDir(l.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, cli.Errorf("read lab directory: %v", err)
	}
	last := 0
	for _, e := range entries {
		text, ok := strings.CutPrefix(e.Name(), "node")
		number, err := strconv.Atoi(text)
		if ok && err == nil && number > last && exists(l.node(number).configFile()) {
			last = number
		}
	}
	nodes := make([]labNode, last)
	for i := range nodes {
		nodes[i] = l.node(i + 1)
		if !exists(nodes[i].configFile()) {
			return nil, cli.Errorf("incomplete lab: %s is missing, but %s exists; restore the file, or delete %s "+
				"to start over",
				nodes[i].configFile(), l.node(last).dir, l.dir)
		}
	}
	return nodes, nil
}

// open creates the lab directory and locks it against other ctl processes.
func (l lab) open() (unlock func(), err error) {
	if err := os.MkdirAll(l.dir, 0o755); err != nil {
		return nil, cli.Errorf("create lab directory: %v", err)
	}
	f, err := os.OpenFile(filepath.Join(l.dir, "lock"), os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, cli.Errorf("lock the lab: %v", err)
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		f.Close()
		return nil, cli.Errorf("another ctl command is using %s", l.dir)
	}
	return func() { f.Close() }, nil
}

// layout is how a lab spreads its nodes. The nodes themselves do not show it until each rack has one.
type layout struct {
	Datacenters int `json:"datacenters"`
	Racks       int `json:"racks"` // per datacenter
}

func (l lab) layoutFile() string { return filepath.Join(l.dir, "layout.json") }

// readLayout returns the layout with which nodes were last added, or fallback if none is recorded.
func (l lab) readLayout(fallback layout) (layout, error) {
	text, err := os.ReadFile(l.layoutFile())
	if errors.Is(err, fs.ErrNotExist) {
		return fallback, nil
	}
	var recorded layout
	if err == nil {
		err = json.Unmarshal(text, &recorded)
	}
	if err == nil && min(recorded.Datacenters, recorded.Racks) < 1 {
		err = errors.New("datacenters and racks must be at least 1")
	}
	if err != nil {
		return layout{}, cli.Errorf("read %s: %v; delete it, and pass --datacenters and --racks", l.layoutFile(), err)
	}
	return recorded, nil
}

func (l lab) writeLayout(spread layout) error {
	text, _ := json.Marshal(spread) // never fails
	if err := writeSecret(l.layoutFile(), append(text, '\n')); err != nil {
		return fmt.Errorf("record the lab's layout: %w", err)
	}
	return nil
}

// place is a node's datacenter and rack, which never change.
type place struct{ datacenter, rack string }

// placeOf assigns nodes round-robin to datacenters, and then to racks. It depends only on the node's number, so a lab
// stays balanced as it grows.
func placeOf(number, datacenters, racks int) place {
	i := number - 1
	return place{fmt.Sprintf("datacenter%d", i%datacenters+1), fmt.Sprintf("rack%d", i/datacenters%racks+1)}
}
