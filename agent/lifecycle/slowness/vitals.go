package slowness

import (
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus"
	"helenus/internal/stall"
)

// quantity is something that a node measures.
type quantity int

const (
	syncMicros       quantity = iota // the median sync of the commit log
	deviceReadMicros                 // the median read from a device
	roundTripMicros                  // the mean network time to the datacenter, without the slowest peer
	fastestMicros                    // the least network time, which no queue has added to
	retransmitted                    // the fraction of TCP segments
	cpuLost                          // the fraction of the time that was throttled or stolen

	// The loads that could explain a slow resource, per second.
	writtenBytes
	deviceReads
	cpuUsed

	quantities
)

// unused is the value of a quantity of which there were too few samples.
const unused = -1

// windows is how many windows a summary covers, and sustainedWindows in how many of them a node must be slow.
const (
	windows          = 4
	sustainedWindows = 3
)

// summary describes one quantity over the last windows.
type summary struct {
	sustained float64 // the value was at least this in sustainedWindows
	mean      float64 // of the windows in which it was used
}

// level is what other nodes are compared with. The mean alone would lag behind a rise that all nodes share.
func (s summary) level() float64 { return max(s.mean, s.sustained) }

func summarize(values []float64) summary {
	used := slices.DeleteFunc(slices.Clone(values), func(v float64) bool { return v < 0 })
	if len(used) == 0 {
		return summary{unused, unused}
	}

	out := summary{sustained: unused}
	for _, v := range used {
		out.mean += v / float64(len(used))
	}
	if len(used) >= sustainedWindows {
		slices.Sort(used)
		out.sustained = used[len(used)-sustainedWindows]
	}
	return out
}

// vitals is what a node gossips about its speed.
type vitals struct {
	of [quantities]summary
	// slowestPeer is the peer in the datacenter that had the longest sustained network time, and slowestMicros that
	// time. Both are zero unless it stands out.
	slowestPeer   helenus.HostID
	slowestMicros float64
	// stalls are those that the node has measured itself in the last windows.
	stalls stall.Summary
}

// text returns the value for gossip. It has only two significant digits, so that it changes less often.
func (v *vitals) text() string {
	var fields []string
	add := func(value float64) {
		rounded, _ := strconv.ParseFloat(fmt.Sprintf("%.2g", value), 64) // it is always a number
		fields = append(fields, strconv.FormatFloat(math.Round(rounded*1000)/1000, 'f', -1, 64))
	}

	for _, s := range v.of {
		add(s.sustained)
		add(s.mean)
	}
	if v.slowestMicros > 0 {
		add(v.slowestMicros)
		fields = append(fields, hex.EncodeToString(v.slowestPeer[:]))
	}

	// Release 0.6 ignores vitals that have stalls, so they are left out unless the rule needs them.
	text := strings.Join(fields, ",")
	if v.stallsRepeatedly() {
		text += ";" + fmt.Sprintf(stallsFormat, v.stalls.Count, v.stalls.Total.Round(time.Second)/time.Second)
	}
	return text
}

// stallsFormat has the number of stalls, and their total in seconds.
const stallsFormat = "%d,%d"

// parseVitals is the inverse of text. It returns nil for anything invalid.
func parseVitals(text string) *vitals {
	v := new(vitals)
	text, stalls, hasStalls := strings.Cut(text, ";")
	if hasStalls {
		var seconds uint16
		if _, err := fmt.Sscanf(stalls, stallsFormat, &v.stalls.Count, &seconds); err != nil {
			return nil
		}
		v.stalls.Total = time.Duration(seconds) * time.Second
	}

	var numbers []*float64
	for i := range v.of {
		numbers = append(numbers, &v.of[i].sustained, &v.of[i].mean)
	}

	fields := strings.Split(text, ",")
	if len(fields) == len(numbers)+2 {
		id, err := hex.DecodeString(fields[len(fields)-1])
		if err != nil || len(id) != len(v.slowestPeer) {
			return nil
		}
		v.slowestPeer = helenus.HostID(id)
		fields = fields[:len(fields)-1]
		numbers = append(numbers, &v.slowestMicros)
	}
	if len(fields) != len(numbers) {
		return nil
	}

	for i, field := range fields {
		n, err := strconv.ParseFloat(field, 32)
		if err != nil || math.IsNaN(n) || math.IsInf(n, 0) {
			return nil
		}
		*numbers[i] = n
	}
	return v
}
