package tableops

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/ring"
	"helenus/internal/token"
)

func (a *Admin) endpoints(_ context.Context, r report.KeyRequest) (report.Endpoints, error) {
	if !a.opts.Members.State().Founded() {
		return report.Endpoints{}, a.opts.Members.ErrNotMember()
	}

	state := a.opts.Members.State()
	switch ks := state.Schema.Keyspaces[r.Keyspace]; {
	case ks == nil:
		return report.Endpoints{}, report.Errorf(report.NotFound, "Unknown keyspace '%s'", r.Keyspace)
	case ks.Virtual:
		return report.Endpoints{}, report.Errorf(report.Invalid, "Keyspace '%s' is virtual and has no replicas",
			r.Keyspace)
	}
	t := state.Schema.Find(r.Keyspace, r.Table)
	if t == nil {
		return report.Endpoints{}, report.Errorf(report.NotFound, "Unknown table '%s' in keyspace '%s'", r.Table,
			r.Keyspace)
	}

	key, err := requestedKey(t, r)
	if err != nil {
		return report.Endpoints{}, report.Errorf(report.Invalid, "%s", err.Error())
	}

	out := report.Endpoints{Addresses: []string{}}
	add := func(at helenus.Endpoint) {
		out.Addresses = append(out.Addresses, at.Addr().String())
		out.Endpoints = append(out.Endpoints, at.String())
	}

	self := state.Node(a.opts.Members.Self())
	if self != nil && state.Schema.Keyspaces[r.Keyspace].Replication.Class == ring.LocalName {
		add(self.Broadcast)
		return out, nil
	}
	for _, n := range state.Placement(r.Keyspace).Replicas(state.Partitioner.Token(key)) {
		add(n.Endpoint)
	}
	return out, nil
}

// requestedKey returns the partition key of a request.
func requestedKey(t *schema.Table, r report.KeyRequest) ([]byte, error) {
	if !r.Hex {
		return t.ParseKey(r.Key)
	}
	key, err := hex.DecodeString(strings.TrimPrefix(r.Key, "0x"))
	if err != nil {
		return nil, fmt.Errorf("cannot parse the key %q as hexadecimal: %w", r.Key, err)
	}
	return key, nil
}

// keySampleMax limits the response of sampleKeys to a few megabytes.
const keySampleMax = 100_000

// sampleKeys lists the tokens of sampled partitions in this node's primary ranges, so that the samples of all nodes
// together cover the ring once.
func (a *Admin) sampleKeys(context.Context, report.Empty) (report.KeySample, error) {
	state := a.opts.Members.State()
	self := a.opts.Members.Self()
	if !state.Founded() {
		return report.KeySample{}, a.opts.Members.ErrNotMember()
	}
	ranges := localPrimaryRanges(state, func(n *ring.Node) bool { return n.HostID == self })
	var sample []uint64
	for _, info := range a.opts.Store.Tables() {
		if ks := state.Schema.Keyspaces[info.Table.Keyspace]; ks != nil && ks.Replication.Class != ring.LocalName {
			sample = append(sample, a.opts.Store.SampledPrefixes(info.Table.ID)...)
		}
	}
	slices.Sort(sample)
	sample = slices.Compact(sample)
	out := report.KeySample{Tokens: []string{}}
	for i := 0; i < len(sample); i += 1 + len(sample)/keySampleMax {
		at := token.Token{Prefix: sample[i]}
		if slices.ContainsFunc(ranges, func(r token.Range) bool { return r.Contains(at) }) {
			out.Tokens = append(out.Tokens, state.Partitioner.Format(at))
		}
	}
	return out, nil
}
