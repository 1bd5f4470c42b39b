package types

import (
	"math"
	"strconv"
	"strings"
	"time"
)

const (
	secondsPerDay = 24 * 3600
	nanosPerDay   = secondsPerDay * int64(time.Second)
	dateZero      = 1 << 31 // the stored value of the date 1970-01-01
)

// scanner parses dates, times and durations from left to right. A failed read sets ok to false and nothing sets it
// back, so callers check ok once at the end.
type scanner struct {
	text  string
	ok    bool
	local *time.Location // the zone of times that do not specify one
}

func (s *scanner) byte(set string) (c byte) {
	if len(s.text) == 0 || strings.IndexByte(set, s.text[0]) < 0 {
		s.ok = false
		return 0
	}
	c, s.text = s.text[0], s.text[1:]
	return c
}

// accept consumes the next byte if it is c, and reports whether it did.
func (s *scanner) accept(c byte) bool {
	if len(s.text) > 0 && s.text[0] == c {
		s.text = s.text[1:]
		return true
	}
	return false
}

// number reads between low and high decimal digits.
func (s *scanner) number(low, high int) (v int64) {
	n := 0
	for n < len(s.text) && n < high && s.text[n] >= '0' && s.text[n] <= '9' {
		v = v*10 + int64(s.text[n]-'0')
		n++
	}
	s.ok = s.ok && n >= low
	s.text = s.text[n:]
	return v
}

// digitsMax is the most digits that a field of a date or time may have. Any number of that length fits in an int64.
const digitsMax = 18

// isNumber reports whether text is an optional minus and digits.
func isNumber(text string) bool {
	text = strings.TrimPrefix(text, "-")
	return text != "" && strings.Trim(text, "0123456789") == ""
}

// isoDate parses yyyy-mm-dd. A year of more than four digits needs a sign.
func (s *scanner) isoDate() (year, month, day int64) {
	sign := byte(0)
	if s.accept('-') {
		sign = '-'
	} else if s.accept('+') {
		sign = '+'
	}
	before := len(s.text)
	year = s.number(4, 10)
	n := before - len(s.text)
	missingSign := sign == 0 && n > 4
	needlessPlus := sign == '+' && n == 4
	negativeZero := sign == '-' && year == 0
	if missingSign || needlessPlus || negativeZero {
		s.ok = false
	}
	if sign == '-' {
		year = -year
	}
	s.byte("-")
	month = s.number(2, 2)
	s.byte("-")
	return year, month, s.number(2, 2)
}

func daysIn(year, month int64) int64 {
	return int64(time.Date(int(year), time.Month(month)+1, 0, 0, 0, 0, 0, time.UTC).Day())
}

// daysSinceEpoch returns the number of days from 1970-01-01 to a date, which must be valid.
func daysSinceEpoch(year, month, day int64) int64 {
	return time.Date(int(year), time.Month(month), int(day), 0, 0, 0, 0, time.UTC).Unix() / secondsPerDay
}

func parseDate(text string) ([]byte, error) {
	if isNumber(text) {
		v, err := strconv.ParseInt(text, 10, 64)
		if err != nil || v < 0 || v > math.MaxUint32 {
			return nil, badValue("Unable to make unsigned int (for date) from: '%s'", text)
		}
		return AppendInt(nil, int32(uint32(v))), nil
	}
	s := scanner{text: text, ok: true}
	year, month, day := s.isoDate()
	if !s.ok || s.text != "" || month < 1 || month > 12 || day < 1 || day > daysIn(year, month) {
		return nil, badValue("Unable to coerce '%s' to a formatted date (long)", text)
	}
	days := daysSinceEpoch(year, month, day)
	if days < math.MinInt32 {
		return nil, badValue("Input date %s is less than min supported date -5877641-06-23T00:00Z", text)
	}
	if days > math.MaxInt32 {
		return nil, badValue("Input date %s is greater than max supported date +5881580-07-11T00:00Z", text)
	}
	return AppendDate(nil, int32(days)), nil
}

// parseTime parses a value of type time. It is either h:m:s with an optional fraction of up to nine digits, or a number
// of nanoseconds since midnight.
func parseTime(text string) ([]byte, error) {
	if isNumber(text) {
		v, err := strconv.ParseInt(text, 10, 64)
		if err != nil || v < 0 || v >= nanosPerDay {
			return nil, badValue("Unable to make long (for time) from: '%s'", text)
		}
		return AppendBigInt(nil, v), nil
	}
	s := scanner{text: text, ok: true}
	s.accept('+')
	hour := s.number(1, digitsMax)
	s.byte(":")
	minute := s.number(1, digitsMax)
	s.byte(":")
	second := s.number(1, digitsMax)
	nanos := int64(0)
	if s.accept('.') {
		nanos = s.fraction(1)
	}
	if !s.ok || s.text != "" || hour > 23 || minute > 59 || second > 59 {
		return nil, badValue("(TimeType) Unable to coerce '%s' to a formatted time (long)", text)
	}
	return AppendBigInt(nil, (hour*3600+minute*60+second)*int64(time.Second)+nanos), nil
}

