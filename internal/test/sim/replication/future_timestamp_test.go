package replication

import (
	"fmt"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

var futureTimestampCases = []struct {
	name       string
	statements []string // $ is the table, # the partition, @ the timestamp
	want       string   // c, s, a, b, m
}{
	{"another column", []string{
		"UPDATE $ @ SET a = 1 WHERE # AND c = 1",
		"UPDATE $ SET a = 2, b = 1, s = 1 WHERE # AND c = 1 IF a = 1",
		"UPDATE $ SET b = 2, s = 2 WHERE # AND c = 1",
	}, "1 2 2 2 null"},
	{"other rows", []string{
		"UPDATE $ @ SET a = 1 WHERE # AND c = 1",
		"UPDATE $ SET a = 2 WHERE # AND c = 1 IF a = 1",
		"UPDATE $ SET b = 1 WHERE # AND c = 2 IF b = null",
		"UPDATE $ SET b = 1 WHERE # AND c = 3 IF b = null",
		"UPDATE $ SET b = 2 WHERE # AND c = 2",
		"DELETE FROM $ WHERE # AND c = 3",
	}, "1 null 2 null null\n2 null null 2 null"},
	{"a deleted row stays deleted", []string{
		"INSERT INTO $ (k, c, a, m) VALUES (?, 1, 1, {1: 1}) @",
		"DELETE FROM $ WHERE # AND c = 1 IF EXISTS",
	}, ""},
	{"a deleted row can be written again", []string{
		"INSERT INTO $ (k, c, a) VALUES (?, 1, 1) @",
		"DELETE FROM $ WHERE # AND c = 1 IF EXISTS",
		"UPDATE $ SET b = 2 WHERE # AND c = 1",
		"UPDATE $ SET a = 3 WHERE # AND c = 1 IF a = null",
	}, "1 null 3 2 null"},
	{"a deleted partition", []string{
		"INSERT INTO $ (k, c, s, a) VALUES (?, 1, 1, 1) @",
		"INSERT INTO $ (k, c, a) VALUES (?, 2, 1) @",
		"BEGIN BATCH UPDATE $ SET b = 1 WHERE # AND c = 1 IF a = 1; DELETE FROM $ WHERE #; APPLY BATCH",
		"INSERT INTO $ (k, c, a) VALUES (?, 3, 3)",
	}, "1 null null 1 null\n3 null 3 null null"},
	{"a deleted range", []string{
		"INSERT INTO $ (k, c, a) VALUES (?, 1, 1) @",
		"INSERT INTO $ (k, c, a) VALUES (?, 5, 1) @",
		"BEGIN BATCH UPDATE $ SET b = 1 WHERE # AND c = 1 IF a = 1; DELETE FROM $ WHERE # AND c > 2; APPLY BATCH",
		"INSERT INTO $ (k, c, a) VALUES (?, 4, 4)",
	}, "1 null 1 1 null\n4 null 4 null null"},
	{"a replaced collection", []string{
		"UPDATE $ @ SET a = 1, m = m + {1: 1, 2: 1} WHERE # AND c = 1",
		"UPDATE $ SET m = {2: 2, 3: 2} WHERE # AND c = 1 IF a = 1",
		"UPDATE $ SET m = m + {3: 3, 4: 3} WHERE # AND c = 1",
	}, "1 null 1 null {2: 2, 3: 3, 4: 3}"},
	{"beside a range tombstone", []string{
		"DELETE FROM $ @ WHERE # AND c > 1 AND c < 5",
		"BEGIN BATCH INSERT INTO $ (k, c, a, m) VALUES (?, 2, 1, {1: 1}) IF NOT EXISTS; INSERT INTO $ (k, c, a) " +
			"VALUES (?, 5, 1); APPLY BATCH",
		"UPDATE $ SET m = {2: 2} WHERE # AND c = 2 IF a = 1",
		"UPDATE $ SET a = 2 WHERE # AND c = 5",
	}, "2 null 1 null {2: 2}\n5 null 2 null null"},
}

// TestFutureTimestampDoesNotSpread: a conditional write takes effect over timestamps from the
// future, and later plain writes still change every cell that had no such timestamp.
func TestFutureTimestampDoesNotSpread(t *testing.T) {
	const future = "USING TIMESTAMP 4102444800000000" // the year 2100
	harness.Run(t, testenv.SeedList(1)[0], sim.Layout{Nodes: 5}, func(r *harness.Cluster) {
		for _, factor := range []int{1, 3} {
			table := fmt.Sprintf("rf%d.t", factor)
			r.Define(fmt.Sprintf("CREATE KEYSPACE rf%d WITH replication = {'class': 'SimpleStrategy', "+
				"'replication_factor': %[1]d}", factor),
				"CREATE TABLE "+table+" (k int, c int, s int static, a int, b int, m map<int, int>, "+
					"PRIMARY KEY (k, c))")
			for k, c := range futureTimestampCases {
				fill := strings.NewReplacer("$", table, "#", fmt.Sprint("k = ", k), "?", fmt.Sprint(k), "@", future)
				for i, text := range c.statements {
					r.Must(r.Nodes[(k+i)%len(r.Nodes)], helenus.Quorum, fill.Replace(text))
				}
				check := func(when string) {
					got, err := r.Query(r.Nodes[0], helenus.All, fill.Replace("SELECT c, s, a, b, m FROM $ WHERE #"))
					if err != nil || got != c.want {
						t.Errorf("%s, %s, %s: got %q, error %v; want %q", table, c.name, when, got, err, c.want)
					}
				}
				check("in memtables")
				for _, n := range r.Nodes {
					r.Operate(n, "/flush", fmt.Sprintf(`{"keyspace":"rf%d"}`, factor))
				}
				check("in SSTables")
			}
		}
	})
}
