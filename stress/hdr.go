package stress

import (
	"bytes"
	"compress/zlib"
	"encoding/base64"
	"encoding/binary"
	"math"
)

// The magic numbers of HdrHistogram's V2 encoding, which uses variable-length counts.
const (
	hdrCookie           = 0x1c849313
	hdrCompressedCookie = 0x1c849314
)

// HDR encodes the counts for an HdrHistogram log: zlib-compressed, in base64.
func (c *Counts) HDR() string {
	var counts []byte
	zeros := int64(0)
	for i := range c.parts {
		if c.parts[i] == nil {
			zeros += partSize
			continue
		}
		for _, n := range c.parts[i] {
			if n <= 0 {
				zeros++
				continue
			}
			if zeros > 0 {
				counts = binary.AppendVarint(counts, -zeros)
				zeros = 0
			}
			counts = binary.AppendVarint(counts, n)
		}
	}

	b := binary.BigEndian.AppendUint32(nil, hdrCookie)
	b = binary.BigEndian.AppendUint32(b, uint32(len(counts)))
	b = binary.BigEndian.AppendUint32(b, 0) // normalizing index offset
	b = binary.BigEndian.AppendUint32(b, 3) // significant digits
	b = binary.BigEndian.AppendUint64(b, 1) // lowest discernible value
	b = binary.BigEndian.AppendUint64(b, valueMax)
	b = binary.BigEndian.AppendUint64(b, math.Float64bits(1))

	var packed bytes.Buffer
	w := zlib.NewWriter(&packed)
	_, _ = w.Write(append(b, counts...)) // writing to a bytes.Buffer cannot fail
	_ = w.Close()
	head := binary.BigEndian.AppendUint32(nil, hdrCompressedCookie)
	head = binary.BigEndian.AppendUint32(head, uint32(packed.Len()))
	return base64.StdEncoding.EncodeToString(append(head, packed.Bytes()...))
}

// Buckets reports cumulative counts. For each i, it calls f with i and the number of recorded values that are at most
// bounds[i]. The bounds must be ascending.
func (c *Counts) Buckets(bounds []int64, f func(i int, count int64)) {
	for i, b := range bounds {
		f(i, c.Total-c.Above(b))
	}
}
