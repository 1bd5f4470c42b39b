package agent

import (
	"testing"

	"github.com/cockroachdb/datadriven"

	"helenus/internal/cql/client"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
)

// TestMasks runs testdata/masks.txt, which covers column masks and permissions on functions. Its results are those of
// Apache Cassandra 5.0.9 with the same settings. To regenerate them against a fresh Cassandra node:
//
//	HELENUS_PEER_CQL=host:port go test ./agent -run TestMasks -rewrite
func TestMasks(t *testing.T) {
	u := &users{addr: testenv.Peer(), password: "cassandra", conns: map[string]*client.Conn{}}
	if u.addr == "" {
		disk := vfstest.NewMem()
		n := start(t, disk, "authenticator=PasswordAuthenticator", "authorizer=CassandraAuthorizer",
			"dynamic_data_masking_enabled=true",
			"user_defined_functions_enabled=true")
		u.addr, u.password = n.Address(), firstPassword(t, disk)
	}
	datadriven.RunTest(t, "testdata/masks.txt", u.command)
}

// TestMaskProbes tries to find masked values by testing guesses. Cassandra allows most of these statements.
func TestMaskProbes(t *testing.T) {
	disk := vfstest.NewMem()
	n := start(t, disk, "authenticator=PasswordAuthenticator", "authorizer=CassandraAuthorizer",
		"dynamic_data_masking_enabled=true")
	u := &users{addr: n.Address(), password: firstPassword(t, disk), conns: map[string]*client.Conn{}}
	datadriven.RunTest(t, "testdata/mask_probes.txt", u.command)
}
