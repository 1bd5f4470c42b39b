package agent

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"

	"helenus/internal/cql/proto"
	"helenus/internal/vfs/vfstest"
)

// The estimates that Spark's connector reads add up to the table, and their ranges cover the ring.
func TestSizeEstimates(t *testing.T) {
	const rows = 5000
	r := start(t, vfstest.NewMem(), "num_tokens=16")
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY, v text)", "CREATE TABLE ks.none (k int PRIMARY KEY)")
	insert, err := r.Prepare(t.Context(),
		fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (?, '%s')", strings.Repeat("x", 100)), "")
	if err != nil {
		t.Fatal(err)
	}
	for k := range rows {
		req := r.ExecuteRequest(insert, proto.Value{Bytes: []byte{0, 0, byte(k >> 8), byte(k)}})
		if _, err := r.Do(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	if code, body := r.ask("/flush", `{"keyspace": "ks"}`); code != 200 {
		t.Fatalf("/flush returned %d %s, want 200", code, body)
	}
	lines := strings.Split(strings.TrimSpace(r.cql("SELECT range_start, range_end, partitions_count, "+
		"mean_partition_size FROM system.size_estimates WHERE keyspace_name = 'ks' AND table_name = 't'")), "\n")
	if len(lines) != 17 { // 16 tokens, and the range over the end of the ring in two
		t.Fatalf("%d ranges", len(lines))
	}
	partitions, share := 0, 0.0
	for _, line := range lines {
		f := strings.Fields(strings.ReplaceAll(line, "'", ""))
		from, _ := strconv.ParseInt(f[0], 10, 64)
		to, _ := strconv.ParseInt(f[1], 10, 64)
		count, _ := strconv.Atoi(f[2])
		width := float64(uint64(to)-uint64(from)) / math.MaxUint64
		if want := width * rows; math.Abs(float64(count)-want) > 5*math.Sqrt(want)+1 {
			t.Errorf("%s: %d partitions, about %.0f lie there", line, count, want)
		}
		if f[3] != "149" { // as Cassandra 5.0.9 says of such rows
			t.Errorf("%s: partitions of %s bytes", line, f[3])
		}
		partitions, share = partitions+count, share+width
	}
	if math.Abs(float64(partitions-rows)) > 17 || math.Abs(share-1) > 1e-9 {
		t.Errorf("%d partitions in %v of the ring", partitions, share)
	}
	r.wants("SELECT count(*) FROM system.table_estimates WHERE keyspace_name = 'ks' AND table_name = 't' AND "+
		"range_type = 'local_primary'", "17\n")
	r.wants("SELECT max(partitions_count), max(mean_partition_size), count(*) FROM system.size_estimates WHERE "+
		"keyspace_name = 'ks' AND table_name = 'none'", "0 0 17\n")
}
