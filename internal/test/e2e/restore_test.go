//go:build linux

package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/bucket"
	"helenus/internal/cql/client"
	"helenus/internal/test/history"
	"helenus/internal/test/machine"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/stress"
	"helenus/stress/preset"
)

// TestRestoreAfterLosingCluster backs up five secured nodes to a real S3 server, under load, while a node joins, one is
// lost and a table is truncated. It then destroys the cluster, and restores five times onto three new nodes with
// nothing but the URL and the key. -mib sets the size of the data, which is 1 GiB with HELENUS_SOAK.
func TestRestoreAfterLosingCluster(t *testing.T) {
	testenv.Need(t, testenv.Cloud)
	s := &backupSite{site: newSite(t, 6), timeline: history.NewTimeline("k", time.Now),
		bulk: movedTable(cmp.Or(*mibFlag, 1024*int(min(testenv.Soak(), 1)), 8))}
	s.bulk.Keyspace = "k"
	from := s.startObjectStore()
	s.install()
	s.join(s.servers[3], "--rack zone-a ")
	s.join(s.servers[4], "--rack zone-b ")
	s.createOrders("'datacenter1': 3", s.members)
	s.desk.Run(superuserCQL + `"` + strings.Join(s.timeline.Tables(), "; ") + `"`)
	setup := s.bulkLoad(preset.Insert, 0, 1)
	setup.Username, setup.Password = "cassandra", s.desk.Read("first.password")
	if err := preset.Setup(t.Context(), setup, "{'class': 'NetworkTopologyStrategy', 'datacenter1': 3}"); err != nil {
		t.Fatal(err)
	}
	s.insist(s.timeline.Fill)

	// Half of the bulk data is in the first base backup, and half in the commit log archive.
	half := s.bulk.Partitions / 2
	s.run(s.bulkLoad(preset.Insert, 0, half))
	public := strings.TrimSpace(s.desk.Run("ctl backup keygen backup.key 2>/dev/null"))
	s.desk.Run(fmt.Sprintf("%sbackup enable '%s' --encrypt-to %s", superuserCtl, from, public))
	s.desk.Run(superuserCtl+"backup now", "restorable to")
	stopLoad := s.startWriters(func(error) {}) // the timeline records the outcomes
	s.run(s.bulkLoad(preset.Insert, half, s.bulk.Partitions-half))

	times := s.live()
	stopLoad()
	s.desk.Run(superuserCtl+"backup verify", "intact")
	s.await(s.desk, fmt.Sprintf("%srestore --to %s --key backup.key --dry-run", superuserCtl,
		times[len(times)-1].Format(time.RFC3339)), "")
	s.checkMemory()
	t.Logf("acknowledged writes: %s", s.timeline)

	for _, m := range s.servers {
		m.Wipe()
		m.Log.Reset()
	}
	s.install()
	restore := fmt.Sprintf("%srestore --from '%s' --roles --yes ", superuserCtl, from)
	s.desk.Fail(restore+"--to latest", "--key")
	s.desk.Fail(restore+"--key backup.key --to '1h ago'", "the nearest restorable time is")
	wait(history.ShortTTL)
	for _, at := range times {
		began := time.Now()
		out := s.desk.Run(restore + "--key backup.key --to " + at.Format(time.RFC3339))
		t.Logf("the restore took %s", time.Since(began).Round(time.Second))
		s.awaitOrders(s.members) // the restore has brought the role back
		s.check("k", at, !strings.Contains(out, "logged batch"))
		read := s.bulkLoad(preset.Select, 0, s.bulk.Partitions)
		read.Consistency = helenus.One
		s.run(read)
	}
	s.checkMemory()
}

// backupSite is a site whose writes are recorded, so that restores can be checked.
type backupSite struct {
	*site
	members  []*machine.Machine
	timeline *history.Timeline
	bulk     preset.Table // written before the first time that is restored
}

