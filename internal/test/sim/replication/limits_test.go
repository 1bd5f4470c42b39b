package replication

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/store/row"
)

// TestTombstoneLimits checks that a read above tombstone_failure_threshold fails immediately with the reason, and that
// one above tombstone_warn_threshold returns a warning.
func TestTombstoneLimits(t *testing.T) {
	for _, seed := range testenv.SeedList(1) {
		settings := map[string]string{"tombstone_warn_threshold": "10", "tombstone_failure_threshold": "30"}
		harness.Run(t, seed, sim.Layout{Nodes: 4, Racks: 3, Settings: settings}, func(r *harness.Cluster) {
			replicas, coordinator := r.Nodes[:3], r.Nodes[3]
			r.Define("CREATE TABLE ks.d (k text, c int, v int, PRIMARY KEY (k, c))")
			keys := r.KeysOf(3, replicas...)
			for i, key := range keys {
				for c := range []int{5, 20, 60}[i] {
					r.Must(coordinator, helenus.All,
						fmt.Sprintf("DELETE v FROM ks.d WHERE k = '%s' AND c = %d", key, c))
				}
			}
			for _, n := range []*sim.Node{coordinator, replicas[0]} {
				for i, warnings := range []int{0, 1} {
					r.Do("reader", func(a *sim.Actor) error {
						res, err := r.Request(a, n,
							func(req *proto.Request) { req.Params.Consistency = helenus.Quorum },
							"SELECT * FROM ks.d WHERE k = '"+keys[i]+"'")
						if err == nil && (len(res.Warnings) != warnings ||
							(warnings > 0 && !strings.Contains(res.Warnings[0], "20 tombstone cells"))) {
							err = fmt.Errorf("key %d through %s: warnings %q", i, n.Name(), res.Warnings)
						}
						return err
					})
				}
				began := r.Elapsed()
				_, err := r.Query(n, helenus.Quorum, "SELECT * FROM ks.d WHERE k = '"+keys[2]+"'")
				var e *helenus.Error
				if !errors.As(err, &e) || e.Code != helenus.CodeReadFailure || len(e.Failures) == 0 ||
					e.Failures[0].Reason != 1 {
					r.Errorf("by %s: %+v", n.Name(), err)
				}
				if took := r.Elapsed() - began; took > time.Second {
					r.Errorf("the failure came after %v", took)
				}
				for _, s := range harness.Admin[report.Statements](r, n, "/statements/node", "").Statements {
					if s.Kind.Reads() && s.Table == "d" && s.Tombstones < 5+20+30 {
						r.Errorf("%s has counted only %d tombstones", n.Name(), s.Tombstones)
					}
				}
			}
		})
	}
}

// TestOversizedMutations checks that the coordinator rejects an oversized mutation, alone or in a batch, with an error
// that names it, and that no replica applies any of it.
func TestOversizedMutations(t *testing.T) {
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, sim.Layout{Nodes: 4, Racks: 2, Datacenters: 2}, func(r *harness.Cluster) {
			r.Define("CREATE TABLE ks.o (k int PRIMARY KEY, v text)")
			insert := func(k, bytes int) string {
				return fmt.Sprintf("INSERT INTO ks.o (k, v) VALUES (%d, '%s'); ", k, strings.Repeat("x", bytes))
			}
			says := regexp.MustCompile(
				`^Rejected an oversized mutation \(\d+/16384\) for keyspace: ks\. Top keys are: o\.1`)
			for _, n := range r.Nodes[:2] { // one of each datacenter
				for _, text := range []string{insert(1, 17000),
					"BEGIN UNLOGGED BATCH " + insert(1, 9000) + insert(2, 8000) + "APPLY BATCH"} {
					for _, cl := range []helenus.Consistency{helenus.Any, helenus.LocalQuorum, helenus.EachQuorum,
						helenus.All} {
						began := r.Elapsed()
						_, err := r.Query(n, cl, text)
						var e *helenus.Error
						if !errors.As(err, &e) || e.Code != helenus.CodeInvalid || !says.MatchString(e.Message) {
							r.Errorf("%.40s… at %s: %v", text, cl, err)
						}
						if took := r.Elapsed() - began; took > time.Second {
							r.Errorf("%.40s… at %s was refused after %v", text, cl, took)
						}
					}
				}
			}
			r.Want(r.Nodes[3], helenus.All, "SELECT k FROM ks.o", "")
			r.Must(r.Nodes[1], helenus.EachQuorum, insert(3, 15000))
			r.Want(r.Nodes[0], helenus.All, "SELECT k FROM ks.o", "3")
		})
	}
}

