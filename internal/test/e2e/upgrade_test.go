//go:build linux

package e2e

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/meta"
	"helenus/internal/test/history"
	"helenus/internal/test/machine"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// TestUpgradeFromPreviousRelease runs docs/operations/maintenance.md on five nodes of the previous release,
// with passwords, TLS, backup, a changefeed, a view and an index. The load includes lightweight transactions, counters
// and logged batches. The test upgrades four nodes, rolls them back, and upgrades all five. If that has not raised the
// feature level, it rolls back all five too.
//
// No request may fail unless its own coordinator is stopping. No write may be lost, or be missing from the changefeed,
// the view or the index. Times along the way must be restorable.
func TestUpgradeFromPreviousRelease(t *testing.T) {
	testenv.NeedLong(t)
	from := peer.PreviousRelease
	steps := machine.Blocks(machine.Section(t, "../../../docs/operations/maintenance.md", "Upgrade"))
	if len(steps) != 3 {
		t.Fatalf("the procedure has %d code blocks; update this test", len(steps))
	}
	upgradeAll := steps[0]
	upgradeFour := steps[1]
	rollBack := strings.Replace(steps[2], "BUILD", from.Build, 1)
	raisesLevel := from.Level < int(meta.CurrentLevel)
	s := newUpgradeSite(t, from)
	finishRegisters := s.load(s.servers, true)
	stopWriters := s.startWriters(func(err error) {
		if !nodeIsGone(err) {
			t.Errorf("%s: %v", time.Now().UTC().Format(time.StampMilli), err)
		}
	})
	before := markTime()

	s.roll("old/"+upgradeFour, "new", 4)
	s.maintain()
	s.checkCtl()
	s.insist(s.timeline.Truncate)
	mixed := markTime()
	s.restore(before)

	s.roll("new/"+rollBack, "old", 0)
	s.maintain()
	s.restore(mixed) // the old release reads what the new one has uploaded

	during := s.roll("new/"+upgradeAll, "new", 5)
	s.desk.Run("ctl rolling restart --rack rack2 --dry-run")
	s.insist(s.timeline.Truncate)
	s.maintain()
	after := markTime()
	if !raisesLevel {
		s.roll("new/"+rollBack, "old", 0)
		s.maintain()
	}
	stopWriters()
	finishRegisters()
	s.checkNothingLost()
	s.checkDerived()
	s.checkFeed()
	s.desk.Run("ctl backup now; ctl backup verify", "intact")
	for _, at := range []time.Time{before, mixed, during, after} {
		s.restore(at)
	}
	if raisesLevel {
		s.checkNoWayBack(rollBack)
	}
	for _, m := range s.servers {
		checkLog(&process{t: t, host: m.Address.String(), log: &m.Log})
	}
}

// upgradeSite has the programs of the two releases in the desk's directories old and new. The last server is alone in
// its rack, so it is a replica of everything while it alone runs the old release.
type upgradeSite struct {
	*backupSite
	from     peer.Previous
	restores int
}

// fakeSSH stands for "ssh HOST dpkg -i helenus.deb". The package is a link to the directory old or new.
const fakeSSH = "#!/bin/sh\nln -f \"$4\"/* \"$1\"/\n"

func newUpgradeSite(t *testing.T, from peer.Previous) *upgradeSite {
	previous := from.Programs(t)
	s := &upgradeSite{
		backupSite: &backupSite{site: newSite(t, 5), timeline: history.NewTimeline("k", time.Now)},
		from:       from,
	}
	shared := t.TempDir()
	if err := os.Chmod(shared, 0o755); err != nil {
		t.Fatal(err)
	}
	s.desk.Write("ssh", fakeSSH)
	s.desk.Run(fmt.Sprintf("mkdir old new; install '%s'/* old; ln '%[2]s'/* new; install ssh '%[2]s'", previous,
		s.desk.Programs))
	for _, m := range s.servers {
		m.Bind(shared, "/mnt")
		s.desk.Run(fmt.Sprintf("ln -s '%s' %s; ssh %[2]s dpkg -i old", m.Programs, m.Address))
	}
	s.servers[0].Run("install -d -o helenus /mnt/backup /mnt/feed /mnt/registers")
	s.members = slices.Clone(s.servers[:3])
	machine.InstallInDefaultRack(t, installFile, s.members)
	s.logIn()
	s.awaitRing(s.members...)
	s.join(s.servers[3], "")
	s.join(s.servers[4], "--rack rack2 ")
	s.desk.Run("old/" + superuserCtl + "login shop")
	for line := range strings.Lines(faultTimeouts) {
		s.desk.Run("old/ctl config set --persist " + strings.Replace(line, ":", "", 1))
	}
	s.desk.Run(`old/ctl cql -e "CREATE ROLE readers; GRANT SELECT ON ALL KEYSPACES TO readers"`)
	s.createOrders("'datacenter1': 3", s.members)
	s.desk.Run(`old/ctl cql -e "GRANT readers TO orders; ` + strings.Join(s.timeline.Tables(), "; ") + `"`)
	s.desk.Run(`old/ctl cql -e "CREATE INDEX ON k.plain (v) USING 'sai'; CREATE MATERIALIZED VIEW k.by_value AS ` +
		`SELECT * FROM k.plain WHERE v IS NOT NULL AND k IS NOT NULL PRIMARY KEY (v, k)"`)
	s.insist(s.timeline.Fill)
	w, r := s.timeline.Writer(history.Batch), rand.New(rand.NewPCG(0, 0))
	for range 10 { // enough for the check of the first restore, however slow the load is
		s.insist(func(ctx context.Context, c *client.Conn) error { return w.Write(ctx, c, r, helenus.Quorum) })
	}
	s.desk.Run("old/ctl backup keygen backup.key > backup.pub")
	s.desk.Run("old/ctl backup enable file:///mnt/backup --encrypt-to backup.pub")
	s.desk.Run("old/ctl backup now", "restorable to")
	s.desk.Run("old/ctl feed create registers --tables k.registers --to file:///mnt/registers")
	return s
}

