package agent

import (
	"fmt"
	"testing"

	"helenus/internal/adminapi/report"
	"helenus/internal/test/testagent"
	"helenus/internal/vfs/vfstest"
)

// The console's list of tables adds up these figures, and promises the totals of ctl diskusage.
func TestTableSizesAgreeWithDiskUsage(t *testing.T) {
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS)
	for _, table := range []string{"indexed", "truncated", "dropped"} {
		r.cql(fmt.Sprintf("CREATE TABLE ks.%s (id int PRIMARY KEY, email text)", table),
			fmt.Sprintf("CREATE INDEX ON ks.%s (email)", table),
			fmt.Sprintf("INSERT INTO ks.%s (id, email) VALUES (1, 'ann@example.com')", table))
	}
	post[report.Empty](r, "/snapshots", `{"name": "also-keeps-the-files"}`)
	r.cql("TRUNCATE ks.truncated", "DROP TABLE ks.dropped")

	// The node may still flush or compact a system table between the two requests.
	testagent.Eventually(t, "equal totals", func() string {
		list := get[report.TableList](r, "/tables")
		live, snapshots := int64(0), list.DroppedSnapshotBytes
		byName := map[string]report.TableStats{}
		for _, table := range list.Tables {
			live += table.DiskBytes()
			snapshots += table.ExclusiveSnapshotBytes
			byName[table.Table] = table
		}
		if *byName["indexed"].IndexBytes == 0 || byName["truncated"].ExclusiveSnapshotBytes == 0 ||
			list.DroppedSnapshotBytes == 0 {
			return fmt.Sprintf("a size is missing in %+v", list)
		}

		for _, v := range get[report.Volumes](r, "/volumes").Volumes {
			live -= v.NeededBytes + v.GarbageBytes
			snapshots -= v.SnapshotBytes
		}
		if live != 0 || snapshots != 0 {
			return fmt.Sprintf("the tables have %d more live bytes and %d more in snapshots", live, snapshots)
		}
		return ""
	})
}
