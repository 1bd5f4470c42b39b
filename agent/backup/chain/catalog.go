package chain

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/internal/bucket"
	"helenus/internal/codec"
	"helenus/internal/meta"
	"helenus/store/commitlog"
)

// formatVersion is the version of the objects that this build writes and reads.
const formatVersion = 1

// Cluster identifies the cluster that a backup belongs to. It is stored in the backup's marker object.
type Cluster struct {
	Version     int
	ID          meta.ClusterID
	Name        string
	Partitioner string     // the full class name
	Level       meta.Level // the cluster's when the marker was written
}

// ErrEmpty means that there is no backup at a URL.
var ErrEmpty = errors.New("there is no backup at this URL; check the bucket and prefix, or that the directory is " +
	"mounted on every node. If a cluster's backup there has lost objects, ctl backup now in that cluster " +
	"replaces them")

// Catalog reads the chains of one History of a backup. Part, State, OpenFile and Replay are safe for concurrent use;
// the other methods are not.
type Catalog struct {
	Cluster Cluster
	History int

	root    bucket.Bucket          // the whole backup
	bucket  bucket.Bucket          // the objects of this history
	chains  []*chain               // sorted by host id
	layouts map[meta.Epoch]*layout // a cache, by content epoch
}

// Create marks a bucket as the backup of the cluster that s describes, unless it already is. It fails if the bucket
// holds the backup of another cluster.
func Create(ctx context.Context, b bucket.Bucket, s *meta.State) error {
	err := bucket.Checked(b).Put(ctx, markerName, bytes.NewReader(markerOf(s)))
	if err != nil && !errors.Is(err, bucket.ErrExists) {
		return err
	}
	_, err = OpenOwn(ctx, b, s.ClusterID)
	return err
}

func markerOf(s *meta.State) []byte {
	marker := Cluster{formatVersion, s.ClusterID, s.ClusterName, s.Partitioner.Name(), s.Level}
	return pack(nil, codec.Append(nil, marker))
}

// Open reads the marker of a backup, and returns the Catalog of its first history. It returns ErrEmpty if there is no
// marker. Call Refresh to read the chains.
func Open(ctx context.Context, b bucket.Bucket) (*Catalog, error) {
	c := &Catalog{root: bucket.Checked(b)}
	err := read(ctx, c.root, markerName, func(r io.Reader) error { return decodeAll(r, &c.Cluster) })
	switch {
	case errors.Is(err, bucket.ErrNotFound):
		return nil, ErrEmpty
	case IsLost(err):
		return nil, fmt.Errorf("%w; ctl backup now in the backup's cluster replaces it", err)
	case err != nil:
		return nil, err
	case c.Cluster.Version != formatVersion:
		return nil, fmt.Errorf("the backup has format version %d, and this build reads only version %d; upgrade",
			c.Cluster.Version, formatVersion)
	}
	return c.In(FirstHistory), nil
}

// OpenOwn is like Open, but fails unless the backup belongs to the given cluster.
func OpenOwn(ctx context.Context, b bucket.Bucket, id meta.ClusterID) (*Catalog, error) {
	c, err := Open(ctx, b)
	if err != nil {
		return nil, err
	}
	if c.Cluster.ID != id {
		return nil, fmt.Errorf("this URL holds the backup of another cluster (%q, id %s); choose another prefix",
			c.Cluster.Name, uuid.UUID(c.Cluster.ID))
	}
	return c, nil
}

// listingsMax is how many chains are listed at once.
const listingsMax = 32

// listingSpreadMax is how far apart the times may be at which Refresh has seen the ends of the chains.
const listingSpreadMax = 5 * time.Second

