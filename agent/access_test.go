package agent

import (
	"testing"

	"github.com/cockroachdb/datadriven"

	"helenus/internal/cql/client"
	"helenus/internal/vfs/vfstest"
)

// A change of a role's network restrictions applies at once, also to open connections.
func TestNetworkRestrictionsApplyToOpenConnections(t *testing.T) {
	disk := vfstest.NewMem()
	n := start(t, disk, "authenticator=PasswordAuthenticator", "network_authorizer=CassandraNetworkAuthorizer",
		"cidr_authorizer={class_name: CassandraCIDRAuthorizer, parameters: {cidr_authorizer_mode: ENFORCE}}")
	u := &users{addr: n.Address(), password: firstPassword(t, disk), conns: map[string]*client.Conn{}}
	datadriven.RunTest(t, "testdata/access.txt", func(t *testing.T, d *datadriven.TestData) string {
		if d.Cmd != "operator" {
			return u.command(t, d)
		}
		_, answer := n.ask("/access/groups", d.Input)
		return answer
	})
}
