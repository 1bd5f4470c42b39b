package cqlshell

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
)

const (
	// A chunk ends when it reaches one of these limits, or when no further row has been read yet.
	chunkRowsMax  = 64
	chunkBytesMax = 1 << 20

	// The window is how many chunks may be in flight. A large one lets many rows share each sync of the commit log, but
	// on a slow node it would make them time out. It therefore shrinks if a chunk takes longer than slowChunk.
	windowMin = 2
	windowMax = 16
	slowChunk = 200 * time.Millisecond

	// importErrorsMax is how many errors are printed.
	importErrorsMax = 10
)

// importRow is a row of a COPY FROM. It has either a request, or the error that prevents sending it.
type importRow struct {
	line    int
	text    string
	request *proto.Request
	err     error
}

// rowChunk is a number of consecutive rows that have been sent together.
type rowChunk struct {
	rows     []importRow
	requests *client.Group
	sentAt   time.Time

	ctx    context.Context // ends at the request timeout
	cancel context.CancelFunc
}

// rowSender writes the rows of one file, in their order.
//
// Each row is a request of its own. In a BATCH, one bad row would fail the others, and two rows with the same key would
// have the same timestamp, so that the greater value would win instead of the later one.
type rowSender struct {
	*importer
	file     string
	window   int
	inFlight []*rowChunk // the oldest first

	// isResending is set from a row that had to be sent again until no chunk is in flight.
	isResending bool
}

// run sends rows until the channel is closed, or there is a reason to stop. It returns once all rows that it has sent
// are counted or saved.
func (s *rowSender) run(ctx context.Context, rows <-chan importRow) error {
	for {
		first, ok := s.next(ctx, rows)
		if !ok {
			s.finishAll(ctx)
			return nil
		}

		// At a node that has stopped responding, every remaining chunk would wait for the request timeout in turn.
		if err := cmp.Or(ctx.Err(), s.shell.conn.Err(), s.timeout); err != nil {
			s.finishAll(ctx)
			fmt.Fprintf(s.shell.opts.Err, "%s:%d:The import stopped before this row.\n", s.file, first.line)
			return err
		}
		s.send(ctx, takeChunk(first, rows))
	}
}

// next waits for a row and for a place in the window. Meanwhile it finishes the chunks that end.
func (s *rowSender) next(ctx context.Context, rows <-chan importRow) (_ importRow, ok bool) {
	for len(s.inFlight) > 0 {
		if len(s.inFlight) < s.window {
			select {
			case row, ok := <-rows:
				return row, ok
			case <-s.inFlight[0].requests.Done():
			case <-s.inFlight[0].ctx.Done():
			}
		}

		s.finishOldest(ctx)

		// If the node has lost the statement, the other chunks must be sent again too before a new one overtakes them.
		if s.isResending {
			s.finishAll(ctx)
		}
	}
	row, ok := <-rows
	return row, ok
}

// takeChunk returns a row, and those that are waiting behind it.
func takeChunk(first importRow, rows <-chan importRow) []importRow {
	count := min(1+len(rows), chunkRowsMax)
	chunk := append(make([]importRow, 0, count), first)
	for size := len(first.text); len(chunk) < count && size < chunkBytesMax; {
		row := <-rows
		chunk = append(chunk, row)
		size += len(row.text)
	}
	return chunk
}

func (s *rowSender) send(ctx context.Context, rows []importRow) {
	chunk := &rowChunk{rows: rows[:0], sentAt: time.Now()}
	requests := make([]*proto.Request, 0, len(rows))
	for _, row := range rows {
		if row.err != nil {
			s.save(&s.rejected, row, row.err)
			continue
		}
		chunk.rows = append(chunk.rows, row)
		requests = append(requests, row.request)
	}
	if len(requests) == 0 {
		return
	}

	chunk.ctx, chunk.cancel = withLimit(ctx, s.shell.opts.RequestTimeout)
	chunk.requests = s.shell.conn.Start(chunk.ctx, requests)
	s.inFlight = append(s.inFlight, chunk)
}

func (s *rowSender) finishAll(ctx context.Context) {
	for len(s.inFlight) > 0 {
		s.finishOldest(ctx)
	}
}

// finishOldest waits for the oldest chunk, and counts or saves its rows.
func (s *rowSender) finishOldest(ctx context.Context) {
	chunk := s.inFlight[0]
	s.inFlight = slices.Delete(s.inFlight, 0, 1)
	errs := chunk.requests.Wait(chunk.ctx)
	chunk.cancel()

	if time.Since(chunk.sentAt) > slowChunk {
		s.window = max(s.window/2, windowMin)
	} else {
		s.window = min(s.window+1, windowMax)
	}

	for i, row := range chunk.rows {
		err := errs[i]
		// The node has not run such a request, so not even a counter is added twice.
		isUnprepared := hasCode(err, helenus.CodeUnprepared)
		// A later row succeeds if the statement has been prepared again meanwhile, as by another import. A resent row
		// of the same key has a newer timestamp, and would win unless the later row is repeated too.
		mayBeOverwritten := s.isResending && err == nil && !s.isCounter
		mustResend := isUnprepared || mayBeOverwritten
		if mustResend && s.timeout == nil {
			err = s.resend(ctx, row)
			s.isResending = true
		}
		s.note(row, err)
	}

	if len(s.inFlight) == 0 {
		s.isResending = false
	}
}

// resend writes a row whose statement may have to be prepared again.
func (s *rowSender) resend(ctx context.Context, row importRow) error {
	ctx, cancel := withLimit(ctx, s.shell.opts.RequestTimeout)
	defer cancel()
	_, err := s.shell.conn.DoPrepared(ctx, s.statement, row.request)
	return err
}

// note counts a row that was sent, or saves it if it has failed.
func (s *rowSender) note(row importRow, err error) {
	switch {
	case err == nil:
		s.imported++
	case s.isCounter && !hadNoEffect(err):
		s.save(&s.unknown, row, err)
	default:
		s.save(&s.rejected, row, err)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		s.timeout = err
	}
}

func (s *rowSender) save(to *rowFile, row importRow, err error) {
	to.add(row.text)
	if to.rows <= importErrorsMax {
		fmt.Fprintf(s.shell.opts.Err, "%s:%d:%s\n", s.file, row.line, errorText(err))
	}
}

// hadNoEffect reports whether an error shows that the node has not started a write.
func hadNoEffect(err error) bool {
	return hasCode(err, helenus.CodeInvalid, helenus.CodeUnauthorized, helenus.CodeUnavailable, helenus.CodeOverloaded,
		helenus.CodeBootstrapping, helenus.CodeUnprepared)
}

func hasCode(err error, codes ...helenus.ErrorCode) bool {
	e, ok := errors.AsType[*helenus.Error](err)
	return ok && slices.Contains(codes, e.Code)
}
