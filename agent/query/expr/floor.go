package expr

import (
	"encoding/binary"
	"sort"
	"time"

	"helenus"
	"helenus/internal/cql/types"
)

// addDuration adds a duration to a timestamp or date, or subtracts it if back is set. Months are applied first, by the
// calendar, and the day is clamped to the end of the month.
func addDuration(t *types.Type, at, by []byte, back bool) ([]byte, error) {
	if len(at) == 0 || len(by) == 0 {
		return nil, nil
	}
	d, err := types.DurationFromBytes(by)
	if err != nil {
		return nil, err
	}
	if t.Kind == types.Date && d.Nanos != 0 {
		return nil, types.ValueError("The duration must have a day precision. Was: " + d.String())
	}
	if t.Kind == types.Timestamp && d.Nanos%int64(time.Millisecond) != 0 {
		return nil, types.ValueError("The duration must have a millisecond precision. Was: " + d.String())
	}
	sign := int64(1)
	if back {
		sign = -1
	}
	ms := addMonths(millisOf(t.Kind)(at),
		sign*int64(d.Months)) + sign*(int64(d.Days)*dayMillis+d.Nanos/int64(time.Millisecond))
	if t.Kind == types.Date {
		return millisToDate(ms), nil
	}
	return appendMillis(ms), nil
}

func addMonths(ms, months int64) int64 {
	if months == 0 {
		return ms
	}
	at := time.UnixMilli(ms).UTC()
	first := time.Date(at.Year(), at.Month()+time.Month(months), 1, at.Hour(), at.Minute(), at.Second(),
		at.Nanosecond(), time.UTC)
	last := first.AddDate(0, 1, -1).Day()
	return first.AddDate(0, 0, min(at.Day(), last)-1).UnixMilli()
}

// floors adds floor(time, duration [, start]).
func (t table) floors() {
	for _, a := range []struct{ of, ret, start types.Kind }{
		{types.Timestamp, types.Timestamp, types.Timestamp},
		{types.TimeUUID, types.Timestamp, types.Timestamp},
		{types.Date, types.Date, types.Date},
	} {
		call := func(_ *Env, v [][]byte) ([]byte, error) { return floor(a.of, a.start, v) }
		t.add("floor", a.ret, call, a.of, types.Duration)
		t.add("floor", a.ret, call, a.of, types.Duration, a.start)
	}
	t.add("floor", types.Time, floorTime, types.Time, types.Duration)
}

// floor implements the CQL function floor(time, duration, start). It rounds the time down to the nearest value of start
// + n*duration, for a whole number n. If the call omits start, the Unix epoch is used.
func floor(of, startOf types.Kind, v [][]byte) ([]byte, error) {
	for _, b := range v {
		if len(b) == 0 {
			return nil, nil
		}
	}

	ms := millisOf(of)(v[0])
	start := int64(0)
	if len(v) > 2 {
		start = millisOf(startOf)(v[2])
	}

	d, err := types.DurationFromBytes(v[1])
	switch {
	case err != nil:
		return nil, err
	case of == types.Date && d.Nanos != 0:
		return nil, helenus.Invalid("The floor on date values cannot be computed for the %s duration as precision "+
			"is below 1 day", d)
	case d.Nanos%int64(time.Millisecond) != 0:
		return nil, helenus.Invalid("The floor cannot be computed for the %s duration as precision is below "+
			"1 millisecond", d)
	case start > ms:
		return nil, helenus.Invalid("The floor function starting time is greater than the provided time")
	case d.Months < 0 || d.Days < 0 || d.Nanos < 0:
		return nil, helenus.Invalid("Negative durations are not supported by the floor function")
	}

	ms = floorMillis(ms, start, d)
	if of == types.Date {
		return millisToDate(ms), nil
	}
	return appendMillis(ms), nil
}

// floorMillis returns the greatest start + n*d that is not after ms.
func floorMillis(ms, start int64, d types.DurationValue) int64 {
	step := int64(d.Days)*dayMillis + d.Nanos/int64(time.Millisecond)
	if d.Months == 0 {
		if step == 0 {
			return ms
		}
		return ms - (ms-start)%step
	}
	at := func(n int) int64 { return addMonths(start, int64(n)*int64(d.Months)) + int64(n)*step }
	// A month has at least 28 days, which gives an upper bound on n.
	most := int((ms-start)/(int64(d.Months)*28*dayMillis+step)) + 1
	return at(sort.Search(most, func(n int) bool { return at(n+1) > ms }))
}

func floorTime(_ *Env, v [][]byte) ([]byte, error) {
	if len(v[0]) == 0 || len(v[1]) == 0 {
		return nil, nil
	}
	d, err := types.DurationFromBytes(v[1])
	switch {
	case err != nil:
		return nil, err
	case d.Months < 0 || d.Days < 0 || d.Nanos < 0:
		return nil, helenus.Invalid("Negative durations are not supported by the floor function")
	case d.Months != 0 || d.Days != 0 || d.Nanos > 24*int64(time.Hour):
		return nil, helenus.Invalid("For time values, the floor can only be computed for durations smaller that a day")
	case d.Nanos == 0:
		return v[0], nil
	}
	at := int64(binary.BigEndian.Uint64(v[0]))
	return appendMillis(at - at%d.Nanos), nil
}
