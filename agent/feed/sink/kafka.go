package sink

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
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
}

var kafkaURL = regexp.MustCompile(`^kafka(\+tls)?://([\w.:\[\]-]+(?:,[\w.:\[\]-]+)*)(?:/([\w.-]{0,64}))?$`)

const (
	connectTimeout = 10 * time.Second
	// batchOverheadBytes covers the headers of a record batch with one record.
	batchOverheadBytes = 1 << 10
)

func (e Env) prepareKafka(o Options) (opener, error) {
	parts := kafkaURL.FindStringSubmatch(o.URL)
	if parts == nil {
		return nil, errors.New("invalid sink URL: use kafka://HOST:PORT[,HOST:PORT...][/TOPIC_PREFIX], or kafka+tls://")
	}
	secure, brokers, prefix := parts[1] != "", strings.Split(parts[2], ","), cmp.Or(parts[3], o.Feed)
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
		kgo.TransactionalID(fmt.Sprintf("helenus-%s/%s/%d", prefix, o.Feed, o.Lane)),
		kgo.AllowAutoTopicCreation(),
		kgo.DisableClientMetrics(),
		kgo.MetadataMinAge(time.Second / 2),
		kgo.ProducerBatchMaxBytes(int32(o.EventBytesMax + batchOverheadBytes)),
		kgo.RecordPartitioner(kgo.BasicConsistentPartitioner(func(string) func(*kgo.Record, int) int {
			return func(r *kgo.Record, partitions int) int { return int(r.Partition) % partitions }
		})),
	}
	return func(ctx context.Context) (Sink, error) { return openKafka(ctx, prefix, options) },
		kgo.ValidateOpts(options...)
}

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

func openKafka(ctx context.Context, prefix string, options []kgo.Opt) (Sink, error) {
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
	return &kafka{producer, prefix + "."}, nil
}

// Send implements Sink. A failed transaction is aborted by the lane's next producer.
func (s *kafka) Send(ctx context.Context, events []Event) error {
	// The client does not give up on records that a broker may have received, unless it is closed.
	defer context.AfterFunc(ctx, s.Close)()
	records := make([]*kgo.Record, 0, len(events))
	for _, e := range events {
		// Partition carries the hash to the partitioner.
		r := &kgo.Record{Topic: s.prefix + e.Topic, Key: e.Key, Value: e.Value, Partition: int32(e.Hash >> 1)}
		if records = append(records, r); e.Deletes { // a tombstone lets Kafka's compaction drop the key
			records = append(records, &kgo.Record{Topic: r.Topic, Key: r.Key, Partition: r.Partition})
		}
	}
	if err := s.producer.BeginTransaction(); err != nil {
		return explain("begin a Kafka transaction", err)
	}
	for _, result := range s.producer.ProduceSync(ctx, records...) {
		if result.Err != nil {
			return explain("write to Kafka topic "+result.Record.Topic, cmp.Or(ctx.Err(), result.Err))
		}
	}
	if err := s.producer.EndTransaction(ctx, kgo.TryCommit); err != nil {
		return explain("commit a Kafka transaction", cmp.Or(ctx.Err(), err))
	}
	return nil
}

// Close implements Sink.
func (s *kafka) Close() { s.producer.Close() }

// explain adds the operation and the remedy to an error of the Kafka client.
func explain(what string, err error) error {
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
	switch {
	case is(kerr.MessageTooLarge, kerr.RecordListTooLarge):
		return fmt.Errorf("%s: %w, or its batch exceeds max.message.bytes", what, ErrTooLarge)
	case is(kerr.UnknownTopicOrPartition, kerr.UnknownTopicID):
		return fmt.Errorf("%s: the topic does not exist; create it, or set auto.create.topics.enable", what)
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
