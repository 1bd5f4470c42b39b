package movement

import (
	"context"
	"math"

	"helenus/internal/adminapi/operation"
	"helenus/internal/token"
)

// Measurements of where the data lies on the ring must not reveal partition keys to a caller who may only view.

// MayMeasure reports whether the caller may see such measurements. The tokens of ByteOrderedPartitioner are partition
// keys, so they need the administer level. Blur hides the keys under the other partitioners.
func MayMeasure(ctx context.Context, p token.Partitioner) bool {
	_, isOrdered := p.(token.ByteOrderedPartitioner)
	return !isOrdered || operation.CallerOf(ctx).Level >= operation.Administer
}

// Blur keeps only 32 bits of a token that is a hash, because the hash of a short key can be inverted.
func Blur(p token.Partitioner, at token.Token) token.Token {
	if _, isOrdered := p.(token.ByteOrderedPartitioner); !isOrdered {
		at.Prefix |= math.MaxUint32
		at.Tail = string(make([]byte, len(at.Tail)))
	}
	return at
}
