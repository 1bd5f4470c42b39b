package sim

import (
	"context"
	"fmt"
	"maps"
	"path"
	"testing"
	"time"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// This file has the helpers that stop, start and isolate nodes, and change their settings, clocks and disks.

// convicted is long enough for all nodes to detect that a node is down.
const convicted = 25 * time.Second

// die kills nodes and waits until the others have noticed.
func (r *testCluster) die(nodes ...*Node) {
	if len(nodes) == 0 || r.t.Failed() {
		return
	}
	for _, n := range nodes {
		r.kill(n)
	}
	r.RunFor(convicted)
}

// stop shuts nodes down gracefully, which notifies their peers.
func (r *testCluster) stop(nodes ...*Node) {
	for _, n := range nodes {
		r.do("operator", func(*Actor) error { return n.Stop() })
	}
	if len(nodes) > 0 {
		r.RunFor(2 * time.Second)
	}
}

// restart starts nodes and waits until the running nodes have noticed.
func (r *testCluster) restart(nodes ...*Node) {
	if len(nodes) == 0 || r.t.Failed() {
		return
	}
	for _, n := range nodes {
		r.Restart(n)
	}
	r.do("observer", func(a *Actor) error {
		a.Pause = 100 * time.Millisecond
		for _, n := range nodes {
			for ; ; a.Turn() {
				c, err := a.Connect(context.Background(), n)
				if err == nil {
					return c.Close()
				}
			}
		}
		return nil
	})
	r.RunFor(4 * time.Second)
}

// startFails starts a node that must refuse to start, and returns its error.
func (r *testCluster) startFails(n *Node) (err error) {
	r.do("operator", func(*Actor) error {
		err = n.Start()
		return nil
	})
	if err == nil {
		r.t.Fatalf("%s has started", n.name)
	}
	return err
}

// exits waits until a running node has exited by itself, and returns its error.
func (r *testCluster) exits(n *Node) (err error) {
	if !r.RunUntil(time.Minute, n.Exited) {
		r.t.Fatalf("%s is still running:\n%s", n.name, tail(n.Log()))
	}
	r.do("operator", func(*Actor) error {
		err = n.Stop()
		return nil
	})
	return err
}

// cutOff cuts a node off from all others, or reconnects it.
func (r *testCluster) cutOff(n *Node, on bool) {
	for _, other := range r.Sim.nodes {
		if other != n {
			r.net.Cut(n.host, other.host, on)
			r.net.Cut(other.host, n.host, on)
		}
	}
}

// set changes a setting of a node that is down.
func (r *testCluster) set(n *Node, name, value string) {
	n.options.Settings = maps.Clone(n.options.Settings)
	if n.options.Settings == nil {
		n.options.Settings = map[string]string{}
	}
	n.options.Settings[name] = value
	var err error
	if n.cfg, err = n.options.config(); err != nil {
		r.t.Fatal(err)
	}
}

func (r *testCluster) setClocks(skew time.Duration) {
	for _, n := range r.nodes {
		n.SetSkew(skew)
	}
}

// jumpTo moves all clocks ahead of the simulation's time, which is much cheaper than simulating hours.
func (r *testCluster) jumpTo(skew time.Duration) {
	r.setClocks(skew)
	r.RunFor(5 * time.Second)
}

// flush flushes keyspace ks on the given nodes.
func (r *testCluster) flush(nodes ...*Node) {
	for _, n := range nodes {
		r.operate(n, "/flush", `{"keyspace": "ks"}`)
	}
}

// liveFiles returns the contents of the files directly in the first directory of ks.table, by path.
func (r *testCluster) liveFiles(n *Node, table string) map[string][]byte {
	t := r.t.(*testing.T)
	dir := fmt.Sprintf("/data/ks/%s-%x", table, [16]byte(n.State().Schema.Find("ks", table).PublicID()))
	files := map[string][]byte{}
	for _, name := range everyFile(t, n.Disk(), dir) {
		if path.Dir(name) != dir {
			continue
		}
		data, err := vfs.ReadFile(n.Disk(), name, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		files[name] = data
	}
	return files
}

// putFiles writes files to the disk of a node that is down.
func (r *testCluster) putFiles(n *Node, files map[string][]byte) {
	r.Ledger.Import()
	for name, data := range files {
		if err := vfs.WriteFile(n.Disk(), name, data); err != nil {
			r.t.Fatal(err)
		}
	}
}

// removeFiles deletes files from the disk of a node that is down.
func (r *testCluster) removeFiles(n *Node, names ...string) {
	n.Tamper()
	for _, name := range names {
		if err := vfs.RemoveAll(n.Disk(), name); err != nil {
			r.t.Fatal(err)
		}
	}
}

// loseSSTables flushes some tables on a node, and restarts it without the SSTables that this has written.
func (r *testCluster) loseSSTables(n *Node, tables ...string) {
	var flushed []string
	for _, table := range tables {
		flushed = append(flushed, r.flushedFiles(n, table)...)
	}
	r.stop(n)
	r.removeFiles(n, flushed...)
	r.restart(n)
}

// restore powers a node off and replaces its disk with an earlier snapshot.
func (r *testCluster) restore(n *Node, snapshot *vfstest.Mem) {
	n.Tamper()
	n.CutPower(snapshot)
	r.epochs.RolledBack(n.name)
	delete(r.conns, n)
}

// clone creates a node at another address from a copy of n's directories. It does not start the node.
func (r *testCluster) clone(n *Node) *Node {
	o := n.options
	o.Name = fmt.Sprint("n", len(r.Sim.nodes)+1)
	o.Address = address(len(r.Sim.nodes))
	o.Disk = n.Disk().Kill()
	clone, err := r.NewNode(o)
	if err != nil {
		r.t.Fatal(err)
	}
	clone.Tamper()
	clone.capacity, clone.filled = n.capacity, n.filled // so that Heal frees a disk that was copied while full
	return clone
}
