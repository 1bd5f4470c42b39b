package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"helenus/internal/bucket"
	"helenus/internal/pause"
)

// ObjectStore is an in-memory object store in which every bucket exists, whether its URL is of S3 or of a directory.
// The zero value is empty and healthy. Change its exported fields only from the test's goroutine or from a callback of
// the scheduler.
//
// A request is two events: its arrival, at which it takes effect, and the arrival of its response.
type ObjectStore struct {
	Latency time.Duration // the maximum delay of each of the two events; 0 means objectLatency
	Full    bool          // makes Put fail with bucket.ErrFull
	// Unreachable, if set, reports whether a node's requests time out, with bucket.ErrUnreachable.
	Unreachable func(n *Node) bool
	// Before and After, if set, are called by the scheduler at the two events of a request. Like a callback of Sim.At,
	// they may crash nodes. If Before crashes the sender or returns an error, the request has no effect. An error from
	// After is reported for a request that has taken effect.
	Before, After func(r ObjectRequest) error
	// Stored, if set, is called with the URL and the content of each new object. It must not use the store.
	Stored func(url string, data []byte)
	// ListTime, if set, returns how much longer a node's listing takes. It stands for objects that are not stored.
	ListTime func(prefix, after string) time.Duration

	mu      sync.Mutex
	objects map[string][]byte // by the URL of the bucket, a slash and the name
	// archived has the objects in an archive storage class, by the same keys. It is false for a retrieved one.
	archived map[string]bool
}

// ObjectRequest is a node's request to an ObjectStore.
type ObjectRequest struct {
	Node *Node
	Op   string // put, get, probe, list, dirs or delete
	Name string // the object's name or the prefix, relative to the bucket's URL
}

const (
	objectLatency = 10 * time.Millisecond
	objectTimeout = 5 * time.Second // how long a request to an unreachable store takes
)

// Bucket returns a bucket of the store for the test's own use. It has no latency, faults or hooks.
func (o *ObjectStore) Bucket(u bucket.URL) bucket.Bucket {
	return &objectBucket{store: o, root: u.String() + "/"}
}

// Contents returns all objects, by the URL of the bucket, a slash and the name.
func (o *ObjectStore) Contents() map[string][]byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.objects)
}

// SetContents replaces all objects with a map in the form of Contents.
func (o *ObjectStore) SetContents(objects map[string][]byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.objects = objects
}

// Copy copies the objects at one URL to another, if their names match.
func (o *ObjectStore) Copy(from, to string, match func(name string) bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for key, data := range maps.Clone(o.objects) {
		if name, ok := strings.CutPrefix(key, from+"/"); ok && match(name) {
			o.objects[to+"/"+name] = data
		}
	}
}

// Archive moves the objects whose URLs match to an archive storage class, as a lifecycle rule does. They are listed
// as before, but cannot be read. It returns their number.
func (o *ObjectStore) Archive(match func(url string) bool) (count int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.archived == nil {
		o.archived = map[string]bool{}
	}
	for key := range o.objects {
		if match(key) {
			o.archived[key] = true
			count++
		}
	}
	return count
}

// Retrieve makes the archived objects readable. As in S3, they keep their storage class.
func (o *ObjectStore) Retrieve() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for key := range o.archived {
		o.archived[key] = false
	}
}

// SizeBytes returns the size of all objects.
func (o *ObjectStore) SizeBytes() (sum int64) {
	o.mu.Lock()
	defer o.mu.Unlock()

	for _, data := range o.objects {
		sum += int64(len(data))
	}
	return sum
}

// openBucket is agent.Env.OpenBucket.
func (l *Incarnation) openBucket(_ context.Context, u bucket.URL) (bucket.Bucket, error) {
	if l.node.unscheduled {
		// Such a node often runs on a copy of another node's disk, and must not add to that node's backups.
		return nil, bucket.ErrUnreachable
	}
	return &objectBucket{store: l.node.sim.Objects, root: u.String() + "/", user: l}, nil
}

// objectBucket is a bucket of an ObjectStore.
type objectBucket struct {
	store *ObjectStore
	root  string
	user  *Incarnation // nil for the test
}

// request performs a request. It calls apply, with the store locked, if and when the request takes effect.
func (b *objectBucket) request(ctx context.Context, op, name string, apply func() error) error {
	locked := func() error {
		b.store.mu.Lock()
		defer b.store.mu.Unlock()
		return apply()
	}
	err := ctx.Err()
	if err == nil && b.user == nil {
		err = locked()
	} else if err == nil {
		err = b.send(ctx, ObjectRequest{b.user.node, op, name}, locked)
	}
	if err != nil {
		return fmt.Errorf("%s %s%s: %w", op, b.root, name, err)
	}
	return nil
}

