package health

import (
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
)

// TestBacklogIsReused: the tables are visited once per period, however often a repair asks.
func TestBacklogIsReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b backlog
		counts := 0
		count := func() map[*schema.Table]int {
			counts++
			return map[*schema.Table]int{{Name: "a"}: counts, {Name: "b"}: 10}
		}
		for i := range 20 {
			if got, want := b.get(count), 11+i/10; got != want {
				t.Fatalf("call %d: %d, want %d", i, got, want)
			}
			time.Sleep(backlogReuse / 10)
		}
	})
}