// TestRowTooLarge checks that reads of a row beyond the limit fail with its cause and remedy, on a replica and through
// another node, and that the row is still repaired, compacted and streamed. Its other columns stay usable.
func TestRowTooLarge(t *testing.T) {
	settings := map[string]string{"native_transport_max_request_data_in_flight": "256KiB",
		"hinted_handoff_enabled": "false"}
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: settings}, func(r *harness.Cluster) {
		first := r.Nodes[0]
		absent := r.Nodes[2]
		value := strings.Repeat("x", 15<<10)
		r.Define("CREATE TABLE ks.large (k int PRIMARY KEY, v int, m map<int, text>)")
		r.Kill(absent)
		r.RunFor(harness.ConvictionTime)
		for i := range 40 {
			r.Must(first, helenus.Quorum, fmt.Sprintf("UPDATE ks.large SET m[%d] = '%s' WHERE k = 1", i, value))
		}
		r.RestartAndWait(absent)
		r.RunJob(first, "/repair", `{"keyspace": "ks"}`, "")
		r.AddNode()
		r.AwaitStable(time.Minute)
		r.RunJob(first, "/compact", `{"keyspace": "ks"}`, "")
		for _, n := range r.Nodes {
			for _, cl := range []helenus.Consistency{helenus.One, helenus.Quorum} {
				_, err := r.Query(n, cl, "SELECT m FROM ks.large WHERE k = 1")
				e, _ := errors.AsType[*helenus.Error](err)
				if e == nil || e.Code != helenus.CodeReadFailure || e.Failures[0].Reason != 4 ||
					!strings.Contains(e.Message, "row too large") || !strings.Contains(e.Message, "512 KiB. Raise") {
					r.Errorf("%s at %s: %v", n.Name(), cl, err)
				}
			}
		}
		for i, n := range r.Nodes {
			r.Want(n, helenus.Quorum, fmt.Sprintf("UPDATE ks.large SET v = %d WHERE k = 1 IF EXISTS", i), "true")
			r.Want(n, helenus.Quorum, fmt.Sprintf("UPDATE ks.large SET v = -1 WHERE k = 1 IF v = %d", i), "true")
			for _, cl := range []helenus.Consistency{helenus.One, helenus.All} {
				r.Want(n, cl, "SELECT k FROM ks.large", "1")
			}
			r.Want(n, helenus.Serial, "SELECT v FROM ks.large WHERE k = 1", "-1")
			_, err := r.Query(n, helenus.Quorum, "INSERT INTO ks.large (k) VALUES (1) IF NOT EXISTS")
			r.WantError("a condition that returns the row", err, "row too large")
		}
		r.Must(first, helenus.All, "DELETE m FROM ks.large WHERE k = 1")
		r.Want(first, helenus.All, "SELECT m FROM ks.large WHERE k = 1", "null")
	})
}

// TestRowOfUnselectedElements: a row exists only through the elements of a collection that is not selected, and one
// replica has missed their deletion. Each case keeps none of the elements, or one that is not in that replica's sample.
func TestRowOfUnselectedElements(t *testing.T) {
	elements := func(from, to int) string {
		var all []string
		for i := from; i < to; i++ {
			all = append(all, fmt.Sprint(i))
		}
		return "{" + strings.Join(all, ",") + "}"
	}
	const count = 3 * row.SampleSize
	cases := []struct{ change, rows string }{
		{"UPDATE ks.u SET f = f - " + elements(0, count-1), "0"},
		{"UPDATE ks.u SET f = f - " + elements(0, count), ""},
		{"UPDATE ks.u USING TTL 1 SET f = f + " + elements(0, count-1), "2"},
		{"UPDATE ks.u USING TTL 1 SET f = f + " + elements(0, count), ""},
		{"DELETE f FROM ks.u", ""},
		{"DELETE FROM ks.u", ""},
	}
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}},
		func(r *harness.Cluster) {
			first := r.Nodes[0]
			second := r.Nodes[1]
			third := r.Nodes[2]
			r.Define("CREATE TABLE ks.u (k int PRIMARY KEY, v int, f set<int>) WITH read_repair = 'NONE'")
			// Only the first node has the elements, only the second has the changes, and the third has nothing.
			r.Kill(third)
			alone := func(up, down *sim.Node, statement func(k int) string) {
				r.Kill(down)
				r.RunFor(harness.ConvictionTime)
				for k := range cases {
					r.Must(up, helenus.One, fmt.Sprintf("%s WHERE k = %d", statement(k), k))
				}
				r.Operate(up, "/flush", `{"keyspace": "ks"}`)
				r.RestartAndWait(down)
				r.RunFor(harness.ConvictionTime)
			}
			alone(first, second, func(int) string { return "UPDATE ks.u SET f = f + " + elements(0, count) })
			alone(second, first, func(k int) string { return cases[k].change })
			for _, n := range []*sim.Node{first, second} {
				r.Want(n, helenus.Quorum, "SELECT count(k) FROM ks.u", "2")
				for k, c := range cases {
					for _, cl := range []helenus.Consistency{helenus.Quorum, helenus.Serial} {
						r.Want(n, cl, fmt.Sprintf("SELECT k FROM ks.u WHERE k = %d", k), c.rows)
					}
				}
			}
			for k, c := range cases {
				r.Want(first, helenus.Quorum, fmt.Sprintf("UPDATE ks.u SET v = 1 WHERE k = %d IF EXISTS", k),
					map[bool]string{true: "true", false: "false"}[c.rows != ""])
			}
		})
}

