package ops

import "sort"

// writeLog records which writes of a sequence have succeeded, so that reads with Population.Lookback use only
// partitions that are known to exist. Writes are numbered from 0 and may end in any order. A write becomes visible
// when all earlier ones have ended. The zero value is ready to use.
type writeLog struct {
	ended     int64          // all writes with lower numbers have ended
	succeeded int64          // how many of those writes succeeded
	runs      []successRun   // the latest runs among those writes, oldest first
	ahead     map[int64]bool // the outcomes of writes that ended while an earlier one was still in flight
}

// successRun is a run of consecutive successful writes. Without failures there is only one.
type successRun struct {
	first  int64 // number of its first write
	before int64 // how many earlier writes succeeded
}

// successRunsMax limits the memory of a writeLog. Older runs are forgotten, so their partitions are no longer read.
const successRunsMax = 1 << 16

// record notes the outcome of a write. It must be called exactly once for each number.
func (l *writeLog) record(number int64, ok bool) {
	if number != l.ended {
		if l.ahead == nil {
			l.ahead = map[int64]bool{}
		}
		l.ahead[number] = ok
		return
	}
	for found := true; found; ok, found = l.ahead[l.ended] {
		delete(l.ahead, l.ended)
		if ok {
			l.appendSuccess(l.ended)
		}
		l.ended++
	}
}

func (l *writeLog) appendSuccess(number int64) {
	if n := len(l.runs); n == 0 || l.runs[n-1].number(l.succeeded) != number {
		if n == successRunsMax {
			l.runs = l.runs[1:]
		}
		l.runs = append(l.runs, successRun{first: number, before: l.succeeded})
	}
	l.succeeded++
}

// back returns the number of the n-th latest successful write, counting from 1. It wraps around if there are fewer
// than n. At least one write must have succeeded.
func (l *writeLog) back(n int64) int64 {
	index := l.succeeded - 1 - (n-1)%(l.succeeded-l.runs[0].before)
	next := sort.Search(len(l.runs), func(i int) bool { return l.runs[i].before > index })
	return l.runs[next-1].number(index)
}

// number converts an index among all successful writes to the number of that write, assuming that it belongs to r.
func (r successRun) number(index int64) int64 { return r.first + index - r.before }
