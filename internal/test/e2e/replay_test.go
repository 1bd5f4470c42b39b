//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"testing"

	"helenus/internal/test/machine"
	"helenus/stress"
)

// TestSecureReplay records the reads of three nodes that need TLS and passwords, and replays their logs from another
// host, as a role without the permission to write.
func TestSecureReplay(t *testing.T) {
	s := newSite(t, 3)
	machine.Install(t, installFile, s.servers, "")
	s.logIn()
	s.awaitRing(s.servers...)
	s.createOrders("'datacenter1': 3", s.servers)
	s.desk.Run(superuserCQL + `"INSERT INTO k.registers (key, row, value) VALUES (1, 1, 1); ` +
		`REVOKE MODIFY ON KEYSPACE k FROM orders"`)
	s.desk.Write("orders.password", ordersPassword)
	const login = " --certfile ca.pem -u orders -pwf orders.password"

	for i, m := range s.servers {
		m.Run("ctl enablefullquerylog --path /var/lib/helenus/fql")
		s.desk.Run(fmt.Sprintf(`for n in $(seq %d); do echo "SELECT * FROM k.registers WHERE key = 1;"; done >reads.cql
			ctl cql %s %s -f reads.cql`, 10*(i+1), m.Address, login))
		m.Run("ctl disablefullquerylog")
		s.desk.Run(fmt.Sprintf("mkdir -p logs; cp -r %s logs/node%d", m.Path("/var/lib/helenus/fql"), i))
	}

	const replay = "ctl stress replay logs/* --node 10.0.0.1 --speed max"
	var summary struct{ Result stress.Result }
	if err := json.Unmarshal([]byte(s.desk.Run(replay+login+" -o json 2>log")), &summary); err != nil {
		t.Fatal(err)
	}
	t.Log(s.desk.Read("log"))
	if r := &summary.Result; r.Operations != 10+20+30 || r.Rows != r.Operations || r.ErrorCount() > 0 {
		t.Errorf("%d reads returned %d rows, and %d failed", r.Operations, r.Rows, r.ErrorCount())
	}
	t.Log(s.desk.Fail(replay+" --certfile ca.pem -u orders -pw wrong", "password"))
}
