package java

import (
	"math/big"
	"slices"
	"time"

	"helenus/internal/cql/types"
)

type (
	date      int64 // java.util.Date or java.time.Instant, in milliseconds since 1970
	localDate int32 // Cassandra's LocalDate, in days since 1970
	calendar  struct {
		millis int64
		// fields holds year, month, day, hour, minute, second and millisecond after a call of set. As in Java, they are
		// normalized only when the time is next read.
		fields []int
	}
)

const dayMillis = 86_400_000

var calendarFields = map[string]int32{"YEAR": 1, "MONTH": 2, "DATE": 5, "DAY_OF_MONTH": 5, "DAY_OF_YEAR": 6,
	"DAY_OF_WEEK": 7, "HOUR_OF_DAY": 11, "MINUTE": 12, "SECOND": 13, "MILLISECOND": 14}

// calendarOrder lists the fields in the order of calendar.fields, followed by the two derived ones.
var calendarOrder = []int32{1, 2, 5, 11, 12, 13, 14, 6, 7}

func checkCalendarField(field int32) int {
	i := slices.Index(calendarOrder, field)
	if i < 0 {
		unsupported("the Calendar field %d", field)
	}
	return i
}

func timeMethods() table {
	now := func(f *frame) date { return date(f.Now().UnixMilli()) }
	same := func(d date) date { return d }
	fromMillis, toMillis := func(n int64) date { return date(n) }, func(d date) int64 { return int64(d) }
	day := func(d localDate) time.Time { return gregorian(time.UnixMilli(int64(d) * dayMillis).UTC()) }
	return table{
		"static long System.currentTimeMillis()": func(f *frame) int64 { return int64(now(f)) },
		"static Date Date.new()":                 now, "static Instant Instant.now()": now,
		"static Date Date.new(long)": fromMillis, "static Instant Instant.ofEpochMilli(long)": fromMillis,
		"long Date.getTime()": toMillis, "long Instant.toEpochMilli()": toMillis,
		"static Date Date.from(Instant)": same, "Instant Date.toInstant()": same,
		"boolean Date.before(Date)":               func(a, b date) bool { return a < b },
		"boolean Date.after(Date)":                func(a, b date) bool { return a > b },
		"Instant Instant.plus(long, ChronoUnit)":  plus,
		"Instant Instant.minus(long, ChronoUnit)": func(d date, n, unit int64) date { return plus(d, n, -unit) },
		"Instant Instant.truncatedTo(ChronoUnit)": func(d date, unit int64) date {
			return plus(0, floorDiv(int64(d), unit), unit)
		},
		"long ChronoUnit.between(Instant, Instant)": func(unit int64, a, b date) int64 {
			return int64(plus(b, int64(a), -1)) / unit
		},

		"static Calendar Calendar.getInstance()": func(f *frame) *calendar { return &calendar{millis: int64(now(f))} },
		"void Calendar.setTime(Date)":            func(c *calendar, d date) { *c = calendar{millis: int64(d)} },
		"void Calendar.setTimeInMillis(long)":    func(c *calendar, n int64) { *c = calendar{millis: n} },
		"Date Calendar.getTime()": func(f *frame, c *calendar) date {
			return date(c.time(f).UnixMilli())
		},
		"long Calendar.getTimeInMillis()": func(f *frame, c *calendar) int64 { return c.time(f).UnixMilli() },
		"int Calendar.get(int)": func(f *frame, c *calendar, field int32) int32 {
			return int32(timeFields(c.time(f))[checkCalendarField(field)])
		},
		"void Calendar.set(int, int)": (*frame).setCalendar, "void Calendar.add(int, int)": (*frame).addCalendar,

		"static LocalDate LocalDate.fromDaysSinceEpoch(int)": func(n int32) localDate { return localDate(n) },
		"int LocalDate.getDaysSinceEpoch()":                  func(d localDate) int32 { return int32(d) },
		"long LocalDate.getMillisSinceEpoch()":               func(d localDate) int64 { return int64(d) * dayMillis },
		"int LocalDate.getYear()":                            func(d localDate) int32 { return int32(day(d).Year()) },
		"int LocalDate.getMonth()":                           func(d localDate) int32 { return int32(day(d).Month()) },
		"int LocalDate.getDay()":                             func(d localDate) int32 { return int32(day(d).Day()) },
		"int Duration.getMonths()":                           func(d types.DurationValue) int32 { return d.Months },
		"int Duration.getDays()":                             func(d types.DurationValue) int32 { return d.Days },
		"long Duration.getNanoseconds()":                     func(d types.DurationValue) int64 { return d.Nanos },
	}
}

func plus(d date, n, unit int64) date {
	sum := big.NewInt(n)
	sum.Add(sum.Mul(sum, big.NewInt(unit)), big.NewInt(int64(d)))
	if !sum.IsInt64() {
		unsupported("an Instant or interval outside the range of a timestamp")
	}
	return date(sum.Int64())
}

// gregorian returns t, or fails as unsupported if its year is out of range. Before 1583, java.util.Calendar uses the
// Julian calendar and Go does not.
func gregorian(t time.Time) time.Time {
	if t.Year() < 1583 || t.Year() > 1_000_000 {
		unsupported("a calendar date in the year %d (the range is 1583 to 1000000)", t.Year())
	}
	return t
}

func timeFields(t time.Time) []int {
	return []int{t.Year(), int(t.Month()) - 1, t.Day(), t.Hour(), t.Minute(), t.Second(), t.Nanosecond() / 1e6,
		t.YearDay(), int(t.Weekday()) + 1}
}

// time normalizes the fields and returns the time.
func (c *calendar) time(f *frame) time.Time {
	t := time.UnixMilli(c.millis).UTC()
	if v := c.fields; v != nil {
		gregorian(time.Date(v[0], time.Month(v[1]+1), 1, 0, 0, 0, 0, time.UTC))
		t = time.Date(v[0], time.Month(v[1]+1), v[2], v[3], v[4], v[5], v[6]*1e6, time.UTC)
	}
	if f.Zone != nil {
		if _, offset := t.In(f.Zone).Zone(); offset != 0 {
			unsupported("Calendar on a node whose time zone is not UTC (use Instant)")
		}
	}
	*c = calendar{millis: gregorian(t).UnixMilli()}
	return t
}

func (f *frame) setCalendar(c *calendar, field, value int32) {
	i := checkCalendarField(field)
	if i > 6 {
		unsupported("Calendar.set of DAY_OF_YEAR or DAY_OF_WEEK")
	}
	if c.fields == nil {
		c.fields = timeFields(c.time(f))
	}
	c.fields[i] = int(value)
}

func (f *frame) addCalendar(c *calendar, field, amount int32) {
	i := checkCalendarField(field)
	if amount == 0 {
		return
	}
	if i > 6 {
		i = 2
	}
	v := timeFields(c.time(f))
	v[i] += int(amount)
	if i < 2 {
		v[2] = min(v[2], time.Date(v[0], time.Month(v[1]+2), 0, 0, 0, 0, 0, time.UTC).Day())
	}
	c.fields = v
	c.time(f)
}
