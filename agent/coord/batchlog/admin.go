package batchlog

import (
	"context"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// Handlers returns the admin operation that replays all of l at once, however young its batches are.
func Handlers(l *Log) operation.Handlers {
	return operation.Handlers{operation.ReplayBatches.By(func(ctx context.Context, _ report.Empty) (report.Empty,
		error) {
		return report.Empty{}, l.Replay(ctx, 0)
	})}
}
