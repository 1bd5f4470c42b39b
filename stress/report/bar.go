package report

import (
	"fmt"
	"io"
	"math"
	"strings"
	"sync"
	"time"

	"helenus/stress"
)

// Bar keeps a progress bar on the last line of a terminal. Output written to it appears above the bar. It is safe for
// concurrent use.
type Bar struct {
	mu   sync.Mutex
	out  io.Writer
	text string // the current bar, or empty
}

// NewBar returns a Bar that shows nothing yet.
func NewBar(terminal io.Writer) *Bar { return &Bar{out: terminal} }

// clear erases the current line.
const clear = "\r\x1b[K"

// Write implements io.Writer.
func (b *Bar) Write(p []byte) (int, error) { return b.above(b.out, p) }

// Beside wraps another stream to the same terminal, such as stderr, so that its output also appears above the bar.
func (b *Bar) Beside(w io.Writer) io.Writer { return beside{b, w} }

type beside struct {
	bar *Bar
	w   io.Writer
}

func (b beside) Write(p []byte) (int, error) { return b.bar.above(b.w, p) }

func (b *Bar) above(w io.Writer, p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.text == "" {
		return w.Write(p)
	}
	if _, err := io.WriteString(b.out, clear); err != nil {
		return 0, err
	}
	n, err := w.Write(p)
	if err == nil && n > 0 && p[n-1] == '\n' {
		_, err = io.WriteString(b.out, b.text)
	}
	return n, err
}

// Show replaces the bar, or removes it if text is empty. It does nothing on a nil Bar.
func (b *Bar) Show(text string) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if text != "" || b.text != "" {
		_, _ = io.WriteString(b.out, clear+text) // an error will surface when the results are written
	}
	b.text = text
}

// Progress is the completion estimate of a load.
type Progress struct {
	Done float64       // fraction from 0 to 1, or NaN if unknown
	Left time.Duration // remaining time, or negative if unknown
}

// ByTime returns the progress of a load with a fixed duration.
func ByTime(elapsed, whole time.Duration) Progress {
	left := max(whole-elapsed, 0)
	return Progress{1 - left.Seconds()/whole.Seconds(), left}
}

// ByCount returns the progress of a load with a fixed count, extrapolating the remaining time.
func ByCount(done, whole int64, elapsed time.Duration) Progress {
	share := min(float64(done)/float64(whole), 1)
	if done <= 0 {
		return Progress{0, -1}
	}
	return Progress{share, time.Duration(float64(elapsed) * (1 - share) / share)}
}

const barWidth = 24

// Text renders the bar in at most 80 columns.
func (p Progress) Text(i stress.Interval) string {
	text := "[" + strings.Repeat("-", barWidth) + "]"
	if !math.IsNaN(p.Done) {
		full := int(p.Done * barWidth)
		text = fmt.Sprintf("[%s%s] %3.0f%%", strings.Repeat("#", full), strings.Repeat("-", barWidth-full),
			math.Floor(p.Done*100))
	}
	if p.Left >= 0 {
		text += fmt.Sprintf(", %s left", p.Left.Round(time.Second))
	}
	text += fmt.Sprintf(", %s op/s, p99 %.1f ms", Grouped(i.Rate, 0), i.Latency.P99/1e3)
	if i.Errors > 0 {
		text += fmt.Sprintf(", %d errors", i.Errors)
	}
	return text
}
