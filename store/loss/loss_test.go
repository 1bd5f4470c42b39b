package loss

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"helenus/internal/token"
	"helenus/store/row"
)

// ranges returns the token ranges between pairs of prefixes.
func ranges(bounds ...uint64) (out []token.Range) {
	for pair := range slices.Chunk(bounds, 2) {
		out = append(out, token.Range{Left: token.Token{Prefix: pair[0]}, Right: token.Token{Prefix: pair[1]}})
	}
	return out
}

func TestTotal(t *testing.T) {
	for _, tt := range []struct {
		name                           string
		table                          Loss
		parts                          []Part
		missing, corrupt, needsCommand []token.Range
		mayPass                        bool
	}{
		{name: "nothing"},
		{name: "corrupt", parts: []Part{{ranges(10, 20), Corrupt}}, missing: ranges(10, 20), corrupt: ranges(10, 20)},
		{name: "lasting I/O errors", parts: []Part{{ranges(10, 20), LastingIOError}}, missing: ranges(10, 20),
			corrupt: ranges(10, 20)},
		{name: "I/O errors", parts: []Part{{ranges(10, 20), IOError}}, missing: ranges(10, 20), mayPass: true},
		{name: "I/O errors while stale", table: Loss{Stale: ranges(50, 60)}, parts: []Part{{ranges(10, 20), IOError}},
			missing: ranges(10, 20)},
		{name: "absent", parts: []Part{{ranges(10, 20), Absent}}, missing: ranges(10, 20),
			needsCommand: ranges(10, 20)},
		{name: "gone for good", table: Loss{Missing: ranges(10, 20)}, missing: ranges(10, 20),
			needsCommand: ranges(10, 20)},
		{name: "an absent SSTable outweighs corruption",
			parts:   []Part{{ranges(10, 30), Corrupt}, {ranges(20, 40), Absent}},
			missing: ranges(10, 40), corrupt: ranges(10, 20), needsCommand: ranges(20, 40)},
		{name: "I/O errors outweigh the table's corruption",
			table: Loss{Missing: ranges(10, 30), Corrupt: ranges(10, 30)}, parts: []Part{{ranges(20, 40), IOError}},
			missing: ranges(10, 40), corrupt: ranges(10, 20)},
	} {
		l := Total(tt.table, tt.parts)
		hasRanges := slices.Equal(l.Missing, tt.missing) && slices.Equal(l.Corrupt, tt.corrupt)
		if !hasRanges || !slices.Equal(l.NeedsCommand(), tt.needsCommand) || l.MayPass() != tt.mayPass {
			t.Errorf("%s: the loss is %+v; %v need a command; may pass: %t", tt.name, l, l.NeedsCommand(), l.MayPass())
		}
	}
}

func TestRefuses(t *testing.T) {
	l := Loss{Missing: ranges(10, 20), Stale: ranges(30, 40), Accepted: ranges(50, 60)}
	for at, want := range map[uint64]bool{9: false, 10: true, 20: true, 21: false, 35: true, 41: false, 55: false} {
		byKey := &row.Command{Keys: []row.Key{{Prefix: at}}}
		if l.Refuses(byKey) != want || l.RefusesPrefix(at) != want {
			t.Errorf("the prefix %d: want refused %t", at, want)
		}
	}

	scan := &row.Command{Start: row.Bound{Key: row.Key{Prefix: 21}}, End: row.Bound{Open: true}}
	if first, ok := l.FirstRefused(scan); !ok || first != 30 || !l.Refuses(scan) {
		t.Errorf("a scan from 21 is refused from %d: %t", first, ok)
	}
	if l.RefusesRanges(ranges(20, 30, 40, 70)) || !l.RefusesRanges(ranges(25, 31)) {
		t.Error("the ranges that are refused are not those of Missing and Stale")
	}
}

func TestMovementWaitsForIOErrors(t *testing.T) {
	l := Total(Loss{}, []Part{{ranges(10, 20), Corrupt}, {ranges(30, 40), IOError}}).ForMovement()
	if !slices.Equal(l.Missing, ranges(9, 21)) || !slices.Equal(l.Stale, ranges(29, 41)) {
		t.Errorf("a movement sees %+v", l)
	}
}

// Release 0.6.0 cannot read a manifest that has these fields, even as an empty list.
func TestAcceptedIsLeftOutIfEmpty(t *testing.T) {
	var l Loss
	l.Add(Loss{Missing: ranges(10, 20), AcceptedAt: 5})
	if l.Accepted != nil || l.AcceptedAt != 0 {
		t.Errorf("after Add, the loss is %+v", l)
	}

	l = Loss{Corrupt: ranges(10, 20), StaleAt: 5, Accepted: []token.Range{}, AcceptedAt: 5}
	l.Tidy()
	if l.Accepted != nil || l.AcceptedAt != 0 || l.StaleAt != 0 || len(l.Corrupt) > 0 {
		t.Errorf("after Tidy, the loss is %+v", l)
	}
}

