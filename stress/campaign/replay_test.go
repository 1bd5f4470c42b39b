package campaign

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"helenus/internal/cql/client"
	"helenus/stress"
	"helenus/stress/classic"
	"helenus/stress/fql"
	"helenus/stress/replay"
)

func TestReplayKeepsThePace(t *testing.T) {
	// There are ten reads in the first second, none for 19 seconds, and then one that fails.
	var log strings.Builder
	add := func(millis int64, text string) {
		fmt.Fprintf(&log, `{"timestamp":%q,"type":"QUERY","consistency":"ONE","query":%q}`+"\n",
			time.UnixMilli(1_800_000_000_000+millis).UTC().Format(time.RFC3339Nano), text)
	}
	for i := range int64(10) {
		add(100*i, "SELECT v FROM ks.t WHERE k = 7")
	}
	add(20_000, "SELECT k FROM ks.t WHERE k = 'private'")
	path := filepath.Join(t.TempDir(), "queries-1.jsonl")
	if err := os.WriteFile(path, []byte(log.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	files, err := fql.Open([]string{path})
	if err != nil {
		t.Fatal(err)
	}

	withNode(t, func(b *bench) {
		address := strings.TrimSpace(b.files["nodes"].String())
		conn, err := client.Connect(b.t.Context(), address, client.Config{Dial: b.env.Dial})
		if err != nil {
			b.t.Fatal(err)
		}
		defer conn.Close()
		_, err1 := conn.Query(b.t.Context(),
			"CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
		_, err2 := conn.Query(b.t.Context(), "CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		plan, err3 := replay.Scan(b.t.Context(), files, replay.Options{})
		if err := errors.Join(err1, err2, err3); err != nil {
			b.t.Fatal(err)
		}

		defer plan.Close()

		for speed, seconds := range map[float64]float64{1: 20, 4: 5} {
			s := classic.Replay()
			s.Nodes.Addresses = []string{address}
			s.Rate.Threads = 4
			s.Log.Interval = time.Second
			s.Own.HTML, s.Own.JSON = "r.html", "r.json"
			var res *stress.Result
			res, err = Replay(b.t.Context(), s, b.env, plan, speed)
			if err != nil {
				b.t.Fatal(err)
			}
			if math.Abs(res.Seconds-seconds) > 0.05 || res.Tallies[0].Operations != 10 || res.Tallies[1].Errors != 1 {
				b.t.Errorf("speed %g: %d reads and %d errors in %g s", speed, res.Operations, res.ErrorCount(),
					res.Seconds)
			}
		}
		for _, name := range []string{"r.html", "r.json"} {
			text := b.files[name].String()
			hasKind := strings.Contains(text, "1:select ks.t is SELECT v FROM ks.t WHERE k = ?")
			if !hasKind || !strings.Contains(text, "error code 0x2200") || strings.Contains(text, "private") {
				b.t.Errorf("%s lacks the kind or the error code, or has a value", name)
			}
		}
	})
}
