//go:build linux

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"helenus/internal/test/machine"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// TestSeedIsCassandra tries each way to add a node to a real Cassandra cluster. Each must name ctl migrate, and
// Cassandra must not take the node for a peer.
func TestSeedIsCassandra(t *testing.T) {
	testenv.Need(t, testenv.Cassandra)
	for _, release := range []string{peer.Release, peer.Release3} {
		t.Run(release, func(t *testing.T) {
			servers, old := machine.New(t, 1)
			peer.Start(t, peer.Options{Release: release, Address: old.Address.String(), Launch: old.Start})
			m := servers[0]
			const want = "is an Apache Cassandra node, and Helenus cannot join a Cassandra cluster"

			token := "helenus1-" + strings.Repeat("ab", 16) + "-" + strings.Repeat("cd", 32)
			m.Fail("helenus-agent join 10.0.0.2 "+token, want, "ctl migrate")
			m.Run("helenus-agent init --address 10.0.0.1 --seeds 10.0.0.2", "WARNING: 10.0.0.2 "+want, "ctl migrate")

			// A node with a cluster_secret begins with a TLS handshake.
			for i, flags := range []string{"", "--set cluster_secret=0123456789abcdef0123456789abcdef"} {
				m.Wipe()
				m.Run("helenus-agent init --insecure --address 10.0.0.1 --seeds 10.0.0.2 " + flags)
				m.Run("chmod o= /etc/helenus/helenus.yaml; chgrp helenus /etc/helenus/helenus.yaml")
				before := m.Log.Len()
				m.Launch()
				testagent.Eventually(t, fmt.Sprint("the reason to wait in run ", i), func() string {
					if strings.Contains(m.Log.String()[before:], "waiting for 10.0.0.2:7000 "+want) {
						return ""
					}
					return "it is not in the log"
				})
			}
			m.Run("ctl cql 10.0.0.2 -e 'SELECT peer FROM system.peers'", "(0 rows)")
		})
	}
}
