package wire

import (
	"math/bits"

	"helenus/internal/checked"
)

// Block is a message of raw bytes, which may be large. Blocks are pooled, because allocating and clearing the memory
// for each message would cost more than sending it. Whoever receives one as a response owns it, and may release it.
type Block struct {
	Bytes []byte
	frame []byte // space for a header, followed by Bytes
	class int    // index into blockPools; -1 if not pooled
}

// The smallest pooled Block has 1<<blockBitsMin bytes, and each further class twice as many. Other sizes are allocated.
const (
	blockBitsMin = 16
	blockClasses = 6
)

var blockPools [blockClasses]checked.Pool // *Block

// NewBlock returns a Block of n bytes with unspecified contents.
func NewBlock(n int) *Block {
	class := bits.Len(uint(max(n, 1)-1)) - blockBitsMin
	if class < 0 || class >= blockClasses {
		frame := make([]byte, headerBytes+n)
		return &Block{Bytes: frame[headerBytes:], frame: frame, class: -1}
	}
	b, _ := blockPools[class].Get().(*Block)
	if b == nil {
		b = &Block{frame: make([]byte, headerBytes+1<<(blockBitsMin+class)), class: class}
	}
	b.frame = b.frame[:headerBytes+n]
	b.Bytes = b.frame[headerBytes:]
	return b
}

// BlockOf returns a Block with a message's encoding.
func BlockOf(m Message) *Block {
	buf := NewBlock(1 << (blockBitsMin + blockClasses - 1))
	defer buf.Release()
	return copyToBlock(m.AppendTo(buf.Bytes[:0]))
}

func copyToBlock(from []byte) *Block {
	b := NewBlock(len(from))
	copy(b.Bytes, from)
	return b
}

// Release returns a Block to its pool; its bytes must not be used afterwards. It does nothing for nil, or for a Block
// that did not come from NewBlock.
func (b *Block) Release() {
	if b != nil && b.frame != nil && b.class >= 0 {
		checked.Poison(b.frame)
		blockPools[b.class].Put(b)
	}
}

// AppendTo implements Message.
func (b *Block) AppendTo(dst []byte) []byte { return append(dst, b.Bytes...) }

// Decode implements Message.
func (b *Block) Decode(body []byte) error {
	*b = Block{Bytes: body}
	return nil
}

// sendBlock sends a Block to another node without copying or compressing it.
func (r *Request) sendBlock(b *Block) {
	h := header{length: uint32(len(b.Bytes)), kind: kindResponse, verb: r.verb.ID, id: r.id, sum: checksum(b.Bytes)}
	appendFrame(b.frame[:0], h, nil)
	r.conn.respond(r, h, b)
}
