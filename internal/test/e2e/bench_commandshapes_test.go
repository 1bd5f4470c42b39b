//go:build linux

package e2e

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"helenus/internal/cql/proto"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
)

// The shapes in this file are commands that work on a whole table. Except for TRUNCATE, an operation is one row.

const commandRowBytes = 200

// commandRows returns the number of rows that a command works on.
func commandRows() int { return int(cmp.Or(*diskRowsFlag, 100_000)) }

func (c *shapeClient) truncate(table string) {
	if _, err := c.conn.Query(c.t.Context(), "TRUNCATE bench."+table); err != nil {
		c.t.Fatalf("%s: TRUNCATE %s: %v", c.s.name, table, err)
	}
}

// maintenanceShapes flush, compact and truncate tables.
func maintenanceShapes() shapeData {
	const files = 4
	rows := commandRows()
	// The SSTables overlap, because consecutive keys have unrelated tokens.
	writeRows := func(c *shapeClient, first, count int) {
		c.write("INSERT INTO bench.maintained (k, v) VALUES (?, ?)", count, 1, shapeInFlight,
			func(i int) []proto.Value { return append(ints(first+i), textValue(first+i, commandRowBytes)) })
	}

	return shapeData{name: "maintenance", load: func(c *shapeClient) {
		c.createTable("maintained", "k int PRIMARY KEY, v text")
		c.createTable("fixture", "k int PRIMARY KEY, v text")
	}, shapes: []workloadShape{
		{name: "flush, per row", setUp: func(c *shapeClient) {
			c.s.flush() // the tables of other shapes
			writeRows(c, 0, rows)
		}, command: func(c *shapeClient) int64 {
			c.s.flush()
			return int64(rows)
		}},
		{name: "compaction of four SSTables, per row", setUp: func(c *shapeClient) {
			c.truncate("maintained")
			for f := range files {
				writeRows(c, f*rows/files, rows/files)
				c.s.flush()
			}
		}, command: func(c *shapeClient) int64 {
			c.s.compact("maintained")
			return int64(rows)
		}},
		{name: "TRUNCATE of one row", command: (*shapeClient).truncateRepeatedly},
	}}
}

// truncateRepeatedly does what a test suite does between its cases. Each TRUNCATE takes an automatic snapshot.
func (c *shapeClient) truncateRepeatedly() (count int64) {
	insert := c.statement("INSERT INTO bench.fixture (k, v) VALUES (1, 'a')")
	for began := time.Now(); time.Since(began) < c.size.cell; count++ {
		if _, err := c.execute(insert); err != nil {
			c.t.Fatalf("%s: %s: %v", c.s.name, insert.Text, err)
		}
		c.truncate("fixture")
	}
	return count
}

// copyShapes import and export a CSV file, with ctl cql on Helenus and with cqlsh on Cassandra.
func copyShapes() shapeData {
	rows := commandRows()
	var dir string // has ctl and the files
	copyRows := func(c *shapeClient, direction, file, verb string) int64 {
		statement := fmt.Sprintf("COPY bench.copied (k, added, name, note, price) %s '%s'", direction, file)
		if output := c.runShell(dir, statement); !strings.Contains(output, fmt.Sprintf("%d rows %s", rows, verb)) {
			c.t.Fatalf("%s: %s:\n%s", c.s.name, statement, output)
		}
		return int64(rows)
	}
	exportRows := func(c *shapeClient) int64 { return copyRows(c, "TO", "out.csv", "exported") }
	importRows := func(c *shapeClient) int64 { return copyRows(c, "FROM", "rows.csv", "imported") }

	return shapeData{name: "copied", load: func(c *shapeClient) {
		if dir == "" {
			dir = c.t.TempDir()
			testagent.BuildAs(c.t, filepath.Join(dir, "ctl"))
			if err := os.WriteFile(filepath.Join(dir, "rows.csv"), copiedRows(rows), 0o600); err != nil {
				c.t.Fatal(err)
			}
		}
		c.createTable("copied", "k int PRIMARY KEY, added timestamp, name text, note text, price double")
		importRows(c)
		c.s.flush()
	}, shapes: []workloadShape{
		{name: "COPY TO, per row", command: exportRows},
		{name: "COPY FROM, per row", setUp: func(c *shapeClient) { c.truncate("copied") }, command: importRows},
	}}
}

// copiedRows returns a CSV file with rows of about commandRowBytes.
func copiedRows(rows int) (file []byte) {
	for k := range rows {
		file = fmt.Appendf(file, "%d,2026-03-01 10:%02d:%02d.250+0000,item %[1]d,%[4]s,%d.5\n", k, k/60%60, k%60,
			textValue(k, commandRowBytes-50).Bytes, k%1000)
	}
	return file
}

// runShell executes a command in the server's own shell, and charges its CPU time. dir must contain ctl.
func (c *shapeClient) runShell(dir, statement string) string {
	host, port, _ := net.SplitHostPort(c.s.addresses()[0]) // it has been dialed, so it is valid
	cmd := exec.Command(filepath.Join(dir, "ctl"), "cql", host, port, "-e", statement)
	if !c.s.isHelenus() {
		cmd = peer.Clients(c.t).CqlshCommand(host, port, "-e", statement)
	}
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "HOME="+dir) // the user's settings and logins must not apply

	output, err := cmd.CombinedOutput()
	if err != nil {
		c.t.Fatalf("%s: %s: %v\n%s", c.s.name, statement, err, output)
	}
	c.shellCPU += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime() // with cqlsh's worker processes
	return string(output)
}
