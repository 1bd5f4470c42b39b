package sink

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"helenus/internal/pause"
)

// Topic describes a Kafka topic.
type Topic struct {
	Cluster    string // Kafka's cluster ID
	Name       string
	ID         uint64 // changes if the topic is created again; 0 before Kafka 2.8
	Partitions int
}

// partitionOf returns the partition of an event, by Kafka's standard partitioner on Event.RowKey. All control events
// share the first, which keeps them in order.
func partitionOf(e Event, partitions int, standard kgo.TopicPartitioner) int32 {
	if e.Topic == ControlTopic {
		return 0
	}
	return int32(standard.Partition(&kgo.Record{Key: e.RowKey}, partitions))
}

// Producers identifies the Kafka producers of one feed, which has one for each lane.
type Producers struct {
	Feed  string
	ID    uint64 // tells apart feeds that have had the same name
	Lanes int
}

func (p Producers) transactionalID(lane int) string {
	return fmt.Sprintf("helenus-%s/%d/%d", p.Feed, p.ID, lane)
}

// Fencer makes the brokers abort the open transactions of some producers, and reject their later ones.
type Fencer interface {
	Fence(context.Context, Producers) error
}

// Claims is where all lanes of a feed agree on its Kafka topics.
type Claims interface {
	// Claim makes the feed the only writer of some topics. It returns the number of partitions to use, by name.
	// That number must never change, because a key that moved would have its events out of order.
	Claim(context.Context, []Topic, Fencer) (map[string]int, error)
	// Claimed returns the names of the feed's topics so far.
	Claimed() []string
}

// claimedTopic is a topic as it was when this Sink claimed it.
type claimedTopic struct {
	Topic
	partitions int // the number of partitions in use
}

// A new topic takes a moment to appear, and an open transaction to be aborted.
const retryCountMax, retryDelay = 20, 100 * time.Millisecond

// retry repeats a request for as long as Kafka calls its error temporary, within a limit.
func retry(ctx context.Context, request func() error) error {
	for i := 0; ; i++ {
		err := request()
		temporary := kerr.IsRetriable(err) || errors.Is(err, kerr.ConcurrentTransactions)
		if !temporary || i == retryCountMax || !pause.For(ctx, retryDelay) {
			return err
		}
	}
}

// claimTopics claims the topics of the given events, if the topics are new or have changed. If the events include a
// control event, which even an idle feed sends, it also checks the feed's other topics.
func (k *kafka) claimTopics(ctx context.Context, events []Event) error {
	var names, others []string
	for _, e := range events {
		if !slices.Contains(names, k.prefix+e.Topic) {
			names = append(names, k.prefix+e.Topic)
		}
	}
	var topics []Topic
	if err := retry(ctx, func() (err error) { topics, err = k.describe(ctx, names, true); return err }); err != nil {
		return err
	}

	if slices.Contains(names, k.prefix+ControlTopic) {
		others = slices.DeleteFunc(k.opts.Claims.Claimed(), func(n string) bool { return slices.Contains(names, n) })
	}
	idle, _ := k.describe(ctx, others, false) // a topic may be missing while it has no events
	topics = slices.DeleteFunc(append(topics, idle...), func(t Topic) bool { return k.topics[t.Name].Topic == t })
	if len(topics) == 0 {
		return nil
	}

	used, err := k.opts.Claims.Claim(ctx, topics, k)
	if err != nil {
		return err
	}
	for _, t := range topics {
		if before, ok := k.topics[t.Name]; ok && before.ID != t.ID {
			k.producer.PurgeTopicsFromProducing(t.Name) // or the client keeps the former ID
		}
		k.topics[t.Name] = claimedTopic{t, used[t.Name]}
	}
	return nil
}

// topicError means that the brokers have responded, but cannot describe some topics. Its text is about the first.
type topicError struct {
	error
	causes map[string]error // by topic
}

func (e *topicError) Unwrap() error { return e.error }

// describe returns the named topics that are available, and a *topicError for the others.
func (k *kafka) describe(ctx context.Context, names []string, create bool) (topics []Topic, _ error) {
	if len(names) == 0 {
		return nil, nil
	}

	request := kmsg.NewPtrMetadataRequest()
	request.AllowAutoTopicCreation = create
	for _, name := range names {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	response, err := request.RequestWith(ctx, k.producer)
	if err != nil {
		return nil, explain("describe Kafka topics", cmp.Or(ctx.Err(), err))
	}

	found, cluster := map[string]kmsg.MetadataResponseTopic{}, *cmp.Or(response.ClusterID, new(""))
	for _, t := range response.Topics {
		found[*cmp.Or(t.Topic, new(""))] = t
	}

	failed := &topicError{causes: map[string]error{}}
	for _, name := range names {
		t := found[name]
		if t.ErrorCode == 0 && len(t.Partitions) > 0 {
			topics = append(topics, Topic{cluster, name, binary.BigEndian.Uint64(t.TopicID[:]), len(t.Partitions)})
			continue
		}
		failed.causes[name] = kerr.ErrorForCode(cmp.Or(t.ErrorCode, kerr.UnknownTopicOrPartition.Code))
		if failed.error == nil {
			failed.error = explain("write to Kafka topic "+name, failed.causes[name])
		}
	}
	if failed.error != nil {
		return topics, failed
	}
	return topics, nil
}

// Fence implements Fencer.
func (k *kafka) Fence(ctx context.Context, p Producers) error {
	for lane := range p.Lanes {
		request := kmsg.NewPtrInitProducerIDRequest()
		request.TransactionalID = new(p.transactionalID(lane))
		request.TransactionTimeoutMillis = int32(connectTimeout.Milliseconds())
		err := retry(ctx, func() error {
			response, err := request.RequestWith(ctx, k.producer)
			if err != nil {
				return err
			}
			return kerr.ErrorForCode(response.ErrorCode)
		})
		if err != nil {
			return explain("fence the Kafka producers of the former feed "+p.Feed, err)
		}
	}
	return nil
}