// startObjectStore starts SeaweedFS, which the hosts reach through the desk, and returns a URL for the backup.
func (s *backupSite) startObjectStore() string {
	seaweed := peer.StartSeaweed(s.t, "127.0.0.1")
	for _, m := range s.servers {
		m.Env = slices.DeleteFunc(seaweed.Environ(), func(v string) bool { return !strings.HasPrefix(v, "AWS_") })
	}
	u, err1 := bucket.ParseURL(seaweed.URL("shop"))
	endpoint, err2 := url.Parse(u.Endpoint)
	ln, err3 := s.desk.Listen("tcp", s.desk.Address.String()+":0")
	if err := cmp.Or(err1, err2, err3); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { ln.Close() })
	go func() {
		for in, err := ln.Accept(); err == nil; in, err = ln.Accept() {
			go forward(in, endpoint.Host)
		}
	}()
	u.Endpoint = "http://" + ln.Addr().String()
	return u.String()
}

// forward connects a connection with an address, until either end closes it.
func forward(in net.Conn, address string) {
	defer in.Close()
	out, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(out, in) // the peers notice any error
		out.Close()
	}()
	_, _ = io.Copy(in, out)
}

// install creates a cluster of three nodes.
func (s *backupSite) install() {
	s.members = slices.Clone(s.servers[:3])
	machine.Install(s.t, installFile, s.members, "")
	s.logIn()
	s.awaitRing(s.members...)
}

func (s *backupSite) join(m *machine.Machine, flags string) {
	m.Run("helenus-agent join 10.0.0.2 " + flags + s.token(""))
	m.StartAgent()
	s.members = append(s.members, m)
	s.awaitRing(s.members...)
}

// markTime returns a time to restore to, with some of the load before and after it.
func markTime() time.Time {
	wait(2 * time.Second)
	defer wait(time.Second)
	return time.Now().UTC().Truncate(time.Second)
}

// live takes the cluster through its events, and returns a time after each.
func (s *backupSite) live() (times []time.Time) {
	mark := func() { times = append(times, markTime()) }
	mark()
	s.join(s.servers[5], "--rack zone-c ")
	mark()
	s.insist(s.timeline.Thin)
	s.insist(s.timeline.Truncate)
	mark()
	// A backup can do without one replica, but not while another is still uploading what it has gained by the join.
	s.desk.Run(superuserCtl + "backup now")
	lost := s.servers[3]
	lost.Wipe()
	s.members = slices.DeleteFunc(s.members, func(m *machine.Machine) bool { return m == lost })
	mark()
	s.await(s.servers[1], "ctl status", `DN +10\.0\.0\.4 `)
	s.join(lost, "--replace 10.0.0.4 ")
	mark()
	return times
}

func (s *backupSite) connect(ctx context.Context, m *machine.Machine) (*client.Conn, error) {
	p := process{host: m.Address.String(), cql: cqlPort, dial: s.dial, username: "orders", password: ordersPassword}
	return p.connect(ctx)
}

// insist repeats a request until it succeeds.
func (s *backupSite) insist(request func(context.Context, *client.Conn) error) {
	testagent.Eventually(s.t, "a request to succeed", func() string {
		c, err := s.connect(s.t.Context(), s.members[0])
		if err == nil {
			defer c.Close()
			err = request(s.t.Context(), c)
		}
		if err != nil {
			return err.Error()
		}
		return ""
	})
}

const writerPause = 50 * time.Millisecond

