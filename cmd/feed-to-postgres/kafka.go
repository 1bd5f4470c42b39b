package main

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"helenus/cmd/feed-to-postgres/mirror"
)

// reader reads the partitions that a Mirror asks for.
type reader struct {
	client   *kgo.Client
	mirror   *mirror.Mirror
	assigned map[string]int // the number of partitions, by topic
	// All topics are compared with the progress at verifyAt, and then after each verifyInterval.
	verifyAt       time.Time
	verifyInterval time.Duration
}

const (
	recordsPerPollMax = 2000
	// waitingMax limits the control records in memory while the rows catch up.
	waitingMax = 10_000
	// These are the timestamps with which ListOffsets asks for the start and the end of a partition.
	earliestOffset, latestOffset = -2, -1
)

func newReader(brokers []string, m *mirror.Mirror) (*reader, error) {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(time.Second/4), // an added partition is read only after the fetch in progress
		kgo.KeepControlRecords(),        // the offsets in control events count transaction markers too
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
	)
	return &reader{client: client, mirror: m, assigned: map[string]int{}, verifyInterval: 5 * time.Second}, err
}

// poll waits for the next records. If it verifies the topics instead, which may release control events, it returns no
// records.
func (r *reader) poll(ctx context.Context) (records []mirror.Record, _ error) {
	if verified, err := r.verifyTopics(ctx); verified || err != nil {
		return nil, err
	}

	control := r.mirror.Progress.ControlTopic
	if r.mirror.Waiting() >= waitingMax {
		r.client.PauseFetchTopics(control)
	} else {
		r.client.ResumeFetchTopics(control)
	}

	limited, cancel := context.WithDeadline(ctx, r.verifyAt)
	defer cancel()
	fetches := r.client.PollRecords(limited, recordsPerPollMax)
	for _, f := range fetches.Errors() {
		switch {
		case errors.Is(f.Err, context.DeadlineExceeded) && ctx.Err() == nil:
		case errors.Is(f.Err, kerr.OffsetOutOfRange):
			return nil, fmt.Errorf("partition %d of %q lacks the next offset; start again", f.Partition, f.Topic)
		default:
			return nil, fmt.Errorf("partition %d of %q: %w", f.Partition, f.Topic, f.Err)
		}
	}

	for one := range fetches.RecordsAll() {
		record := mirror.Record{Topic: one.Topic, Partition: int(one.Partition), Offset: one.Offset}
		if !one.Attrs.IsControl() {
			record.Key, record.Value = one.Key, one.Value
		}
		for _, h := range one.Headers {
			if h.Key == "helenus.version" {
				record.TombstoneVersion = string(h.Value)
			}
		}
		records = append(records, record)
	}
	return records, nil
}

// verifyTopics verifies the topics that have new partitions, or all if that is due, and reports whether there were any.
func (r *reader) verifyTopics(ctx context.Context) (verified bool, _ error) {
	due := !time.Now().Before(r.verifyAt)
	for topic, next := range r.mirror.Progress.Next {
		grown := r.assigned[topic] < len(next)
		if !due && !grown {
			continue
		}
		found, err := r.describe(ctx, topic)
		if kerr.IsRetriable(err) && !grown { // such as during the election of a partition's leader
			continue
		} else if err != nil {
			return false, fmt.Errorf("describe topic %q: %w", topic, err)
		}
		if err := r.assign(ctx, topic, found); err != nil {
			return false, err
		}
		verified = true
	}
	if due {
		r.verifyAt = time.Now().Add(r.verifyInterval)
	}
	return verified, nil
}

// assign verifies a topic, and begins to read its new partitions.
func (r *reader) assign(ctx context.Context, topic string, found mirror.Topic) error {
	rewound, err := r.mirror.Verify(topic, found)
	switch {
	case err != nil:
		return err
	case rewound && r.assigned[topic] > 0:
		return fmt.Errorf("topic %q was deleted or truncated while it was being read; start again", topic)
	}
	next := r.mirror.Progress.Next[topic]
	if r.assigned[topic] >= len(next) {
		return nil
	}
	first, err := r.listOffsets(ctx, topic, len(next), earliestOffset)
	if err != nil {
		return fmt.Errorf("find the start of topic %q: %w", topic, err)
	}
	for i := r.assigned[topic]; i < len(next); i++ {
		if err := r.mirror.StartAt(topic, i, first[i]); err != nil {
			return err
		}
		at := kgo.NewOffset().At(r.mirror.Progress.Next[topic][i])
		r.client.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: {int32(i): at}})
	}
	r.assigned[topic] = len(next)
	return nil
}

var errIncomplete = errors.New("the broker's response is incomplete")

func (r *reader) describe(ctx context.Context, topic string) (found mirror.Topic, _ error) {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	response, err := request.RequestWith(ctx, r.client)
	if err != nil {
		return found, err
	}
	if len(response.Topics) != 1 {
		return found, errIncomplete
	}
	t := response.Topics[0]
	if err := kerr.ErrorForCode(t.ErrorCode); errors.Is(err, kerr.UnknownTopicOrPartition) {
		return found, nil
	} else if err != nil {
		return found, err
	}
	if t.TopicID != [16]byte{} {
		found.ID = hex.EncodeToString(t.TopicID[:])
	}
	found.Ends, err = r.listOffsets(ctx, topic, len(t.Partitions), latestOffset)
	return found, err
}

// listOffsets returns the offset at a timestamp for each of a topic's first partitions.
func (r *reader) listOffsets(ctx context.Context, topic string, partitions int, timestamp int64) ([]int64, error) {
	asked := kmsg.ListOffsetsRequestTopic{Topic: topic}
	for i := range partitions {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition = int32(i)
		p.Timestamp = timestamp
		asked.Partitions = append(asked.Partitions, p)
	}
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = []kmsg.ListOffsetsRequestTopic{asked}
	response, err := request.RequestWith(ctx, r.client)
	if err != nil {
		return nil, err
	}
	offsets := slices.Repeat([]int64{-1}, partitions)
	for _, t := range response.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return nil, err
			}
			if p.Partition >= 0 && int(p.Partition) < partitions {
				offsets[p.Partition] = p.Offset
			}
		}
	}
	if slices.Contains(offsets, -1) {
		return nil, errIncomplete
	}
	return offsets, nil
}