// fraction reads the digits after a decimal point, at least low and at most nine, and returns them as nanoseconds.
func (s *scanner) fraction(low int) int64 {
	before := len(s.text)
	v := s.number(low, 9)
	for n := before - len(s.text); n < 9; n++ {
		v *= 10
	}
	return v
}

// parseTimestamp parses milliseconds since the epoch, `now`, a date, or a date and time. Without an explicit zone,
// local is used.
func parseTimestamp(local *time.Location, text string) ([]byte, error) {
	switch {
	case text == "":
		return []byte{}, nil
	case isNumber(text):
		v, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return nil, badValue("Unable to make long (for date) from: '%s'", text)
		}
		return AppendBigInt(nil, v), nil
	case strings.EqualFold(text, "now"):
		return AppendBigInt(nil, time.Now().UnixMilli()), nil
	}
	at, ok := scanMoment(local, text)
	if !ok {
		at, ok = scanDay(local, text)
	}
	if !ok {
		return nil, badValue("Unable to parse a date/time from '%s'", text)
	}
	return AppendBigInt(nil, at.UnixMilli()), nil
}

// scanMoment parses a date and time. The fields may have any number of digits, and the year has no sign.
func scanMoment(local *time.Location, text string) (at time.Time, ok bool) {
	s := scanner{text, true, local}
	year := s.number(1, 9)
	s.byte("-")
	month := s.number(1, digitsMax)
	s.byte("-")
	day := s.number(1, digitsMax)
	s.byte(" T")
	hour := s.number(1, digitsMax)
	s.byte(":")
	minute := s.number(1, digitsMax)
	var second, nanos int64
	if s.accept(':') {
		second = s.number(1, digitsMax)
		if s.accept('.') {
			nanos = s.fraction(0)
		}
	}
	midnight := hour == 24 && minute == 0 && second == 0 && nanos == 0
	badHour := hour > 23 && !midnight
	if year == 0 || badHour || minute > 59 || second > 59 {
		return at, false
	}
	return s.moment(year, month, day, time.Duration(hour*3600+minute*60+second)*time.Second+time.Duration(nanos))
}

func scanDay(local *time.Location, text string) (at time.Time, ok bool) {
	s := scanner{text, true, local}
	year, month, day := s.isoDate()
	return s.moment(year, month, day, 0)
}

// moment parses the optional time zone that ends the text, and combines it with the given date and time of day. As in
// Java, a day beyond the end of the month is clamped, so February 31 becomes the last day of February.
func (s *scanner) moment(year, month, day int64, clock time.Duration) (at time.Time, ok bool) {
	if !s.ok || month < 1 || month > 12 || day < 1 || day > 31 {
		return at, false
	}
	zone, ok := s.zone()
	if !ok || s.text != "" {
		return at, false
	}
	day = min(day, daysIn(year, month))
	whole := int(clock / time.Second)
	utc := time.Date(int(year), time.Month(month), int(day), whole/3600, whole/60%60, whole%60,
		int(clock%time.Second), time.UTC)
	return inZone(utc, zone), true
}

// inZone interprets the fields of utc as a local time in zone. As in Java, a time that is ambiguous or skipped at a
// daylight saving transition uses the offset from before the transition.
func inZone(utc time.Time, zone *time.Location) time.Time {
	before, after := offsetAt(utc.Add(-24*time.Hour), zone), offsetAt(utc.Add(24*time.Hour), zone)
	first, second := utc.Add(-before), utc.Add(-after)
	if offsetAt(first, zone) != before && offsetAt(second, zone) == after {
		return second
	}
	return first
}

func offsetAt(at time.Time, zone *time.Location) time.Duration {
	_, seconds := at.In(zone).Zone()
	return time.Duration(seconds) * time.Second
}

const offsetMaxMinutes = 18 * 60

