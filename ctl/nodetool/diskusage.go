package nodetool

import (
	"fmt"
	"io"
	"strconv"
	"time"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/escape"
)

// notMeasured stands for an estimate of garbage before the node has sampled its SSTables.
const notMeasured = "not measured yet"

func printDiskUsage(w io.Writer, usage report.Volumes) {
	for i := range usage.Volumes {
		if i > 0 {
			fmt.Fprintln(w)
		}
		printVolume(w, &usage.Volumes[i])
	}
}

func printVolume(w io.Writer, v *report.Volume) {
	if v.Error != "" {
		fmt.Fprintf(w, "Volume of %s: %s\n", escape.Line(v.Directory), escape.Line(v.Error))
		return
	}
	fmt.Fprintf(w, "Volume of %s: %s\n", escape.Line(v.Directory), bytesize.Format(v.TotalBytes))

	t := &cli.Columns{}
	for _, p := range v.Parts() {
		if p.Unmeasured {
			t.Add("", p.Title, notMeasured, "")
			continue
		}
		share := 100 * float64(p.Bytes) / float64(max(v.TotalBytes, 1))
		t.Add("", p.Title, bytesize.Format(p.Bytes), fmt.Sprintf("%5.1f%%", share))
	}
	t.Write(w, "  ")

	if !v.GarbageUnmeasured && !v.GarbageMeasuredAt.IsZero() {
		fmt.Fprintf(w, "The garbage is estimated from samples, the oldest of them from %s.\n",
			v.GarbageMeasuredAt.Format(time.RFC3339))
	}
	if v.HeadroomBytes > 0 {
		fmt.Fprintf(
			w,
			"Writes that add data stop when only the headroom of %s is free.\n",
			bytesize.Format(v.HeadroomBytes),
		)
	}
	if v.TombstoneBytes > 0 {
		fmt.Fprintf(
			w,
			"The needed data includes %s of tombstones that must be kept.\n",
			bytesize.Format(v.TombstoneBytes),
		)
	}
	if v.StuckBytes > 0 {
		fmt.Fprintf(w, "%s of the garbage is not being reclaimed; ctl tablestats says why.\n",
			bytesize.Format(v.StuckBytes))
	}
	if g := v.GrowthBytesPerDay; g != nil && *g > 0 {
		fmt.Fprintf(w, "The used space grows by %s per day, not counting garbage.\n", bytesize.Format(*g))
	}
}

// fillCells returns the cells of the columns Needed and Used of ctl status.
func fillCells(fill *report.DiskFill) []string {
	if fill == nil {
		return []string{"?", "?"}
	}

	needed := "?"
	if fill.NeededPercent != nil {
		needed = strconv.Itoa(*fill.NeededPercent) + "%"
	}
	return []string{needed, strconv.Itoa(fill.UsedPercent) + "%"}
}
