package wire

import "slices"

// Seconds is the clock that dates a node's commit log: *clock.Clock. The wire passes each node's second on to the
// nodes that it sends messages to, so that a restore to a point in time never has an effect without its cause.
type Seconds interface {
	Second() (second int64, jumps uint32)
	Hear(second int64)
}

// noSeconds is the default of Options.Seconds. Its second is never sent.
type noSeconds struct{}

// Second implements Seconds.
func (noSeconds) Second() (int64, uint32) { return 0, 0 }

// Hear implements Seconds.
func (noSeconds) Hear(int64) {}

// withSecond puts a frame with this node's second in front of frames, unless the connection has sent that second
// already. sent is the last second that it has sent. The frame is the heartbeat h with the second as its id,
// which releases that know no seconds ignore.
//
// It is called once per write rather than once per message. The second may then be later than that at which a message
// was queued, which does no harm.
func (w *Wire) withSecond(frames []byte, h header, sent *int64) []byte {
	second, _ := w.opts.Seconds.Second()
	if second == *sent {
		return frames
	}
	*sent = second
	h.id = uint64(second)
	var frame [headerBytes]byte
	return slices.Insert(frames, 0, appendFrame(frame[:0], h, nil)...)
}

// isHeartbeat reports whether frames is a single heartbeat, which has no effect and so needs no second.
func isHeartbeat(frames []byte) bool {
	return len(frames) == headerBytes && kind(frames[4]) >= kindPing
}
