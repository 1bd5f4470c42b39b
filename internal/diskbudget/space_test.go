package diskbudget

import (
	"testing"
	"time"
)

// levelCases have a headroom of 100 with 40 for deletes, in units of 64 KiB, unless hasNoHeadroom is set.
var levelCases = []struct {
	name                         string
	free, taken                  int64
	hasNoHeadroom, mustRecover   bool // mustRecover: the volume was full, or has refused a write
	isFull, isTight, isShortSoon bool
}{
	{name: "twice the headroom", free: 200},
	{name: "less", free: 199, isTight: true, isShortSoon: true},
	{name: "the headroom", free: 100, isTight: true, isShortSoon: true},
	{name: "inside it", free: 99, isFull: true, isTight: true, isShortSoon: true},
	{name: "not yet recovered", free: 109, mustRecover: true, isFull: true, isTight: true, isShortSoon: true},
	{name: "recovered", free: 110, mustRecover: true, isTight: true, isShortSoon: true},
	{name: "an empty node recovers with 64 KiB", free: 1, hasNoHeadroom: true, mustRecover: true},
	{name: "recent writes count for priorities, and not for garbage", free: 200, taken: 1,
		isShortSoon: true},
	{name: "an empty node is full without being tight", hasNoHeadroom: true, mustRecover: true, isFull: true,
		isShortSoon: true},
}

const unit = 64 << 10

// spaceWith returns a volume with the headroom of levelCases.
func spaceWith(free int64) Space {
	return Space{FreeBytes: free * unit, Headroom: Headroom{CompactionBytes: 60 * unit, DeleteBytes: 40 * unit}}
}

func TestLevel(t *testing.T) {
	for _, tt := range levelCases {
		s := spaceWith(tt.free)
		if tt.hasNoHeadroom {
			s.Headroom = Headroom{}
		}

		level := s.Level(tt.mustRecover)
		isShortSoon := level != Roomy || s.After(tt.taken*unit).IsTight()
		if (level == Full) != tt.isFull || s.IsTight() != tt.isTight || isShortSoon != tt.isShortSoon {
			t.Errorf("%s: level %d, tight %t, short soon %t", tt.name, level, s.IsTight(), isShortSoon)
		}
	}
}

func TestSpareBytesFor(t *testing.T) {
	headroom := Headroom{FlushBytes: 1, LogBytes: 9, LaterLogBytes: 6, CompactionBytes: 50, StepBytes: 25,
		DeleteBytes: 40}
	for _, tt := range []struct {
		free, temporary int64
		want            [5]int64 // by priority
	}{
		{100, 0, [5]int64{0, 20, 71, 65, 71}},
		{70, 0, [5]int64{-30, -10, 41, 35, 41}},
		{70, 30, [5]int64{0, 20, 66, 60, 66}},
		{20, 200, [5]int64{10, 10, 16, 10, 16}}, // flushes and the log cannot wait for the end of a step
	} {
		s := Space{FreeBytes: tt.free, TemporaryBytes: tt.temporary, Headroom: headroom}
		for p, want := range tt.want {
			if got := s.SpareBytesFor(Priority(p)); got != want {
				t.Errorf("%+v: priority %d may add %d, want %d", s, p, got, want)
			}
		}
	}
}

func TestNeedsFlush(t *testing.T) {
	for _, tt := range []struct {
		name         string
		free, active int64
		elapsed      time.Duration
		want         bool
	}{
		{"half of the spare space", 200, 50, time.Hour, false},
		{"more", 200, 51, 0, true},
		{"full, half of the hysteresis", 90, 5, fullFlushInterval - 1, false},
		{"full, more", 90, 6, 0, true},
		{"full, old", 90, 1, fullFlushInterval, true},
		{"full, empty", 90, 0, time.Hour, false},
	} {
		s := spaceWith(tt.free)
		if got := s.NeedsFlush(s.Level(false), tt.active*unit, tt.elapsed); got != tt.want {
			t.Errorf("%s: got %t", tt.name, got)
		}
	}
}

