package store

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// TestSpaceSaving checks that a frequent item stays in the ranking however many items occur only once, and that its
// error bound is correct.
func TestSpaceSaving(t *testing.T) {
	often := spaceSaving{counts: true, capacity: 8, byPartition: map[partitionID]*rankedPartition{}}
	longest := spaceSaving{capacity: 2, byPartition: map[partitionID]*rankedPartition{}}
	for i := range 1000 {
		often.add(partitionID{key: fmt.Sprint("once", i)}, 1)
		if i%3 == 0 {
			often.add(partitionID{key: "often"}, 1)
		}
		longest.add(partitionID{key: fmt.Sprint(i % 100)}, int64(i%100))
	}
	s := often.byPartition[partitionID{key: "often"}]
	if s == nil || s.count-s.error > 334 || s.count < 334 {
		t.Errorf("often: %+v", s)
	}
	if len(often.order) != 8 || len(often.byPartition) != 8 {
		t.Errorf("%d places, %d known", len(often.order), len(often.byPartition))
	}
	if longest.byPartition[partitionID{key: "99"}] == nil || longest.byPartition[partitionID{key: "98"}] == nil {
		t.Errorf("the longest: %+v", longest.byPartition)
	}
}

// A profile reports only the requested tables, and only the operations that ran while it was being taken.
func TestProfileOfOtherTables(t *testing.T) {
	p := &profile{tables: map[schema.TableID]bool{{1}: true}}
	for i := range p.tops {
		p.tops[i] = spaceSaving{counts: Sampler(i).counts(), capacity: 4,
			byPartition: map[partitionID]*rankedPartition{}}
	}
	p.wrote(schema.TableID{1}, row.Key{Bytes: []byte("a")}, 10)
	p.wrote(schema.TableID{1}, row.Key{Bytes: []byte("a")}, 30)
	p.wrote(schema.TableID{2}, row.Key{Bytes: []byte("b")}, 99)
	got := p.result()
	if len(got[WritesOf]) != 1 || got[WritesOf][0].Count != 2 || got[LargestWrites][0].Count != 30 ||
		len(got[ReadsOf]) != 0 {
		t.Errorf("profile = %+v, want one partition with 2 writes, the largest of 30 bytes, and no reads", got)
	}
}

// The console samples all the time while a page is open, and must not lock out ctl toppartitions.
func TestProfilesOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, tables := new(Store), []schema.TableID{{1}}
		for seconds := 1; seconds <= ProfilesMax; seconds++ {
			go func() {
				got, err := s.Profile(t.Context(), tables, time.Duration(seconds)*time.Second, 4)
				if err != nil || got[WritesOf][0].Count != int64(seconds) {
					t.Errorf("a profile of %d s has %+v, %v; want one write per second", seconds, got[WritesOf], err)
				}
			}()
		}
		synctest.Wait()
		if _, err := s.Profile(t.Context(), tables, time.Second, 4); !errors.Is(err, ErrProfiling) {
			t.Errorf("one profile too many: got %v, want ErrProfiling", err)
		}

		for range ProfilesMax {
			s.profiles.Load().wrote(tables[0], row.Key{Bytes: []byte("a")}, 10)
			time.Sleep(time.Second)
			synctest.Wait()
		}
		if s.profiles.Load() != nil {
			t.Error("reads and writes are still sampled")
		}
	})
}
