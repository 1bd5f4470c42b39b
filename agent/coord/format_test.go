package coord

import (
	"encoding/hex"
	"net/netip"
	"testing"

	"github.com/cockroachdb/datadriven"

	"helenus"
	"helenus/agent/coord/lwt"
	"helenus/agent/network/wire"
	"helenus/internal/cql/schema"
)

// TestGolden keeps the bytes of the counter and lease messages.
func TestGolden(t *testing.T) {
	failures := []helenus.Failure{{From: netip.MustParseAddrPort("127.0.0.3:7000"), Reason: 2}}
	messages := map[string]wire.Message{
		"counter": &CountRequest{Epoch: 300, Level: helenus.Quorum, Mutation: []byte("mutation")},
		"counter-error": &CountResponse{Err: &helenus.Error{Code: helenus.CodeWriteFailure, Consistency: helenus.Quorum,
			Required: 2, Alive: 1, Message: "no", Failures: failures}},
		"lease-release": &lwt.LeaseRequest{
			Action: lwt.LeaseRelease,
			Table:  schema.TableID{1, 15: 9},
			Key:    []byte("key"),
		},
		"lease-waited": &lwt.LeaseResponse{Waited: true},
	}
	datadriven.RunTest(t, "testdata/v1.txt", func(_ *testing.T, d *datadriven.TestData) string {
		return hex.Dump(messages[d.Cmd].AppendTo(nil))
	})
}
