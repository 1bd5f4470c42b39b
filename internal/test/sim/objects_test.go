package sim

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/bucket"
	"helenus/internal/test/buckettest"
)

func TestObjectStoreConformance(t *testing.T) {
	buckettest.Run(t, new(ObjectStore).Bucket(bucket.URL{Bucket: "b"}), 100)
}

func TestObjectStoreFaults(t *testing.T) {
	lost, url := errors.New("lost"), bucket.URL{Bucket: "b"}
	fail := func(ObjectRequest) error { return lost }
	crash := func(r ObjectRequest) error { r.Node.Crash(r.Node.Disk()); return nil }
	for name, c := range map[string]struct {
		store  *ObjectStore
		want   error
		stored bool
	}{
		"healthy":      {&ObjectStore{}, nil, true},
		"full":         {&ObjectStore{Full: true}, bucket.ErrFull, false},
		"unreachable":  {&ObjectStore{Unreachable: func(*Node) bool { return true }}, bucket.ErrUnreachable, false},
		"fail before":  {&ObjectStore{Before: fail}, lost, false},
		"fail after":   {&ObjectStore{After: fail}, lost, true},
		"crash before": {&ObjectStore{Before: crash}, ErrCrashed, false},
		"crash after":  {&ObjectStore{After: crash}, ErrCrashed, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := New(t, 1)
			s.Objects = c.store
			n, err := s.NewNode(Options{})
			if err != nil {
				t.Fatal(err)
			}
			n.life = &Incarnation{node: n}
			s.Go("uploader", func(*Actor) {
				var b bucket.Bucket
				if b, err = n.life.openBucket(t.Context(), url); err == nil {
					err = b.Put(t.Context(), "a", strings.NewReader("x"))
				}
			})
			s.RunFor(time.Minute)
			_, missing := c.store.Bucket(url).Get(t.Context(), "a")
			if !errors.Is(err, c.want) || (missing == nil) != c.stored {
				t.Errorf("%s: put returned %v, and get %v", name, err, missing)
			}
		})
	}
}