func TestReserveBytes(t *testing.T) {
	const base = 40
	for _, tt := range []struct {
		name                    string
		free, held, flush, want int64
	}{
		{"it grows", 121, 19, 20, 40},
		{"too little space to grow", 120, 19, 20, 19},
		{"it is large enough", 1000, 20, 20, 20},
		{"it is far too large", 1000, 161, 20, 40},
		{"the volume runs short", 39, 40, 20, 0},
	} {
		if got := (Space{FreeBytes: tt.free}).ReserveBytes(base, tt.held, tt.flush); got != tt.want {
			t.Errorf("%s: the reserve holds %d, want %d", tt.name, got, tt.want)
		}
	}
}

func TestWaitingWorkGetsWhatTheNodeHolds(t *testing.T) {
	s := spaceWith(1000)
	for _, missing := range []int64{0, 20 * unit} {
		s.MissingBytes = missing
		want := missing > 0
		if got := s.NeedsFlush(Roomy, 10*unit, fullFlushInterval); got != want {
			t.Errorf("%d bytes are missing: flush is %t", missing, got)
		}
		if got := s.ShrinksLog(); got != want {
			t.Errorf("%d bytes are missing: shrinking the log is %t", missing, got)
		}
		if held := s.ReserveBytes(40, 20, 20); (held == 0) != want {
			t.Errorf("%d bytes are missing: the reserve holds %d", missing, held)
		}
	}

	if s.NeedsFlush(Roomy, 9*unit, time.Hour) || s.NeedsFlush(Roomy, 10*unit, fullFlushInterval-1) {
		t.Error("a flush that is too small to help, or that follows another too soon, is needed")
	}
}

func TestGarbageBudget(t *testing.T) {
	for _, tt := range []struct {
		free, garbage int64
		isOver        bool
		urgency       int
	}{
		{1000, 1000, false, 0},
		{1000, 1001, true, 0},
		{1000, 3000, true, 4},
		{200, 1, false, 0},
		{150, 1, true, 3},
		{150, 0, false, 3},
		{50, 1, true, 7},
	} {
		s, garbage := spaceWith(tt.free), tt.garbage*unit
		if s.IsOverBudget(garbage) != tt.isOver || s.Urgency(garbage, 7) != tt.urgency {
			t.Errorf("%+v: over budget %t, urgency %d", tt, s.IsOverBudget(garbage), s.Urgency(garbage, 7))
		}
	}
}

func TestTotal(t *testing.T) {
	for _, tt := range []struct {
		name               string
		a, b, wantHeadroom int64
	}{
		{"both have space", 300, 200, 200},
		{"a full volume takes nothing from the other", 300, 30, 130},
		{"both are full", 90, 30, 130},
	} {
		free, headroom := Total([]Space{spaceWith(tt.a), spaceWith(tt.b)}, AddsData)
		if free != (tt.a+tt.b)*unit || headroom != tt.wantHeadroom*unit {
			t.Errorf("%s: %d are free, and %d are headroom", tt.name, free/unit, headroom/unit)
		}
	}
}

func TestUsesOfTheHeadroom(t *testing.T) {
	for _, tt := range []struct{ free, retained, refetchCredit, archiveFree int64 }{
		{1000, 0, 80, 70},
		{80, 0, 80, 60},
		{80, 25, 80, 65},
		{79, 0, 0, 60},
	} {
		s := spaceWith(tt.free)
		credit, free := s.RefetchCredit(), s.ArchiveFreeBytes(tt.retained*unit, 10*unit)
		if credit != tt.refetchCredit*unit || free != tt.archiveFree*unit {
			t.Errorf("%+v: a refetch gets %d, and the archive leaves %d", tt, credit/unit, free/unit)
		}
	}
}