// startWriters starts a client for each server, whether or not that is a member yet. It returns what stops them.
// The clients pass the errors of their writes to failed.
func (s *backupSite) startWriters(failed func(error)) (stop func()) {
	var over atomic.Bool
	var writers sync.WaitGroup
	for i, m := range s.servers {
		w, r := s.timeline.Writer(), rand.New(rand.NewPCG(uint64(i), 0))
		writers.Go(func() {
			for ; !over.Load(); wait(time.Second) {
				ctx, cancel := context.WithTimeout(context.Background(), loadTimeout)
				c, err := s.connect(ctx, m)
				cancel()
				if err != nil {
					continue
				}
				for ; !over.Load() && c.Err() == nil && !errors.Is(err, context.DeadlineExceeded); wait(writerPause) {
					ctx, cancel := context.WithTimeout(context.Background(), loadTimeout)
					if err = w.Write(ctx, c, r, helenus.Quorum); err != nil {
						failed(fmt.Errorf("write through %s: %w", m.Address, err))
					}
					cancel()
				}
				c.Close()
			}
		})
	}
	stop = func() {
		over.Store(true)
		writers.Wait()
	}
	s.t.Cleanup(stop)
	return stop
}

// bulkLoad returns a load that inserts or reads some rows of the bulk data.
func (s *backupSite) bulkLoad(kind preset.Kind, first, count uint64) preset.Config {
	cfg := preset.Config{Workload: workload(s.bulk, preset.Sequential, kind), Consistency: helenus.Quorum}
	cfg.Config = stress.Config{
		Operations:   count,
		Depth:        16,
		Connections:  len(s.members),
		Username:     "orders",
		Password:     ordersPassword,
		Retries:      20,
		StallTimeout: loadTimeout,
		Dial:         func(ctx context.Context, address string) (net.Conn, error) { return s.dial(ctx, "tcp", address) },
	}
	cfg.Workload.First = first
	for _, m := range s.members {
		cfg.Addresses = append(cfg.Addresses, fmt.Sprint(m.Address, ":", cqlPort))
	}
	return cfg
}

func (s *backupSite) run(cfg preset.Config) {
	if res, err := preset.Run(s.t.Context(), cfg); err != nil {
		s.t.Fatal(err)
	} else if res.ErrorCount() > 0 || uint64(res.Operations) != cfg.Operations {
		s.t.Fatalf("%d of %d operations have succeeded: %v\n%s", res.Operations, cfg.Operations, res.Errors,
			strings.Join(res.Samples, "\n"))
	}
}

// check checks the result of a restore into a keyspace, through each member.
func (s *backupSite) check(keyspace string, at time.Time, wholeBatches bool) {
	var first map[history.Place]history.Value
	for _, m := range s.members {
		c, err := s.connect(s.t.Context(), m)
		if err != nil {
			s.t.Fatal(err)
		}
		found, err := history.NewTimeline(keyspace, time.Now).Read(s.t.Context(), c, helenus.One)
		c.Close()
		if err != nil {
			s.t.Fatal(err)
		}
		if first == nil {
			first = found
		} else if !maps.Equal(found, first) {
			s.t.Errorf("at %v, %s differs from %s", at, m.Address, s.members[0].Address)
		}
	}
	expected := history.Expectation{At: at} // all nodes use this machine's clock
	required, err := s.timeline.Check(first, expected)
	if err == nil && wholeBatches {
		err = s.timeline.CheckBatches(first, expected)
	}
	s.t.Logf("at %v: %d partitions, %d checked", at, len(first), required)
	if err != nil || required < 50 {
		s.t.Errorf("the restore to %v is wrong, or the load too small: %v", at, err)
	}
}

// checkMemory applies checkPeakMemory to all members.
func (s *backupSite) checkMemory() {
	for _, m := range s.members {
		s.checkPeakMemory(m, machine.MemoryLimit)
	}
}

// checkPeakMemory checks that an agent's current run has not exceeded a limit in bytes by more than TestMemoryLimit
// allows.
func (s *backupSite) checkPeakMemory(m *machine.Machine, limit int64) {
	peak := peakBytes(s.t, m.PID())
	s.t.Logf("%s has used at most %d MiB", m.Address, peak>>20)
	if peak > limit*11/10 {
		s.t.Errorf("that is more than its limit of %d MiB", limit>>20)
	}
}
