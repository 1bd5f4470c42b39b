package feed

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"helenus/agent/feed/sink"
	"helenus/agent/job"
	"helenus/internal/meta"
)

// topicOwner is a feed with the Kafka topics that it writes to (rule 15). It outlasts the feed, so that a successor
// can fence it and keep each key in its partition.
type topicOwner struct {
	sink.Producers
	Cluster string
	Topics  map[string]ownedTopic // by name
}

// ownedTopic is a sink.Topic as it was before its first event. ID has the first 8 bytes of Kafka's topic ID.
type ownedTopic struct {
	ID         uint64
	Partitions int
}

// is reports whether t is still the same topic. Without an ID, only a loss of partitions reveals another.
func (o ownedTopic) is(t sink.Topic) bool {
	return o.ID == t.ID && (t.ID != 0 || o.Partitions <= t.Partitions)
}

// topicOwners is the Request of the job meta.FeedTopicsJob, with the oldest owner first. It includes dropped feeds. A
// backup has this request and that of meta.FeedsJob.
type topicOwners []topicOwner

// topicOwnersBytesMax keeps topicOwners within the size of a job.
const topicOwnersBytesMax = 60 << 10

func (f *Feeds) topicRecord() job.Record[topicOwners, struct{}] {
	return job.Record[topicOwners, struct{}]{Kind: meta.FeedTopicsJob, Metadata: f.opts.Metadata}
}

// updateTopics changes the owners of topics; see job.Record.Update.
func (f *Feeds) updateTopics(ctx context.Context, edit func(*topicOwners) error) error {
	if err := f.claiming.LockContext(ctx); err != nil {
		return err
	}
	defer f.claiming.Unlock()
	return f.topicRecord().Update(ctx, func(owners *topicOwners, _ *struct{}) error {
		if err := edit(owners); err != nil {
			return err
		}
		return owners.trim(f.version.Load())
	})
}

// Claimed implements sink.Claims.
func (l *lane) Claimed() (names []string) {
	owners, _, _ := l.topicRecord().Load(l.opts.Metadata.State()) // only this package writes the job
	for _, o := range owners {
		if o.Producers == l.def.producers() {
			names = slices.AppendSeq(names, maps.Keys(o.Topics))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Claim implements sink.Claims. A claim is stored last, so that its fence or scan is repeated after a failure.
func (l *lane) Claim(
	ctx context.Context,
	topics []sink.Topic,
	brokers sink.Fencer,
) (map[string]int, error) {
	var c claim
	err := l.updateTopics(ctx, func(owners *topicOwners) (err error) {
		if c, err = owners.claim(l.version.Load(), l.def.producers(), topics); err != nil {
			return err
		} else if !c.changed {
			return job.ErrUnchanged
		}

		for _, p := range c.predecessors {
			if err := brokers.Fence(ctx, p); err != nil {
				return err
			}
		}

		if len(c.recreated) == 0 {
			return nil
		}
		l.opts.Log.Warn("changefeed scans for a recreated Kafka topic", "feed", l.def.Name, "topics", c.recreated)
		return l.requestScans(ctx, l.id.Feed, scanRequest{Reason: reasonTopic})
	})
	if err != nil {
		return nil, fmt.Errorf("claim Kafka topics: %w", err)
	}

	for _, t := range topics {
		if used := c.partitions[t.Name]; used < t.Partitions && l.id.Lane == 0 {
			l.opts.Log.Warn("changefeed leaves added Kafka partitions unused, to keep each key in order",
				"feed", l.def.Name, "topic", t.Name, "partitions", t.Partitions, "used", used)
		}
	}
	return c.partitions, nil
}

// claim is the result of claiming some topics.
type claim struct {
	partitions   map[string]int   // by topic
	predecessors []sink.Producers // the dropped feeds that have written to them
	recreated    []string         // the topics that have lost events of this feed
	changed      bool
}

// claim assigns topics to a feed, unless another existing feed owns one of them.
func (owners *topicOwners) claim(v *version, self sink.Producers, topics []sink.Topic) (claim, error) {
	c := claim{partitions: map[string]int{}}
	if (topicOwner{Producers: self}).isDropped(v) {
		return c, errNoFeed(self.Feed)
	}

	for _, t := range topics {
		owner := owners.ownerOf(t.Cluster, t.Name)
		kept, known := owner.Topics[t.Name]
		isNew := !known || !kept.is(t)
		if isNew {
			kept = ownedTopic{t.ID, t.Partitions}
		}
		c.partitions[t.Name] = kept.Partitions

		switch {
		case !known:
		case owner.Producers == self && !isNew:
			continue
		case owner.Producers == self:
			c.recreated = append(c.recreated, t.Name)
		case !owner.isDropped(v):
			return c, fmt.Errorf("feed %s already writes to topic %s; drop one of the two feeds, or give it "+
				"another topic prefix with ctl feed update --to", owner.Feed, t.Name)
		case !slices.Contains(c.predecessors, owner.Producers):
			c.predecessors = append(c.predecessors, owner.Producers)
		}

		delete(owner.Topics, t.Name)
		owners.topicsOf(self, t.Cluster)[t.Name], c.changed = kept, true
	}
	return c, nil
}

// isDropped reports whether the feed is gone, or has moved to another sink.
func (o topicOwner) isDropped(v *version) bool {
	return !slices.ContainsFunc(v.feeds, func(d *feed) bool { return d.producers().ID == o.ID })
}

// ownerOf returns the owner of a topic, or the zero value.
func (owners *topicOwners) ownerOf(cluster, name string) topicOwner {
	return find(*owners, func(o topicOwner) bool { return o.Cluster == cluster && o.Topics[name].Partitions > 0 })
}

// topicsOf returns the Topics of an owner, which it adds if necessary.
func (owners *topicOwners) topicsOf(p sink.Producers, cluster string) map[string]ownedTopic {
	o := find(*owners, func(o topicOwner) bool { return o.Producers == p && o.Cluster == cluster })
	if o.Topics == nil {
		o = topicOwner{p, cluster, map[string]ownedTopic{}}
		*owners = append(*owners, o)
	}
	return o.Topics
}

// trim removes the owners without topics, and then the oldest dropped feeds until the rest fits.
func (owners *topicOwners) trim(v *version) error {
	*owners = slices.DeleteFunc(*owners, func(o topicOwner) bool { return len(o.Topics) == 0 })
	for {
		if text, err := json.Marshal(owners); err != nil || len(text) <= topicOwnersBytesMax {
			return err
		}
		i := slices.IndexFunc(*owners, func(o topicOwner) bool { return o.isDropped(v) })
		if i < 0 {
			return errors.New("the feeds have too many Kafka topics; drop a feed, or use shorter topic prefixes")
		}
		*owners = slices.Delete(*owners, i, i+1)
	}
}

// adoptTopics adds the topics in a backup that this cluster does not know. Restored feeds have new IDs, so they succeed
// the originals as they would a dropped feed.
func (f *Feeds) adoptTopics(ctx context.Context, from *meta.State) error {
	originals, _, err := f.topicRecord().Load(from)
	if err != nil {
		return err
	}
	return f.updateTopics(ctx, func(owners *topicOwners) error {
		result := job.ErrUnchanged
		for _, o := range originals {
			for name, t := range o.Topics {
				if t.Partitions > 0 && owners.ownerOf(o.Cluster, name).Topics == nil {
					owners.topicsOf(o.Producers, o.Cluster)[name], result = t, nil
				}
			}
		}
		return result
	})
}
