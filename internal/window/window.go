// Package window parses weekly time windows such as `22:00-06:00` or `Mon-Fri 08:00-18:00`, always in UTC.
//
// agent/movement/rebalance uses windows to restrict when data moves, and agent/repair/plan to exclude times from
// repair.
package window

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Window is a daily period of time that applies on certain days of the week. If its end is before its start, it spans
// midnight, and the days are those on which it starts. For example, `Fri 22:00-06:00` ends on Saturday morning.
type Window struct {
	from, to int     // minutes of the day
	days     [7]bool // by time.Weekday
}

var dayNames = [7]string{"Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"}

const dayMinutes = 24 * 60

// Parse reads a window.
func Parse(text string) (w Window, err error) {
	errInvalid := fmt.Errorf(
		"invalid time window %q: expected a form like 22:00-06:00 or Mon-Fri 08:00-18:00 (UTC)",
		text,
	)
	days, times, found := strings.Cut(text, " ")
	if !found {
		days, times = "Sun-Sat", text
	}
	first, last, found := strings.Cut(days, "-")
	if !found {
		last = first
	}
	from, to := slices.Index(dayNames[:], first), slices.Index(dayNames[:], last)
	if from < 0 || to < 0 {
		return w, errInvalid
	}
	for day := from; ; day = (day + 1) % 7 {
		w.days[day] = true
		if day == to {
			break
		}
	}
	var fromHour, fromMinute, toHour, toMinute int
	_, err = fmt.Sscanf(times, "%d:%d-%d:%d", &fromHour, &fromMinute, &toHour, &toMinute)
	w.from, w.to = fromHour*60+fromMinute, toHour*60+toMinute
	if err != nil || times != fmt.Sprintf("%02d:%02d-%02d:%02d", fromHour, fromMinute, toHour, toMinute) ||
		fromMinute > 59 || toMinute > 59 || w.from >= dayMinutes || w.to > dayMinutes {
		return Window{}, errInvalid
	}
	return w, nil
}

// Open reports whether now lies in the window.
func (w Window) Open(now time.Time) bool {
	now = now.UTC()
	minute := now.Hour()*60 + now.Minute()
	today := int(now.Weekday())
	if w.from < w.to {
		return w.days[today] && w.from <= minute && minute < w.to
	}
	beganToday := w.days[today] && minute >= w.from
	beganYesterday := w.days[(today+6)%7] && minute < w.to
	return beganToday || beganYesterday
}

// Change returns the next time after now at which the result of Open may change.
func (w Window) Change(now time.Time) time.Time {
	now = now.UTC()
	midnight := now.Truncate(24 * time.Hour)
	for _, minute := range []int{min(w.from, w.to), max(w.from, w.to), dayMinutes} {
		if at := midnight.Add(time.Duration(minute) * time.Minute); at.After(now) {
			return at
		}
	}
	return midnight.Add(24 * time.Hour)
}
