package nodetool

import (
	"math"
	"strconv"
	"strings"

	"helenus/internal/adminapi/report"
)

// levelsShown is the number of LCS levels that nodetool prints.
const levelsShown = 9

// strategyLines returns the labels and values that tablestats prints only for leveled or time-window compaction.
func strategyLines(t *report.TableStats) (out [][2]string) {
	if t.Fanout > 0 {
		counts, bytes := levelsOf(t)
		out = append(out, [2]string{"SSTables in each level", listText(counts)},
			[2]string{"SSTable bytes in each level",
				measured(t.Unmeasured, "sstable_bytes_in_each_level", listText(bytes))})
	}
	if t.Window != "" {
		out = append(out, [2]string{"SSTables Time Window",
			t.Window + ", max duration: " +
				measured(t.Unmeasured, "twcs_max_duration", strconv.FormatInt(t.LongestSeconds, 10)+" seconds")})
	}
	return out
}

// levelsOf returns the SSTable count and size of each level. A level over its target is printed as "count/target".
func levelsOf(t *report.TableStats) (counts, bytes []string) {
	for level := range levelsShown {
		count := 0
		size := int64(0)
		if level < len(t.Levels) {
			count = t.Levels[level]
		}
		if level < len(t.LevelBytes) {
			size = t.LevelBytes[level]
		}
		text := strconv.Itoa(count)
		most := 4.
		if level > 0 {
			most = math.Pow(float64(t.Fanout), float64(level))
		}
		if float64(count) > most {
			text += "/" + strconv.FormatFloat(most, 'f', 0, 64)
		}
		counts, bytes = append(counts, text), append(bytes, strconv.FormatInt(size, 10))
	}
	return counts, bytes
}

func listText(words []string) string { return "[" + strings.Join(words, ", ") + "]" }
