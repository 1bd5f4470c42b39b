package metalog

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/codec"
	"helenus/internal/meta"
	"helenus/internal/test/testenv"
)

// messages holds each kind with every field set.
func messages() map[string]wire.Message {
	f := newFacts(1, 1, 2)
	f.Cluster = meta.ClusterID{9}
	f.Epoch = 300
	f.Round = 7
	f.Founding = true
	f.Promised = helenus.HostID{2}
	number := func(v uint64) *uint64 { return &v }
	yes, no := true, false
	message := func(kind raftpb.MessageType) *raftpb.Message {
		return &raftpb.Message{Type: kind.Enum(), To: number(1), From: number(2), Term: number(3), LogTerm: number(4),
			Index:  number(5),
			Commit: number(6), Vote: number(7), RejectHint: number(8), Reject: &no}
	}
	appends := message(raftpb.MsgApp)
	snap := message(raftpb.MsgSnap)
	vote := message(raftpb.MsgPreVoteResp)
	appends.Entries = []*raftpb.Entry{raftEntry(6, 3, ""), raftEntry(7, 3, "data")}
	snap.Snapshot = newRaftSnapshot(5, 3, point{Epoch: 300, Hash: [32]byte{1}})
	vote.Context, vote.Reject = []byte("context"), &yes
	return map[string]wire.Message{
		"1 facts":           f,
		"2 proposal":        &proposal{ID: proposalID{1, 2}, Base: 300, Change: []byte("change")},
		"3 outcome decided": &outcome{Verdict: decided, Epoch: 301, Leader: helenus.HostID{3}},
		"4 outcome refused": &outcome{Verdict: refused, Epoch: 301, Coded: true, Code: helenus.CodeAlreadyExists,
			Message: "why", Keyspace: "ks", Table: "t"},
		"5 pull": &pullRequest{Have: point{300, [32]byte{4}}, Snapshot: 299, Offset: 1 << 20},
		"6 entries": &pullResponse{Epoch: 302,
			Entries: []entry{{Epoch: 301, Payload: payload(proposalID{1}, []byte("a"))},
				{Epoch: 302, Payload: payload(proposalID{2}, nil)}}, Last: [32]byte{5}},
		"7 piece": &pullResponse{Epoch: 302, Snapshot: point{300, [32]byte{6}}, Total: 1000, Offset: 10,
			Piece: []byte("piece")},
		"8 raft append": &raftMessage{Group: meta.GroupID{1}, Epoch: 300, Body: appends},
		"9 raft snap":   &raftMessage{Group: meta.GroupID{1}, Epoch: 300, Body: snap},
		"a raft vote":   &raftMessage{Group: meta.GroupID{1}, Epoch: 300, Body: vote},
		"b raft answer": &raftResponse{Taken: true, Epoch: 300},
	}
}

func emptyLike(m wire.Message) wire.Message {
	return reflect.New(reflect.TypeOf(m).Elem()).Interface().(wire.Message)
}

// TestMessagesGolden checks the encoding of the messages. To regenerate the golden file, run: go test
// ./agent/cluster/metalog
// -run MessagesGolden -rewrite
func TestMessagesGolden(t *testing.T) {
	const path = "testdata/messages.txt"
	var now strings.Builder
	all := messages()
	for _, name := range sortedNames(all) {
		b := all[name].AppendTo(nil)
		text, err := codec.Diagnose(b)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&now, "%s: %s\n", name, text)
		back := emptyLike(all[name])
		if err := back.Decode(b); err != nil || !bytes.Equal(back.AppendTo(nil), b) {
			t.Errorf("%s: %v", name, err)
		}
		for cut := range b {
			if err := back.Decode(b[:cut]); err == nil {
				t.Errorf("%s: its first %d bytes were taken", name, cut)
			}
		}
		if err := back.Decode(append(b, 0)); err == nil {
			t.Errorf("%s: a byte too many was taken", name)
		}
	}
	if testenv.Rewrite() {
		if err := os.WriteFile(path, []byte(now.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	golden, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(golden) != now.String() {
		t.Error("the messages have changed")
	}
}

func sortedNames(m map[string]wire.Message) []string { return slices.Sorted(maps.Keys(m)) }

// FuzzMessages decodes arbitrary bytes as each message: an error, or a value that
// survives a round trip. The bytes may differ, because unknown fields are ignored.
func FuzzMessages(f *testing.F) {
	all := messages()
	names := sortedNames(all)
	for i, name := range names {
		f.Add(uint8(i), all[name].AppendTo(nil))
	}
	f.Fuzz(func(t *testing.T, which uint8, b []byte) {
		m := emptyLike(all[names[int(which)%len(names)]])
		if err := m.Decode(b); err != nil {
			return
		}
		encoded, again := m.AppendTo(nil), emptyLike(m)
		if err := again.Decode(encoded); err != nil || !bytes.Equal(again.AppendTo(nil), encoded) {
			t.Fatalf("%T: % x does not survive a round trip: %v", m, b, err)
		}
	})
}
