package sim

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/pki"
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
		store, err := authority.Issue(fmt.Sprint("n", i+1), address(i))
		if err != nil {
			t.Fatal(err)
		}
		files[fmt.Sprintf("n%d.pem", i+1)] = string(store)
	}
	return files
}

// encrypt sets the server_encryption_options of a stopped node.
func (n *Node) encrypt(t testing.TB, files map[string]string, options string) {
	t.Helper()
	n.options.Files = files
	n.configure(t, "server_encryption_options",
		fmt.Sprintf("{keystore: %s.pem, truststore: trusted.pem, %s}", n.name, options))
}

// TestEncryptedNodes enables internode encryption by a rolling restart, without failing a request. Afterwards nodes
// without encryption, or with a certificate from another authority, are rejected, and both sides log why.
func TestEncryptedNodes(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
		files := keystores(t, 5)
		r.load.Writes = []helenus.Consistency{helenus.Quorum}
		r.load.Reads = r.load.Writes
		all := r.load.Nodes
		for _, options := range []string{"internode_encryption: all, optional: true",
			"internode_encryption: all, require_endpoint_verification: true"} {
			for i, n := range r.nodes {
				r.load.Nodes = []*Node{all[(i+1)%3], all[(i+2)%3]}
				r.RunFor(time.Second)
				r.clients(2, r.Elapsed()+8*time.Second)
				r.do("operator", func(*Actor) error { return n.Stop() })
				n.encrypt(t, files, options)
				r.Restart(n)
				if err := r.Settle(r.nodes, time.Minute); err != nil {
					r.Errorf("%s with %s: %v\n%s", n.name, options, err, tail(n.Log()))
					return
				}
				r.RunFor(8 * time.Second)
			}
		}
		r.load.Nodes = all
		if n := r.regs.Counts(); n.Refused+n.Unknown+n.FailedReads > 0 || n.Acknowledged == 0 {
			r.Errorf("requests failed: %+v", n)
		}
		r.withWrongCertificate(files)
		members := r.nodes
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
			i := len(r.Sim.nodes)
			n, err := r.NewNode(Options{Name: fmt.Sprint("n", i+1), Address: address(i),
				Seeds: members[0].options.Seeds, Datacenter: "dc1", Rack: "rack1"})
			if err != nil {
				t.Fatal(err)
			}
			n.encrypt(t, outsider.files, outsider.options)
			r.Restart(n)
			r.RunFor(20 * time.Second)
			if got := members[0].State().Nodes; len(got) != 3 {
				r.Errorf("%s: %d members", outsider.options, len(got))
			}
			for who, log := range map[string][2]string{n.name: {n.Log(), outsider.says},
				"the members": {members[0].Log() + members[1].Log() + members[2].Log(), outsider.hears}} {
				if !strings.Contains(log[0], log[1]) {
					r.Errorf("the log of %s does not contain %q:\n%s", who, log[1], tail(log[0]))
				}
			}
			n.Crash(n.disk.Kill())
		}
		r.settle(true)
	})
}

// withWrongCertificate restarts a member with a valid certificate for another address. Its peers must reject it until
// it has its own certificate again.
func (r *testCluster) withWrongCertificate(files map[string]string) {
	const options = "internode_encryption: all, require_endpoint_verification: true"
	n := r.nodes[2]
	stolen := maps.Clone(files)
	stolen[n.name+".pem"] = files["n4.pem"]
	for _, with := range []map[string]string{stolen, files} {
		r.do("operator", func(*Actor) error { return n.Stop() })
		n.encrypt(r.t, with, options)
		r.Restart(n)
		r.RunFor(10 * time.Second)
	}
	const says = "the certificate does not belong to host"
	if log := r.nodes[0].Log() + r.nodes[1].Log(); !strings.Contains(log, says) || !strings.Contains(n.Log(), says) {
		r.Errorf("both sides should log %q:\n%s\n%s", says, tail(log), tail(n.Log()))
	}
}
