package stream

import (
	"context"
	"fmt"

	"helenus/agent/network/wire"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store"
)

// lossesRequest asks a source which ranges of some tables it refuses.
type lossesRequest struct{ Tables []schema.TableID }

// AppendTo implements wire.Message.
func (r *lossesRequest) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *lossesRequest) Decode(b []byte) error { return codec.Decode(b, r) }

// lossesResponse has one element for each table of the request.
type lossesResponse struct{ Losses []store.Loss }

// AppendTo implements wire.Message.
func (r *lossesResponse) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *lossesResponse) Decode(b []byte) error {
	if err := codec.Decode(b, r); err != nil {
		return err
	}
	for i, l := range r.Losses {
		r.Losses[i] = store.Loss{Missing: token.Normalize(l.Missing), Stale: token.Normalize(l.Stale)}
	}
	return nil
}

// Losses returns for each of some tables the ranges in which another node has lost data; see store.Store.Refused. They
// include the corruption that a failed read or stream has just found there.
func (s *Stream) Losses(ctx context.Context, from wire.Target, tables ...schema.TableID) ([]store.Loss, error) {
	response, err := wire.Do(ctx, s.opts.Wire, from, wire.Call{Verb: verbLosses, Request: &lossesRequest{tables}})
	if err != nil {
		return nil, fmt.Errorf("stream: ask %s for its losses: %w", from, err)
	}
	losses := response.(*lossesResponse).Losses
	if len(losses) != len(tables) {
		return nil, fmt.Errorf(
			"stream: %s reports the losses of %d tables instead of %d",
			from,
			len(losses),
			len(tables),
		)
	}
	return losses, nil
}

// losses serves a lossesRequest.
func (s *Stream) losses(ctx context.Context, q *wire.Request) (wire.Message, error) {
	response := &lossesResponse{}
	for _, id := range q.Message.(*lossesRequest).Tables {
		if err := s.opts.Store.Examine(ctx, id, store.OnDemand); err != nil {
			return nil, err
		}
		response.Losses = append(response.Losses, s.opts.Store.Refused(id))
	}
	return response, nil
}
