package restore

import (
	"fmt"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// A restore that waits for space advises to add some, so a new data directory must not discard a node's progress.
func TestOnlyLostSSTablesDiscardProgress(t *testing.T) {
	mem, live := vfstest.NewMem(), schemaOf("t")
	def := live.Find("ks", "t")
	def.Staged = true
	all := schema.New(nil).WithStaged(live.Keyspaces)
	data := openStore(t, mem, all)
	must(t, eachUpdate(mutationOf(t, def), data.Load))
	must(t, data.Flush(t.Context(), def.ID))
	must(t, data.Close())
	restart := func(after string, want bool) {
		t.Helper()
		data := openStore(t, mem, all, "/data2")
		if got := data.StagedDirMissing(); got != want {
			t.Errorf("after %s, staged data is missing: %t", after, got)
		}
		must(t, data.Close())
	}
	restart("adding a directory", false)

	dir := fmt.Sprintf("/ks/t-%x", def.ID[:])
	names, err := mem.List("/data" + dir)
	must(t, err)
	for _, name := range names {
		must(t, mem.Rename("/data"+dir+"/"+name, "/data2"+dir+"/"+name))
	}
	restart("moving the SSTable there", false)

	must(t, vfs.RemoveAll(mem, "/data2/ks"))
	restart("losing the table's directory there", true)
}
