package sink

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"helenus/internal/bucket"
)

// prober is a Sink that can check its destination without sending an event.
type prober interface {
	Sink
	probe(context.Context) (warnings []string, _ error)
}

// Probe checks that this node can write to a destination. It disturbs no lane.
func (e Env) Probe(ctx context.Context, o Options) (warnings []string, _ error) {
	o.ID = 0 // no feed has it, so this producer fences none
	open, err := e.prepare(o)
	if err != nil {
		return nil, err
	}
	err = WithDeadline(ctx, func(ctx context.Context) error {
		s, err := open(ctx)
		if err != nil {
			return err
		}
		defer s.Close()
		warnings, err = s.probe(ctx)
		return err
	})
	return warnings, err
}

// probe posts an empty array. A server that rejects only that content has been reached.
func (w *webhook) probe(ctx context.Context) ([]string, error) {
	status, err := w.post(ctx, nil)
	if err != nil || status == http.StatusBadRequest || status == http.StatusUnprocessableEntity {
		return nil, err
	}
	return nil, errOfStatus(status)
}

// probe writes an object without events. It never returns warnings.
func (o *objects) probe(ctx context.Context) ([]string, error) {
	name := o.opts.Feed + "/probe" + objectSuffix
	if err := o.put(ctx, name, nil); err != nil && !errors.Is(err, bucket.ErrExists) {
		return nil, err
	}
	_ = o.to.Delete(ctx, name) // a feed needs no permission for that, and readers accept the object
	return nil, nil
}

// probe creates the control topic if it may, and warns if that topic loses records.
func (k *kafka) probe(ctx context.Context) ([]string, error) {
	name := k.prefix + ControlTopic
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: 1, ReplicationFactor: -1,
		Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: "cleanup.policy", Value: new("compact")}}}}
	_, _ = create.RequestWith(ctx, k.producer) // it may exist, or be left to an administrator
	err := retry(ctx, func() error {
		_, err := k.describe(ctx, []string{name}, true)
		return err
	})
	if err != nil || !k.losesRecords(ctx, name) {
		return nil, err
	}
	return []string{fmt.Sprintf("topic %s deletes old records, so a consumer that starts later can keep deleted rows; "+
		"give it cleanup.policy=compact", name)}, nil
}

// losesRecords reports whether a topic is known to have a retention.
func (k *kafka) losesRecords(ctx context.Context, topic string) bool {
	request := kmsg.NewPtrDescribeConfigsRequest()
	request.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic,
		ResourceName: topic, ConfigNames: []string{"cleanup.policy", "retention.ms", "retention.bytes"}}}
	response, err := request.RequestWith(ctx, k.producer)
	if err != nil || len(response.Resources) != 1 {
		return false
	}
	deletes, limited := false, false
	for _, c := range response.Resources[0].Configs {
		switch {
		case c.Value == nil:
		case c.Name == "cleanup.policy":
			deletes = strings.Contains(*c.Value, "delete")
		case *c.Value != "-1":
			limited = true
		}
	}
	return deletes && limited
}
