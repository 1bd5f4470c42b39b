package store

import (
	"slices"
	"testing"
	"time"
)

func TestWhyFlush(t *testing.T) {
	overLimit := flushPressure{usedBytes: 101, limitBytes: 100, activeBytes: 50, mostBytes: 40}
	for _, tt := range []struct {
		name     string
		table    memtableState
		pressure flushPressure
		want     flushReason
	}{
		{"no pressure", memtableState{hasRows: true, bytes: 99, age: time.Hour}, flushPressure{}, 0},
		{"new definition", memtableState{isRedefined: true, isEmpty: true}, flushPressure{}, forDefinition},

		{"space", memtableState{hasRows: true, isEmpty: true}, flushPressure{needsSpace: true}, forSpace},
		{"space, no rows", memtableState{isEmpty: true}, flushPressure{needsSpace: true}, 0},

		{"half of the largest", memtableState{bytes: 20}, overLimit, forMemory},
		{"less than half of the largest", memtableState{bytes: 19}, overLimit, 0},
		{"at the memory limit", memtableState{bytes: 100},
			flushPressure{usedBytes: 100, limitBytes: 100, activeBytes: 100, mostBytes: 100}, 0},
		{"readers hold the memory", memtableState{bytes: 49},
			flushPressure{usedBytes: 200, limitBytes: 100, activeBytes: 49, mostBytes: 49}, 0},
		{"readers hold the memory, and writers wait", memtableState{bytes: 49},
			flushPressure{usedBytes: 201, limitBytes: 100, activeBytes: 49, mostBytes: 49}, forMemory},
		{"writers wait, nothing to free", memtableState{}, flushPressure{usedBytes: 201, limitBytes: 100}, 0},

		{"log", memtableState{pinsLog: true, isEmpty: true}, flushPressure{}, forLogSize},
		{"log, discard refused", memtableState{pinsLog: true, isDiscardRefused: true}, flushPressure{}, 0},

		{"period", memtableState{age: time.Second, period: time.Second}, flushPressure{}, forPeriod},
		{"before the period", memtableState{age: time.Second - 1, period: time.Second}, flushPressure{}, 0},
		{"slow reads", memtableState{slowsReads: true}, flushPressure{}, forReads},
		{"empty", memtableState{isEmpty: true, slowsReads: true, age: 2, period: 1}, flushPressure{}, 0},

		{"several", memtableState{bytes: 40, pinsLog: true, slowsReads: true}, overLimit,
			forMemory | forLogSize | forReads},
		{"unflushable", memtableState{isUnflushable: true, isRedefined: true, bytes: 40, pinsLog: true}, overLimit, 0},
	} {
		if got := whyFlush(tt.table, tt.pressure); got != tt.want {
			t.Errorf("%s: the reasons are %06b, want %06b", tt.name, got, tt.want)
		}
	}
}

func TestPlanRound(t *testing.T) {
	const limit = 100
	for _, tt := range []struct {
		name    string
		tables  []memtableState
		used    int64
		threads int
		want    []plannedFlush
	}{
		{"nothing is due", []memtableState{{bytes: 60}, {bytes: 40}}, 100, 2, nil},
		{"the largest first", []memtableState{{bytes: 40}, {bytes: 10}, {bytes: 60}, {bytes: 30}}, 140, 2,
			[]plannedFlush{{2, forMemory}, {0, forMemory}}},
		{"an unflushable table is not the largest", []memtableState{{bytes: 500, isUnflushable: true}, {bytes: 60}},
			101, 1, []plannedFlush{{1, forMemory}}},
		{"memory does not starve the others",
			[]memtableState{{slowsReads: true}, {pinsLog: true}, {bytes: 90}, {bytes: 80}, {pinsLog: true}}, 170, 1,
			[]plannedFlush{{2, forMemory}, {1, forLogSize}, {0, forReads}}},
		{"a table takes one place", []memtableState{{bytes: 90, pinsLog: true}, {bytes: 80, pinsLog: true}}, 170, 1,
			[]plannedFlush{{0, forMemory}, {1, forLogSize}}},
		{"period and reads share their places", []memtableState{{age: 2, period: 1}, {slowsReads: true}}, 0, 1,
			[]plannedFlush{{0, forPeriod}}},
		{"a new definition has no place", []memtableState{{isRedefined: true}}, 0, 1, nil},
	} {
		if got := planRound(tt.tables, tt.used, limit, tt.threads); !slices.Equal(got, tt.want) {
			t.Errorf("%s: the round is %v, want %v", tt.name, got, tt.want)
		}
	}
}
