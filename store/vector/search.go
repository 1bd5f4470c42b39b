package vector

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"helenus/internal/pqueue"
)

const (
	// errorFactor times a member's scale times the distance of its centroid is the margin that a search allows for the
	// error of an estimate. The standard deviation of that error corresponds to a factor of at most 0.6.
	errorFactor = 1.0
	// roundingError is the relative error of a point.
	roundingError = 1e-6
	// pendingMax is the number of members in the queue above which a search scans no further list.
	pendingMax = 8192
)

// Blocks gives access to the blocks of one segment.
type Blocks interface {
	// Block returns a block, which is valid until the next call for any segment of the search.
	Block(number uint32) ([]byte, error)
}

// A Search finds the vectors of some segments that are most similar to a query. It is a best-first search: lists and
// members wait in queues with an optimistic bound on their score, and only the one with the best bound is examined. The
// queues are shared by all segments, so the number of vectors that are read does not grow with the number of segments.
type Search struct {
	// TagMin and TagMax are the inclusive range of the tags to search for.
	TagMin, TagMax Tag
	// Accept, if not nil, rejects further tags. It may be set between calls of Next.
	Accept func(Tag) bool

	space
	to        []byte
	norm      float64   // of to
	point     []float32 // see space.query
	stretched []float32
	// sums[i][b] is the dot product of the coordinates 8i to 8i+7 of point with the signs in the byte b.
	sums     [][256]float32
	segments []segment
	lists    pqueue.Queue[list]
	pending  pqueue.Queue[Candidate]
	scores   map[[2]uint32]float32 // the scores of duplicated vectors, by segment and Candidate.same
}

type segment struct {
	header
	blocks Blocks
}

type list struct {
	bound          float32
	distance       float32 // from the query to the centroid
	segment, block uint32
}

// Before implements pqueue.Item.
func (l list) Before(o list) bool { return l.bound > o.bound }

// A Candidate is a vector that a Search has found.
type Candidate struct {
	Segment uint32 // counts the calls of Add from 0
	Block   uint32
	Score   float32 // only a bound until exact is set
	same    uint32  // the first block of the list that has this vector
	tag     Tag
	exact   bool
}

// Before implements pqueue.Item.
func (c Candidate) Before(o Candidate) bool {
	return c.Score > o.Score || (c.Score == o.Score && c.exact && !o.exact)
}

// NewSearch returns a search for a vector in CQL encoding, or nil if similarity to that vector is undefined.
func NewSearch(by Similarity, dimension int, to []byte) *Search {
	s := &Search{TagMax: math.MaxUint64, space: newSpace(by, dimension), to: to, scores: map[[2]uint32]float32{}}
	var ok bool
	s.norm, ok = s.space.norm(to)
	if !ok {
		return nil
	}
	s.point = make([]float32, s.width)
	s.stretched = make([]float32, s.width)
	s.sums = make([][256]float32, s.width/8)
	s.query(s.point, to)
	for i := range s.sums {
		sums := &s.sums[i]
		for bit, f := range s.point[8*i:][:8] {
			for b := range 1 << bit {
				sums[b], sums[b|1<<bit] = sums[b]+f, sums[b]-f
			}
		}
	}
	return s
}

var errBlock = errors.New("vector: search: a block has an invalid size")

// Add adds a segment to the search, and reads its centroids.
func (s *Search) Add(blocks Blocks) error {
	b, err := blocks.Block(0)
	if err != nil {
		return err
	}
	g := segment{blocks: blocks}
	if _, err := binary.Decode(b, binary.LittleEndian, &g.header); err != nil {
		return fmt.Errorf("vector: read segment header: %w", err)
	}

	s.segments = append(s.segments, g)
	if g.TagMax < s.TagMin || g.TagMin > s.TagMax {
		return nil
	}

	stretch(s.stretched, s.point, s.stretchFor(&g.header))
	var centroids []centroid
	nearest := float32(math.Inf(1))
	size := radiiBytes + 4*s.width
	for page := range g.Pages {
		if b, err = blocks.Block(1 + page); err != nil {
			return err
		}
		if len(b)%size != 0 {
			return errBlock
		}
		for ; len(b) > 0; b = b[size:] {
			d := sqrt(distance(s.stretched, b[radiiBytes:size]))
			centroids = append(centroids, centroid{d, floatAt(b), floatAt(b[4:])})
			nearest = min(nearest, d)
		}
	}

	for i, c := range centroids {
		cosine := g.Cosine
		if c.distance == nearest {
			cosine = 1 // a vector that equals the query would be in this list
		}
		s.lists.Push(list{s.bound(&g, c.nearestMember(cosine, s.rounding(&g))), c.distance, uint32(len(s.segments) - 1),
			1 + g.Pages + uint32(i)})
	}
	return nil
}

