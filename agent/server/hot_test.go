package server

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/security/auth"
	"helenus/internal/cql/client"
	"helenus/internal/cql/schema"
	"helenus/internal/metrics"
)

// The partitions below hotKeysMax are the flooded ones of a crowd.
const hotKeysMax = 8

// measuredArrival returns the time of arrival that a real reader would assume, which does not see short waits in the
// socket. Its yield has taken some part of a round.
func (m *crowd) measuredArrival(now, arrived time.Duration, r *reader) time.Duration {
	const measuredMin = 25 * time.Millisecond
	r.turn.yielded = time.Duration(m.Float64() * float64(now-arrived))
	if len(m.fifo) == 0 {
		r.turn.yielded = 0
	}
	if now-arrived < measuredMin {
		return now
	}
	return arrived
}

// refusesPartition continues with a request that the queue has admitted or refused.
func (m *crowd) refusesPartition(now time.Duration, r *reader, refuse bool) bool {
	p := m.partition()
	if !refuse && r.turn.watchesPartitions() {
		refuse, _ = m.queue.refusesPartition(time.Unix(1e9, 0).Add(now), p, &r.turn, m.requests)
	}
	if now > crowdBegin {
		kind := min(p/hotKeysMax, 1)
		if refuse {
			m.outcomes[kind][1]++
		} else {
			m.outcomes[kind][0]++
		}
	}
	return refuse
}

// TestHotPartitionGivesWay floods a few partitions on the connections that also carry the requests for all others.
func TestHotPartitionGivesWay(t *testing.T) {
	for _, c := range []struct {
		readers, hotKeys int
		flood, others    float64 // in units of the node's capacity
	}{{1, 1, 3, 0.25}, {4, 1, 3, 0.5}, {64, 1, 3, 0.5}, {64, 1, 10, 0.3}, {16, 4, 3, 0.5}, {64, 1, 3, 0}} {
		m := &crowd{queue: queue{processors: 2}, Rand: rand.New(rand.NewPCG(1, 2)), readers: make([]reader, c.readers),
			interval: time.Duration(float64(serveTime) / 2 / (c.flood + c.others)),
			outcomes: map[partitionHash]*[2]int{0: {}, 1: {}}}
		m.partition = func() partitionHash {
			if m.Float64()*(c.flood+c.others) < c.flood {
				return partitionHash(m.IntN(c.hotKeys))
			}
			return partitionHash(hotKeysMax + m.IntN(1000))
		}
		end := m.turn()
		for end < 30*time.Second {
			end = m.turn()
		}
		others := m.outcomes[1]
		kept := float64(1+others[0]) / float64(1+others[0]+others[1])
		used := float64(len(m.served)) * serveTime.Seconds() / 2 / (end - crowdBegin).Seconds()
		text := fmt.Sprintf("%+v: %.1f %% of the other requests succeed, and %.0f %% of the time is used", c, 100*kept,
			100*used)
		t.Log(text)
		if kept < 0.9 || used < 0.8 {
			t.Errorf("%s; want 90 %% and 80 %%", text)
		}
	}
}

func TestOnlyHeavyPartitionsAreHot(t *testing.T) {
	for _, c := range []struct {
		name        string
		keys        int
		unkeyedEach uint64 // requests without a partition, such as scans, for each sample
		hot         bool
	}{{"few keys", 4, 0, true}, {"spread requests", 20, 0, false}, {"one key beside a flood of scans", 1, 20, false}} {
		var h hotPartitions
		r := rand.New(rand.NewPCG(1, 2))
		now := time.Unix(1e9, 0)
		found := false
		for i := range uint64(10_000) {
			now = now.Add(time.Millisecond / 4)
			found = h.observe(now, partitionHash(r.IntN(c.keys)), 1, i*(1+c.unkeyedEach)) != notHot || found
		}
		if found != c.hot {
			t.Errorf("%s: found a hot partition: %t", c.name, found)
		}
		if h.observe(now.Add(time.Hour), 0, 1, 1e6) != notHot {
			t.Errorf("%s: a partition is still hot an hour later", c.name)
		}
	}
}