// TestConditionOnOtherColumn: a conditional write replaces a cell with a future timestamp, in a column that it does not
// read and an SSTable that a plain read of its condition would skip.
func TestConditionOnOtherColumn(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.f (k int PRIMARY KEY, a int, b int)")
		for i, column := range []string{"b", "a"} {
			r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("INSERT INTO ks.f (k, %s) VALUES (1, 1) USING TIMESTAMP %d",
				column, int64(1)<<60+int64(i)))
			for _, n := range r.Nodes {
				r.Operate(n, "/flush", `{"keyspace": "ks"}`)
			}
		}
		r.Want(r.Nodes[0], helenus.All, "UPDATE ks.f SET b = 2 WHERE k = 1 IF a = 1", "true")
		r.Want(r.Nodes[0], helenus.All, "SELECT b FROM ks.f WHERE k = 1", "2")
	})
}

// TestRepairInPages: three replicas have different parts of rows that take several pages.
func TestRepairInPages(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}},
		func(r *harness.Cluster) {
			r.Define("CREATE TABLE ks.p (k int, c int, s map<int, text> static, m map<int, text>, n map<int, text>, " +
				"PRIMARY KEY (k, c))")
			value, want := strings.Repeat("x", 4<<10), 0
			for _, absent := range r.Nodes {
				r.Kill(absent)
				r.RunFor(harness.ConvictionTime)
				up := r.Nodes[(want/12+1)%3]
				for range 12 {
					at := want * 7 % 36
					r.Must(up, helenus.Quorum, fmt.Sprintf("UPDATE ks.p SET s[%d] = '%s', m[%[1]d] = '%[2]s', "+
						"n[%[1]d] = '%[2]s' WHERE k = 1 AND c = 1", at, value))
					want++
				}
				r.Must(up, helenus.Quorum, fmt.Sprintf("INSERT INTO ks.p (k, c) VALUES (1, %d)", want))
				r.Operate(up, "/flush", `{"keyspace": "ks"}`)
				r.RestartAndWait(absent)
				r.RunFor(harness.ConvictionTime)
			}
			r.RunJob(r.Nodes[0], "/repair", `{"keyspace": "ks"}`, "")
			if summary := r.JobSummary(
				r.Nodes[0],
				"/repair",
				`{"keyspace": "ks"}`,
			); !strings.Contains(
				summary,
				" 0 rows",
			) {
				r.Errorf("a second repair: %s", summary)
			}
			for _, n := range r.Nodes {
				r.Want(n, helenus.One, "SELECT count(c) FROM ks.p", "4")
				got, err := r.Query(n, helenus.One, "SELECT s, m, n FROM ks.p WHERE k = 1 AND c = 1")
				if elements := strings.Count(got, value); elements != 3*want {
					r.Errorf("%s has %d elements: %v", n.Name(), elements, err)
				}
			}
		})
}

