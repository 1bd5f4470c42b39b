package replication

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestReadRepairOrWholeWrites writes two rows atomically to one replica and reads one of them. Blocking read repair
// keeps reads monotonic but exposes a partial write. Without read repair the write stays atomic, but reads are not
// monotonic.
func TestReadRepairOrWholeWrites(t *testing.T) {
	for readRepair, want := range map[string]string{"BLOCKING": "1 1\n2 0", "NONE": "1 0\n2 0"} {
		for _, seed := range testenv.SeedList(1) {
			harness.Run(t, seed, sim.Layout{Nodes: 3, Racks: 3,
				Settings: map[string]string{"hinted_handoff_enabled": "false"}}, func(r *harness.Cluster) {
				first, others := r.Nodes[0], r.Nodes[1:]
				r.Define("CREATE TABLE ks.w (k int, c int, v int, PRIMARY KEY (k, c)) WITH read_repair = '" +
					readRepair + "'")
				r.Must(first, helenus.All, "INSERT INTO ks.w (k, c, v) VALUES (1, 1, 0)",
					"INSERT INTO ks.w (k, c, v) VALUES (1, 2, 0)")
				r.StopAndWait(others...)
				r.Must(first, helenus.One,
					"BEGIN UNLOGGED BATCH INSERT INTO ks.w (k, c, v) VALUES (1, 1, 1); INSERT INTO ks.w (k, c, v) "+
						"VALUES (1, 2, 1); APPLY BATCH")
				r.RestartAndWait(others...)
				r.Want(first, helenus.Quorum, "SELECT v FROM ks.w WHERE k = 1 AND c = 1", "1")
				r.StopAndWait(first)
				r.Want(others[0], helenus.Quorum, "SELECT c, v FROM ks.w WHERE k = 1", want)
				r.RestartAndWait(first)
				r.Want(first, helenus.Quorum, "SELECT c, v FROM ks.w WHERE k = 1", "1 1\n2 1")
			})
		}
	}
}

// TestMonotonicReads writes to one replica. What a statement has seen through that replica, it must see again without
// it, even if only columns that it does not select decide whether the row exists.
func TestMonotonicReads(t *testing.T) {
	const (
		setV  = "UPDATE ks.w SET v = 1 WHERE k = $ AND c = 1"
		setM  = "UPDATE ks.w SET m[1] = 1 WHERE k = $ AND c = 1"
		count = "SELECT count(c) FROM ks.w WHERE k = $"
	)
	hiddenRows := "BEGIN UNLOGGED BATCH "
	for c := range 600 {
		hiddenRows += fmt.Sprintf("INSERT INTO ks.w (k, c) VALUES ($, %d); ", c)
	}
	manyRows := "BEGIN UNLOGGED BATCH "
	for c := range 12 {
		manyRows += fmt.Sprintf("UPDATE ks.w SET m[%d] = 1 WHERE k = $ AND c = %[1]d; ", c)
	}
	cases := []struct{ onAll, onOne, read, want string }{
		{"", setV, "SELECT v FROM ks.w WHERE k = $", "1"},
		{"", setV, count, "1"},
		{"", setM, count, "1"},
		{"", setM, "SELECT c, m[2] FROM ks.w WHERE k = $", "1 null"},
		{"", manyRows + "APPLY BATCH", count, "12"},
		{"", "UPDATE ks.w SET s = 1 WHERE k = $", "SELECT count(k) FROM ks.w WHERE k = $", "1"},
		{setV, "DELETE v FROM ks.w WHERE k = $ AND c = 1", count, "0"},
		{setM, "DELETE m FROM ks.w WHERE k = $ AND c = 1", count, "0"},
		{setV, "UPDATE ks.w USING TTL 1 SET v = 2 WHERE k = $ AND c = 1", count, "0"},
		{setV, "DELETE FROM ks.w WHERE k = $ AND c > 0", count, "0"},
		{hiddenRows + "APPLY BATCH", "DELETE FROM ks.w WHERE k = $ AND c < 599",
			"SELECT c FROM ks.w WHERE k = $ LIMIT 1", "599"},
		{setV, setM, "SELECT m[1] FROM ks.w WHERE k = $ AND v = 1 ALLOW FILTERING", "1"},
		{"UPDATE ks.w SET s = 1, v = 1 WHERE k = $ AND c = 1", "DELETE FROM ks.w WHERE k = $ AND c > 0",
			count + " AND s = 1 ALLOW FILTERING", "0"},
		{"", setV, "UPDATE ks.w SET v = 2 WHERE k = $ AND c = 1 IF v = null", "false 1"},
		{"", setV, "UPDATE ks.w SET s = 2 WHERE k = $ AND c = 1 IF v = 1", "true"},
		{"", setM, "DELETE v FROM ks.w WHERE k = $ AND c = 1 IF EXISTS", "true"},
	}
	layout := sim.Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}}
	harness.Run(t, testenv.SeedList(1)[0], layout, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.w (k int, c int, s int STATIC, v int, m map<int, int>, PRIMARY KEY (k, c))")
		// Each case has two partitions, of which the second is read at SERIAL.
		at := func(k int, statement string) string { return strings.ReplaceAll(statement, "$", strconv.Itoa(k)) }
		for k := range 2 * len(cases) {
			if c := cases[k/2]; c.onAll != "" {
				r.Must(r.Nodes[0], helenus.All, at(k, c.onAll))
			}
		}
		r.StopAndWait(r.Nodes[1:]...)
		for k := range 2 * len(cases) {
			r.Must(r.Nodes[0], helenus.One, at(k, cases[k/2].onOne))
		}
		r.RunFor(2 * time.Second)
		r.RestartAndWait(r.Nodes[1:]...)
		for _, down := range []*sim.Node{r.Nodes[2], r.Nodes[0]} {
			r.StopAndWait(down)
			for k := range 2 * len(cases) {
				c, level := cases[k/2], helenus.Quorum
				if k%2 == 1 && strings.HasPrefix(c.read, "SELECT") {
					level = helenus.Serial
				}
				r.Want(r.Nodes[1], level, at(k, c.read), c.want)
			}
			r.RestartAndWait(down)
		}
	})
}
