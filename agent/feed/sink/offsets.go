package sink

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// withOffsets returns control events with the member "offsets", which has the current end of each partition of the topics
// that they cover. Kafka keeps no order between topics, so a consumer needs that to apply them after their rows. It must
// be called when those rows have been produced.
func (k *kafka) withOffsets(ctx context.Context, events []Event) ([]Event, error) {
	covered := map[string]bool{}
	for _, e := range events {
		for _, topic := range e.Covers {
			covered[k.prefix+topic] = true
		}
	}
	var ends map[string][]int64
	err := retry(ctx, func() (err error) {
		ends, err = k.endOffsets(ctx, slices.Sorted(maps.Keys(covered)))
		return err
	})
	if err != nil {
		return nil, explain("find the ends of Kafka topics", cmp.Or(ctx.Err(), err))
	}
	events = slices.Clone(events)
	for i, e := range events {
		own := map[string][]int64{}
		for _, topic := range e.Covers {
			if offsets, exists := ends[k.prefix+topic]; exists {
				own[k.prefix+topic] = offsets
			}
		}
		text, _ := json.Marshal(own) // the type cannot fail to encode
		events[i].Value = slices.Concat(e.Value[:len(e.Value)-1], []byte(`,"offsets":`), text, []byte("}"))
	}
	return events, nil
}

// endOffsets returns the high watermarks of the named topics, skipping any that do not exist. The watermarks lie beyond
// every record that has been acknowledged to any lane or former publisher.
func (k *kafka) endOffsets(ctx context.Context, names []string) (map[string][]int64, error) {
	counts := map[string]int{}
	var unclaimed []string
	for _, name := range names {
		if t, ok := k.topics[name]; ok {
			counts[name] = t.partitions
		} else {
			unclaimed = append(unclaimed, name)
		}
	}

	others, err := k.describe(ctx, unclaimed, false)
	if failed, ok := errors.AsType[*topicError](err); ok {
		err = k.checkAbsent(failed.causes)
	}
	if err != nil {
		return nil, err
	}
	for _, t := range others {
		counts[t.Name] = t.Partitions
	}
	if len(counts) == 0 {
		return nil, nil
	}

	ends, request := map[string][]int64{}, kmsg.NewPtrListOffsetsRequest()
	for name, count := range counts {
		ends[name] = slices.Repeat([]int64{-1}, count)
		topic := kmsg.ListOffsetsRequestTopic{Topic: name}
		for i := range count {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition = int32(i)
			p.Timestamp = latestOffset
			topic.Partitions = append(topic.Partitions, p)
		}
		request.Topics = append(request.Topics, topic)
	}
	response, err := request.RequestWith(ctx, k.producer)
	if err != nil {
		return nil, err
	}

	for _, t := range response.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return nil, err
			}
			if p.Partition >= 0 && int(p.Partition) < len(ends[t.Topic]) {
				ends[t.Topic][p.Partition] = p.Offset
			}
		}
	}

	for _, offsets := range ends {
		if slices.Min(offsets) < 0 {
			return nil, kerr.OffsetNotAvailable
		}
	}
	return ends, nil
}

// checkAbsent returns an error if any of the topics that the brokers cannot describe may have rows. With ACLs for
// single topics, the brokers deny access to the topics that the feed has never needed, whether they exist or not.
func (k *kafka) checkAbsent(causes map[string]error) error {
	claimed := k.opts.Claims.Claimed()
	for _, name := range slices.Sorted(maps.Keys(causes)) {
		switch err := causes[name]; {
		case errors.Is(err, kerr.UnknownTopicOrPartition), errors.Is(err, kerr.InvalidTopicException):
		case errors.Is(err, kerr.TopicAuthorizationFailed) && !slices.Contains(claimed, name):
		default:
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// latestOffset is the timestamp with which ListOffsets asks for the end of a partition.
const latestOffset = -1
