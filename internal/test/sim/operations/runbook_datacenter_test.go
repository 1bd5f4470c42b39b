package operations

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// outageRunbook follows docs/operations/datacenter-outage.md after one of two datacenters has died.
type outageRunbook struct {
	*runbook
	left, lost []*sim.Node
}

// inOutageRunbook kills the datacenter with the majority of the voters or the other one, follows the page's first
// section, and calls test. Row 1 was deleted and row 2 written during the outage.
func inOutageRunbook(t *testing.T, losesMajority bool, hintWindow string, test func(b outageRunbook)) {
	l := unevenDatacenters()
	l.Settings = map[string]string{"max_hint_window": hintWindow}
	harness.Run(t, 1, l, func(r *harness.Cluster) {
		left, lost := sides(r)
		if losesMajority {
			left, lost = lost, left
		}
		b := outageRunbook{&runbook{Cluster: r, at: left[0]}, left, lost}
		r.Operate(b.at, "/repair/schedule", `{"paused": true}`) // so that the commands must do the work
		r.Define("CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3, 'dc2': 3}",
			"CREATE TABLE shop.orders (id int PRIMARY KEY, total int)")
		r.Must(b.at, helenus.All, "INSERT INTO shop.orders (id, total) VALUES (1, 10)")
		r.KillAndWait(lost...)
		r.RunFor(time.Minute)
		r.Must(b.at, helenus.LocalQuorum, "DELETE FROM shop.orders WHERE id = 1",
			"INSERT INTO shop.orders (id, total) VALUES (2, 20)")

		b.open("Find out what still works")
		b.WantMatch(b.run("ctl status"), `(?s)(DN .*){3}`, true)
		b.WantMatch(b.run("ctl metadata status"), "Changes possible : yes", !losesMajority)
		test(b)
		b.checkAllRun()
	})
}

// open continues with a section of the page, in which dc1 is the datacenter that survives.
func (b outageRunbook) open(title string) {
	b.checkAllRun()
	b.read("datacenter-outage.md", title)
	names := strings.NewReplacer(
		"dc1",
		string(b.left[0].Options.Datacenter),
		"dc2",
		string(b.lost[0].Options.Datacenter),
	)
	for i := range b.steps {
		b.steps[i].command = names.Replace(b.steps[i].command)
	}
}

// wantsOrders checks that each of some nodes reads the writes that were made during the outage.
func (b outageRunbook) wantsOrders(nodes []*sim.Node, cl helenus.Consistency) {
	for _, n := range nodes {
		b.Want(n, cl, "SELECT total FROM shop.orders", "20")
	}
}

func TestRunbookDatacenterReturns(t *testing.T) {
	for _, losesMajority := range []bool{false, true} {
		t.Run(fmt.Sprint("within the hint window, majority lost: ", losesMajority), func(t *testing.T) {
			inOutageRunbook(t, losesMajority, "3h", func(b outageRunbook) {
				if losesMajority {
					b.open("Serve without a majority")
					b.run("ctl metadata status")
					b.run("CREATE TABLE IF NOT EXISTS")
					b.run("ctl repair -local")
				}
				b.open("The datacenter returns within the hint window")
				b.RestartAndWait(b.lost...)
				b.RunFor(time.Minute)
				b.WantMatch(b.run("ctl status"), "DN ", false)
				b.WantMatch(b.run("ctl listpendinghints"), "does not have any pending hints", true)
				b.wantsOrders(b.lost, helenus.LocalOne)
			})
		})
		t.Run(fmt.Sprint("after the hint window, majority lost: ", losesMajority), func(t *testing.T) {
			inOutageRunbook(t, losesMajority, "30s", func(b outageRunbook) {
				b.open("The datacenter returns after the hint window")
				b.RestartAndWait(b.lost...)
				b.RunFor(harness.ConvictionTime)
				b.Want(b.lost[0], helenus.LocalQuorum, "SELECT total FROM shop.orders", "10")
				b.run("ctl repair")
				b.wantsOrders(b.lost, helenus.LocalOne)
			})
		})
	}
}

func TestRunbookDatacenterLeavesKeyspace(t *testing.T) {
	inOutageRunbook(t, false, "3h", func(b outageRunbook) {
		b.open("Get QUORUM back")
		b.run("ctl replication")
		b.run("ctl replication")
		b.run("ctl repair")
		b.wantsOrders(b.left, helenus.Quorum)
		b.Want(b.at, helenus.Serial, "SELECT total FROM shop.orders WHERE id = 2", "20")
		b.RestartAndWait(b.lost...)
		b.run("ctl replication")
		b.AwaitStable(time.Minute)
		b.wantsOrders(b.lost, helenus.LocalOne)
	})
}

func TestRunbookDatacenterNeverReturns(t *testing.T) {
	for _, losesMajority := range []bool{false, true} {
		t.Run(fmt.Sprint("majority lost: ", losesMajority), func(t *testing.T) {
			inOutageRunbook(t, losesMajority, "3h", func(b outageRunbook) {
				b.open("The datacenter never returns")
				b.WantMatch(b.run("ctl metadata status"), "Changes possible : no", losesMajority)
				b.try("ctl metadata recover", !losesMajority) // it is refused if it is not needed
				b.run("ctl datacenter remove")
				b.run("ctl repair")
				b.wantsOrders(b.left, helenus.All)
				b.Nodes = b.left
				b.AwaitStable(time.Minute)
				b.Define("CREATE TABLE shop.later (id int PRIMARY KEY)")
			})
		})
	}
}
