package operations

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/pki"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// keystores returns a truststore and one keystore per node, all from a new certificate authority.
func keystores(t *testing.T, nodes int) map[string]string {
	t.Helper()
	authority, err := pki.New("sim", time.Now().Add(-time.Hour), time.Now().AddDate(1, 0, 0))
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{"trusted.pem": string(authority.Trusted())}
	for i := range nodes {
		store, err := authority.Issue(fmt.Sprint("n", i+1), sim.NodeAddress(i))
		if err != nil {
			t.Fatal(err)
		}
		files[fmt.Sprintf("n%d.pem", i+1)] = string(store)
	}
	return files
}

// encrypt sets the server_encryption_options of a stopped node.
func encrypt(n *sim.Node, t testing.TB, files map[string]string, options string) {
	t.Helper()
	n.Options.Files = files
	harness.Configure(n, t, "server_encryption_options",
		fmt.Sprintf("{keystore: %s.pem, truststore: trusted.pem, %s}", n.Name(), options))
}

// TestEncryptedNodes enables internode encryption by a rolling restart, without failing a request. Afterwards nodes
// without encryption, or with a certificate from another authority, are rejected, and both sides log why.
func TestEncryptedNodes(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		files := keystores(t, 5)
		r.Workload.Writes = []helenus.Consistency{helenus.Quorum}
		r.Workload.Reads = r.Workload.Writes
		all := r.Workload.Nodes
		for _, options := range []string{"internode_encryption: all, optional: true",
			"internode_encryption: all, require_endpoint_verification: true"} {
			for i, n := range r.Nodes {
				r.Workload.Nodes = []*sim.Node{all[(i+1)%3], all[(i+2)%3]}
				r.RunFor(time.Second)
				r.StartClients(2, r.Elapsed()+8*time.Second)
				r.Do("operator", func(*sim.Actor) error { return n.Stop() })
				encrypt(n, t, files, options)
				r.Restart(n)
				if err := r.Settle(r.Nodes, time.Minute); err != nil {
					r.Errorf("%s with %s: %v\n%s", n.Name(), options, err, sim.Tail(n.Log()))
					return
				}
				r.RunFor(8 * time.Second)
			}
		}
		r.Workload.Nodes = all
		if n := r.Registers.Counts(); n.Refused+n.Unknown+n.FailedReads > 0 || n.Acknowledged == 0 {
			r.Errorf("requests failed: %+v", n)
		}
		withWrongCertificate(r, files)
		members := r.Nodes
		for _, outsider := range []struct {
			options     string
			files       map[string]string
			says, hears string
		}{
			{"internode_encryption: none", files, "accepts encrypted connections only",
				"accepts encrypted connections only"},
			{"internode_encryption: all", keystores(t, 5),
				"TLS handshake failed: x509: certificate signed by unknown authority", "remote error: tls: "},
		} {
			i := len(r.AllNodes())
			n, err := r.NewNode(sim.Options{Name: fmt.Sprint("n", i+1), Address: sim.NodeAddress(i),
				Seeds: members[0].Options.Seeds, Datacenter: "dc1", Rack: "rack1"})
			if err != nil {
				t.Fatal(err)
			}
			encrypt(n, t, outsider.files, outsider.options)
			r.Restart(n)
			r.RunFor(20 * time.Second)
			if got := members[0].State().Nodes; len(got) != 3 {
				r.Errorf("%s: %d members", outsider.options, len(got))
			}
			for who, log := range map[string][2]string{n.Name(): {n.Log(), outsider.says},
				"the members": {members[0].Log() + members[1].Log() + members[2].Log(), outsider.hears}} {
				if !strings.Contains(log[0], log[1]) {
					r.Errorf("the log of %s does not contain %q:\n%s", who, log[1], sim.Tail(log[0]))
				}
			}
			n.Crash(n.Disk().Kill())
		}
		r.SettleAndCheck(true)
	})
}

// withWrongCertificate restarts a member with a valid certificate for another address. Its peers must reject it until
// it has its own certificate again.
func withWrongCertificate(r *harness.Cluster, files map[string]string) {
	const options = "internode_encryption: all, require_endpoint_verification: true"
	n := r.Nodes[2]
	stolen := maps.Clone(files)
	stolen[n.Name()+".pem"] = files["n4.pem"]
	for _, with := range []map[string]string{stolen, files} {
		r.Do("operator", func(*sim.Actor) error { return n.Stop() })
		encrypt(n, r.T, with, options)
		r.Restart(n)
		r.RunFor(10 * time.Second)
	}
	const says = "the certificate does not belong to host"
	if log := r.Nodes[0].Log() + r.Nodes[1].Log(); !strings.Contains(log, says) || !strings.Contains(n.Log(), says) {
		r.Errorf("both sides should log %q:\n%s\n%s", says, sim.Tail(log), sim.Tail(n.Log()))
	}
}
