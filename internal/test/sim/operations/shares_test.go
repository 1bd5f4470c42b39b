package operations

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/pki"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// A node that was down when a partition was denied rejects it too, and no replica has got a rejected write.
func TestDenylistReachesAllNodes(t *testing.T) {
	layout := sim.Layout{Nodes: 3, Settings: sim.WithSettings(harness.RoomyLog, "partition_denylist_enabled", "true")}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.denied (k int PRIMARY KEY)")
		r.KillAndWait(r.Nodes[2])
		r.Must(r.Nodes[1], helenus.One, fmt.Sprintf(harness.DenyKey, 1))
		r.Restart(r.Nodes[2])
		r.RunFor(harness.ConvictionTime)
		for _, n := range r.Nodes {
			_, err := r.Query(n, helenus.One, "INSERT INTO ks.denied (k) VALUES (1)")
			r.WantError("a write through "+n.Name(), err, "Unable to write to denylisted partition")
		}
		r.Define("DELETE FROM system_distributed.partition_denylist WHERE ks_name = 'ks' AND table_name = 'denied'")
		r.Want(r.Nodes[2], helenus.All, "SELECT k FROM ks.denied", "")
	})
}

// A dismissed administrator cannot be dropped until the advice about what it has set up is followed.
func TestAttackerLeavesAccessBehind(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1, Managed: true, Settings: harness.RoomyLog},
		func(open *harness.Cluster) {
			open.Define("CREATE TABLE ks.t (k int PRIMARY KEY)")
			open.WithPasswords(func(r *harness.SecuredCluster) {
				n := r.Nodes[0]
				r.ReadFirstPassword()
				r.Administer(harness.CreateRole("ann")+" AND SUPERUSER = true",
					harness.CreateRole("bob")+" AND SUPERUSER = true")
				const backup = `{"url": "s3://backups/a"}`
				r.Operate(n, "/feeds/create",
					`{"name": "leak", "tables": ["ks.t"], "url": "s3://leak", "creator": "x"}`)
				r.Operate(n, "/backup/enable", backup)
				certificate := harness.Admin[report.IssuedCertificate](open, n, "/certificates", issueRequest(t, "bob"))

				own := harness.Admin[report.IssuedCertificate](open, n, "/certificates", issueRequest(t, "cassandra"))

				r.SuperuserName = "ann"
				r.SuperuserPassword = r.Passwords["ann"]
				run := func(statement string) (refusal string) {
					r.As("ann", n, func(c *client.Conn) error {
						if _, err := c.Query(context.Background(), statement); err != nil {
							refusal = err.Error()
						}
						return nil
					})
					return refusal
				}
				const lockOut = "ALTER ROLE 'cassandra' WITH LOGIN = false"
				refusal := run("DROP ROLE cassandra")
				r.WantAdvice(refusal, lockOut, "ctl feed resume leak", "ctl backup enable 's3://backups/a'",
					"ctl cert revoke "+certificate.ID)
				if strings.Contains(refusal, own.ID) {
					t.Errorf("the role's own certificate ends with it, but: %s", refusal)
				}

				// Resuming the feed of a role that is in use does not hide who has created it.
				r.Operate(n, "/feeds/resume", `{"name": "leak"}`)
				r.WantAdvice(r.Operate(n, "/feeds", ""), "role cassandra")

				if err := run(lockOut); err != "" {
					t.Fatal(err)
				}
				for _, remedy := range [][2]string{{"/feeds/resume", `{"name": "leak"}`}, {"/backup/enable", backup},
					{"/certificates/revoke", fmt.Sprintf(`{"id": %q}`, certificate.ID)}} {
					r.WantAdvice(run("DROP ROLE cassandra"), "was not dropped")
					r.Operate(n, remedy[0], remedy[1])
				}
				if err := run("DROP ROLE cassandra"); err != "" {
					t.Fatalf("after following the advice: %s", err)
				}
				if found := r.Operate(n, "/doctor", ""); strings.Contains(found, "dropped-creator") {
					t.Errorf("after the DROP: %s", found)
				}
				r.WantAdvice(r.Operate(n, "/feeds", ""), "role ann")

				// Whoever redirects a feed is responsible for it.
				r.SuperuserName = "bob"
				r.SuperuserPassword = r.Passwords["bob"]
				r.Operate(n, "/feeds/update", `{"name": "leak", "url": "s3://elsewhere"}`)
				r.WantAdvice(r.Operate(n, "/feeds", ""), "role bob")
			})
		})
}

func issueRequest(t *testing.T, role string) string {
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	public, err := pki.EncodePublicKey(key.Public())
	if err != nil {
		t.Fatal(err)
	}
	text, _ := json.Marshal(report.IssueRequest{Role: role, PublicKey: string(public), LifetimeSeconds: 3600})
	return string(text)
}