// zone parses an optional time zone: Z or an offset (±hh, ±hhmm, ±hh:mm), optionally after a space, or a zone name
// after a space. The default is s.local.
func (s *scanner) zone() (*time.Location, bool) {
	spaced := s.accept(' ')
	switch {
	case s.text == "":
		return s.local, !spaced
	case s.accept('Z'):
		return time.UTC, true
	case s.text[0] == '+' || s.text[0] == '-':
		negative := s.text[0] == '-'
		s.text = s.text[1:]
		minutes := s.number(2, 2) * 60
		if s.text != "" {
			s.accept(':')
			m := s.number(2, 2)
			s.ok = s.ok && m < 60
			minutes += m
		}
		if negative {
			minutes = -minutes
		}
		return time.FixedZone("", int(minutes*60)), s.ok && max(minutes, -minutes) <= offsetMaxMinutes
	case !spaced:
		return nil, false
	}
	name := s.text
	s.text = ""
	return namedZone(name)
}

// zoneNames maps time zone abbreviations to regions. As in Java, an abbreviation stands for the region and not for a
// fixed offset, so PST in summer means daylight saving time. Ambiguous abbreviations such as IST and BST are omitted,
// because an error is better than a time that is off by hours.
var zoneNames = map[string]string{
	"UTC": "UTC", "UT": "UTC", "GMT": "UTC",
	"PST": "America/Los_Angeles", "PDT": "America/Los_Angeles", "PT": "America/Los_Angeles",
	"MST": "America/Denver", "MDT": "America/Denver", "MT": "America/Denver",
	"CST": "America/Chicago", "CDT": "America/Chicago", "CT": "America/Chicago",
	"EST": "America/New_York", "EDT": "America/New_York", "ET": "America/New_York",
	"AKST": "America/Anchorage", "AKDT": "America/Anchorage", "HST": "Pacific/Honolulu",
	"WET": "Europe/Lisbon", "WEST": "Europe/Lisbon", "CET": "Europe/Paris", "CEST": "Europe/Paris",
	"EET": "Europe/Athens", "EEST": "Europe/Athens", "MSK": "Europe/Moscow", "SAST": "Africa/Johannesburg",
	"JST": "Asia/Tokyo", "KST": "Asia/Seoul", "HKT": "Asia/Hong_Kong", "SGT": "Asia/Singapore",
	"AWST": "Australia/Perth", "AEST": "Australia/Sydney", "AEDT": "Australia/Sydney",
	"NZST": "Pacific/Auckland", "NZDT": "Pacific/Auckland", "BRT": "America/Sao_Paulo",
}

func namedZone(name string) (*time.Location, bool) {
	if region, ok := zoneNames[name]; ok {
		name = region
	} else if name == "Local" || len(name) > 40 {
		return nil, false
	}
	zone, err := time.LoadLocation(name)
	return zone, err == nil
}

// appendTimestamp formats a timestamp like 2023-11-14T22:13:20.123Z, if separator is T. As in Cassandra, a year before
// 1 AD is printed as a positive year BC with nothing to mark it, and a year after 9999 gets a plus sign.
func appendTimestamp(b []byte, millis int64, separator byte) []byte {
	at := time.UnixMilli(millis).UTC()
	year, month, day := at.Date()
	if year <= 0 {
		year = 1 - year
	}
	b = append(appendDay(b, year, month, day), separator)

	hour, minute, second := at.Clock()
	b = append(appendTwoDigits(b, hour), ':')
	b = append(appendTwoDigits(b, minute), ':')
	b = append(appendTwoDigits(b, second), '.')
	return append(appendPadded(b, int64(at.Nanosecond())/int64(time.Millisecond), 3), 'Z')
}

func appendDay(b []byte, year int, month time.Month, day int) []byte {
	b = append(appendYear(b, int64(year)), '-')
	b = append(appendTwoDigits(b, int(month)), '-')
	return appendTwoDigits(b, day)
}

// appendTwoDigits formats a number from 0 to 99.
func appendTwoDigits(b []byte, n int) []byte { return append(b, '0'+byte(n/10), '0'+byte(n%10)) }

func appendYear(b []byte, year int64) []byte {
	if year < 0 {
		b = append(b, '-')
		year = -year
	} else if year > 9999 {
		b = append(b, '+')
	}
	return appendPadded(b, year, 4)
}

func appendPadded(b []byte, v int64, width int) []byte {
	digits := strconv.AppendInt(make([]byte, 0, 20), v, 10)
	for n := len(digits); n < width; n++ {
		b = append(b, '0')
	}
	return append(b, digits...)
}

func appendDate(b []byte, v uint32) []byte {
	year, month, day := time.Unix((int64(v)-dateZero)*secondsPerDay, 0).UTC().Date()
	return appendDay(b, year, month, day)
}

func appendTime(b []byte, nanos int64) []byte {
	seconds := nanos / int64(time.Second)
	b = append(appendPadded(b, seconds/3600%24, 2), ':')
	b = append(appendPadded(b, seconds/60%60, 2), ':')
	b = append(appendPadded(b, seconds%60, 2), '.')
	return appendPadded(b, nanos%int64(time.Second), 9)
}
