package store

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"

	"helenus"
	"helenus/internal/lock"
	"helenus/internal/vfs"
)

// The value of a counter is the sum of its shards, and each shard belongs to one counter id. A node increments a
// counter by reading its own shard and writing a newer version of it. If the node had lost the shard, for example to a
// corrupt SSTable, it would count from 0 again, and the wrong shard could overwrite the correct one on the other
// replicas.
//
// A node that loses data therefore continues under a new counter id, whose shards correctly start at 0. The other
// replicas keep the shards of the old id, and repair copies them back.

// counterIDName is the file that holds the counter id. If it does not exist, the counter id is the host id.
const counterIDName = "counter_id"

var counterIDEnvelope = vfs.Envelope{Kind: "counter-id", Version: 1, MaxBytes: 1 << 20}

type counterID struct {
	mutex lock.Mutex                     // serializes renewals
	id    atomic.Pointer[helenus.HostID] // nil means the host id
}

// CounterID returns the id under which this node writes counter shards. host is the node's host id, which serves as the
// counter id until the first data loss.
//
// Call CounterID after starting the read of the counter, not before. The id is renewed before a data loss becomes
// visible to reads, so this order ensures that a read that misses a lost shard is paired with the new id.
func (s *Store) CounterID(host helenus.HostID) helenus.HostID {
	if id := s.counterID.id.Load(); id != nil {
		return *id
	}
	return host
}

func (c *counterID) load(o *Options) error {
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
