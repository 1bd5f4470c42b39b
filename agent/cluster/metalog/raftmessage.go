package metalog

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"helenus/internal/codec"
	"helenus/internal/meta"
)

// raftMessage carries one of raft's messages between two voters of a group.
type raftMessage struct {
	Group meta.GroupID
	Epoch meta.Epoch // the sender's epoch; a receiver that is behind starts a pull
	Body  *raftpb.Message
}

// raftResponse is the response to a raftMessage.
type raftResponse struct {
	Taken bool // false if the receiver is not in that group, or is not ready for it
	Epoch meta.Epoch
}

// raftTypes are the messages that voters may send each other.
const raftTypes = 1<<raftpb.MsgApp | 1<<raftpb.MsgAppResp | 1<<raftpb.MsgVote | 1<<raftpb.MsgVoteResp |
	1<<raftpb.MsgSnap | 1<<raftpb.MsgHeartbeat | 1<<raftpb.MsgHeartbeatResp | 1<<raftpb.MsgTimeoutNow |
	1<<raftpb.MsgPreVote | 1<<raftpb.MsgPreVoteResp

// AppendTo implements wire.Message.
func (m *raftMessage) AppendTo(dst []byte) []byte { return codec.Append(dst, m) }

// Decode implements wire.Message.
func (m *raftMessage) Decode(data []byte) error {
	if err := codec.Decode(data, m); err != nil {
		return err
	}

	b := m.Body
	kind := b.GetType()
	switch {
	case kind < 0 || kind >= 32 || 1<<kind&raftTypes == 0 || len(b.Responses) > 0:
		return fmt.Errorf("cluster: unexpected raft message of type %d", kind)
	case (kind == raftpb.MsgSnap) != (b.Snapshot != nil):
		return fmt.Errorf("cluster: raft message %s has a missing or unexpected snapshot", kind)
	case hasUnexpectedEntries(b):
		return fmt.Errorf("cluster: raft message %s has unexpected entries", kind)
	}
	return validateRaft(m.Body.Snapshot, m.Body.Entries)
}

// hasUnexpectedEntries reports whether m has entries although it is no append, or entries that do not follow its index.
func hasUnexpectedEntries(m *raftpb.Message) bool {
	if len(m.Entries) == 0 {
		return false
	}
	return m.GetType() != raftpb.MsgApp || m.Entries[0].GetIndex() != m.GetIndex()+1
}

// validateRaft checks that a decoded snapshot and decoded entries meet raft's assumptions. snapshot may be nil.
func validateRaft(snapshot *raftpb.Snapshot, entries []*raftpb.Entry) error {
	isMalformed := snapshot != nil && (snapshot.Metadata == nil || len(snapshot.Data) != pointSize)
	if isMalformed {
		return errors.New("cluster: malformed raft snapshot")
	}
	for i, e := range entries {
		follows := i == 0 || (e.GetIndex() == entries[i-1].GetIndex()+1 && e.GetTerm() >= entries[i-1].GetTerm())
		if e == nil || e.GetType() != raftpb.EntryNormal || !follows {
			return errors.New("cluster: raft entries are malformed or out of order")
		}
	}
	return nil
}

// AppendTo implements wire.Message.
func (r *raftResponse) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *raftResponse) Decode(b []byte) error { return codec.Decode(b, r) }