// roll runs a rolling upgrade with the package of a release, and checks how many nodes then run the new one. It returns
// the time when it was half done.
func (s *upgradeSite) roll(command, release string, upgraded int) time.Time {
	began := time.Now().UTC()
	s.desk.Run("ln -sfn " + release + " helenus.deb; " + command)
	s.t.Logf("from %s to %s", began.Format(time.StampMilli), time.Now().UTC().Format(time.StampMilli))
	for i, m := range s.servers {
		out := s.desk.Run(ctlAt("new", m) + "version -v -o json")
		if isOld := strings.Contains(out, `"`+s.from.Build+`"`); isOld != (i >= upgraded) {
			s.t.Fatalf("%s runs the wrong release", m.Address)
		}
	}
	return began.Add(time.Since(began) / 2).Truncate(time.Second)
}

// ctlAt returns the beginning of a command line that runs the ctl of a release against a server. It hides the
// saved login, with which the first server would forward the requests.
func ctlAt(release string, m *machine.Machine) string {
	return "HOME=/nonexistent " + release + "/" + strings.Replace(superuserCtl, "10.0.0.1", m.Address.String(), 1)
}

// maintain makes the nodes write the files and metadata that the other release must read.
func (s *upgradeSite) maintain() {
	s.desk.Run(`ctl cql -e "CREATE INDEX IF NOT EXISTS ON k.registers (value) USING 'sai'; ` +
		`ALTER TABLE k.registers WITH gc_grace_seconds = 86400"`)
	s.desk.Run("ctl flush --all; ctl compact --all k; ctl snapshot --all k")
	s.desk.Run(ctlAt("old", s.servers[0]) + "repair k")
	s.desk.Run(ctlAt("new", s.servers[4]) + "repair --full k")
	s.desk.Run("ctl backup now", "restorable to")
}

// checkCtl runs both releases of ctl against both releases of the agent.
func (s *upgradeSite) checkCtl() {
	for _, release := range []string{"old", "new"} {
		for _, m := range s.servers[3:] {
			for _, command := range []string{"status", "info", "describecluster", "version --all", "tablestats k.plain",
				"tpstats", "compactionstats", "netstats", "listsnapshots", "config get read_request_timeout",
				"cert list", "backup status", "backup list", "repair status", "balance show", "balance status",
				"rolling restart --rack rack2 --dry-run", `cql -e "DESCRIBE TABLE k.plain"`} {
				if out, err := s.desk.Try(ctlAt(release, m) + command); err != nil {
					s.t.Errorf("%s ctl %s on %s: %v\n%s", release, command, m.Address, err, out)
				}
			}
			// The exit status depends on the host's settings.
			s.desk.Run(ctlAt(release, m)+"doctor || true", "different versions", "Checked 5 nodes")
		}
	}
}

// checkNothingLost checks the live tables of the timeline, whose writers must have stopped.
func (s *upgradeSite) checkNothingLost() {
	wait(history.ShortTTL)
	c, err := s.connect(s.t.Context(), s.servers[0])
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	found, err := s.timeline.Read(s.t.Context(), c, helenus.Quorum)
	if err == nil {
		_, err = s.timeline.Check(found, history.Expectation{At: time.Now()})
	}
	s.t.Logf("acknowledged writes: %s", s.timeline)
	if err != nil {
		s.t.Fatal(err)
	}
}

