package store

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/store/row"
	"helenus/store/usage"
)

// The console samples all the time while a page is open, and must not lock out ctl toppartitions.
func TestProfilesOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, tables := new(Store), []schema.TableID{{1}}
		for seconds := 1; seconds <= ProfilesMax; seconds++ {
			go func() {
				got, err := s.Profile(t.Context(), tables, time.Duration(seconds)*time.Second, 4)
				if err != nil || got[usage.WritesOf][0].Count != int64(seconds) {
					t.Errorf("a profile of %d s has %+v, %v; want one write per second", seconds, got, err)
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