// The error, the report and the metrics name the hot partition and the role. Only the report has a masked key.
func TestRejectionsNameTheirCause(t *testing.T) {
	for _, mask := range []*schema.Mask{nil, {}} {
		var reports []string
		s := New(Options{Budget: unlimited(), OnOverload: func(o Overload) {
			reports = append(reports, fmt.Sprintf("%s %s %s", o.Role, o.Table.Name, o.Key))
		}})
		table := &schema.Table{Keyspace: "ks", Name: "t", PartitionKey: []*schema.Column{{Mask: mask}}}
		c, now := newConn(s, &sink{}), time.Unix(1e9, 0)
		s.now = func() time.Time { return now }
		s.setRole(newConn(s, &sink{}), "idle")
		s.setRole(c, "ann")
		if err := c.AdmitPartition(table, []byte("key")); err != nil || s.queue.partitions.samples > 0 {
			t.Fatalf("without an overload: %v", err)
		}
		s.queue.until.Store(now.Add(time.Hour).UnixNano())
		s.rejections.begin(now)
		c.slice.shedding.begin(now)
		var err error
		for end := now.Add(reportDelay + time.Second); now.Before(end); now = now.Add(time.Millisecond) {
			s.stats.Requests.Add(1)
			c.slice.admit(now, waitLate, true)
			err = c.AdmitPartition(table, []byte("key"))
		}
		wantError(t, err, helenus.CodeOverloaded, "of ks.t gets too many")
		if shown := strings.Contains(fmt.Sprint(err), "0x6b6579"); shown != (mask == nil) {
			t.Errorf("with the mask %v: %v", mask, err)
		}
		if err := c.AdmitPartition(table, []byte("other")); err != nil {
			t.Errorf("another partition: %v", err)
		}
		wantError(
			t,
			c.shed(now, waitLate, true /* hasUsedShare */),
			helenus.CodeOverloaded,
			"Role ann has used its share",
		)
		for _, m := range s.Metrics() {
			m.Read(func(v metrics.Value) { reports = append(reports, fmt.Sprint(v.Labels, v.Number > 0)) })
		}
		if got := strings.Join(reports, "; "); got != "ann t key; [ks t] true; [ann] true" {
			t.Errorf("reports and metrics: %s", got)
		}
	}
}

// namingAuth accepts any password of any role.
type namingAuth struct{ fakeAuth }

func (namingAuth) Login(_ context.Context, _ netip.Addr, token []byte) (auth.Principal, error) {
	return auth.Principal{User: auth.ClaimedName(token)}, nil
}

// TestRateLimitOfRole tests native_transport_max_requests_per_second_per_role.
func TestRateLimitOfRole(t *testing.T) {
	inBubble(t, func(o *Options) { o.Auth, o.ThrowOnOverload = namingAuth{}, true }, func(h *harness) {
		conns := map[string]*client.Conn{}
		for _, name := range []string{"ann 1", "ann 2", "bob 1"} {
			c, err := client.Connect(h.Context(), "mem", client.Config{Dial: h.dial, Username: name[:3], Password: "x"})
			if err != nil {
				h.Fatal(err)
			}
			defer c.Close()
			conns[name] = c
		}
		h.server.SetLimits(Limits{RequestsPerSecondPerRole: 1})
		query := func(name string) error {
			_, err := conns[name].Query(h.Context(), "void")
			return err
		}
		if err := errors.Join(query("ann 1"), query("bob 1")); err != nil {
			h.Error(err)
		}
		wantError(h.T, query("ann 2"), helenus.CodeOverloaded, "limit of 1 requests/second for role ann")
		synctest.Wait()
		time.Sleep(time.Second)
		if err := query("ann 2"); err != nil {
			h.Error(err)
		}
	})
}
