// Package sink delivers the events of a changefeed to Kafka, a webhook or a bucket. It does not read their
// content, and does not retry: after an error, its caller opens a new Sink and reads the rows again.
package sink

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"helenus/internal/bucket"
)

// Sink receives the events of one lane. It is not safe for concurrent use.
type Sink interface {
	// Send returns nil when the destination has stored all events. After an error it may have any of them.
	// Each of its requests has RequestTimeout.
	Send(ctx context.Context, events []Event) error
	Close()
}

// RequestTimeout is how long a destination may take for one request, or one transaction.
const RequestTimeout = 30 * time.Second

// WithDeadline runs one request, and cancels it after RequestTimeout.
func WithDeadline(ctx context.Context, request func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	err := request(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("the sink did not respond within %v: %w", RequestTimeout, err)
	}
	return err
}

// Event is an encoded event.
type Event struct {
	Topic      string // without the feed's prefix
	Version    string
	Time       time.Time // when it was made
	Key, Value []byte    // JSON objects
	// RowKey is Key without its schema. It stays the same if the table is created again with other types or another
	// partition key.
	RowKey  []byte
	Deletes bool // the row does not exist
	// Covers has the topics of the rows that a control event is about. It takes effect after their earlier events.
	Covers []string
}

// Size returns the number of bytes that count towards Options.EventBytesMax.
func (e Event) Size() int { return len(e.Key) + len(e.Value) }

// splitControl returns the row events and the control events, each in their order.
func splitControl(events []Event) (rows, control []Event) {
	for _, e := range events {
		if e.Topic == ControlTopic {
			control = append(control, e)
		} else {
			rows = append(rows, e)
		}
	}
	return rows, control
}

// ControlTopic is the Topic of control events.
const ControlTopic = "control"

// EventSizeError means that the destination has rejected an event for its size.
type EventSizeError struct{ Version string }

func (*EventSizeError) Error() string { return "the sink rejects an event as too large" }

// BatchSizeError means that Kafka has rejected a record batch of several events for its size. That fails their
// transaction, so only a new Sink with a lower BatchBytesMax can split them.
type BatchSizeError struct{ Bytes int }

func (*BatchSizeError) Error() string { return "the sink rejects a batch as too large" }

// Env is how sinks reach the outside world; see platform.Env.
type Env struct {
	Dial       func(ctx context.Context, address string) (net.Conn, error)
	OpenBucket func(context.Context, bucket.URL) (bucket.Bucket, error)
	ReadFile   func(name string) ([]byte, error)
	// Proxy chooses the proxy of a webhook's request, as in http.Transport. It may be nil.
	Proxy func(*http.Request) (*url.URL, error)
	// CheckPrivate returns an error if all local users may access a file. It may be nil.
	CheckPrivate func(name string) error
	// Allowed is the setting allowed_feed_sinks. If it is empty, all sinks are allowed.
	Allowed []string
}

// Options describe the Sink of one lane.
type Options struct {
	Producers
	URL, Credentials string
	Lane             int
	EventBytesMax    int
	ByTable          bool // only for a bucket; see objects

	// Only Kafka uses the following fields.
	Claims        Claims
	BatchBytesMax int // of a record batch with several events; 0 means about EventBytesMax
}

// Kind is a kind of destination.
type Kind int

// The kinds of destination.
const (
	Kafka Kind = iota + 1
	Webhook
	Bucket
)

// KindOf returns the kind of a URL, or 0.
func KindOf(address string) Kind {
	switch scheme, _, _ := strings.Cut(address, "://"); scheme {
	case "kafka", "kafka+tls":
		return Kafka
	case "http", "https":
		return Webhook
	case "s3", "file":
		return Bucket
	}
	return 0
}

// opener connects to a destination whose options are valid.
type opener func(context.Context) (prober, error)

// Check validates the URL and this node's credentials without connecting. Its errors quote neither.
func (e Env) Check(o Options) error {
	if _, err := e.prepare(o); err != nil {
		return err
	}
	if slices.Contains(strings.Split(o.URL, "/"), "..") {
		return errors.New(`invalid sink URL: its path must not have the element ".."`)
	}
	return nil
}

// Open returns a Sink. It reads the credentials again each time. With Kafka, it fences all earlier Sinks of the lane.
func (e Env) Open(ctx context.Context, o Options) (Sink, error) {
	open, err := e.prepare(o)
	if err != nil {
		return nil, err
	}
	return open(ctx)
}

func (e Env) prepare(o Options) (opener, error) {
	if err := e.checkAllowed(o.URL); err != nil {
		return nil, err
	}
	switch kind := KindOf(o.URL); {
	case kind == 0:
		return nil, errors.New("invalid sink URL: it must begin with kafka://, kafka+tls://, https://, http://, " +
			"s3:// or file://")
	case kind == Bucket:
		return e.prepareBucket(o)
	case strings.ContainsAny(o.URL, "@?#"):
		return nil, errors.New("invalid sink URL: it must have no user, password or query, because all nodes store " +
			"it; put secrets in a file and name it with --credentials")
	case kind == Kafka:
		return e.prepareKafka(o)
	}
	return e.prepareWebhook(o)
}
