package store

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"

	"helenus"
	"helenus/internal/codec"
	"helenus/internal/lock"
	"helenus/internal/token"
	"helenus/internal/vfs"
)

// The value of a counter is the sum of its shards, and each shard belongs to one counter id. A node increments a
// counter by reading its own shard and writing a newer version of it. If the node had lost the shard, for example to a
// corrupt SSTable, it would count from 0 again, and the wrong shard could overwrite the correct one on the other
// replicas.
//
// A node that loses data therefore continues under a new counter id, whose shards correctly start at 0. The other
// replicas keep the shards of the old id, and repair copies them back.
//
// The same holds for a range that the node gives up and later gets back, perhaps from a replica that has missed its
// newest shards. A new id for all counters would make them grow with every movement, so each range has a generation,
// which is mixed into the id.

// counterIDName is the file that holds the counter id. If it does not exist, the counter id is the host id.
const counterIDName = "counter_id"

var counterIDEnvelope = vfs.Envelope{Kind: "counter-id", Version: 1, MaxBytes: 1 << 20}

// generationsName is the file that holds the generations.
const generationsName = counterIDName + ".generations"

var generationsEnvelope = vfs.Envelope{Kind: "counter-generations", Version: 1, MaxBytes: 64 << 20}

// generationStepsMax is the number of ranges beyond which a new id replaces the generations.
const generationStepsMax = 1 << 14

type counterID struct {
	generations atomic.Pointer[token.Times]
	mutex       lock.Mutex                     // serializes renewals
	id          atomic.Pointer[helenus.HostID] // nil means the host id
}

// CounterID returns the id under which this node writes the counter shards of a token. host is the node's host id,
// which serves as the counter id until the first data loss.
//
// Call CounterID after starting the read of the counter, not before. The id is renewed before a data loss becomes
// visible to reads, so this order ensures that a read that misses a lost shard is paired with the new id.
func (s *Store) CounterID(host helenus.HostID, at token.Token) helenus.HostID {
	// The generations are cleared only after a renewal, so load them first.
	generation := s.counterID.generations.Load().At(at)
	if id := s.counterID.id.Load(); id != nil {
		host = *id
	}
	binary.BigEndian.PutUint64(host[8:], binary.BigEndian.Uint64(host[8:])^uint64(generation))
	return host
}

// RenewCounterIDIn is like RenewCounterID, but only for some ranges. Calls must not overlap.
func (s *Store) RenewCounterIDIn(ranges []token.Range) error {
	old := s.counterID.generations.Load()
	if next := old.With(ranges, old.Most()+1); len(next.Steps) <= generationStepsMax {
		return s.counterID.setGenerations(&s.opts, next)
	}
	return s.counterID.reset(&s.opts)
}

// reset takes a new id, and clears the generations.
func (c *counterID) reset(o *Options) error {
	if err := c.renew(o); err != nil {
		return err
	}
	return c.setGenerations(o, token.Times{})
}

func (c *counterID) setGenerations(o *Options, next token.Times) error {
	if err := generationsEnvelope.Write(o.FS, o.DataDir+"/"+generationsName, codec.Append(nil, next)); err != nil {
		return fmt.Errorf("store: renew counter id: %w", err)
	}
	c.generations.Store(&next)
	return nil
}

func (c *counterID) load(o *Options) error {
	if err := c.loadID(o); err != nil {
		return err
	}
	name := o.DataDir + "/" + generationsName
	generations := new(token.Times)
	c.generations.Store(generations)
	switch body, err := generationsEnvelope.Read(o.FS, name); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil && !errors.Is(err, vfs.ErrCorrupt):
		return err
	case err != nil || codec.Decode(body, generations) != nil || !generations.Valid():
		o.Log.Warn("counter id file is corrupt, switching to a new counter id; no data is lost", "file", name)
		return c.reset(o)
	}
	return nil
}

func (c *counterID) loadID(o *Options) error {
	name := o.DataDir + "/" + counterIDName
	text, err := counterIDEnvelope.Read(o.FS, name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil && !errors.Is(err, vfs.ErrCorrupt) {
		return err
	}
	id, err := hex.DecodeString(string(text))
	if err != nil || len(id) != len(helenus.HostID{}) {
		o.Log.Warn("counter id file is corrupt, switching to a new counter id; no data is lost", "file", name)
		return c.renew(o)
	}
	c.id.Store((*helenus.HostID)(id))
	return nil
}

// RenewCounterID durably gives this node a new counter id. After a data loss, it must be called before any read can
// succeed without the lost data.
func (s *Store) RenewCounterID() error { return s.counterID.renew(&s.opts) }

func (c *counterID) renew(o *Options) error {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	var id helenus.HostID
	o.Rand(id[:])
	if err := counterIDEnvelope.Write(o.FS, o.DataDir+"/"+counterIDName, hex.AppendEncode(nil, id[:])); err != nil {
		return fmt.Errorf("store: renew counter id: %w", err)
	}
	c.id.Store(&id)
	return nil
}
