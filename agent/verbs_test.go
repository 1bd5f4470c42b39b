package agent

import (
	"testing"

	"helenus/agent/network/wire"
	"helenus/internal/vfs/vfstest"
)

// Every verb must be listed here with who may send it, so that adding one is a decision about access too.
func TestEveryVerbDeclaresItsAccess(t *testing.T) {
	declared := map[string]wire.Access{}
	for access, names := range map[wire.Access][]string{
		wire.JoinAccess:    {"META_MEET", "META_PROPOSE", "META_PULL", "ALLOCATE", "STANDING"},
		wire.OperateAccess: {"OPERATE"},
		wire.MemberAccess: {"META_RAFT", "CHECKPOINT", "CLOCK", "GOSSIP_SYN", "GOSSIP_ACK2", "MUTATION", "CONFIRM",
			"READ", "READ_LARGE", "PAXOS_PREPARE", "PAXOS_PROPOSAL", "PAXOS_RECORDS", "PAXOS_MARK", "MUTATION_ACK",
			"COUNTER_MUTATION", "PAXOS_LEASE", "HINTS", "STREAM_OPEN", "STREAM_READ", "STREAM_CHECK",
			"STREAM_LOSSES", "STREAM_SIZES", "STREAM_CLOSE",
			"REPAIR_SIZE", "REPAIR_HASH", "REPAIR_ROWS", "REPAIR_WRITE", "REPAIR_ROUNDS", "REPAIR_BLOCKS",
			"REPAIR_COPY", "RESTORE", "FEED_REPORT", "FEED_CONFIRM", "FEED_POLL"},
	} {
		for _, name := range names {
			declared[name] = access
		}
	}
	for _, v := range start(t, vfstest.NewMem()).verbs() {
		if want, ok := declared[v.Name]; !ok || v.Access != want {
			t.Errorf("%s is open to %s; listed: %t", v.Name, v.Access, ok)
		}
		delete(declared, v.Name)
	}
	for name := range declared {
		t.Errorf("there is no verb %s", name)
	}
}
