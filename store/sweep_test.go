package store

import (
	"bytes"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
	"helenus/internal/test/testlog"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// sweep is a store whose files are corrupted one at a time. It has rows in an SSTable, rows in the commit log, and rows
// that were overwritten, deleted in another SSTable, deleted in the commit log, or truncated.
type sweep struct {
	t     *testing.T
	whole *vfstest.Mem
	defs  []*schema.Table
	want  map[string]string // by table and key; "": nothing may be there
	// old is what a row was before its last write, which a corrupt log may lose.
	old map[string]string

	files, cases, failing, losing int
}

const sweepKeys = 40

func newSweep(t *testing.T) *sweep {
	w := &sweep{t: t, whole: vfstest.NewMem(), defs: []*schema.Table{definition(t, 0, 0), definition(t, 1, 0)},
		want: map[string]string{}, old: map[string]string{}}
	for _, def := range w.defs { // so that corruption affects some rows of a file, not all
		def.Options.Compression = map[string]string{"class": "LZ4Compressor", "chunk_length_in_kb": "1"}
	}
	s := w.open(w.whole, nil)
	at := 0
	write := func(def, key int, text string) {
		at++
		name := fmt.Sprintf("%d/%d", def, key)
		texts := make([]string, len(w.defs))
		texts[def] = fmt.Sprintf("partition %d del=%d/%d", key, at, deletedSecond-10)
		w.old[name], w.want[name] = w.want[name], ""
		if text != "" {
			texts[def] = fmt.Sprintf("partition %d\nrow a,1 live=%d v=%d@%d w=%s@%d", key, at, at, at,
				strings.Repeat(text, 300), at)
			w.want[name] = fmt.Sprint(at)
		}
		must(t, <-apply(s, mutate(t, w.defs, texts...)).done)
	}
	for key := range sweepKeys {
		write(0, key, "a")
		write(1, key, "t") // these are truncated
	}
	must(t, s.FlushAll(t.Context()))
	for key := 0; key < sweepKeys; key += 4 {
		write(0, key, "b")
		write(0, key+1, "")
	}
	must(t, s.Flush(t.Context(), w.defs[0].ID))
	write(0, 3, "c")
	must(t, s.Flush(t.Context(), w.defs[0].ID))
	must(t, s.Truncate(t.Context(), w.defs[1].ID))
	for key := range sweepKeys {
		w.want[fmt.Sprintf("1/%d", key)], w.old[fmt.Sprintf("1/%d", key)] = "", ""
	}
	for key := range sweepKeys / 2 {
		write(1, key+100, "d")
	}
	// Without files, truncating is a marker in the log alone.
	must(t, s.Truncate(t.Context(), w.defs[1].ID))
	for key := range sweepKeys / 2 {
		w.want[fmt.Sprintf("1/%d", key+100)], w.old[fmt.Sprintf("1/%d", key+100)] = "", ""
	}
	for key := range 12 {
		write(0, 2+4*(key%10), "e")
		write(1, key+200, "f")
	}
	w.check(s, "as it is", false)
	w.whole = w.whole.Kill()
	must(t, s.Close())
	return w
}

func (w *sweep) open(m *vfstest.Mem, log *slog.Logger) *Store {
	w.t.Helper()
	o := tiny(m, commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	o.ManualCompaction = true
	o.LogBytesMax = 1 << 30
	o.MemtableBytes = 8 << 20
	if log != nil {
		o.Log = log
	}
	s, err := Open(o, schemaOf(w.defs...), 1)
	if err != nil {
		w.t.Fatalf("open: %v", err)
	}
	return s
}

// get reads one row.
func (w *sweep) get(s *Store, def *schema.Table, key int) (string, error) {
	k := []byte{0, 0, byte(key >> 8), byte(key)}
	c := &row.Command{Table: def, Now: readSecond, Keys: []row.Key{{Prefix: murmur.Prefix(k), Bytes: k}},
		Filter: row.Filter{Slices: row.AllRows()}}
	ps, err := s.Read(c, Blocking)
	if err != nil {
		return "", err
	}
	defer ps.Close()
	text, err := rowtest.PrintAll(nil, def, row.Visible(ps, c, true, nil))
	return valuesIn(string(text))[fmt.Sprint(key)], err
}

// check reads all rows. Each is right, or its read fails; with lossy set, what a corrupt log lost may be as it was
// before. It gives how many reads fail and how many are lost.
func (w *sweep) check(s *Store, what string, lossy bool) (failed, lost int) {
	w.t.Helper()
	for name, want := range w.want {
		var def, key int
		_, err := fmt.Sscanf(name, "%d/%d", &def, &key)
		must(w.t, err)
		got, err := w.get(s, w.defs[def], key)
		switch {
		case err != nil:
			failed++
		case got == want:
		case lossy && got == w.old[name]:
			lost++
		default:
			w.t.Errorf("%s: the row of key %s is %q, want %q", what, name, got, want)
		}
	}
	return failed, lost
}

// everyFile lists the files below a directory.
func everyFile(t *testing.T, m *vfstest.Mem, dir string) (out []string) {
	names, err := m.List(dir)
	must(t, err)
	for _, n := range names {
		n = path.Join(dir, n)
		if info, err := m.Stat(n); err == nil && info.IsDir {
			out = append(out, everyFile(t, m, n)...)
		} else if !strings.HasSuffix(n, "/lock") {
			out = append(out, n)
		}
	}
	return out
}

// damages returns corrupt versions of a file's contents, by the kind of corruption.
func damages(b []byte, r *rand.Rand) map[string][]byte {
	out := map[string][]byte{"emptied": {}, "zeroed": make([]byte, len(b)), "cut": b[:len(b)/2]}
	for i := range 3 {
		flipped := bytes.Clone(b)
		if len(b) > 0 {
			flipped[r.IntN(len(b))] ^= 1 << r.IntN(8)
		}
		out[fmt.Sprintf("flipped %d", i)] = flipped
	}
	return out
}

// TestCorruptEveryFile checks that, whatever happens to one file, the store opens, reports the corrupt file, returns
// every row that the corruption did not affect, and returns nothing that was deleted or truncated. This must also hold
// after it has compacted the other SSTables, scrubbed, and restarted.
func TestCorruptEveryFile(t *testing.T) {
	testenv.Slow(t)
	w := newSweep(t)
	r := rand.New(rand.NewPCG(5, 5))
	defer func() {
		t.Logf("%d files corrupted in %d ways; %d times reads failed, %d times rows of the log were lost", w.files,
			w.cases, w.failing, w.losing)
		if w.failing < 10 || w.losing < 5 {
			t.Error("too little was corrupted")
		}
	}()
	for _, dir := range []string{"data", "log"} {
		for _, name := range everyFile(t, w.whole, dir) {
			b, err := vfs.ReadFile(w.whole, name, 1<<30)
			must(t, err)
			w.files++
			if strings.HasPrefix(name, "data/ks/") {
				m := w.whole.Kill()
				must(t, m.Remove(name))
				w.damaged(m, name, name+" removed")
			}
			for how, content := range damages(b, r) {
				m := w.whole.Kill()
				f, err := m.Create(name)
				must(t, err)
				_, err = f.Write(content)
				must(t, err)
				must(t, f.Close())
				w.damaged(m, name, name+" "+how)
			}
		}
	}
}

func (w *sweep) damaged(m *vfstest.Mem, name, what string) {
	t := w.t
	logger, log := testlog.New()
	s := w.open(m, logger)
	inLog := strings.HasPrefix(name, "log/")

	// Reads by key can do without Index.db, until a check or a compaction has found the SSTable corrupt.
	if strings.HasSuffix(name, "Index.db") {
		for _, def := range w.defs {
			w.check(s, what+", not verified", false)
			_ = s.Verify(t.Context(), def.ID, VerifyOptions{}, func(int64) {}) // it marks what is corrupt
		}
	}

	failed, lost := w.check(s, what, inLog)
	w.cases++
	if failed > 0 {
		w.failing++
	}
	if lost > 0 {
		w.losing++
	}
	named := strings.Contains(log.String(), path.Base(name))
	if (failed > 0 || lost > 0) && !named {
		t.Errorf("%s: %d reads fail, %d rows are lost, and nobody says so: %s", what, failed, lost, log.String())
	}
	if failed > 0 != (len(s.CorruptFiles()) > 0) || (inLog && failed > 0) {
		t.Errorf("%s: %d reads fail, and these files are corrupt: %v", what, failed, s.CorruptFiles())
	}
	if strings.Contains(what, "flipped") && lost > 1 {
		t.Errorf("%s: %d rows are lost", what, lost)
	}
	for _, def := range w.defs { // which drops tombstones that cover nothing any more
		must(t, s.Compact(t.Context(), def.ID))
	}
	if again, _ := w.check(s, what+", compacted", inLog); again != failed {
		t.Errorf("%s: %d reads fail after a compaction, %d before", what, again, failed)
	}
	if failed > 0 {
		w.scrub(s, what, failed)
	}
	must(t, s.Close())
	s = w.open(m, nil)
	w.check(s, what+", opened again", true)
	must(t, s.Close())
}

// scrub scrubs all tables. Only the rows that could not be read before may be missing afterwards.
func (w *sweep) scrub(s *Store, what string, failed int) {
	said := ""
	for _, def := range w.defs {
		result, err := s.Scrub(w.t.Context(), def.ID, ScrubOptions{}, func(int64) {})
		if err != nil {
			w.t.Errorf("%s: scrub: %v", what, err)
		}
		said += result.String()
		lost := result.Lost+result.Unknown > 0
		if recorded := len(s.Loss(def.ID).Missing) > 0; recorded != lost {
			w.t.Errorf("%s: the scrub says %q, and a loss is recorded: %t", what, result, recorded)
		}
		must(w.t, s.AcceptLoss(w.t.Context(), def.ID))
	}
	missing := 0
	for name, want := range w.want {
		var def, key int
		_, err := fmt.Sscanf(name, "%d/%d", &def, &key)
		must(w.t, err)
		got, err := w.get(s, w.defs[def], key)
		if err != nil || got != want {
			missing++
		}
		if err == nil && got != want { // the next check shall not stumble over it
			w.old[name] = got
		}
	}
	if (missing > 0 && !strings.Contains(said, "partitions lost")) || (strings.HasSuffix(what, "Data.db removed") &&
		!strings.Contains(said, "unknown")) {
		w.t.Errorf("%s: %d rows are not right, and the scrub says: %s", what, missing, said)
	}
	if missing > failed || len(s.CorruptFiles()) > 0 {
		w.t.Errorf("%s: after a scrub %d rows are not right, %d could not be read before; corrupt: %v", what, missing,
			failed, s.CorruptFiles())
	}
}
