package store

import (
	"math/rand/v2"
	"os"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs"
	"helenus/store/commitlog"
)

// Release 0.3.0 accepted keyspaces with the names of the node's files, and stored their tables where it could.
func TestKeyspaceWithReservedName(t *testing.T) {
	for _, name := range []string{lockName, markerName, markerListName, drainedName, counterIDName, "Lock"} {
		t.Run(name, func(t *testing.T) {
			o := tiny(vfs.NewReal(), commitlog.Group, rand.New(rand.NewPCG(1, 1)))
			o.DataDir, o.AutoSnapshot = t.TempDir(), true
			o.LogDir, o.CommitLog = o.DataDir, commitlog.Options{Mode: commitlog.Group, SegmentSize: 1 << 20}
			def := definition(t, 0, 864000)
			s, err := Open(o, schemaOf(def), 1)
			must(t, err)
			must(t, put(t, s, def, 1, 1))
			must(t, s.Flush(t.Context(), def.ID))
			must(t, s.Close())

			want := 0
			if os.Rename(o.DataDir+"/ks", o.DataDir+"/"+name) == nil { // it fails if a file has the name
				want = 1
			}
			for _, dir := range o.manifestDirs() { // release 0.3.0 had none
				must(t, os.RemoveAll(dir))
			}
			must(t, CheckDirectories(o))
			renamed := *def
			renamed.Keyspace = name
			ks := *schemaOf(renamed.Finish()).Keyspaces["ks"]
			ks.Name = name
			for range 2 {
				s, err = Open(o, schema.New(map[string]*schema.Keyspace{name: &ks}), 1)
				must(t, err)
				if got := values(t, s, def); len(got) < want {
					t.Errorf("the table has %v, want %d rows", got, want)
				}
				must(t, put(t, s, def, 2, 2))
				must(t, s.RenewCounterID())
				must(t, s.Drain(t.Context()))
				must(t, s.Close())
			}

			s, err = Open(o, schema.New(map[string]*schema.Keyspace{name: &ks}), 1)
			must(t, err)
			must(t, s.SetSchema(schemaOf(), 2))
			must(t, s.Close())
			s, err = Open(o, schemaOf(), 2)
			must(t, err)
			if all, err := s.Snapshots.List(); err != nil || len(all) != 1 || all[0].Keyspace != name {
				t.Errorf("the snapshots are %+v, %v", all, err)
			}
			must(t, s.Close())
		})
	}
}
