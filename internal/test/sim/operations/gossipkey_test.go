package operations

import (
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"helenus/internal/test/sim"
)

// TestGossipKey checks that a node with a different gossip key, or none, cannot join, and that both sides log why.
func TestGossipKey(t *testing.T) {
	const key, other = "AAECAwQFBgcICQoLDA0ODw==\n", "Dw4NDAsKCQgHBgUEAwIBAA=="
	for name, text := range map[string]string{"another key": other, "no key": ""} {
		t.Run(name, func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, 1)
			synctest.Test(t, func(t *testing.T) {
				s := sim.New(t, 1)
				l := sim.Layout{Nodes: 3, Settings: map[string]string{"gossip_key_file": "gossip.key"},
					Files: map[string]string{"gossip.key": key}}
				nodes, err := s.NewCluster(l)
				if err != nil {
					t.Fatal(err)
				}
				outsider := nodes[2]
				nodes = nodes[:2]
				outsider.Options.Files = map[string]string{"gossip.key": text}
				if text == "" {
					outsider.Config().GossipKeyFile = ""
				}
				s.Restart(outsider)
				if err := s.Form(nodes, 2*time.Minute); err != nil {
					t.Fatalf("forming a cluster of the nodes that share the key: %v\nlog of the first node:\n%s\n"+
						"log of the outsider:\n%s", err, sim.Tail(nodes[0].Log()), sim.Tail(outsider.Log()))
				}
				epoch := nodes[0].State().Epoch
				s.RunFor(30 * time.Second)
				if state := nodes[0].State(); state.Epoch != epoch || len(state.Nodes) != 2 ||
					outsider.State().Founded() {
					t.Errorf("epoch %d, was %d; %d members; the rejected node is at epoch %d", state.Epoch, epoch,
						len(state.Nodes), outsider.State().Epoch)
				}
				for _, log := range []string{outsider.Log(), nodes[0].Log() + nodes[1].Log()} {
					if !strings.Contains(log, "give all nodes the same gossip_key_file") {
						t.Errorf("the log does not give the reason:\n%s", sim.Tail(log))
					}
				}
			})
		})
	}
}
