package jmxadmin

import (
	"context"
	"math"
	"math/rand/v2"
	"net"
	"reflect"
	"testing"
	"testing/synctest"

	"helenus/ctl/cassandra/jmx"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// liar is a JMX server that returns nonsense. Package jmx tests the limits of the protocol itself.
type liar struct {
	fake
	*rand.Rand
}

// Do implements Server. Null fits every type, so many calls get that, and the others get past the decoding.
func (l *liar) Do(_ context.Context, calls ...jmx.Call) (results []jmx.Result, _ error) {
	for _, c := range calls {
		var v any
		if c.Name == "ReleaseVersion" {
			v = []string{"3.11.19", "5.0.9"}[l.IntN(2)]
		} else if l.IntN(len(calls)) == 0 {
			v = l.value(2)
		}
		results = append(results, jmx.Result{Value: v})
	}
	return results, nil
}

func (l *liar) value(depth int) any {
	texts := []string{"", "shop", "-1", "/", ":", "10.0.0.2:7000", "-oProxyCommand=x", "a:keyspace=,name=", " \n :"}
	text := func() string { return texts[l.IntN(len(texts))] }
	switch l.IntN(2 + 2*depth) {
	case 0:
		return text()
	case 1:
		return []int64{0, -1, math.MaxInt64}[l.IntN(3)]
	case 2, 3:
		return list{l.value(depth - 1), l.value(0)}[:l.IntN(3)]
	}
	return object{text(): l.value(depth - 1)}
}

// TestAttackerJMXServer checks that no response makes an operation panic, or makes ctl connect to a member by anything
// but an IP address, which is safe as an argument of ssh.
func TestAttackerJMXServer(t *testing.T) { synctest.Test(t, runOnLiars) }

func runOnLiars(t *testing.T) {
	for seed := range uint64(200) {
		l := &liar{Rand: rand.New(rand.NewPCG(seed, 0))}
		n := New(l, "10.0.0.1:7199", func(member string) (Server, string) {
			if net.ParseIP(member) == nil {
				t.Errorf("seed %d: connected to %q", seed, member)
			}
			return l, member
		})
		for _, h := range n.handlers() {
			if h.Changes {
				continue
			}
			request := reflect.New(h.Request).Elem()
			if f := request.FieldByName("Keyspace"); f.IsValid() && seed%2 == 0 {
				f.SetString("shop")
			}
			_, _ = n.Do(t.Context(), h.Spec, request.Interface())
		}
		for range 20 {
			_, _ = operation.DescribeCluster.Ask(t.Context(), n.To("shop"), report.Empty{})
		}
		n.Close()
	}
}