func TestMayScrub(t *testing.T) {
	for _, tt := range []struct {
		cause       Cause
		replaceable []token.Range
		want        bool
	}{
		{Corrupt, nil, true},
		{LastingIOError, ranges(10, 20), true},
		{LastingIOError, ranges(10, 19), false},
		{IOError, ranges(10, 20), false},
		{Absent, ranges(10, 20), false},
	} {
		if got := (Part{ranges(10, 20), tt.cause}).MayScrub(tt.replaceable); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}

// Manifests store the values.
func TestCausesKeepTheirValues(t *testing.T) {
	if got := []Cause{NoCause, Absent, IOError, LastingIOError, Corrupt}; !slices.Equal(got, []Cause{0, 1, 2, 3, 4}) {
		t.Errorf("the causes are %v", got)
	}
}

var noon = time.Unix(1_800_000_000, 0)

// failedAt returns the Examination of an SSTable that has been taken back between its failures, and still fails.
func failedAt(offsets ...time.Duration) (e Examination) {
	for _, offset := range offsets {
		e.NoteTakenBack()
		e.NoteFailure(noon.Add(offset))
	}
	return e
}

func TestCauseOf(t *testing.T) {
	for _, tt := range []struct {
		name                string
		e                   Examination
		now                 time.Duration
		hasLost, hasIOError bool
		want                Cause
	}{
		{"all readable", failedAt(0), 0, false, true, NoCause},
		{"a wrong checksum", failedAt(0), 0, true, false, Corrupt},
		{"recent I/O errors", failedAt(0), IOErrorWait - 1, true, true, IOError},
		{"lasting I/O errors", failedAt(0), IOErrorWait, true, true, LastingIOError},
		{"the second failure", failedAt(-time.Hour, 0), 0, true, true, IOError},
		{"the third failure", failedAt(-time.Hour, -failureGap, 0), 0, true, true, LastingIOError},
		{"failures in quick succession", failedAt(-time.Hour, -failureGap+1, 0), 0, true, true, IOError},
		{"a failure of yesterday", failedAt(-failuresPeriod, -time.Hour, 0), 0, true, true, IOError},
	} {
		if got := tt.e.CauseOf(noon.Add(tt.now), tt.hasLost, tt.hasIOError); got != tt.want {
			t.Errorf("%s: the cause is %d, want %d", tt.name, got, tt.want)
		}
	}
}

func TestMayTakeBack(t *testing.T) {
	for _, tt := range []struct {
		name                            string
		e                               Examination
		hasLoss, hasWrongChecksum, want bool
	}{
		{"an I/O error", failedAt(0), false, false, true},
		{"a new wrong checksum", failedAt(0), false, true, false},
		{"a recorded wrong checksum", failedAt(0), true, true, true},
		{"the third failure", failedAt(-2*time.Hour, -time.Hour, 0), true, false, false},
	} {
		if got := tt.e.MayTakeBack(tt.hasLoss, tt.hasWrongChecksum); got != tt.want {
			t.Errorf("%s: got %t", tt.name, got)
		}
	}
}

func TestNeedsReading(t *testing.T) {
	for cause, want := range map[Cause]bool{NoCause: false, Corrupt: false, IOError: true, LastingIOError: true} {
		var e Examination
		e.NoteReading(cause, 3)
		if e.NeedsReading(3) != want || !e.NeedsReading(4) {
			t.Errorf("cause %d: %t without a new fault, and %t with one", cause, e.NeedsReading(3), e.NeedsReading(4))
		}
	}
}

func TestPauses(t *testing.T) {
	for _, tt := range []struct {
		name         string
		took         time.Duration
		repeats      int
		urgency      Urgency
		hasNewFaults bool
		want         time.Duration
	}{
		{"after a change", time.Second, 0, Periodic, false, 4 * time.Second},
		{"it doubles", time.Second, 2, Periodic, false, 16 * time.Second},
		{"up to a multiple", time.Second, 100, Periodic, false, 128 * time.Second},
		{"up to an hour", time.Minute, 100, Periodic, false, time.Hour},
		{"new faults", time.Second, 100, Periodic, true, 4 * time.Second},
		{"on demand", time.Second, 100, OnDemand, false, 4 * time.Second},
		{"before a discard", time.Second, 100, BeforeDiscard, false, 0},
	} {
		e := Examination{Cause: Corrupt}
		e.End(NoCause, noon.Add(-tt.took), noon)
		for range tt.repeats {
			e.End(Corrupt, noon.Add(-tt.took), noon)
		}

		isPaused := func(after time.Duration) bool { return e.IsPaused(noon.Add(after), tt.urgency, tt.hasNewFaults) }
		if isPaused(tt.want) || isPaused(tt.want-1) != (tt.want > 0) {
			t.Errorf("%s: the pause is not %v", tt.name, tt.want)
		}
	}
}

// numbered makes a key its own token prefix.
type numbered struct{ token.Partitioner }

func (numbered) Prefix(key []byte) uint64 { return binary.BigEndian.Uint64(key) }

func TestPartitions(t *testing.T) {
	const count = 3 * exactRangesMax
	for _, tt := range []struct {
		name         string
		areNeighbors bool
		want         int
	}{{"neighbors", true, exactRangesMax}, {"scattered", false, rangesMax}} {
		p := NewPartitions(numbered{}, token.Whole())
		for i := range uint64(count) {
			p.Add(binary.BigEndian.AppendUint64(nil, 10*(i+1)))
			if !tt.areNeighbors {
				p.NoteReadable()
			}
		}

		if len(p.Ranges) != tt.want || p.Count != count || Touches(p.Ranges, 15, 15) {
			t.Errorf("%s: %d partitions in %d ranges", tt.name, p.Count, len(p.Ranges))
		}
		for at := uint64(10); at <= 10*count; at += 10 {
			if !Touches(p.Ranges, at, at) {
				t.Fatalf("%s: the partition at %d is in no range", tt.name, at)
			}
		}
	}
}

func TestUnknownPartitionsLoseTheSpan(t *testing.T) {
	span := ranges(5, 50)
	p := NewPartitions(numbered{}, span[0])
	for _, key := range [][]byte{binary.BigEndian.AppendUint64(nil, 10), nil, binary.BigEndian.AppendUint64(nil, 20)} {
		p.Add(key)
	}
	if !p.IsUnknown || p.Count != 2 || !slices.Equal(p.Ranges, span) {
		t.Errorf("got %+v", p)
	}
}