// Refresh reads what the nodes have uploaded since the last call. It does not notice objects that were deleted since;
// open a new Catalog for that.
func (c *Catalog) Refresh(ctx context.Context) error {
	refresh := func(ctx context.Context, one *chain) error { return one.refresh(ctx, c.bucket, math.MaxUint64) }
	began := time.Now()
	if err := c.refreshChains(ctx, refresh); err != nil || time.Since(began) <= listingSpreadMax {
		return err
	}
	// The chains that were listed first would look as if their nodes had stopped, and the latest time would be refused.
	return c.refreshChains(ctx, refresh)
}

func (c *Catalog) refreshChains(ctx context.Context, refresh func(context.Context, *chain) error) error {
	hosts, err := c.listHosts(ctx)
	if err != nil {
		return err
	}
	for _, host := range hosts {
		if c.chain(host) == nil {
			c.chains = append(c.chains, newChain(host))
		}
	}
	slices.SortFunc(c.chains, func(a, b *chain) int { return bytes.Compare(a.host[:], b.host[:]) })
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(listingsMax)
	for _, one := range c.chains {
		g.Go(func() error { return refresh(ctx, one) })
	}
	return g.Wait()
}

// forChains calls fn with the numbers below count, as many at once as chains are listed. It returns their errors.
func forChains(count int, fn func(i int) error) []error {
	errs := make([]error, count)
	var g errgroup.Group
	g.SetLimit(listingsMax)
	for i := range count {
		g.Go(func() error {
			errs[i] = fn(i)
			return nil
		})
	}
	_ = g.Wait() // no function fails
	return errs
}

func (c *Catalog) listHosts(ctx context.Context) (out []helenus.HostID, _ error) {
	names, err := c.bucket.Dirs(ctx, nodesPrefix)
	for _, name := range names {
		if id, err := uuid.Parse(strings.TrimSuffix(name, "/")); err == nil {
			out = append(out, helenus.HostID(id))
		}
	}
	return out, err
}

// Hosts lists the nodes that have a chain, including former members.
func (c *Catalog) Hosts() (out []helenus.HostID) {
	for _, one := range c.chains {
		out = append(out, one.host)
	}
	return out
}

func (c *Catalog) chain(host helenus.HostID) *chain {
	if i := slices.IndexFunc(c.chains, func(one *chain) bool { return one.host == host }); i >= 0 {
		return c.chains[i]
	}
	return nil
}

// layoutsMax bounds the cache of layouts. Searches go through the epochs in order, so they need only a few at a time.
const layoutsMax = 16

// layout returns the layout of a content epoch from the first chain that has a readable copy.
func (c *Catalog) layout(ctx context.Context, content meta.Epoch) (l *layout, err error) {
	if l = c.layouts[content]; l != nil {
		return l, nil
	}
	err = fmt.Errorf("the metadata of epoch %d: %w", content, bucket.ErrNotFound)
	for _, name := range c.stateNames(content) {
		if l, err = readLayout(ctx, c.bucket, name); !IsLost(err) {
			break
		}
	}
	if err != nil {
		return l, err
	}

	if len(c.layouts) >= layoutsMax {
		clear(c.layouts)
	}
	c.layouts[content] = l
	return l, nil
}

// newestLayout returns the newest layout that any node has archived and that is readable, or else an empty one.
func (c *Catalog) newestLayout(ctx context.Context) (*layout, error) {
	var contents []meta.Epoch
	for _, one := range c.chains {
		for _, s := range one.states {
			contents = append(contents, s.content)
		}
	}
	slices.Sort(contents)
	for _, content := range slices.Backward(slices.Compact(contents)) {
		if l, err := c.layout(ctx, content); !IsLost(err) {
			return l, err
		}
	}
	return new(layout), nil
}

// stateNames returns the name of each chain's newest metadata entry with a content epoch. Pruning deletes it last.
func (c *Catalog) stateNames(content meta.Epoch) (out []string) {
	for _, one := range c.chains {
		for _, s := range slices.Backward(one.states) {
			if s.content == content {
				out = append(out, sequencePrefix(one.host)+s.name())
				break
			}
		}
	}
	return out
}

