package compact

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/sstable"
)

// TestPick runs the data-driven tests in testdata.
//
// Each input line describes an SSTable by its number and any non-default properties: size= (bytes, with K or M),
// keys=a-b (token prefixes), ts=a-b, ldt= (maximum local deletion time; if absent, some data never expires), drop=
// (droppable fraction), created=, repaired, pending, busy, level= and ring=a-b (keys in percent of the ring).
//
// The command's arguments are compaction options and now=, gcbefore=, memtable=, rounds= (of all levels), flush=
// (typical flush size), shard= and owned=a-b (percent of the ring). "all" requests a major compaction, and "retention"
// prints what is kept, for which an SSTable also has dead=time:count,... and ttl= (the minimum). "reclaim" calls
// PickReclaim, with free= and with shortfall= in percent. An SSTable then also has over (the budget), pinned, and its
// Estimate in percent: garbage=, alone= and kept=.
func TestPick(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, file string) {
		datadriven.RunTest(t, file, func(t *testing.T, d *datadriven.TestData) string {
			s, gcBefore := State{Now: 1_000_000, MemtableMinTimestamp: NoMemtable, Compare: bytes.Compare},
				int64(500_000)
			options := map[string]string{"class": "SizeTieredCompactionStrategy"}
			var shardBytes int64
			s.FreeBytes = 1 << 40
			for _, a := range d.CmdArgs {
				switch a.Key {
				case "now":
					s.Now = number(t, a.Vals[0])
				case "gcbefore":
					gcBefore = number(t, a.Vals[0])
				case "rounds":
					for i := range s.Rounds {
						s.Rounds[i] = int(number(t, a.Vals[0]))
					}
				case "flush":
					s.FlushBytes = float64(number(t, a.Vals[0]))
				case "owned":
					from, to, _ := strings.Cut(a.Vals[0], "-")
					s.Owned = func() []token.Range {
						return []token.Range{{Left: token.Token{Prefix: percent(t, from)},
							Right: token.Token{Prefix: percent(t, to)}}}
					}
				case "shortfall":
					s.MergeShortfall = share(t, a.Vals[0])
				case "free":
					s.FreeBytes = number(t, a.Vals[0])
				case "shard":
					shardBytes = number(t, a.Vals[0])
				case "memtable":
					s.MemtableMinTimestamp = number(t, a.Vals[0])
				default:
					options[a.Key] = strings.Join(a.Vals, "")
				}
			}
			o, err := ParseOptions(options)
			if err != nil {
				return err.Error() + "\n"
			}
			o.ShardBytes = shardBytes
			var tables []Info
			for _, line := range strings.Split(d.Input, "\n") {
				i := parseInfo(t, line)
				i.GCBefore = gcBefore
				tables = append(tables, i)
			}
			if d.Cmd == "retention" {
				return retentionText(tables, s, o)
			}
			task := Pick(tables, s, o)
			if d.Cmd == "all" {
				task = PickAll(tables, s, o)
			}
			obstacle := NoObstacle
			if d.Cmd == "reclaim" {
				task, obstacle = PickReclaim(tables, s, o)
			}
			if task == nil {
				return [...]string{NoObstacle: "nothing\n", GarbageScattered: "scattered\n", GarbageBlocked: "blocked\n",
					GarbagePinned: "pinned\n", CompactionDisabled: "disabled\n"}[obstacle]
			}
			out := fmt.Sprintf("%s: merge %s drop %s", task.Reason, names(task.Inputs), names(task.Expired))
			if task.MaxBytes > 0 && task.LevelOf == nil {
				out += fmt.Sprintf(" into level %d by %d MiB", task.Level, task.MaxBytes>>20)
			}
			if len(task.Borders) > 0 {
				out += fmt.Sprintf(", cut into %d", len(task.Borders)+1)
			}
			if task.Garbage == GarbageCells {
				out += ", without what others shadow"
			}
			if task.Move {
				out += ", only moved"
			}
			return out + "\n"
		})
	})
}

func retentionText(tables []Info, s State, o Options) (out string) {
	for _, b := range ExpiryBlockers(tables, s, o) {
		out += fmt.Sprintf("%s is blocked by %s", b.ID.ID, names(b.By))
		if b.Memtable {
			out += " and the memtable"
		}
		out += "\n"
	}
	r := RetentionOf(tables, s, o)
	return out + fmt.Sprintf("held %d, purgeable %d, unrepaired %d, expired %d, blocked %d by %s, horizon %d\n",
		r.Retained,
		r.Purgeable, r.Unrepaired, r.Expired.SSTables, r.Blocked.SSTables, names(r.Blockers), r.Horizon)
}

func names(ds []sstable.Descriptor) string {
	var out []string
	for _, d := range ds {
		out = append(out, string(d.ID))
	}
	return "[" + strings.Join(out, " ") + "]"
}

