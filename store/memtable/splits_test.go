package memtable

import (
	"slices"
	"testing"

	"helenus/internal/token"
)

func TestSplits(t *testing.T) {
	between := func(left, right uint64) token.Range {
		return token.Range{Left: token.Token{Prefix: left}, Right: token.Token{Prefix: right}}
	}
	const quarter = 1<<62 - 1
	for _, tt := range []struct {
		name  string
		owned []token.Range
		want  splits
	}{
		{"whole ring", nil, splits{quarter, 2 * quarter, 3 * quarter}},
		{"one range", []token.Range{between(100, 500)}, splits{200, 300, 400}},
		{"several ranges", []token.Range{between(1000, 1250), between(100, 250)}, splits{200, 1050, 1150}},
		{"wrapping", []token.Range{between(1<<64-151, 250)}, splits{100, 200, 1<<64 - 101}},
		{"too narrow", []token.Range{between(5, 6)}, splits{5, 5, 5}},
	} {
		if got := newSplits(4, tt.owned); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}
