package ringops

import (
	"testing"

	"helenus/internal/token"
)

func TestParseRanges(t *testing.T) {
	p := token.Murmur3Partitioner{}
	got, err := parseRanges(p, "(-5,10], (10,20]")
	if err != nil || len(got) != 2 || p.Format(got[0].Left) != "-5" || p.Format(got[1].Right) != "20" {
		t.Errorf("parseRanges = %v, %v, want 2 ranges from -5 to 20", got, err)
	}
	for _, bad := range []string{"1,2", "(1,2", "(1]", "(a,2]", "(1,2]x"} {
		if got, err := parseRanges(p, bad); err == nil {
			t.Errorf("%q is taken for %v", bad, got)
		}
	}
}
