package system

import (
	"slices"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

func (t *Tables) nodes(s *meta.State) []*meta.Node {
	if t.env.Nodes == nil {
		return s.Nodes
	}
	return t.env.Nodes(s)
}

func (t *Tables) local() []Record {
	s := t.env.States.State()
	nodes := t.nodes(s)
	i := slices.IndexFunc(nodes, func(n *meta.Node) bool { return n.HostID == t.env.Self })
	if i < 0 {
		return nil
	}
	n := nodes[i]
	rec := Record{
		"key": "local", "bootstrapped": "COMPLETED", "cluster_name": s.ClusterName, "cql_version": helenus.CQLVersion,
		"broadcast_address": n.Broadcast.Addr(), "broadcast_port": int(n.Broadcast.Port()),
		"data_center": string(n.Datacenter), "rack": string(n.Rack), "gossip_generation": t.env.Generation,
		"host_id": [16]byte(n.HostID), "listen_address": n.Listen.Addr(), "listen_port": int(n.Listen.Port()),
		"native_protocol_version": "5", "partitioner": s.Partitioner.Name(), "release_version": n.Release,
		"rpc_address": n.Native.Addr(), "rpc_port": int(n.Native.Port()), "schema_version": s.SchemaVersion(),
		"tokens": tokenTexts(s, n),
	}
	if t.env.TruncatedAt != nil {
		rec["truncated_at"] = t.env.TruncatedAt()
	}
	return []Record{rec}
}

// tokenTexts is deferred, because a large cluster has tens of thousands of tokens, and drivers poll the other columns.
func tokenTexts(s *meta.State, n *meta.Node) deferred {
	return func() any {
		out := make([]string, len(n.Tokens))
		for i, tok := range n.Tokens {
			out[i] = s.Partitioner.Format(tok)
		}
		return out
	}
}

// others returns a row for each member except this node and joining nodes. Every column is filled in, because drivers
// fail on incomplete peer rows.
func (t *Tables) others(f func(*meta.State, *meta.Node) Record) []Record {
	s := t.env.States.State()
	var out []Record
	for _, n := range t.nodes(s) {
		if n.HostID != t.env.Self && n.State != ring.Joining {
			rec := f(s, n)
			rec["data_center"] = string(n.Datacenter)
			rec["rack"] = string(n.Rack)
			rec["release_version"] = n.Release
			rec["host_id"] = [16]byte(n.HostID)
			rec["schema_version"] = t.schemaOf(s, n)
			rec["tokens"] = tokenTexts(s, n)
			rec["peer"], rec["preferred_ip"] = n.Broadcast.Addr(), n.Listen.Addr()
			out = append(out, rec)
		}
	}
	return out
}

// schemaOf returns the schema version of another node. Drivers wait until all versions agree, so the version of a node
// that is down or unknown is reported as our own to avoid blocking them.
func (t *Tables) schemaOf(s *meta.State, n *meta.Node) [16]byte {
	if t.env.PeerSchema != nil {
		if version, ok := t.env.PeerSchema(n.HostID); ok {
			return version
		}
	}
	return s.SchemaVersion()
}

func (t *Tables) peers() []Record {
	return t.others(func(_ *meta.State, n *meta.Node) Record { return Record{"rpc_address": n.Native.Addr()} })
}

func (t *Tables) peersV2() []Record {
	return t.others(func(_ *meta.State, n *meta.Node) Record {
		return Record{"peer_port": int(n.Broadcast.Port()), "preferred_port": int(n.Listen.Port()),
			"native_address": n.Native.Addr(), "native_port": int(n.Native.Port())}
	})
}
