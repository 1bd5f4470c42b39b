package sink

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// kafka writes each batch in one transaction. All producers of a lane have the same transactional ID, so the brokers
// reject the late batch of a former publisher.
type kafka struct {
	producer *kgo.Client
	prefix   string // of the topics
	opts     Options
	topics   map[string]claimedTopic // by name
	standard kgo.TopicPartitioner    // murmur2, as in the Java client
}

var kafkaURL = regexp.MustCompile(`^kafka(\+tls)?://([\w.:\[\]-]+(?:,[\w.:\[\]-]+)*)(?:/([\w.-]{0,64}))?$`)

const (
	connectTimeout = 10 * time.Second
	// batchOverheadBytes covers the headers of a record batch with one record.
	batchOverheadBytes = 1 << 10
	// recordOverheadBytes covers the header of a record.
	recordOverheadBytes = 24
	// brokerResponseBytesMax fits the metadata of about 100,000 partitions. The client allocates what a broker claims.
	brokerResponseBytesMax = 4 << 20
	// versionHeader is the header of a tombstone that has the version of its event.
	versionHeader = "helenus.version"
)

func (e Env) prepareKafka(o Options) (opener, error) {
	parts := kafkaURL.FindStringSubmatch(o.URL)
	if parts == nil {
		return nil, errors.New("invalid sink URL: use kafka://HOST:PORT[,HOST:PORT...][/TOPIC_PREFIX], or kafka+tls://")
	}
	secure := parts[1] != ""
	brokers := strings.Split(parts[2], ",")
	prefix := cmp.Or(parts[3], o.Feed)

	login, config, err := e.readCredentials(o.Credentials, secure, "mechanism", "username", "password")
	if err != nil {
		return nil, err
	}
	mechanisms, err := login.mechanisms()
	if err != nil {
		return nil, err
	}

	options := []kgo.Opt{
		kgo.SeedBrokers(brokers...),
		kgo.ClientID("helenus"),
		kgo.Dialer(func(ctx context.Context, _, to string) (net.Conn, error) { return e.dialBroker(ctx, to, config) }),
		kgo.SASL(mechanisms...),
		kgo.TransactionalID(o.transactionalID(o.Lane)),
		kgo.DisableClientMetrics(),
		kgo.BrokerMaxReadBytes(brokerResponseBytesMax),
		kgo.FetchMaxBytes(brokerResponseBytesMax), // unused, but must not be larger
		kgo.MetadataMinAge(time.Second / 2),
		kgo.ProducerBatchMaxBytes(int32(o.EventBytesMax + batchOverheadBytes)),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
	}
	return func(ctx context.Context) (prober, error) { return openKafka(ctx, o, prefix, options) },
		kgo.ValidateOpts(options...)
}

// mechanisms returns the SASL mechanisms to authenticate with, or nil if the credentials do not configure SASL.
func (c credentials) mechanisms() ([]sasl.Mechanism, error) {
	name, password := c["username"], c["password"]
	switch mechanism := strings.ToUpper(c["mechanism"]); {
	case mechanism+name+password == "":
		return nil, nil
	case name == "" || password == "":
	case mechanism == "PLAIN":
		return []sasl.Mechanism{plain.Auth{User: name, Pass: password}.AsMechanism()}, nil
	case mechanism == "SCRAM-SHA-256":
		return []sasl.Mechanism{scram.Auth{User: name, Pass: password}.AsSha256Mechanism()}, nil
	case mechanism == "SCRAM-SHA-512":
		return []sasl.Mechanism{scram.Auth{User: name, Pass: password}.AsSha512Mechanism()}, nil
	}
	return nil, errors.New("the credentials need a username, a password, and the mechanism PLAIN, SCRAM-SHA-256 or " +
		"SCRAM-SHA-512")
}

// dialBroker connects to a broker, with TLS unless config is nil.
func (e Env) dialBroker(ctx context.Context, address string, config *tls.Config) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := e.Dial(ctx, address)
	if err != nil || config == nil {
		return conn, err
	}
	config = config.Clone()
	config.ServerName, _, _ = net.SplitHostPort(address) // Dial has accepted it
	secured := tls.Client(conn, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, err
	}
	return secured, nil
}

func openKafka(ctx context.Context, o Options, prefix string, options []kgo.Opt) (prober, error) {
	producer, err := kgo.NewClient(options...)
	if err != nil {
		return nil, err
	}
	// Ping does not retry, so it returns the cause instead of a timeout.
	if err = producer.Ping(ctx); err == nil {
		_, _, err = producer.ProducerID(ctx)
	}
	if err != nil {
		producer.Close()
		return nil, explain("connect to Kafka", err)
	}
	return &kafka{producer, prefix + ".", o, map[string]claimedTopic{}, kgo.StickyKeyPartitioner(nil).ForTopic("")}, nil
}