// centroid holds the distances from a list's centroid to the query and to its members.
type centroid struct{ distance, radiusMin, radiusMax float32 }

// nearestMember returns the least squared distance from the query that a member can have, by the law of cosines.
func (c centroid) nearestMember(cosine, rounding float32) float32 {
	d := max(0, c.distance-rounding)
	r := min(max(cosine*d, c.radiusMin), c.radiusMax)
	return d*d + r*r - 2*d*r*cosine
}

// rounding returns the distance by which rounding may have moved the query. It matters for vectors that are close to
// each other and far from the origin, such as geographic coordinates.
func (s *Search) rounding(g *segment) float32 {
	if s.similarity == Euclidean {
		return roundingError * float32(s.norm)
	}
	return roundingError * s.stretchFor(&g.header)
}

// bound converts a lower bound on a squared distance to an upper bound on the score.
func (s *Search) bound(g *segment, distance float32) (score float32) {
	distance = max(distance, 0)
	switch s.similarity {
	case Cosine:
		score = 1 - distance/4
	case Euclidean:
		score = 1 / (1 + distance)
	default:
		norm := float64(g.Norm)
		score = float32((1 + (norm-float64(distance)/(2*norm))*s.norm) / 2)
	}
	if g.Exact || math.IsNaN(float64(score)) {
		return float32(math.Inf(1))
	}
	return score
}

// Next returns another vector with a score above floor, or false if it expects that there is none. Vectors are returned
// roughly in order, the most similar first. floor must not decrease from one call to the next.
func (s *Search) Next(floor float32) (_ Candidate, ok bool, err error) {
	for err == nil {
		if len(s.pending) > 0 && s.pending[0].Score <= floor {
			s.pending = s.pending[:0]
		}
		hasList := len(s.lists) > 0 && s.lists[0].bound > floor
		mayScan := hasList && len(s.pending) < pendingMax
		switch {
		case len(s.pending) == 0 && !hasList:
			return Candidate{}, false, nil
		case len(s.pending) == 0 || (mayScan && s.lists[0].bound > s.pending[0].Score):
			err = s.scan(s.lists.Pop(), floor)
		case s.Accept != nil && !s.Accept(s.pending[0].tag):
			s.pending.Pop()
		case s.pending[0].exact:
			return s.pending.Pop(), true, nil
		default:
			err = s.refine(&s.pending[0])
			s.pending.FixFirst()
		}
	}
	return Candidate{}, false, err
}

// scan queues the members of a list that may have a score above floor; see member.quantize.
func (s *Search) scan(l list, floor float32) error {
	g := &s.segments[l.segment]
	b, err := g.blocks.Block(l.block)
	if err != nil {
		return err
	}
	size := memberHeadBytes + len(s.sums)
	if len(b)%size != 4 {
		return errBlock
	}
	c := Candidate{Segment: l.segment, Block: 1 + g.Pages + g.Lists + binary.LittleEndian.Uint32(b)}
	factor := s.stretchFor(&g.header)
	rounding := s.rounding(g)
	d, margin := max(0, l.distance-rounding), errorFactor*l.distance+rounding*sqrt(float32(s.width))
	for b = b[4:]; len(b) > 0; b, c.Block = b[size:], c.Block+1 {
		word := binary.LittleEndian.Uint64(b)
		if word&duplicate == 0 {
			c.same = c.Block
		}
		c.tag = Tag(word >> tagShift)
		if c.tag < s.TagMin || c.tag > s.TagMax {
			continue
		}
		product := factor * s.dot(b[memberHeadBytes:size])
		c.Score = s.bound(g, d*d+floatAt(b[8:])-scaleOf(word)*(product+margin))
		if c.Score > floor && (s.Accept == nil || s.Accept(c.tag)) {
			s.pending.Push(c)
		}
	}
	return nil
}

// dot returns the dot product of the query's point with a member's signs.
func (s *Search) dot(signs []byte) (sum float32) {
	for i := 0; i < len(signs); i += 8 {
		t := (*[8][256]float32)(s.sums[i:])
		b := (*[8]byte)(signs[i:])
		sum += (t[0][b[0]] + t[1][b[1]]) + (t[2][b[2]] + t[3][b[3]]) + (t[4][b[4]] + t[5][b[5]]) +
			(t[6][b[6]] + t[7][b[7]])
	}
	return sum
}

// refine replaces a candidate's bound with its score.
func (s *Search) refine(c *Candidate) error {
	key := [2]uint32{c.Segment, c.same}
	c.Score, c.exact = s.scores[key]
	if c.exact {
		return nil
	}
	b, err := s.segments[c.Segment].blocks.Block(c.Block)
	if err != nil {
		return err
	}
	c.Score, c.exact = s.similarity.Score(b, s.to)
	if !c.exact {
		return errBlock
	}
	if c.same != c.Block {
		s.scores[key] = c.Score
	}
	return nil
}
