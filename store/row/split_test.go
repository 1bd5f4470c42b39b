package row_test

import (
	"errors"
	"math/rand/v2"
	"testing"

	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

// The mutations must add up to their source wherever they are cut.
func TestEachMutation(t *testing.T) {
	table := rowtest.ModelTable(t)
	cutPartitions := 0
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		source := rowtest.Partition(t, table, rowtest.RandomWrites(r, table, 1+r.IntN(60)))
		o := SplitOptions{Table: table, CompareTie: murmur.CompareTie, Bytes: 1 + r.IntN(300)}

		var parts []Partitions
		err := EachMutation(BufferedPartitions(false, source...), o, func(mutation []byte) error {
			updates, err := Updates(mutation)
			for _, update := range updates {
				part := rowtest.Buffer(t, rowtest.Decode(t, table, update), false)
				parts = append(parts, BufferedPartitions(false, part))
			}
			return err
		})
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if len(parts) > 1 {
			cutPartitions++
		}

		got := rowtest.AllText(t, MergePartitions(murmur.CompareTie, false, append(parts, NoPartitions())...), table)
		want := rowtest.AllText(t, BufferedPartitions(false, source...), table)
		if want == "partition 1\n" { // only empty ranges were deleted, which takes no mutation
			want = ""
		}
		if got != want {
			t.Fatalf("seed %d: the mutations hold\n%s\nwant:\n%s", seed, got, want)
		}
	}
	if cutPartitions < 100 {
		t.Errorf("only %d partitions were cut", cutPartitions)
	}
}

func TestEachMutationStopsAtError(t *testing.T) {
	table := rowtest.ModelTable(t)
	source := rowtest.Partition(t, table, rowtest.RandomWrites(rand.New(rand.NewPCG(1, 0)), table, 60))
	o := SplitOptions{Table: table, CompareTie: murmur.CompareTie, Bytes: 1}

	calls := 0
	refused := errors.New("refused")
	err := EachMutation(BufferedPartitions(false, source...), o, func([]byte) error {
		calls++
		return refused
	})
	if !errors.Is(err, refused) || calls != 1 {
		t.Errorf("got %v after %d calls, want the error of the first", err, calls)
	}
}
