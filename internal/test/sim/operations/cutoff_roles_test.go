package operations

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/meta"
	"helenus/internal/pki"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// inClusterWithRoles gives a cluster passwords and permissions, and the role ann, which may read ks.r.
func inClusterWithRoles(t *testing.T, l sim.Layout, test func(r *harness.SecuredCluster)) {
	l.Managed, l.Secured = true, true
	harness.Run(t, 1, l, func(c *harness.Cluster) {
		r := &harness.SecuredCluster{Cluster: c}
		r.ReadFirstPassword()
		c.Define(harness.CreateRole("ann"), "GRANT SELECT ON KEYSPACE ks TO ann")
		r.RunFor(5 * time.Second)
		test(r)
	})
}

// readAsAnn logs in as ann, reads what a driver reads, and then reads ks.r at LOCAL_ONE. It returns the last error.
func readAsAnn(r *harness.SecuredCluster, n *sim.Node) (err error) {
	r.SuperuserName, r.SuperuserPassword = "ann", r.Passwords["ann"]
	defer func() { r.SuperuserName, r.SuperuserPassword = "", r.Passwords["cassandra"] }()
	r.Do("ann", func(a *sim.Actor) error {
		var c *client.Conn
		if c, err = a.Connect(context.Background(), n); err != nil {
			return nil //nolint:nilerr // the caller judges it
		}
		defer c.Close()
		if _, err := c.Query(context.Background(), "SELECT * FROM system.peers_v2"); err != nil {
			return err
		}
		_, err = c.Query(context.Background(), "SELECT * FROM ks.r")
		return nil
	})
	return err
}

// superuserWarnings runs a statement as the superuser on the first node, and returns its warnings.
func superuserWarnings(r *harness.SecuredCluster, statement string) (warnings string) {
	r.Do("operator", func(a *sim.Actor) error {
		c, err := a.Connect(context.Background(), r.Nodes[0])
		if err != nil {
			return err
		}
		defer c.Close()
		result, err := c.Query(context.Background(), statement)
		if err == nil {
			warnings = strings.Join(result.Warnings, "\n")
		}
		return err
	})
	return warnings
}

// isReadyz reports whether a node passes the health check of a load balancer.
func isReadyz(r *harness.SecuredCluster, n *sim.Node) (isReady bool) {
	r.Do("load balancer", func(*sim.Actor) error {
		nc, err := n.Host().Dial(context.Background(), fmt.Sprintf("127.0.0.1:%d", n.Config().AdminPort))
		if err != nil {
			return err
		}
		defer nc.Close()
		fmt.Fprint(nc, "GET /readyz HTTP/1.0\r\n\r\n")
		response, err := io.ReadAll(nc)
		isReady = strings.HasPrefix(string(response), "HTTP/1.0 200")
		return err
	})
	return isReady
}

func TestCutOffNodeStopsTrustingItsRoles(t *testing.T) {
	inClusterWithRoles(t, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.SecuredCluster) {
		if warnings := superuserWarnings(r, "ALTER ROLE ann WITH PASSWORD = 'abc'"); warnings != "" {
			t.Errorf("all members are up, but: %s", warnings)
		}

		n := r.Nodes[2]
		r.CutOff(n, true)
		cut := r.Elapsed()
		r.RunFor(8 * time.Second) // for an election
		warnings := superuserWarnings(r, "DROP ROLE ann")
		if !strings.Contains(warnings, "have not confirmed it: "+n.Options.Address+".") {
			t.Errorf("the DROP does not name only %s: %q", n.Name(), warnings)
		}
		r.RunFor(cut + 25*time.Second - r.Elapsed())
		if err := readAsAnn(r, n); err != nil {
			t.Fatalf("after 25 s: %v", err)
		}
		r.RunFor(cut + 33*time.Second - r.Elapsed())
		if err := readAsAnn(r, n); !harness.HasCode(err, helenus.CodeBootstrapping) {
			t.Fatalf("after 33 s, the dropped role gets: %v", err)
		}
		r.AdminContains(n, "/status", "", "cannot check permissions")
		if isReadyz(r, n) || !isReadyz(r, r.Nodes[0]) {
			t.Error("/readyz does not single out the node that is cut off")
		}

		// A restart gives the role no further time.
		r.Do("operator", func(*sim.Actor) error { return n.Stop() })
		if !startAndWatch(r.Cluster, n) {
			t.Fatal("the node does not start")
		}
		if err := readAsAnn(r, n); !harness.HasCode(err, helenus.CodeBootstrapping) {
			t.Fatalf("after a restart, the dropped role gets: %v", err)
		}

		r.CutOff(n, false)
		for range 50 {
			if err := readAsAnn(r, n); err == nil {
				t.Fatal("the dropped role has read while the node was catching up")
			}
			r.RunFor(100 * time.Millisecond)
		}
		r.Want(n, helenus.One, "SELECT count(*) FROM ks.r", "0")
	})
}

