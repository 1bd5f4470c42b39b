package durability

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"helenus/cmd/feed-to-postgres/mirror"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// laggard puts a consumer's events into topics as the Kafka sink does, and lets the reference consumer read their
// partitions in a random order, with long stalls and restarts. That one must have every row that the events, in their
// order, have kept live since its watermark. The consumer's mutex guards it.
type laggard struct {
	c      *consumer
	rand   *rand.Rand
	topics map[string][][]mirror.Record
	newest map[int]string // the highest version of each lane

	mirror  *mirror.Mirror
	rows    mirror.Memory
	read    map[kafkaPartition]int
	stalled map[kafkaPartition]bool

	live       map[mirror.RowID]liveRow
	count      int   // of the events so far
	resolved   int64 // the highest so far
	watermarks []int // for each control record, the count at the last resolved event up to it
	failed     bool
}

type kafkaPartition struct {
	topic  string
	number int
}

// liveRow is the last event of a row that has been live since the event with some count.
type liveRow struct {
	*feedEvent
	since int
}

const (
	controlTopic    = "f.control"
	topicPartitions = 3
)

func newLaggard(c *consumer) *laggard {
	return &laggard{
		c:      c,
		rand:   sim.SeededRand(c.r.Seed(), "laggard"),
		newest: map[int]string{},
		topics: map[string][][]mirror.Record{
			controlTopic: {nil},
		},
		mirror:  &mirror.Mirror{Progress: mirror.NewProgress("f")},
		rows:    mirror.Memory{},
		read:    map[kafkaPartition]int{},
		stalled: map[kafkaPartition]bool{},
		live:    map[mirror.RowID]liveRow{},
	}
}

// produce appends an event that the consumer has applied. ignored means that it has a later event or deletion for the
// row.
func (l *laggard) produce(e *feedEvent, ignored bool) {
	l.count++
	late := e.Source.Version < l.newest[e.Source.Lane]
	l.newest[e.Source.Lane] = max(l.newest[e.Source.Lane], e.Source.Version)
	if !e.isRow() {
		l.produceControl(e)
		return
	}
	if late && ignored { // a bucket takes the batch of a former publisher, which Kafka rejects
		return
	}
	var raw struct{ Key json.RawMessage }
	l.c.decode(e.text, &raw)
	topic := "f.ks." + e.Source.Table
	if l.topics[topic] == nil {
		l.topics[topic] = make([][]mirror.Record, topicPartitions)
	}
	l.append(kafkaPartition{topic, int(crc32.ChecksumIEEE(raw.Key) % topicPartitions)}, e.text)
	switch id := (mirror.RowID{Table: "ks." + e.Source.Table, Part: e.Source.Part, Key: string(raw.Key)}); {
	case ignored:
	case e.After == nil || l.hasExpired(e):
		delete(l.live, id)
	case l.live[id].feedEvent == nil:
		l.live[id] = liveRow{e, l.count}
	default:
		l.live[id] = liveRow{e, l.live[id].since}
	}
}

func (l *laggard) produceControl(e *feedEvent) {
	offsets := map[string][]int{}
	for topic, partitions := range l.topics {
		if topic != controlTopic && (e.Op == "resolved" || topic == "f.ks."+e.Source.Table) {
			for _, records := range partitions {
				offsets[topic] = append(offsets[topic], len(records))
			}
		}
	}
	l.append(kafkaPartition{controlTopic, 0}, `{"offsets":`+harness.JSON(offsets)+","+strings.TrimPrefix(e.text, "{"))
	watermark := 0
	if e.Op == "resolved" {
		watermark, l.resolved = l.count, max(l.resolved, e.Resolved)
	} else if n := len(l.watermarks); n > 0 {
		watermark = l.watermarks[n-1]
	}
	l.watermarks = append(l.watermarks, watermark)
	maps.DeleteFunc(l.live, func(_ mirror.RowID, r liveRow) bool {
		return e.deletes(r.feedEvent) || (e.Op == "resolved" && l.hasExpired(r.feedEvent))
	})
}

func (l *laggard) hasExpired(e *feedEvent) bool {
	var expires struct{ Row int64 }
	if e.Source.Expires != "" {
		l.c.decode(e.Source.Expires, &expires)
	}
	return expires.Row != 0 && expires.Row <= l.resolved
}

func (l *laggard) append(to kafkaPartition, text string) {
	records := &l.topics[to.topic][to.number]
	*records = append(*records,
		mirror.Record{Topic: to.topic, Partition: to.number, Offset: int64(len(*records)), Value: []byte(text)})
}

// partitions returns those that the reference consumer knows of.
func (l *laggard) partitions() (all []kafkaPartition) {
	for _, topic := range slices.Sorted(maps.Keys(l.mirror.Progress.Next)) {
		for i := range l.mirror.Progress.Next[topic] {
			all = append(all, kafkaPartition{topic, i})
		}
	}
	return all
}

// step reads some records of some partitions.
func (l *laggard) step() {
	if l.rand.IntN(50) == 0 {
		l.mirror = &mirror.Mirror{Progress: l.mirror.Progress}
		l.read[kafkaPartition{controlTopic, 0}] = int(l.mirror.Progress.Next[controlTopic][0])
	}
	all := l.partitions()
	l.rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, p := range all {
		if l.rand.IntN(20) == 0 {
			l.stalled[p] = l.rand.IntN(4) == 0
		}
		if unread := l.unread(p); !l.stalled[p] && len(unread) > 0 {
			l.consume(p, unread[:1+l.rand.IntN(len(unread))])
		}
	}
}

// drain reads all records, those of the control topic first.
func (l *laggard) drain() {
	for range 2 { // the first round reveals the topics
		for _, p := range l.partitions() {
			l.consume(p, l.unread(p))
		}
	}
}

func (l *laggard) unread(p kafkaPartition) []mirror.Record {
	return l.topics[p.topic][p.number][l.read[p]:]
}

func (l *laggard) consume(p kafkaPartition, records []mirror.Record) {
	l.read[p] += len(records)
	err := l.mirror.Apply(context.Background(), l.rows, records)
	if applied := l.mirror.Progress.Next[controlTopic][0]; applied > 0 {
		for id, r := range l.live {
			if _, ok := l.rows[id]; !ok && r.since < l.watermarks[applied-1] {
				err = fmt.Errorf("it lacks %v, which has been live since before its watermark", id)
			}
		}
	}
	if err != nil && !l.failed {
		l.failed = true
		l.c.r.T.Errorf("the reference consumer has read offset %d of %v: %v", l.read[p]-1, p, err)
	}
}

// tableRows returns the reference consumer's copy of a table, once it has caught up.
func (l *laggard) tableRows(table string) map[string]bool {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	l.drain()
	out := map[string]bool{}
	for id, row := range l.rows {
		if id.Table != "ks."+table {
			continue
		}
		row, err := row.At(l.c.now().Unix()) // the table's time is ahead of the watermark
		if err != nil {
			l.c.r.T.Error(err)
		} else if row.After != nil {
			e := new(feedEvent)
			l.c.decode(string(row.After), &e.After)
			out[rowText(l.c.live(e))] = true
		}
	}
	return out
}
