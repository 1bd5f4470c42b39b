package schedule

import (
	"testing"

	"helenus/internal/token"
)

// The ranges around a damaged sector reach their sessions as text, so the sector's bounds must be valid tokens.
func TestDamagedSectorsWithEveryPartitioner(t *testing.T) {
	for _, p := range []token.Partitioner{
		token.Murmur3Partitioner{}, token.RandomPartitioner{}, token.ByteOrderedPartitioner{},
	} {
		sectors := allSectors(p)
		if len(sectors) != sectorCount || len(token.Complement(sectors)) > 0 {
			t.Errorf("%T has %d sectors, which leave out %v", p, len(sectors), token.Complement(sectors))
		}
		for _, r := range sectors {
			if parsed, err := p.Parse(p.Format(r.Left)); err != nil || parsed != r.Left {
				t.Fatalf("%T: the bound %#v reaches a session as %#v (%v)", p, r.Left, parsed, err)
			}
		}
		lost := token.Range{Left: p.Token([]byte("key")), Right: p.Token([]byte("key"))}
		lost.Left.Prefix--
		if got := rangesOf(p, sectorsOf(p, []token.Range{lost})); len(got) != 1 || !got[0].Contains(lost.Right) {
			t.Errorf("%T: the sectors around %v are %v", p, lost, got)
		}
	}
}
