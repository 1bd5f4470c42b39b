package server

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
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
	taken := out.takeAll(nil)
	got := append(slices.Concat(taken.parts...), taken.last...)
	if len(taken.parts) != 3 || taken.sizeBytes != len(got) || out.Len() != 0 || !bytes.Equal(got, single.Take(nil)) {
		t.Errorf("%d filled buffers with %d bytes, and %d bytes left", len(taken.parts), taken.sizeBytes, out.Len())
	}
}

// TestAdoptedResponses decodes responses that were sent by reference, between copied ones. Their sizes lie around the
// limits of one and two segments.
func TestAdoptedResponses(t *testing.T) {
	const segmentBytes = 1<<17 - 1
	sizes := []int{bodyMax + 1, 10, 1 << 20, 10, 10}
	for d := -proto.HeaderSize - 1; d <= 1; d++ {
		sizes = append(sizes, segmentBytes+d, 2*segmentBytes+d)
	}
	longWarnings := slices.Repeat([]string{strings.Repeat("w", 60_000)}, 3)

	for _, framing := range []proto.Framing{proto.FramingNone, proto.FramingPlain, proto.FramingLZ4} {
		for _, extras := range []*proto.Extras{nil, {Warnings: []string{"w"}}, {Warnings: longWarnings}} {
			out, copied := output{Writer: proto.NewWriter()}, proto.NewWriter()
			out.SetFraming(framing)
			for i, size := range sizes {
				h := proto.Header{Version: proto.V5, Response: true, Stream: int16(i), Op: proto.OpResult}
				body := make([]byte, size)
				_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(body) // cannot fail
				copied.End(append(copied.Begin(h), body...), extras)
				if isAdopted(body) {
					out.adopt(h, body, extras)
				} else {
					out.add(h, body, extras)
				}
			}

			taken := out.takeAll(nil)
			var sent []byte
			for parts := append(taken.parts, taken.last); len(parts) > 0; {
				var vector [][]byte
				vector, parts = cutParts(make([][]byte, 0, 3), parts)
				write := slices.Concat(vector...)
				if len(write) > writeBytesMax {
					t.Fatalf("one write has %d bytes", len(write))
				}
				sent = append(sent, write...)
			}
			if len(sent) != taken.sizeBytes {
				t.Fatalf("%d bytes were sent, but %d were counted", len(sent), taken.sizeBytes)
			}

			got, want := decodeAll(t, framing, sent), decodeAll(t, proto.FramingNone, copied.Take(nil))
			if len(got) != len(sizes) || !reflect.DeepEqual(got, want) {
				t.Errorf("framing %d: the %d responses differ from the %d copied ones", framing, len(got), len(want))
			}
		}
	}
}

func decodeAll(t *testing.T, framing proto.Framing, stream []byte) (all []proto.Envelope) {
	t.Helper()
	d := proto.Decoder{Responses: true}
	d.SetFraming(framing)
	for {
		e, ok, err := d.Next()
		switch {
		case err != nil:
			t.Fatal(err.Err)
		case ok:
			e.Body = bytes.Clone(e.Body)
			all = append(all, e)
		case len(stream) == 0:
			return all
		default:
			n := copy(d.Buffer(), stream)
			d.Fill(n)
			stream = stream[n:]
		}
	}
}
