package sink

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus/internal/bucket"
)

// objects writes each batch as an object of gzip-compressed JSON lines, named FEED/LANE/VERSION.jsonl.gz after its
// first event. With Options.ByTable, it writes one for each topic, named FEED/TOPIC/date=DATE/LANE-VERSION.jsonl.gz.
type objects struct {
	to   bucket.Bucket
	opts Options
	zip  *gzip.Writer
}

const objectSuffix = ".jsonl.gz"

func (e Env) prepareBucket(o Options) (opener, error) {
	u, err := bucket.ParseURL(o.URL)
	if err != nil {
		return nil, err
	}
	if o.Credentials != "" {
		return nil, errors.New("a bucket takes no --credentials; nodes use the usual AWS variables, files or roles")
	}
	return func(ctx context.Context) (prober, error) {
		to, err := e.OpenBucket(ctx, u)
		if err != nil {
			return nil, err
		}
		zip, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
		return &objects{to, o, zip}, nil
	}, nil
}

// Send implements Sink.
func (o *objects) Send(ctx context.Context, events []Event) error {
	if !o.opts.ByTable {
		return o.put(
			ctx,
			fmt.Sprintf("%s/%02d/%s%s", o.opts.Feed, o.opts.Lane, events[0].Version, objectSuffix),
			events,
		)
	}
	rows, control := splitControl(events)
	slices.SortStableFunc(rows, func(a, b Event) int { return strings.Compare(a.Topic, b.Topic) })
	// The control events go last, or a consumer could apply them without their rows.
	for left := append(rows, control...); len(left) > 0; {
		first, n := left[0], 1
		for n < len(left) && left[n].Topic == first.Topic {
			n++
		}
		name := fmt.Sprintf("%s/%s/date=%s/%02d-%s%s", o.opts.Feed, first.Topic, first.Time.UTC().Format(time.DateOnly),
			o.opts.Lane, first.Version, objectSuffix)
		if err := o.put(ctx, name, left[:n]); err != nil {
			return err
		}
		left = left[n:]
	}
	return nil
}

func (o *objects) put(ctx context.Context, name string, events []Event) error {
	var body bytes.Buffer
	o.zip.Reset(&body)
	for _, e := range events {
		_, _ = o.zip.Write(e.Value) // Close repeats any error
		_, _ = o.zip.Write([]byte{'\n'})
	}
	if err := o.zip.Close(); err != nil {
		return err
	}
	return WithDeadline(ctx, func(ctx context.Context) error {
		return o.to.Put(ctx, name, &body)
	})
}

// Close implements Sink.
func (*objects) Close() {}
