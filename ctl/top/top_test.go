package top

import (
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
)

// crowd returns a cluster with the given number of nodes, the last of which is down.
func crowd(nodes int) *overview.Cluster {
	c := &overview.Cluster{At: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), About: report.Cluster{Name: "crowd"},
		Series: report.Series{Reads: []float32{0, 5, 10}, ReadP99: []float32{0, 900, 1800}, Writes: []float32{1, 1, 1},
			WriteP99: []float32{1, 1, 1}, Errors: []float32{0, 0, 0}}}
	for i := range nodes {
		n := overview.Node{Member: report.Member{Address: "10.0.0." + string(rune('a'+i%26)), Datacenter: "dc1",
			Rack: "r1", Liveness: report.Up, Movement: report.Normal}}
		if i == nodes-1 {
			n.Address, n.Liveness = "10.9.9.9", report.Down
		}
		c.Nodes = append(c.Nodes, n)
	}
	for i := range 20 {
		c.Tables = append(c.Tables, overview.Table{Keyspace: "ks", Name: "t" + string(rune('a'+i)), Reads: float32(i)})
	}
	c.Statements.Statements = []report.Statement{{Text: "SELECT a FROM t WHERE b = ?", Keyspace: "ks", Table: "t",
		StatementCounts: report.StatementCounts{Calls: 7, Nanos: 3e9}, P99Micros: 2_500_000}}
	c.Tables = append(c.Tables, overview.Table{Keyspace: "system", Name: "local", Reads: 1000})
	return c
}

func TestScreen(t *testing.T) {
	for _, nodes := range []int{1, 3, 300} {
		for _, height := range []int{5, 24, 60} {
			lines := screen(crowd(nodes), 80, height, style{})
			if len(lines) > height {
				t.Errorf("%d nodes take %d lines of %d", nodes, len(lines), height)
			}
			for _, l := range lines {
				if n := len([]rune(l)); n > 80 {
					t.Errorf("%d letters in %q", n, l)
				}
			}
			text := strings.Join(lines, "\n")
			if height < 24 {
				continue
			}
			// The down node must be visible at any cluster size, and so must the busiest table.
			for _, want := range []string{"crowd", "10.9.9.9  down", "ks.tt", "1.8 ms", "▁▅█", "2.5 s", "SELECT a"} {
				if !strings.Contains(text, want) {
					t.Errorf("%d nodes, %d lines: no %q in\n%s", nodes, height, want, text)
				}
			}
			if strings.Contains(strings.ReplaceAll(text, "systemctl", ""), "system") {
				t.Error("tables of the system are among the busiest")
			}
		}
	}
}

func TestNodesComeBeforeIdleTables(t *testing.T) {
	c := crowd(9)
	c.Events = make([]overview.Event, eventsMax)
	for i := range c.Tables {
		c.Tables[i].Reads = 0
	}
	if text := strings.Join(screen(c, 80, 23, style{}), "\n"); strings.Contains(text, " more") {
		t.Errorf("nodes are hidden in\n%s", text)
	}
}

func TestQuitKey(t *testing.T) {
	for _, key := range []string{"q", "\x03"} {
		rest := strings.NewReader("x" + key + "y")
		awaitQuitKey(iotest.OneByteReader(rest))
		if rest.Len() != 1 {
			t.Errorf("%q: %d keys were not read, want 1", key, rest.Len())
		}
	}
}

func TestNodeColumns(t *testing.T) {
	c := crowd(2)
	c.Nodes[0].Series = report.Series{Reads: []float32{0}, Writes: []float32{0}, ReplicaReads: []float32{1200},
		ReplicaWrites: []float32{30}, CPU: []float32{0.37}, DiskUsed: []float32{0.5}, Memory: []float32{3 << 30},
		Received: []float32{7 << 20}, Sent: []float32{0}}
	c.Nodes[0].Slow = []report.Slowness{{Resource: report.SlowCPU}}
	for width, want := range map[int][]string{
		160: {"NODE STATE SLOW DC RACK LOAD DISK CPU MEMORY NET IN NET OUT CLIENT R/W REPLICA R/W READ P99 WRITE P99",
			"10.0.0.a up CPU dc1 r1 – 50% 37% 3 GiB 7 MiB/s 0 bytes/s 0/0 1,200/30 – –",
			"10.9.9.9 down – dc1 r1 – – – – – – –/– –/– – –"},
		60: {"NODE STATE SLOW DISK CPU CLIENT R/W REPLICA R/W", "10.0.0.a up CPU 50% 37% 0/0 1,200/30",
			"10.9.9.9 down – – – –/– –/–"},
	} {
		for i, line := range nodeRows(c.Nodes, width, style{}) {
			if got := strings.Join(strings.Fields(line), " "); got != want[i] {
				t.Errorf("width %d: got %q, want %q", width, got, want[i])
			}
		}
	}
}
