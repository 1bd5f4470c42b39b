package metalog

import (
	"encoding/hex"
	"fmt"
	"os"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// goldenFiles lays the files of a golden directory onto a disk.
func goldenFiles(t *testing.T, path string, cfg Config) *vfstest.Mem {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	mem := vfstest.NewMem()
	if err := mem.MkdirAll(cfg.Dir); err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		name, content, _ := strings.Cut(strings.TrimSpace(line), " ")
		raw, err := hex.DecodeString(content)
		if err == nil {
			err = vfs.WriteFile(mem, cfg.Dir+"/"+name, raw)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return mem
}

// TestGolden reads the files of format version 1.
// Rewrite with: go test ./agent/cluster/metalog -run TestGolden$ -rewrite
func TestGolden(t *testing.T) {
	const path = "testdata/v1.txt"
	if testenv.Rewrite() {
		writeGolden(t, path)
	}
	readGolden(t, path, 7, 7)
}

func readGolden(t *testing.T, path string, epoch, schemaEpoch meta.Epoch) {
	cfg := testConfig(5)
	cfg.Node.Level = meta.MinLevel // an upgrade would add an epoch
	mem := goldenFiles(t, path, cfg)
	l := mustOpen(t, mem, cfg)
	defer l.Close()
	s := l.State()
	if s.Epoch != epoch || s.SchemaEpoch != schemaEpoch || s.Schema.Keyspaces["ks3"] == nil ||
		s.Schema.Keyspaces["ks0"] == nil || len(s.Nodes[0].Tokens) != 4 {
		t.Errorf("golden files lead to epoch %d", s.Epoch)
	}
	if p, err := l.readPromise(); err != nil || p.Host != (helenus.HostID{3}) || p.Round != 300 {
		t.Errorf("promise %+v, %v", p, err)
	}
	if got, err := readRaft(l); err != nil || got != "hard 4 0 base 20 4 30 21:4:f" {
		t.Errorf("raft %s, %v", got, err)
	}
}

func writeGolden(t *testing.T, path string) {
	mem := vfstest.NewMem()
	cfg := testConfig(1)
	cfg.Node.Level = meta.MinLevel
	l := mustOpen(t, mem, cfg)
	for i := range 4 {
		mustCommit(t, l, createKeyspace(i))
	}
	if err := l.savePromise(promise{Host: helenus.HostID{3}, Round: 300, Seeds: seedsHash(nil)}); err != nil {
		t.Fatal(err)
	}
	raftRun(t, l, func(string) {})
	l.Close()
	var out strings.Builder
	for _, name := range []string{identityName, snapshotName, "log-00000000000000000006", promiseName,
		raftName(meta.GroupID{7})} {
		b, err := vfs.ReadFile(mem, cfg.Dir+"/"+name, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&out, "%s %s\n", name, hex.EncodeToString(b))
	}
	if err := os.WriteFile(path, []byte(out.String()), 0o644); err != nil {
		t.Fatal(err)
	}
}