// Send implements Sink. A failed transaction is aborted by the lane's next producer.
func (k *kafka) Send(ctx context.Context, events []Event) error {
	return WithDeadline(ctx, func(ctx context.Context) error { return k.transact(ctx, events) })
}

func (k *kafka) transact(ctx context.Context, events []Event) error {
	// The client does not give up on records that a broker may have received, unless it is closed.
	defer context.AfterFunc(ctx, k.Close)()
	if err := k.claimTopics(ctx, events); err != nil {
		return err
	}
	if err := k.producer.BeginTransaction(); err != nil {
		return explain("begin a Kafka transaction", err)
	}
	rows, control := splitControl(events)
	if err := k.produceAll(ctx, rows); err != nil {
		return err
	}
	control, err := k.withOffsets(ctx, control)
	if err != nil {
		return err
	}
	if err := k.produceAll(ctx, control); err != nil {
		return err
	}
	if err := k.producer.EndTransaction(ctx, kgo.TryCommit); err != nil {
		return explain("commit a Kafka transaction", cmp.Or(ctx.Err(), err))
	}
	return nil
}

func (k *kafka) produceAll(ctx context.Context, events []Event) error {
	for records := k.recordsOf(events); len(records) > 0; {
		n, err := k.produce(ctx, records)
		if err != nil {
			return err
		}
		records = records[n:]
	}
	return nil
}

// record is a Kafka record with the version of its event.
type record struct {
	*kgo.Record
	version string
}

func (k *kafka) recordsOf(events []Event) []record {
	records := make([]record, 0, len(events))
	for _, e := range events {
		t := k.topics[k.prefix+e.Topic]
		r := &kgo.Record{
			Topic:     t.Name,
			Key:       e.Key,
			Value:     e.Value,
			Partition: partitionOf(e, t.partitions, k.standard),
		}
		records = append(records, record{r, e.Version})
		if e.Deletes {
			// A tombstone lets Kafka's compaction drop the key. That drops the event first, so a consumer may get only
			// the tombstone, and needs its version.
			tombstone := &kgo.Record{Topic: r.Topic, Key: r.Key, Partition: r.Partition,
				Headers: []kgo.RecordHeader{{Key: versionHeader, Value: []byte(e.Version)}}}
			records = append(records, record{tombstone, e.Version})
		}
	}
	return records
}

type partition struct {
	topic  string
	number int32
}

// recordBatch describes the records that are sent to a partition at once.
type recordBatch struct {
	count, bytes int
	version      string // of the last
}

// produce writes the first records, up to BatchBytesMax for any partition, and returns their number.
func (k *kafka) produce(ctx context.Context, records []record) (int, error) {
	batches, limit := map[partition]recordBatch{}, cmp.Or(k.opts.BatchBytesMax, math.MaxInt)
	taken := make([]*kgo.Record, 0, len(records))
	for _, r := range records {
		to := partition{r.Topic, r.Partition}
		b := batches[to]
		b = recordBatch{b.count + 1, b.bytes + len(r.Key) + len(r.Value) + recordOverheadBytes, r.version}
		if b.count > 1 && b.bytes > limit {
			break
		}
		batches[to], taken = b, append(taken, r.Record)
	}
	for _, result := range k.producer.ProduceSync(ctx, taken...) {
		r, err := result.Record, result.Err
		if errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) {
			err = batches[partition{r.Topic, r.Partition}].errTooLarge()
		}
		if err != nil {
			return 0, explain("write to Kafka topic "+r.Topic, cmp.Or(ctx.Err(), err))
		}
	}
	return len(taken), nil
}

func (b recordBatch) errTooLarge() error {
	if b.count > 1 {
		return &BatchSizeError{b.bytes}
	}
	return &EventSizeError{b.version}
}

// Close implements Sink.
func (k *kafka) Close() { k.producer.Close() }

// explain adds the operation and the remedy to an error of the Kafka client.
func explain(what string, err error) error {
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
	switch {
	case is(kerr.UnknownTopicOrPartition, kerr.UnknownTopicID):
		return fmt.Errorf("%s: the topic does not exist; create it, or set auto.create.topics.enable; Kafka refuses a "+
			"name that differs from another only in . and _ (%w)", what, err)
	case is(kerr.SaslAuthenticationFailed, kerr.UnsupportedSaslMechanism, kerr.IllegalSaslState):
		return fmt.Errorf("%s: %w; check the feed's credentials", what, err)
	case is(kerr.TopicAuthorizationFailed, kerr.TransactionalIDAuthorizationFailed):
		return fmt.Errorf("%s: %w; allow writes to the feed's topics and to the transactional IDs helenus-*", what, err)
	case is(io.EOF, io.ErrUnexpectedEOF):
		return fmt.Errorf("%s: the broker closed the connection; if it is running, check the feed's credentials and "+
			"whether it needs kafka+tls://", what)
	}
	return fmt.Errorf("%s: %w", what, err)
}
