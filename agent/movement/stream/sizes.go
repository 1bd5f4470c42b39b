package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"helenus/agent/network/wire"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// Selection is the data of some tables in some ranges, of which none wraps around the ring.
type Selection struct {
	Tables []schema.TableID
	Ranges []token.Range
}

// sizesRequest asks a source how much it would stream of each selection.
type sizesRequest struct{ Selections []Selection }

// AppendTo implements wire.Message.
func (r *sizesRequest) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *sizesRequest) Decode(b []byte) error {
	if err := codec.Decode(b, r); err != nil {
		return err
	}
	wraps := func(s Selection) bool { return slices.ContainsFunc(s.Ranges, token.Range.TrulyWraps) }
	if slices.ContainsFunc(r.Selections, wraps) {
		return errors.New("stream: sizes request has a range that wraps around the ring")
	}
	return nil
}

// sizesResponse has one element for each selection of the request.
type sizesResponse struct{ Bytes []int64 }

// AppendTo implements wire.Message.
func (r *sizesResponse) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *sizesResponse) Decode(b []byte) error { return codec.Decode(b, r) }

// Sizes returns for each selection the disk space that a Fetch from a node would ask for now; see
// store.Store.ExportBytes. A node of release 0.6.0 responds with an error.
func (s *Stream) Sizes(ctx context.Context, from wire.Target, selections []Selection) ([]int64, error) {
	response, err := wire.Do(ctx, s.opts.Wire, from, wire.Call{Verb: verbSizes, Request: &sizesRequest{selections}})
	if err != nil {
		return nil, fmt.Errorf("stream: ask %s for its sizes: %w", from, err)
	}

	sizes := response.(*sizesResponse).Bytes
	if len(sizes) != len(selections) {
		return nil, fmt.Errorf("stream: %s reports %d sizes instead of %d", from, len(sizes), len(selections))
	}
	return sizes, nil
}

// sizes serves a sizesRequest.
func (s *Stream) sizes(ctx context.Context, q *wire.Request) (wire.Message, error) {
	response := &sizesResponse{}
	for _, selection := range q.Message.(*sizesRequest).Selections {
		var bytes int64
		for _, id := range selection.Tables {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			bytes += s.opts.Store.ExportBytes(id, selection.Ranges)
		}
		response.Bytes = append(response.Bytes, bytes)
	}
	return response, nil
}
