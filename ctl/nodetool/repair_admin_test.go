package nodetool

import (
	"fmt"
	"strings"
	"testing"
)

// TestRepairAdmin has the columns that nodetool of Cassandra 5.0.9 shows.
func TestRepairAdmin(t *testing.T) {
	for _, tt := range []struct {
		line, asked, out string
	}{
		{"repair_admin list -a -st 5 -et 7", "[127.0.0.1:7199 { [] 5 7 true}]", "no sessions\n"},
		{"repair_admin summarize-repaired ks a -v", "",
			"ks       | a     | 0            | 7000         | (-5,5]=7000, (5,-5]=0\n"},
		{"repair_admin summarize-repaired", "",
			"keyspace | table | min_repaired | max_repaired\nks       | a     | 0            | 7000        \n"},
		{"repair_admin summarize-pending -v", "",
			"ks       | a     | 2 KiB (3 sstables / 1 sessions) | 0 bytes (0 sstables / 0 sessions) | 0 bytes (0 " +
				"sstables / 0 sessions) | 2 KiB (3 sstables / 1 sessions)\n"},
		{"repair_admin cleanup -f ks", "",
			"Cleaning up data from completed sessions...\nkeyspace | table | successful sessions | unsuccessful " +
				"sessions\nks       | a     | 1                   | 0"},
	} {
		var f fakeNode
		code, out, errs := run(&f, tt.line)
		if asked := fmt.Sprint(f.asked); code != 0 || !strings.Contains(out, tt.out) ||
			(tt.asked != "" && asked != tt.asked) {
			t.Errorf("%s: %d, asked %s\n%s%s", tt.line, code, asked, out, errs)
		}
	}
}