// These nodes keep serving, however long the others are gone.
func TestSurvivorsKeepTrustingTheirRoles(t *testing.T) {
	readsOne := map[string]string{"auth_read_consistency_level": "LOCAL_ONE"}
	for name, tt := range map[string]struct {
		layout    sim.Layout
		survivors func(r *harness.SecuredCluster) []*sim.Node
	}{
		"one of two": {sim.Layout{Nodes: 2}, func(r *harness.SecuredCluster) []*sim.Node { return r.Nodes[1:] }},
		"LOCAL_ONE": {sim.Layout{Nodes: 3, Settings: readsOne}, func(r *harness.SecuredCluster) []*sim.Node {
			return r.Nodes[2:]
		}},
		"most of the datacenter without a majority": {sim.Layout{Nodes: 6, Datacenters: 2},
			func(r *harness.SecuredCluster) []*sim.Node {
				_, minor := splitByMajority(r.Cluster)
				return minor[:2]
			}},
		"one node of a datacenter, with the leader": {sim.Layout{Nodes: 6, Datacenters: 2},
			func(r *harness.SecuredCluster) []*sim.Node {
				major, minor := splitByMajority(r.Cluster)
				return append(major, minor[0])
			}},
	} {
		t.Run(name, func(t *testing.T) {
			inClusterWithRoles(t, tt.layout, func(r *harness.SecuredCluster) {
				survivors := tt.survivors(r)
				r.LoseAll(slices.DeleteFunc(slices.Clone(r.Nodes),
					func(n *sim.Node) bool { return slices.Contains(survivors, n) })...)
				r.RunFor(time.Minute)

				restarted := survivors[len(survivors)-1]
				r.Do("operator", func(*sim.Actor) error { return restarted.Stop() })
				startAndWatch(r.Cluster, restarted)
				for _, n := range survivors {
					if err := readAsAnn(r, n); err != nil {
						t.Errorf("%s: %v", n.Name(), err)
					}
				}
			})
		})
	}
}

// The connections of a client end when its certificate expires, on the CQL port and on the admin port. Those between
// nodes outlast the nodes' certificates.
func TestConnectionEndsWhenCertificateExpires(t *testing.T) {
	layout := sim.Layout{Nodes: 2, Managed: true, Settings: map[string]string{"certificate_lifetime": "20s",
		"client_encryption_options": "{enabled: true, optional: true, require_client_auth: optional}"}}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Do("operator", func(*sim.Actor) error {
			_, err := n.Agent().Commit(context.Background(), meta.CreateRole{Name: "ann", Login: true})
			return err
		})
		key, keyErr := pki.NewKey()
		public, err := pki.EncodePublicKey(key.Public())
		if err = errors.Join(keyErr, err); err != nil {
			t.Fatal(err)
		}
		request, _ := json.Marshal(report.IssueRequest{Role: "ann", PublicKey: string(public), LifetimeSeconds: 60})
		issued := harness.Admin[report.IssuedCertificate](r, n, "/certificates", string(request))
		leaf, _ := pem.Decode([]byte(issued.Chain))
		dial := func(ctx context.Context, address string) (net.Conn, error) {
			nc, err := n.Host().Dial(ctx, address)
			return tls.Client(nc, &tls.Config{InsecureSkipVerify: true,
				Certificates: []tls.Certificate{{Certificate: [][]byte{leaf.Bytes}, PrivateKey: key}}}), err
		}

		r.Do("client", func(*sim.Actor) error {
			c, err := client.Connect(context.Background(), n.Address(), client.Config{Dial: dial})
			if err != nil {
				return err
			}
			defer c.Close()
			<-c.Dead()
			return checkEndsAt("CQL", issued.Expires)
		})
		issued = harness.Admin[report.IssuedCertificate](r, n, "/certificates", string(request))
		leaf, _ = pem.Decode([]byte(issued.Chain))
		r.Do("operator", func(*sim.Actor) error {
			nc, err := dial(context.Background(), fmt.Sprintf("127.0.0.1:%d", n.Config().AdminPort))
			if err != nil {
				return err
			}
			defer nc.Close()
			fmt.Fprint(nc, "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
			_, _ = io.Copy(io.Discard, nc) // until the node closes it
			return checkEndsAt("admin", issued.Expires)
		})
		r.Want(n, helenus.All, "SELECT count(*) FROM ks.r", "0")
	})
}

func checkEndsAt(port string, expires time.Time) error {
	if late := time.Since(expires); late < 0 || late > 2*time.Second {
		return fmt.Errorf("the %s connection has ended %s after its certificate expired", port, late)
	}
	return nil
}
