package ringops

import (
	"context"
	"slices"

	"helenus/agent/cluster/members"
	"helenus/agent/movement/stream"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// streamingSpeed returns the bytes per second that this node has received in the last seconds, and what keeps that from
// being more. Both are zero if it is receiving no SSTables.
func (a *Admin) streamingSpeed(ctx context.Context) (bytesPerSec int64, limit string) {
	incoming := slices.DeleteFunc(a.opts.Stream.Active(), func(s stream.Status) bool { return s.Sending })
	if len(incoming) == 0 {
		return 0, ""
	}
	_, speed := a.opts.Stream.Speeds()
	switch {
	case a.opts.Stream.Waiting() != nil:
		limit = "its free disk space"
	case speed.Paced > max(speed.Waiting, speed.Storing):
		limit = report.CommitLogLimit
	case speed.Storing > speed.Waiting:
		limit = "its disk or CPU"
	default:
		oldest := slices.MinFunc(incoming, func(x, y stream.Status) int { return x.Began.Compare(y.Began) })
		limit = a.sourceLimit(ctx, oldest)
	}
	return int64(speed.BytesPerSec), limit
}

// sourceLimit asks the source of an incoming stream why it does not send faster.
func (a *Admin) sourceLimit(ctx context.Context, incoming stream.Status) string {
	source, self := a.opts.Members.Address(incoming.Peer), a.opts.Members.Address(a.opts.Members.Self())
	stats, err := members.Query(ctx, a.opts.Members, incoming.Peer.String(), operation.NetStats)
	if err != nil {
		return source + ", which does not respond"
	}
	for _, t := range stats.Transfers {
		if t.Sending && t.Peer == self && t.Limit != "" {
			return t.Limit + " on " + source
		}
	}
	return "the network, or the disk of " + source
}
