package stress

import (
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"helenus/internal/cql/client"
	"helenus/internal/test/machine"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
)

const rehearsalGuide = "../../docs/operations/rehearsal.md"

// TestRehearsalGuide copies a real Cassandra with ctl migrate, and runs the commands of the guide. Only their addresses
// and paths are replaced, and the copy over ssh is a local one.
func TestRehearsalGuide(t *testing.T) {
	production, cassandra := newCassandraShop(t)
	dir := t.TempDir()
	testagent.BuildAs(t, dir+"/ctl")
	target := startHelenus(t, testagent.Build(t))
	local := strings.NewReplacer(
		"nodetool ", peer.NodetoolScript(t, cassandra)+" -h "+cassandra.Address()+" ",
		"rsync -a --sparse --mkpath node1:/var/lib/cassandra/fql/", "mkdir logs; cp -a fql",
		"/var/lib/cassandra/fql", dir+"/fql",
		"--node 10.1.0.1", "--node "+target.address,
		"-h 10.1.0.1", "-h "+target.admin,
		"10.0.0.1", cassandra.Address())
	shell := func(command string, want ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", local.Replace(command))
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "HOME="+dir, "PATH="+dir+":"+os.Getenv("PATH"))
		out, err := cmd.CombinedOutput()
		t.Logf("%s\n%s", command, out)
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range want {
			if !strings.Contains(strings.Join(strings.Fields(string(out)), " "), text) {
				t.Errorf("%s: no %q in the output", command, text)
			}
		}
	}

	production.application()
	production.forOldOrders("INSERT INTO orders (id, line, item) VALUES (?, 1, 'private')")
	_ = production.conn.Close() // a migration without dual writes refuses clients
	const migrate = "ctl migrate --source 10.0.0.1 -h 10.1.0.1 "
	shell("mkdir mounts; ln -s / mounts/10.0.0.1")
	shell(migrate + "load --schema")
	shell(migrate + "load --final --snapshot-dir mounts")
	for _, s := range []*shop{production, target} {
		s.conn = s.connect("application")
		s.cql("USE shop")
	}

	guide := string(must(os.ReadFile(rehearsalGuide)))
	commands := strings.Split(strings.TrimSpace(machine.Blocks(guide)[0]), "\n")
	if len(commands) > 6 || strings.Contains(strings.Join(commands, " "), "--write") {
		t.Fatalf("the rehearsal has more than six commands, or writes: %q", commands)
	}
	shell(commands[0])
	for _, s := range []*shop{production, target} { // dual writes
		s.application()
	}
	renewTTL(production, target)
	production.forOldOrders("SELECT item FROM orders WHERE id = ?")
	before := production.dump() + target.dump()
	for _, command := range commands[1:] {
		switch {
		case strings.Contains(command, "--compare"):
			shell(command, "total 508 0 0 0 14", "Verdict: EQUAL")
		case strings.Contains(command, "--html"):
			shell(command, "select shop.orders 500 0")
		default:
			shell(command)
		}
	}
	report := string(must(os.ReadFile(filepath.Join(dir, "replay.html"))))
	if !strings.Contains(report, "shop.orders") {
		t.Error("the report lacks the statements")
	}

	// The flags shorten the measurement, and allow for one replica and a busy machine.
	sizing := machine.Blocks(machine.Section(t, rehearsalGuide, "Size with the real skew"))[0]
	survey, size, _ := strings.Cut(strings.TrimSpace(sizing), "\n")
	shell(survey+" --interval 1s", "assumes no skew", "ctl size 'sizing/need.yaml' logs/* -h COPY --survive none")
	shell(size+" --survive none -y --sample 5k --trial 1s --allow-busy", "USD/month", "logged reads, on a copy with",
		"the log is too short to show the skew, with 2 reads")
	shell("ctl size sizing/need.yaml --survive none -p 1", "logged reads, on a copy with")

	if after := production.dump() + target.dump(); after != before {
		t.Error("the rehearsal has changed the data")
	}
}

// forOldOrders runs a prepared statement for each of 500 IDs that the application does not use.
func (s *shop) forOldOrders(text string) {
	statement := must(s.conn.Prepare(s.t.Context(), text, ""))
	for id := range uint32(500) {
		must(s.conn.Execute(s.t.Context(), statement, client.Bytes(binary.BigEndian.AppendUint32(nil, 1000+id))))
	}
}
