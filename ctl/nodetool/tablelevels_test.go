package nodetool

import (
	"bytes"
	"strings"
	"testing"

	"helenus/internal/adminapi/report"
)

// TestLevelsOfTables: as nodetool tablestats of Cassandra 5.0.9 shows such tables.
func TestLevelsOfTables(t *testing.T) {
	var out bytes.Buffer
	printTable(&out, &report.TableStats{Keyspace: "ks", Table: "l", SSTables: 1, Fanout: 10, Levels: []int{5, 10, 101},
		LevelBytes: []int64{32}}, "\t\t", "l", false)
	printTable(&out, &report.TableStats{Keyspace: "ks", Table: "t", Window: "2 HOURS", LongestSeconds: 7}, "\t\t", "t",
		false)
	for _, want := range []string{
		"\t\tMax SSTable size: 0B\n\t\tSSTables in each level: [5/4, 10, 101/100, 0, 0, 0, 0, 0, 0]\n\t\tSSTable " +
			"bytes in each level: [32, 0, 0, 0, 0, 0, 0, 0, 0]\n\t\tSpace used (live)",
		"\t\tSSTables Time Window: 2 HOURS, max duration: 7 seconds\n\t\tSpace used (live)",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in\n%s", want, out.String())
		}
	}
}
