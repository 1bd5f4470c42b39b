package campaign

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"helenus/internal/pause"
	"helenus/internal/textfile"
	"helenus/stress"
	"helenus/stress/report"
)

// duringCommand runs the shell command of the --during option while the load runs, and records when it started and
// ended.
type duringCommand struct {
	campaign *Campaign
	text     string
	mark     report.Mark
	err      error
	done     chan struct{}
	stop     context.CancelFunc
	begun    time.Time
}

// duringDelay is how long the load runs before the --during command starts, if the load has no fixed duration.
const duringDelay = 10 * time.Second

// startDuring arranges for the --during command to start a quarter of the way into the load. It returns nil if that
// option was not given.
func (c *Campaign) startDuring(ctx context.Context) *duringCommand {
	if c.Own.During == "" {
		return nil
	}
	after := duringDelay
	if c.Duration > 0 {
		after = c.Duration / 4
	}
	d := &duringCommand{campaign: c, text: c.Own.During, done: make(chan struct{}), begun: c.env.Now()}
	ctx, d.stop = context.WithCancel(ctx)
	go func() {
		defer close(d.done)
		if !pause.For(ctx, after) {
			d.err = errors.New("the load ended before the command started")
			return
		}
		d.mark = report.Mark{From: c.env.Now().Sub(d.begun).Seconds(), Text: d.text}
		fmt.Fprintf(c.out, "-- %s\n", d.text)
		d.err = c.env.Command(ctx, d.text, c.env.Out, c.env.Err)
		d.mark.To = c.env.Now().Sub(d.begun).Seconds()
		fmt.Fprintf(c.out, "-- ended after %.1f s\n", d.mark.To-d.mark.From)
	}()
	return d
}

// end stops the command if it is still running, and prints results for before, during and after it.
func (d *duringCommand) end(s *report.Series) error {
	if d == nil {
		return nil
	}

	select {
	case <-d.done:
	default:
		d.stop()
		<-d.done
		if d.err != nil && d.mark.Text != "" {
			d.err = errors.New("the command was still running when the load ended")
		}
	}
	d.stop()

	w := d.campaign.out
	if d.mark.Text != "" {
		s.Marks = append(s.Marks, d.mark)
		fmt.Fprintf(w, "%-8s %8s %10s %9s %9s %9s %9s %7s\n", "", "seconds", "op/s", "p50 ms", "p99 ms", "p99.9 ms",
			"max ms", "errors")
		for _, phase := range []struct {
			name     string
			from, to float64
		}{{"before", 0, d.mark.From}, {"during", d.mark.From, d.mark.To}, {"after", d.mark.To, 1e18}} {
			if p, seconds := s.Phase(phase.from, phase.to); seconds > 0 {
				fmt.Fprintf(w, "%-8s %8.1f %10.0f %9.2f %9.2f %9.2f %9.2f %7d\n", phase.name, seconds, p.Rate, p.P50,
					p.P99, p.P999, p.Max, p.Errors)
			}
		}
		fmt.Fprintln(w, "Percentiles are from the median interval, and max is from the worst.")
	}

	if d.err != nil {
		return fmt.Errorf("--during %s: %w", d.text, d.err)
	}
	return nil
}

// readTrace reads the file for --shape trace. Each of its lines has a time in seconds and a rate in operations per
// second, and the first may be a header. The --csv output of an earlier run is also accepted.
func (c *Campaign) readTrace() error {
	if c.Own.Trace == "" {
		return nil
	}

	data, err := c.env.Read(c.Own.Trace)
	if err != nil {
		return fmt.Errorf("--shape trace: %w", err)
	}
	lines := textfile.NewLineReader(bytes.NewReader(data), textfile.Encoding{})
	rows := textfile.NewCSVReader(textfile.Dialect{Delimiter: ',', Quote: '"', Escape: '"'}, lines.Next)
	rows.Comment = '#'

	at := 0
	rate := 1
	kind := -1
	last := 0.0
	isFirst := true
	for {
		record, err := rows.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return fmt.Errorf("--shape trace: %s: %w", c.Own.Trace, err)
		}
		row, line := record.Fields, record.Line
		for i := range row {
			row[i] = strings.TrimSpace(row[i])
		}
		if strings.Join(row, "") == "" {
			continue
		}

		isHeader := isFirst && len(row) > 1 && !strings.ContainsAny(row[0], "0123456789")
		isFirst = false
		if isHeader {
			if len(row) > 3 && row[0] == "run" {
				at = 1
				kind = 2
				rate = 3
			}
			continue
		}
		if kind >= 0 && kind < len(row) && row[kind] != "total" {
			continue
		}

		if len(row) <= rate {
			return fmt.Errorf("--shape trace: %s:%d: expected seconds and operations per second, separated by a comma",
				c.Own.Trace, line)
		}
		t, err1 := strconv.ParseFloat(row[at], 64)
		r, err2 := strconv.ParseFloat(row[rate], 64)
		if err := errors.Join(err1, err2); err != nil || t <= last {
			return fmt.Errorf("--shape trace: %s:%d: %v: both fields must be numbers, and seconds must increase",
				c.Own.Trace, line, row)
		}

		c.Own.Shape = append(c.Own.Shape,
			stress.Leg{For: time.Duration((t - last) * float64(time.Second)), From: r, To: r})
		last = t
	}
	return nil
}
