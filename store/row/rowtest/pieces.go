package rowtest

import (
	"math/rand/v2"

	"helenus/store/row"
)

// InPieces returns most rows of ps in pieces of one to three cells. Like an SSTable, it reuses one buffer.
func InPieces(ps row.Partitions, r *rand.Rand) row.Partitions { return inPieces{ps, r} }

type inPieces struct {
	row.Partitions
	r *rand.Rand
}

type partitionInPieces struct {
	row.Partition
	r      *rand.Rand
	static *row.Row
}

type slicedCells struct {
	all, rest, piece []row.Cell
	size             int
}

func (s *slicedCells) Rewind() { s.rest = s.all }

func (s *slicedCells) Next() ([]row.Cell, error) {
	n := min(s.size, len(s.rest))
	clear(s.piece)
	s.piece, s.rest = append(s.piece[:0], s.rest[:n]...), s.rest[n:]
	return s.piece, nil
}

func sliced(r *rand.Rand, whole *row.Row) *row.Row {
	if whole == nil || len(whole.Cells) == 0 || r.IntN(4) == 0 {
		return whole
	}
	out := *whole
	out.Cells, out.Pieces = nil, &slicedCells{all: whole.Cells, size: 1 + r.IntN(3)}
	return &out
}

func (s inPieces) Next() (row.Partition, error) {
	p, err := s.Partitions.Next()
	if p == nil {
		return nil, err
	}
	return partitionInPieces{p, s.r, sliced(s.r, p.StaticRow())}, nil
}

func (p partitionInPieces) StaticRow() *row.Row { return p.static }

func (p partitionInPieces) Next() (*row.Unfiltered, error) {
	u, err := p.Partition.Next()
	if u == nil || u.Row == nil {
		return u, err
	}
	return &row.Unfiltered{Row: sliced(p.r, u.Row)}, nil
}