// TestResponsesAboveFrameLimit: what fits the limit for a row is served through a node that is not a replica, and a
// condition does not read the large columns of its rows.
func TestResponsesAboveFrameLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 75 MB to three replicas")
	}
	settings := map[string]string{"commitlog_segment_size": "4MiB", "commitlog_total_space": "256MiB",
		"max_mutation_size": "2MiB", "memtable_heap_space": "256MiB", "memory_limit": "1GiB",
		"read_request_timeout": "30s", "write_request_timeout": "30s"}
	harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 3, Settings: settings}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.doc (k text, c int, v int, parts map<int, text>, PRIMARY KEY (k, c))")
		keys := r.KeysOf(2, r.Nodes[:3]...)
		other := r.Nodes[3]
		value := strings.Repeat("x", 1<<20)
		for i := range 34 {
			r.Must(r.Nodes[0], helenus.All,
				fmt.Sprintf("UPDATE ks.doc SET parts[%d] = '%s' WHERE k = '%s' AND c = 0", i, value, keys[0]))
		}
		for _, cl := range []helenus.Consistency{helenus.One, helenus.Quorum, helenus.Serial} {
			got, err := r.Query(other, cl,
				"SELECT parts[3], collection_count(parts) FROM ks.doc WHERE k = '"+keys[0]+"'")
			if !strings.Contains(got, value) {
				r.Errorf("at %s: %d bytes, %v", cl, len(got), err)
			}
		}
		batch := "BEGIN BATCH "
		for c := range 400 {
			where := fmt.Sprintf(" WHERE k = '%s' AND c = %d", keys[1], c)
			r.Must(r.Nodes[0], helenus.All, "UPDATE ks.doc SET v = 1, parts[0] = '"+value[:100_000]+"'"+where)
			batch += "UPDATE ks.doc SET v = 2" + where + " IF v = 1; "
		}
		r.Want(other, helenus.Quorum, batch+"APPLY BATCH", "true")
	})
}

// TestElementsOfWriteAreCharged: the cells of a collection take far more memory than the request that has them.
func TestElementsOfWriteAreCharged(t *testing.T) {
	settings := map[string]string{"native_transport_max_request_data_in_flight": "256KiB"}
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: settings}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.e (k int PRIMARY KEY, l list<int>)")
		keys, elements := "0,", strings.Repeat("1,", 99)
		for k := range 40 {
			keys += fmt.Sprint(k+1, ",")
		}
		_, err := r.Query(r.Nodes[0], helenus.One, "UPDATE ks.e SET l = l + ["+elements+"1] WHERE k IN ("+keys+"99)")
		r.WantError("4,200 elements", err, "with its intermediate values")
	})
}

// TestUnneededCollections: neither a large static collection nor many dead elements block what does not select them.
func TestUnneededCollections(t *testing.T) {
	settings := map[string]string{"native_transport_max_request_data_in_flight": "512KiB"}
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: settings}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define("CREATE TABLE ks.n (k int, c int, v int, f set<int>, sv int static, s map<int, text> static, " +
			"PRIMARY KEY (k, c))")
		for i := range 80 {
			r.Must(n, helenus.All,
				fmt.Sprintf("UPDATE ks.n SET s[%d] = '%s' WHERE k = 1", i, strings.Repeat("x", 15<<10)))
			var elements []string
			for j := range 150 {
				elements = append(elements, fmt.Sprint(150*i+j))
			}
			r.Must(n, helenus.All, fmt.Sprintf("UPDATE ks.n USING TTL 1 SET f = f %c {%s} WHERE k = 2 AND c = 1",
				"+-"[i%2], strings.Join(elements, ",")))
		}
		r.RunFor(3 * time.Second)
		for _, n := range r.Nodes {
			r.Operate(n, "/flush", `{"keyspace": "ks"}`)
		}
		for _, cl := range []helenus.Consistency{helenus.One, helenus.All, helenus.Serial} {
			r.Want(n, cl, "SELECT count(*) FROM ks.n WHERE k = 2", "0")
		}
		for _, text := range []string{
			"UPDATE ks.n SET sv = 1 WHERE k = 1 IF EXISTS",
			"UPDATE ks.n SET sv = 2 WHERE k = 1 IF sv = 1",
			"DELETE s FROM ks.n WHERE k = 1 IF EXISTS",
			"UPDATE ks.n SET v = 1 WHERE k = 2 AND c = 1 IF v = null",
			"UPDATE ks.n SET v = 2 WHERE k = 2 AND c = 1 IF EXISTS",
		} {
			r.Want(n, helenus.All, text, "true")
		}
		r.Want(n, helenus.All, "SELECT v FROM ks.n WHERE k = 2", "2")
		r.Want(n, helenus.All, "SELECT f[5] FROM ks.n WHERE k = 2", "null")
	})
}
