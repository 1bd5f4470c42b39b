//go:build linux

package e2e

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"helenus"
)

// distantRoundTrip is the time between the datacenters of TestBenchDistant.
const distantRoundTrip = 80 * time.Millisecond

// TestBenchDistant measures batch jobs at LOCAL_QUORUM on three nodes with a CPU quota, whose writes also go to a
// replica in a distant datacenter. It compares them with the build that -baseline names.
func TestBenchDistant(t *testing.T) {
	benchWanted(t)
	figure := newFigure(t, "overload-distant", "Jobs 80 ms from another datacenter")

	// 512 batches take longer than the coordinators' windows allow, and 128 do not.
	jobs := []struct {
		kind     string
		inFlight int
	}{{"plain", 512}, {"batches", 128}, {"batches", 512}}

	all := []*distantLab{newDistantLab(t, "Helenus", "")}
	if *baselineFlag != "" {
		all = append(all, newDistantLab(t, rival(), *baselineFlag))
	}

	for range cmp.Or(*roundsFlag, 5) {
		for _, job := range jobs {
			kind, row := stormKindNamed(job.kind), fmt.Sprintf("%s, %d in flight", job.kind, job.inFlight)
			for _, l := range all {
				s := newStorm(t, kind, helenus.LocalQuorum, l.clients)
				s.next.Store(time.Now().UnixMicro()) // new keys
				l.setCores(*quotaFlag)
				p := s.saturate(cmp.Or(*cellFlag, 15*time.Second), job.inFlight)
				s.close()
				l.setCores(0)
				l.server.awaitIdle()

				results := s.collect()
				figure.add(row, l.server.name+", per second", results.goodput(p, 2*kind.timeout))
				figure.add(row, l.server.name+", errors", float64(len(results)-len(results.with(stormSucceeded))))
			}
		}
	}
}

// distantLab has three nodes in dc1, and one in dc2 that they reach through a delay.
type distantLab struct {
	server  *server
	quotas  []limits     // of the nodes in dc1
	clients stormOptions // for the nodes in dc1
}

func newDistantLab(t *testing.T, name, binary string) *distantLab {
	d := &distantLab{server: &server{t: t, name: name}, clients: stormOptions{connections: 1, streams: javaStreams}}
	for range 3 {
		d.quotas = append(d.quotas, newLimits(t)) // before the processes, so that they are removed after them
	}

	l := &lab{t: t, binary: binary, more: "memory_limit: 512MiB\n"}
	l.begin(racks("dc1", 3)...)
	for i, p := range l.nodes {
		d.quotas[i].set(t, "cpu.cfs_period_us", quotaPeriodMicros)
		d.quotas[i].add(t, p.cmd.Process.Pid)
		d.clients.addresses = append(d.clients.addresses, p.address())
	}

	// The kernel's netem is not available everywhere, so the distant node announces the address of a proxy.
	far := l.newNode(len(l.nodes))
	announced := strings.Replace(far.storage(), "127.0.11.", "127.0.12.", 1)
	delayConnections(t, announced, far.storage(), distantRoundTrip/2)
	host, _, _ := strings.Cut(announced, ":")
	l.configure(far, place{"dc2", "rack1"}, l.more+"broadcast_address: "+host+"\n")
	l.nodes = append(l.nodes, far)
	far.start()
	awaitLiveness(t, l.nodes[:3], l.nodes[:3], true)
	for _, p := range l.nodes {
		d.server.nodes = append(d.server.nodes, p.node())
	}

	c := l.nodes[0].session()
	defer c.Close()
	l.nodes[0].query(c, "CREATE KEYSPACE storm WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3, "+
		"'dc2': 1}")
	for _, kind := range []string{"plain", "batches"} {
		stormKindNamed(kind).create(t, d.clients)
	}
	d.checkDelay()
	return d
}

// checkDelay fails unless the writes of each node in dc1 pass through the proxy.
func (d *distantLab) checkDelay() {
	t := d.server.t
	for _, address := range d.clients.addresses {
		one := d.clients
		one.addresses = []string{address}
		s := newStorm(t, stormKindNamed("plain"), helenus.All, one)
		s.saturate(time.Second, 1)
		s.close()

		writes := len(s.collect().with(stormSucceeded))
		if writes == 0 || writes > int(time.Second/distantRoundTrip)+1 {
			t.Fatalf("%s has made %d writes at ALL in a second, one at a time", address, writes)
		}
	}
}

func (d *distantLab) setCores(cores float64) {
	for _, g := range d.quotas {
		g.setCores(d.server.t, cores)
	}
}

// delayConnections forwards the connections to one address to another, and delays their bytes in both directions.
func delayConnections(t *testing.T, from, to string, delay time.Duration) {
	listener := must(new(net.ListenConfig).Listen(t.Context(), "tcp", from))
	t.Cleanup(func() { listener.Close() })

	go func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return // the test has ended
			}
			go func() {
				defer near.Close()
				far, err := new(net.Dialer).DialContext(t.Context(), "tcp", to)
				if err != nil {
					return // the peer sees the connection close
				}

				var both sync.WaitGroup
				both.Go(func() { copyLate(far, near, delay) })
				both.Go(func() { copyLate(near, far, delay) })
				both.Wait()
			}()
		}
	}()
}

// copyLate writes each piece that it reads some time later, without limiting the rate. It then closes dst.
func copyLate(dst io.WriteCloser, src io.Reader, delay time.Duration) {
	type piece struct {
		bytes []byte
		due   time.Time
	}
	pieces := make(chan piece, 1<<16)
	go func() {
		defer close(pieces)
		buffer := make([]byte, 256<<10)
		for {
			n, err := src.Read(buffer)
			pieces <- piece{bytes.Clone(buffer[:n]), time.Now().Add(delay)}
			if err != nil {
				return
			}
		}
	}()

	defer dst.Close()
	for p := range pieces {
		wait(time.Until(p.due))
		_, _ = dst.Write(p.bytes) // after an error, the other direction closes src
	}
}
