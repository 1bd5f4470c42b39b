package server

import (
	"bytes"
	"slices"
	"testing"

	"helenus/internal/cql/proto"
)

// TestLargeResponsesGetTheirOwnBuffers compares the output with that of a single buffer.
func TestLargeResponsesGetTheirOwnBuffers(t *testing.T) {
	const large = 1 << 20
	out, single := output{Writer: proto.NewWriter()}, proto.NewWriter()
	for i, size := range []int{10, large, large, 10, 10, large, 10} {
		h := proto.Header{Version: proto.V4, Response: true, Stream: int16(i), Op: proto.OpResult}
		body := bytes.Repeat([]byte{byte(i)}, size)
		out.add(h, body, nil)
		single.Append(h, body)
		if out.Len() != single.Len() {
			t.Fatalf("%d bytes are pending, want %d", out.Len(), single.Len())
		}
	}
	filled, last, size := out.takeAll(nil)
	got := append(slices.Concat(filled...), last...)
	if len(filled) != 3 || size != len(got) || out.Len() != 0 || !bytes.Equal(got, single.Take(nil)) {
		t.Errorf("%d filled buffers with %d bytes, and %d bytes left", len(filled), size, out.Len())
	}
}
