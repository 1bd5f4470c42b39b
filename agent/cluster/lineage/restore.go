package lineage

import (
	"fmt"
	"strings"
	"time"
)

// When all nodes are restored from volume snapshots, the operator confirms that with one value of accept_stale_data,
// which names the current time. The restored directories are the same at every restore of those snapshots, so only
// the clock can tell this restore from the next.
//
// The time also decides the generation with which every node's new history begins. Directories that have reached that
// generation ignore the value, and a node that uses it a second time collides with the mark that its peers remember.

const (
	restorePrefix = "restored-"
	// restoreWindow is how long after its time a confirmation is valid.
	restoreWindow = time.Hour
	// restoreSkew is how far its time may be ahead of a node's clock.
	restoreSkew = 5 * time.Minute
)

// restoreConfirmation returns the value of accept_stale_data that confirms a restore of all nodes at the given time.
func restoreConfirmation(at time.Time) string { return restorePrefix + at.UTC().Format(time.RFC3339) }

// readConfirmation sets restoredAt if Options.AcceptStale confirms a restore that applies to this start.
func (l *Lineage) readConfirmation() error {
	text, isRestore := strings.CutPrefix(l.opts.AcceptStale, restorePrefix)
	if !isRestore {
		return nil
	}
	now := l.opts.Now()
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return fmt.Errorf("accept_stale_data: cannot parse the time %q; use the current time, as in %s", text,
			restoreConfirmation(now))
	}
	first := generationAt(at) + resetStep
	switch {
	case l.own.last().generation >= first:
	case at.After(now.Add(restoreSkew)):
		// It would become valid later, and accept whatever has happened by then.
		return fmt.Errorf("accept_stale_data: the time %s is in the future, because this node's clock shows %s; "+
			"correct whichever is wrong, or remove the setting unless you have just restored all nodes", text,
			now.UTC().Format(time.RFC3339))
	case now.After(at.Add(restoreWindow)):
		l.expiredAt = generationAt(at)
		l.opts.Log.Warn("ignoring accept_stale_data because its time is more than an hour ago", "time", text)
	default:
		l.restoredAt = first
	}
	return nil
}