// checkDerived checks that the view and the index have the rows of their table, whose writers must have stopped.
func (s *upgradeSite) checkDerived() {
	c, err := s.connect(s.t.Context(), s.servers[0])
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	rows := func(text string) map[string]bool {
		out := map[string]bool{}
		req := c.QueryRequest(text)
		req.Params.Consistency = helenus.All
		for row, err := range c.Rows(s.t.Context(), req) {
			if err != nil {
				s.t.Fatalf("%s: %v", text, err)
			}
			out[fmt.Sprint(row)] = true
		}
		return out
	}

	want := rows("SELECT k, v FROM k.plain")
	if got := rows("SELECT k, v FROM k.plain WHERE v > 0"); !maps.Equal(got, want) || len(want) == 0 {
		s.t.Errorf("the index finds %d rows that differ from the %d of its table", len(got), len(want))
	}
	// The view's updates may still be in a batchlog.
	testagent.Eventually(s.t, "the view to equal its table", func() string {
		if got, want := rows("SELECT k, v FROM k.by_value"), rows("SELECT k, v FROM k.plain"); !maps.Equal(got, want) {
			wait(time.Second)
			return fmt.Sprintf("its %d rows differ from the table's %d", len(got), len(want))
		}
		return ""
	})
}

// checkFeed checks that the last events of the feed that the old release has created equal their table, whose writers
// must have stopped.
func (s *upgradeSite) checkFeed() {
	type register struct{ Key, Row int32 }
	type event struct {
		Op       string
		Key      register
		After    struct{ Value int64 }
		Resolved int64
		Source   struct{ Version string }
	}
	stopped := time.Now().Unix()
	read := func() (events []event) {
		out, err := s.servers[0].Try("find /mnt/registers -name '*.jsonl.gz' -exec zcat {} +")
		if err != nil {
			s.t.Fatalf("read the feed: %v: %.1000s", err, out)
		}
		for line := range strings.Lines(out) {
			var e event
			if err := json.Unmarshal([]byte(line), &e); err != nil {
				s.t.Fatalf("%v: %s", err, line)
			}
			events = append(events, e)
		}
		return events
	}
	eventually(s.t, "the feed to catch up", func() bool {
		wait(time.Second)
		return slices.ContainsFunc(read(), func(e event) bool { return e.Resolved > stopped })
	})
	// The rows are listed again, because the last listing may have passed them before their watermark was written.
	events := read()
	slices.SortStableFunc(events, func(a, b event) int { return strings.Compare(a.Source.Version, b.Source.Version) })
	got := map[register]int64{}
	for _, e := range events {
		switch e.Op {
		case "u", "r":
			got[e.Key] = e.After.Value
		case "d":
			delete(got, e.Key)
		}
	}
	c, err := s.connect(s.t.Context(), s.servers[0])
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	req := c.QueryRequest("SELECT key, row, value FROM k.registers")
	req.Params.Consistency = helenus.All
	want := map[register]int64{}
	for row, err := range c.Rows(s.t.Context(), req) {
		if err != nil {
			s.t.Fatal(err)
		}
		want[register{int32Of(row[0]), int32Of(row[1])}] = int64(binary.BigEndian.Uint64(row[2]))
	}
	s.t.Logf("the feed has %d events, and its table %d rows", len(events), len(want))
	for key, value := range want {
		if got[key] != value {
			s.t.Errorf("row %v is %d, but %d in the feed", key, value, got[key])
		}
	}
	if len(got) != len(want) {
		s.t.Errorf("the feed has %d rows, want %d", len(got), len(want))
	}
}

// restore restores a time into a new keyspace, and checks it.
func (s *upgradeSite) restore(at time.Time) {
	s.restores++
	keyspace := fmt.Sprint("restored", s.restores)
	command := fmt.Sprintf("ctl restore k --as %s --key backup.key --to %s", keyspace, at.Format(time.RFC3339))
	out := s.desk.Run(command + " --yes")
	for _, m := range s.servers {
		s.await(s.desk, ctlAt("new", m)+`cql -e "DESCRIBE TABLE `+keyspace+`.plain"`, "")
	}
	s.check(keyspace, at, !strings.Contains(out, "logged batch"))
	s.desk.Run(`ctl cql -e "DROP KEYSPACE ` + keyspace + `"`)
}

// checkNoWayBack checks that a rollback stops no node once the level has risen, and that the old release refuses to
// start and leaves the node able to run the new one.
func (s *upgradeSite) checkNoWayBack(rollBack string) {
	level := fmt.Sprint("feature level ", meta.CurrentLevel)
	s.desk.Fail("ln -sfn old helenus.deb; "+strings.TrimSpace(rollBack)+" --timeout 1m", "was not stopped", level)
	m := s.servers[1]
	m.Kill()
	s.desk.Run("ssh 10.0.0.2 dpkg -i old")
	m.Fail("setpriv --reuid=helenus --regid=helenus --clear-groups helenus-agent", level, "upgrade this node")
	s.desk.Run("ssh 10.0.0.2 dpkg -i new")
	m.StartAgent()
	s.awaitRing(s.servers...)
	s.checkNothingLost()
}
