package ops

import (
	"errors"

	"helenus"
	"helenus/internal/cql/proto"
	"helenus/stress"
)

// recheck finds out why a read returned wrong data, by repeating it at consistency level ALL. If the second read is
// correct, the first one was only stale: it came from replicas that had missed the write. Otherwise the row is lost or
// corrupt.
type recheck struct {
	found *stress.Mismatch // the original mismatch, or nil if no recheck is running
	again proto.Request
}

// handle takes a request and the result of checking its response. For a first mismatch, it returns the same read at ALL
// as the next request. For the response to that read, it returns the final classification. Other results pass through
// unchanged.
func (r *recheck) handle(request *proto.Request, result stress.OpResult) stress.OpResult {
	if r.found == nil && result.Err == nil {
		return result // before errors.As, which allocates
	}
	var wrong *stress.Mismatch
	isWrong := errors.As(result.Err, &wrong)
	switch {
	case r.found == nil && (!isWrong || request.Params.Consistency == helenus.All):
		return result
	case r.found == nil:
		r.found, r.again = wrong, *request
		r.again.Params.Consistency = helenus.All
		return stress.OpResult{Next: &r.again}
	case result.Err == nil:
		return stress.OpResult{Err: &stress.Mismatch{
			Kind: stress.Stale,
			Text: r.found.Text + "; a read at ALL was correct",
		}}
	case isWrong:
		return result
	}
	return stress.OpResult{Err: r.found}
}

// failed returns the error to report when a request fails with err. If the request was the repeated read, the original
// mismatch is more important than err and is returned instead.
func (r *recheck) failed(err error) error {
	if r.found != nil {
		return r.found
	}
	return err
}
