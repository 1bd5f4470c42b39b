// Package vector implements approximate nearest neighbor (ANN) search for vector indexes that need not fit in memory.
//
// A segment is an inverted file (IVF): k-means divides its vectors into lists, each with a centroid. A list stores one
// bit per dimension for each member, from which a search estimates the member's distance and the error of that
// estimate. This is RaBitQ (Gao and Long, SIGMOD 2024). A search reads the centroids, then the lists that may hold a
// result, then the full vectors of the few members that may be one.
//
// Cassandra uses a proximity graph for "ORDER BY v ANN OF ? LIMIT n" instead, which must either fit in memory or be
// walked with one dependent disk read per step. A graph also takes ten times as long to build, which every compaction
// repeats.
//
//   - Each segment is calibrated when it is built, so data without structure costs more reads rather than recall.
//     Recall of the ten nearest is at least 95%.
//   - The index only supplies candidates. Each is read like any other row and ranked by its current vector, which
//     excludes deleted and overwritten values. Vectors that have no index yet are searched by brute force.
//   - The coordinator queries one replica per range, as in Cassandra, and merges the best results.
//
// # Blocks
//
// A Builder turns vectors into numbered blocks, and a Search reads them through the interface Blocks; this package does
// no I/O. The blocks of a segment are little-endian, and are, in this order:
//
//	header  u32 pages, u32 lists, f32 cosine, f32 norm, u64 least tag, u64 greatest tag, u8 exact
//	pages   for each list: f32 least radius, f32 greatest radius, f32... centroid
//	lists   u32 first vector, and up to 1024 members, which correspond to consecutive vectors
//	vectors the CQL value
//
// A member is a u64 (tag << 16, duplicate << 15, and the upper bits of the f32 scale), the f32 base, and one sign bit
// per coordinate. Centroids and signs refer to points, which are padded to a multiple of 64 coordinates; see space.
//
// # Limitations
//
//   - The vector options maximum_node_connections and construction_beam_width are validated but have no effect.
//   - A vector search reads all centroids, so a part of its cost grows with the index. If the index is over about 30
//     times as large as the cache, the centroids come from disk.
package vector

import (
	"encoding/binary"
	"math"
)

// A Tag is 48 bits that the caller attaches to a vector. A search can reject the vector by its tag without reading it.
type Tag uint64

// header is block 0 of a segment. The pages of centroids, the lists and the vectors follow, in this order.
type header struct {
	Pages, Lists uint32
	// Cosine bounds the cosine of the angle that a search expects between a query and one of its nearest neighbors, as
	// seen from the neighbor's centroid. The lower it is, the more lists a search can rule out.
	Cosine float32
	// Norm is the largest norm of any vector. Only DotProduct uses it; see space.
	Norm           float32
	TagMin, TagMax Tag
	// Exact is set for a segment so small that a search reads all of its vectors.
	Exact bool
}

const (
	// radiiBytes is the size of the smallest and the largest distance of a member, which precede a list's centroid.
	radiiBytes = 8
	// A member of a list is a 64-bit word, a float and the bits. The word holds the tag, the flag duplicate, and the
	// upper bits of the float scale.
	memberHeadBytes = 12
	tagShift        = 16
	duplicate       = 1 << 15 // the member has the same vector as the one before it
)

func scaleOf(word uint64) float32 { return math.Float32frombits(uint32(word%duplicate) << 16) }

func floatAt(b []byte) float32 { return math.Float32frombits(binary.LittleEndian.Uint32(b)) }

func appendFloats(dst []byte, floats ...float32) []byte {
	for _, f := range floats {
		dst = binary.LittleEndian.AppendUint32(dst, math.Float32bits(f))
	}
	return dst
}

func sqrt(f float32) float32 { return float32(math.Sqrt(float64(f))) }
