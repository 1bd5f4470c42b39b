package clock

import (
	"encoding/hex"
	"testing"

	"github.com/cockroachdb/datadriven"
)

// TestGolden keeps the bytes of the response to CLOCK.
func TestGolden(t *testing.T) {
	datadriven.RunTest(t, "testdata/v1.txt", func(*testing.T, *datadriven.TestData) string {
		return hex.Dump((&reading{1_700_000_000_000_000}).AppendTo(nil))
	})
}