func readLayout(ctx context.Context, b bucket.Bucket, name string) (l *layout, err error) {
	err = read(ctx, b, name, func(r io.Reader) error {
		block, err := new(unpacker).next(r, summaryBytesMax)
		if err != nil {
			return err
		}
		l, err = decodeLayout(block)
		return err
	})
	return l, err
}

// OpenFile returns an SSTable of a chain as an excerpt. A corrupt object makes the last Read fail.
func (c *Catalog) OpenFile(ctx context.Context, host helenus.HostID, f File, keys bucket.Keys) (io.ReadCloser, error) {
	name := filesPrefix(host) + f.name()
	r, w := io.Pipe()
	go func() {
		w.CloseWithError(readData(ctx, c.bucket, name, anySize, func(object io.Reader) error {
			plain, err := keys.Decrypt(object)
			if err != nil {
				return err
			}
			_, err = io.CopyBuffer(w, struct{ io.Reader }{plain}, make([]byte, 256<<10))
			return err
		}))
	}()
	return r, nil
}

// Replay calls fn for each mutation in a chunk that reached the node before the restore point. The mutation is valid
// only during the call. A corrupt chunk causes an error, possibly after some calls.
func (c *Catalog) Replay(ctx context.Context, p Point, host helenus.HostID, chunk Chunk, keys bucket.Keys,
	fn func(at commitlog.Position, mutation []byte) error) error {
	return readData(ctx, c.bucket, sequencePrefix(host)+chunk.Name, anySize, func(object io.Reader) error {
		plain, err := keys.Decrypt(object)
		if err != nil {
			return err
		}
		return readChunk(plain, p.Time, fn)
	})
}

// holdAgeMax is how long a hold keeps pruning away if nobody releases it.
const holdAgeMax = 7 * 24 * time.Hour

// clockErrorMax is how far ahead the clock that made a hold can have been. One that expires even later is forged.
const clockErrorMax = 366 * 24 * time.Hour

// hold is the content of an object under holdsPrefix.
type hold struct{ Time, Expires int64 }

// Hold keeps pruning from deleting what a restore to the time at needs, until Release or for a week from now.
func (c *Catalog) Hold(ctx context.Context, name string, at int64, now time.Time) error {
	// The restore of a dropped table has the second after the DROP as its time; see chooseNewest. Pruning up to that
	// time would delete the table's base backups, and the metadata from before the DROP.
	oldest := max(at-1, 0)
	content := pack(nil, codec.Append(nil, hold{oldest, now.Add(holdAgeMax).Unix()}))
	if err := c.bucket.Put(ctx, holdsPrefix+name, bytes.NewReader(content)); !errors.Is(err, bucket.ErrExists) {
		return err
	}
	return nil
}

// Release ends a Hold.
func (c *Catalog) Release(ctx context.Context, name string) error {
	return c.bucket.Delete(ctx, holdsPrefix+name)
}

// OldestHold returns the oldest time that a running restore needs, or math.MaxInt64. It deletes expired holds.
func (c *Catalog) OldestHold(ctx context.Context, now time.Time) (oldest int64, err error) {
	oldest = math.MaxInt64
	err = c.bucket.List(ctx, holdsPrefix, "", func(o bucket.Object) error {
		if strings.Contains(strings.TrimPrefix(o.Name, holdsPrefix), "/") {
			return nil // not ours
		}
		var h hold
		err := read(ctx, c.bucket, o.Name, func(r io.Reader) error { return decodeAll(r, &h) })
		switch {
		case err != nil && !IsLost(err), errors.Is(err, bucket.ErrArchived): // its restore may still be running
			return err
		case h.Expires < now.Unix(), h.Expires > now.Add(holdAgeMax+clockErrorMax).Unix():
			return c.bucket.Delete(ctx, o.Name)
		}
		oldest = min(oldest, h.Time)
		return nil
	})
	return oldest, err
}