func number(t *testing.T, s string) int64 {
	t.Helper()
	unit := int64(1)
	if n, ok := strings.CutSuffix(s, "M"); ok {
		s, unit = n, 1<<20
	} else if n, ok := strings.CutSuffix(s, "K"); ok {
		s, unit = n, 1<<10
	}
	v, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return v * unit
}

// share parses a percentage.
func share(t *testing.T, s string) float64 { return float64(number(t, s)) / 100 }

// percent returns the token prefix at a percentage of the ring.
func percent(t *testing.T, s string) uint64 { return uint64(number(t, s)) * (math.MaxUint64 / 100) }

func key(prefix int64) row.Key {
	return row.Key{Prefix: uint64(prefix), Bytes: binary.BigEndian.AppendUint64(nil, uint64(prefix))}
}

func parseInfo(t *testing.T, line string) Info {
	words := strings.Fields(line)
	i := Info{ID: sstable.Descriptor{Version: sstable.NB, ID: sstable.ID(words[0])}, Bytes: 100 << 20, Keys: 100,
		First: key(0), Last: key(100), MinTimestamp: 1, MaxTimestamp: 100, MaxLocalTime: row.NoDeletionTime}
	for _, w := range words[1:] {
		name, value, _ := strings.Cut(w, "=")
		from, to, _ := strings.Cut(value, "-")
		switch name {
		case "size":
			i.Bytes = number(t, value)
		case "keys":
			i.First, i.Last = key(number(t, from)), key(number(t, to))
		case "ring":
			i.First, i.Last = key(int64(percent(t, from))), key(int64(percent(t, to)))
		case "ts":
			i.MinTimestamp, i.MaxTimestamp = number(t, from), number(t, to)
		case "ldt":
			i.MaxLocalTime = number(t, value)
		case "ttl":
			i.MinTTL = number(t, value)
		case "dead":
			for bin := range strings.SplitSeq(value, ",") {
				at, count, _ := strings.Cut(bin, ":")
				i.DropTimes = append(i.DropTimes, sstable.DropTime{LocalTime: number(t, at), Count: number(t, count)})
			}
		case "drop":
			i.Droppable, _ = strconv.ParseFloat(value, 64)
		case "created":
			i.Created = number(t, value)
		case "level":
			i.Level = int(number(t, value))
		case "repaired":
			i.RepairedAt = 1
		case "pending":
			i.Pending[0] = 1
		case "busy":
			i.Busy = true
		case "garbage":
			i.Estimate.Garbage = share(t, value)
		case "alone":
			i.Estimate.Alone = share(t, value)
			i.Estimate.Garbage = max(i.Estimate.Garbage, i.Estimate.Alone)
		case "kept":
			i.Estimate.Tombstones = share(t, value)
		case "over":
			i.OverBudget = true
		case "pinned":
			i.IsPinned = func() bool { return true }
		default:
			t.Fatalf("unknown word %q", w)
		}
	}
	return i
}

// DDL accepts all these options, so none may fail, overflow or exhaust the memory.
func TestExtremeOptions(t *testing.T) {
	const huge = "9223372036854775807"
	for _, text := range []string{
		"TimeWindow compaction_window_size=" + huge, "Leveled sstable_size_in_mb=" + huge,
		"Leveled bucket_low=1e300", "Leveled bucket_low=Inf",
		"Unified max_sstables_to_compact=x", "Unified scaling_parameters=T1", "Unified scaling_parameters=L0",
		"Unified scaling_parameters=" + huge, "Unified scaling_parameters=-9" + huge,
		"Unified scaling_parameters=N,L" + huge, "Unified min_sstable_size=0B base_shard_count=" + huge,
		"Unified base_shard_count=1000 sstable_growth=0", "Unified sstable_growth=NaN",
	} {
		words := strings.Fields(text)
		given := map[string]string{"class": words[0] + "CompactionStrategy"}
		for _, word := range words[1:] {
			name, value, _ := strings.Cut(word, "=")
			given[name] = value
		}
		o, err := ParseOptions(given)
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		u := &o.Unified
		if n := u.shards(1e30); n < 1 || n > 1<<22 || u.fanout(0) < 2 || u.fanout(0)*u.fanout(1) < 4 {
			t.Errorf("%s: %d shards, fanouts %d and %d", text, n, u.fanout(0), u.fanout(1))
		}
	}
}

func TestFullDiskAcceptsASmallGain(t *testing.T) {
	o, err := ParseOptions(map[string]string{"class": "SizeTieredCompactionStrategy"})
	if err != nil {
		t.Fatal(err)
	}

	tables := []Info{{Bytes: 1 << 30, OverBudget: true, Estimate: Estimate{Garbage: 0.02, Alone: 0.02}}}
	for _, isFull := range []bool{false, true} {
		if task, _ := PickReclaim(tables, State{DiskFull: isFull}, o); (task != nil) != isFull {
			t.Errorf("with DiskFull %v: %+v", isFull, task)
		}
	}
}
