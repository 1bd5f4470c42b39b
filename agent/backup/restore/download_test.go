package restore

import (
	"bytes"
	"io"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/internal/bucket"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store"
	"helenus/store/row"
	"helenus/store/row/rowtest"
	"helenus/store/transfer"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type writeResult chan error

func (r writeResult) WriteDone(w *store.PendingWrite) { r <- w.Err }

func openStore(t *testing.T, fsys vfs.FS, all *schema.Schema, moreDirs ...string) *store.Store {
	t.Helper()
	random := rand.NewChaCha8([32]byte{1})
	data, err := store.Open(store.Options{FS: fsys, DataDir: "/data", MoreDataDirs: moreDirs, LogDir: "/log",
		Partitioner: token.Murmur3Partitioner{}, Log: slog.New(slog.DiscardHandler), Now: time.Now,
		Rand: func(b []byte) { _, _ = random.Read(b) }, Budget: budget.New("store", 1<<30), MemtableBytes: 1 << 20,
		CacheBytes: 1 << 20, ManualCompaction: true}, all, 1)
	must(t, err)
	return data
}

func mutationOf(t *testing.T, def *schema.Table) []byte {
	var b row.Builder
	b.Reset()
	must(t, rowtest.ParseInto(&b, def, "partition 1\nrow live=1"))
	return b.Finish(nil)
}

// storeWithSSTable opens a store whose only table has one SSTable, and exports it.
func storeWithSSTable(t *testing.T, fsys vfs.FS) (*store.Store, *schema.Table, *transfer.ExportFile) {
	all := schemaOf("t")
	data := openStore(t, fsys, all)
	t.Cleanup(func() { must(t, data.Close()) })
	def := all.Find("ks", "t")
	written := make(writeResult, 1)
	data.Apply(&store.PendingWrite{Mutation: mutationOf(t, def), Owner: written})
	must(t, <-written)
	export, err := data.Export(t.Context(), def.ID, []token.Range{token.Whole()})
	must(t, err)
	t.Cleanup(export.Close)
	return data, def, export.Files[0]
}

// loadUploaded uploads content in place of an SSTable, and downloads it into its table.
func loadUploaded(t *testing.T, data *store.Store, def *schema.Table, f *transfer.ExportFile, content []byte) error {
	ctx := t.Context()
	host := helenus.HostID{1}
	b := bucket.NewDir(vfstest.NewMem(), "/")
	must(t, chain.Create(ctx, b, &meta.State{Partitioner: token.Murmur3Partitioner{}, Level: meta.CurrentLevel}))
	id, err := f.ContentID()
	must(t, err)
	must(t, bucket.Checked(b).Put(ctx, "nodes/"+host.String()+"/sstables/"+id, bytes.NewReader(content)))
	c, err := chain.Open(ctx, b)
	must(t, err)
	w := &worker{Restorer: New(Options{Store: data}), job: &run{}, src: &source{Catalog: c}}
	x := portion{table: &chain.TablePart{ID: def.ID}, ranges: []token.Range{token.Whole()}}
	return w.loadFile(ctx, host, x, chain.File{ID: id, Size: f.Size()})
}

// An SSTable can become corrupt between its check and its upload, and its object then has a valid checksum. Only its
// chain is lost: the restore must neither fail nor download it again forever.
func TestSSTableThatWasUploadedCorruptLosesItsChain(t *testing.T) {
	mem := vfstest.NewMem()
	data, def, f := storeWithSSTable(t, mem)
	intact, err := io.ReadAll(io.NewSectionReader(f, 0, f.Size()))
	must(t, err)
	must(t, loadUploaded(t, data, def, f, intact))
	for _, name := range []string{"Data.db", "Index.db", "Checksums.db"} {
		component, err := vfs.ReadFile(mem, strings.TrimSuffix(f.Table().Path(), "Data.db")+name, 1<<20)
		must(t, err)
		corrupt := bytes.Clone(intact)
		corrupt[bytes.Index(intact, component)+len(component)/2]++
		if err := loadUploaded(t, data, def, f, corrupt); !chain.IsLost(err) {
			t.Errorf("%s: got %v, want a lost object", name, err)
		}
	}
}
