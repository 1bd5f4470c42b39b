package clients

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/test/testenv"
)

// triesMax limits the retries for the failed rows of one part.
const triesMax = 5

// TestFlightsKilled loads all flights with cqlsh's COPY FROM in 20 parts, and kills the node during each. Rows that
// cqlsh reports as failed are written again. COPY TO must then return the source, so no acknowledged row is lost.
func TestFlightsKilled(t *testing.T) {
	testenv.NeedSoak(t)
	testenv.Need(t, testenv.Clients)
	parts := testenv.Scale(20)
	python := pythonOf(t)
	n := theNode(t, "")
	dir := t.TempDir()
	source := filepath.Join(dir, "flights.csv")
	if got := flights(t, python, source, flightsCount+1); got != flightsCount {
		t.Fatalf("the package has %d flights, not %d", got, flightsCount)
	}
	all := lines(t, source)
	head, all := all[0], all[1:]
	columns := strings.Join(flightsColumns, ", ")
	shell := func(statement string, progress func()) string { return n.shell(python, dir, statement, progress) }
	if output := shell("CREATE KEYSPACE killed WITH replication = {'class': 'SimpleStrategy', "+
		"'replication_factor': 1};CREATE TABLE killed.flights (origin text, day date, time time, carrier text, "+
		"flight int, dest text, tailnum text, dep_delay smallint, arr_delay smallint, air_time smallint, distance "+
		"int, time_hour timestamp, PRIMARY KEY ((origin, day), time, carrier, flight))", nil); output != "" {
		t.Fatalf("creating the schema printed %q, want no output", output)
	}
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	again := 0
	kills := 0
	rng := rand.New(rand.NewPCG(seed, 1))
	for part := range parts {
		rows, output := all[part*len(all)/parts:(part+1)*len(all)/parts], ""
		for try := 0; len(rows) > 0; try++ {
			if try > triesMax {
				t.Fatalf("part %d: %d rows are not written after %d tries; cqlsh printed:\n%s", part, len(rows), try,
					output)
			}
			write(t, filepath.Join(dir, "part.csv"), head+"\n"+strings.Join(rows, "\n"))
			_ = os.Remove(filepath.Join(dir, "part.err")) // it does not exist if no row failed
			var killed <-chan error
			kill := func() {
				if kills > part {
					return
				}
				kills++
				killed = n.restartIn(time.Duration(rng.IntN(1500)) * time.Millisecond)
			}
			output = shell("COPY killed.flights ("+columns+") FROM 'part.csv' WITH HEADER = TRUE AND ERRFILE = "+
				"'part.err' AND REQUESTTIMEOUT = 5 AND CHILDTIMEOUT = 10", kill)
			if killed != nil {
				if err := <-killed; err != nil {
					t.Fatalf("restart: %v", err)
				}
			}
			aside := failed(t, rows, filepath.Join(dir, "part.err"))
			// If cqlsh gives up, it does not report which rows were written, so retry all of them.
			if strings.Contains(output, fmt.Sprintf("\n%d rows imported from 1 files", len(rows)-len(aside))) {
				rows = aside
			}
			again += len(rows)
		}
	}
	if kills != parts {
		t.Errorf("the node was killed %d times, not %d", kills, parts)
	}
	t.Logf("%d rows were reported as failed and written again", again)
	if output := shell("COPY killed.flights ("+columns+") TO 'out.csv' WITH HEADER = TRUE",
		nil); !strings.Contains(output, fmt.Sprintf("%d rows exported", flightsCount)) {
		t.Errorf("cqlsh says:\n%s", output)
	}
	if got, want := same(t, source, filepath.Join(dir, "out.csv")),
		fmt.Sprintf("%d lines, the same\n", flightsCount+1); got != want {
		t.Errorf("comparing the export with the source = %q, want %q", got, want)
	}
}

// restartIn kills and restarts the node after a delay. The channel receives the result once the node serves again.
func (n *node) restartIn(after time.Duration) <-chan error {
	done := make(chan error, 1)
	go func() {
		<-time.After(after)
		done <- exec.Command("sh", "-c", n.restart).Run()
	}()
	return done
}

// shell runs a statement in cqlsh and returns its output. It calls progress once COPY has written its first rows.
func (n *node) shell(python, dir, statement string, progress func()) string {
	host, port, _ := strings.Cut(n.addr, ":")
	cmd := exec.Command(filepath.Join(filepath.Dir(python), "cqlsh"), "--request-timeout=5", host, port, "-e",
		statement)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "HOME="+dir, "TZ=UTC", "PYTHONUTF8=1", "PYTHONUNBUFFERED=1")
	out := watched{progress: progress}
	var complaints strings.Builder // warnings, and COPY's failed attempts
	cmd.Stdout, cmd.Stderr = &out, &complaints
	if err := cmd.Run(); err != nil {
		return fmt.Sprintf("%s%s%v", &out, &complaints, err)
	}
	// cqlsh warns about any release but its own
	_, output, _ := strings.Cut(out.String(), "All features may not work!\n")
	return strings.TrimSpace(output)
}

// watched collects output and calls progress once COPY has written its first rows.
type watched struct {
	strings.Builder
	progress func()
}

func (w *watched) Write(b []byte) (int, error) {
	n, err := w.Builder.Write(b)
	if w.progress != nil && strings.Contains(w.String(), "Processed: ") {
		w.progress()
		w.progress = nil
	}
	return n, err
}

// failed returns the rows listed in cqlsh's error file. cqlsh reformats them, so they are matched by key.
func failed(t *testing.T, rows []string, name string) []string {
	t.Helper()
	if _, err := os.Stat(name); err != nil {
		return nil
	}
	key := func(row string) string { return strings.Join(strings.SplitN(row, ",", 6)[:5], ",") }
	aside := map[string]bool{}
	for _, row := range lines(t, name) {
		aside[key(row)] = true
	}
	return slices.DeleteFunc(slices.Clone(rows), func(row string) bool { return !aside[key(row)] })
}