// send passes a node's request through the scheduler, the faults and the hooks.
func (b *objectBucket) send(ctx context.Context, r ObjectRequest, apply func() error) error {
	o, lost := b.store, false
	err := b.event(r, "request", func() error {
		if lost = o.Unreachable != nil && o.Unreachable(r.Node); lost {
			return bucket.ErrUnreachable
		}
		if o.Before != nil {
			if err := o.Before(r); err != nil {
				return err
			}
		}
		switch {
		case b.user.dead.Load():
			return ErrCrashed
		case o.Full && r.Op == "put":
			return bucket.ErrFull
		}
		return apply()
	})
	if lost {
		pause.For(ctx, objectTimeout)
		return err
	}
	return b.event(r, "response", func() error {
		if err == nil && o.After != nil {
			return o.After(r)
		}
		return err
	})
}

// event makes the scheduler call do after the store's latency, and returns its result. It fails if the node crashes.
func (b *objectBucket) event(r ObjectRequest, kind string, do func() error) error {
	err := ErrCrashed
	if b.user.dead.Load() {
		return err
	}
	r.Node.sim.wait(&event{name: fmt.Sprintf("%s bucket %s %s %s", r.Node.name, kind, r.Op, r.Name), owner: b.user,
		delay:   func(r *rand.Rand) time.Duration { return UpTo(cmp.Or(b.store.Latency, objectLatency))(r) },
		blocked: r.Node.Paused,
		do: func() {
			if !b.user.dead.Load() {
				err = do()
			}
		},
	})
	if b.user.dead.Load() {
		return ErrCrashed
	}
	return err
}

// Put implements bucket.Bucket.
func (b *objectBucket) Put(ctx context.Context, name string, r io.Reader, options ...bucket.PutOption) error {
	data, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	return b.request(ctx, "put", name, func() error {
		if _, exists := b.store.objects[b.root+name]; exists && !bucket.Combine(options).Replace {
			return bucket.ErrExists
		}
		delete(b.store.archived, b.root+name)
		if b.store.objects == nil {
			b.store.objects = map[string][]byte{}
		}
		b.store.objects[b.root+name] = data
		if b.store.Stored != nil {
			b.store.Stored(b.root+name, data)
		}
		return nil
	})
}

// Get implements bucket.Bucket.
func (b *objectBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	var data []byte
	err := b.request(ctx, "get", name, func() error {
		data = b.store.objects[b.root+name]
		return b.checkReadableLocked(name)
	})
	if err != nil {
		return nil, err
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

// Probe implements bucket.Bucket.
func (b *objectBucket) Probe(ctx context.Context, name string) error {
	return b.request(ctx, "probe", name, func() error { return b.checkReadableLocked(name) })
}

func (b *objectBucket) checkReadableLocked(name string) error {
	if _, exists := b.store.objects[b.root+name]; !exists {
		return bucket.ErrNotFound
	}
	if b.store.archived[b.root+name] {
		return bucket.ErrArchived
	}
	return nil
}

func (b *objectBucket) list(ctx context.Context, op, prefix, after string) (out []bucket.Object, err error) {
	err = b.request(ctx, op, prefix, func() error {
		for key, data := range b.store.objects {
			if name, ours := strings.CutPrefix(key, b.root); ours && strings.HasPrefix(name, prefix) && name > after {
				_, hasClass := b.store.archived[key]
				out = append(out, bucket.Object{Name: name, Size: int64(len(data)), MayBeArchived: hasClass})
			}
		}
		return nil
	})
	slices.SortFunc(out, func(a, b bucket.Object) int { return strings.Compare(a.Name, b.Name) })
	return out, err
}

// List implements bucket.Bucket.
func (b *objectBucket) List(ctx context.Context, prefix, after string, visit func(bucket.Object) error) error {
	if b.user != nil && b.store.ListTime != nil {
		pause.For(ctx, b.store.ListTime(prefix, after))
	}
	objects, err := b.list(ctx, "list", prefix, after)
	for i := 0; err == nil && i < len(objects); i++ {
		err = visit(objects[i])
	}
	return err
}

// Dirs implements bucket.Bucket.
func (b *objectBucket) Dirs(ctx context.Context, prefix string) (out []string, err error) {
	objects, err := b.list(ctx, "dirs", prefix, "")
	if err != nil {
		return nil, err
	}
	for _, o := range objects {
		if dir, _, deeper := strings.Cut(o.Name[len(prefix):], "/"); deeper {
			out = append(out, dir)
		}
	}
	slices.Sort(out)
	return slices.Compact(out), nil
}

// Delete implements bucket.Bucket.
func (b *objectBucket) Delete(ctx context.Context, name string) error {
	return b.request(ctx, "delete", name, func() error {
		delete(b.store.objects, b.root+name)
		delete(b.store.archived, b.root+name)
		return nil
	})
}
