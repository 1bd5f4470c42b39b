package lineage

import (
	"encoding/hex"
	"testing"

	"github.com/cockroachdb/datadriven"

	"helenus"
)

// TestGolden keeps the bytes of FORMAT.md.
func TestGolden(t *testing.T) {
	l := &Lineage{opts: Options{Self: helenus.HostID{1}}, begun: true, own: history{{1, 1 << 60, 300}, {2, 5, 0}},
		staleBy: helenus.HostID{3}, peers: map[helenus.HostID]*peer{{2}: {mark: mark{7, 8, 9}}}}
	encoded := map[string][]byte{"file": l.encodeLocked(l.own), "claim": l.Claim(helenus.HostID{2}),
		"checkpoint": l.own[0].AppendTo(nil)}
	datadriven.RunTest(t, "testdata/v1.txt", func(_ *testing.T, d *datadriven.TestData) string {
		return hex.Dump(encoded[d.Cmd])
	})
}
