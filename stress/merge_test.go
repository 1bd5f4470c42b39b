package stress

import (
	"reflect"
	"testing"
)

// Merging the encoded histograms of three clients gives what one client would have recorded.
func TestMergeIsExact(t *testing.T) {
	var whole Histogram
	var parts []*Result
	for client := range int64(3) {
		var h Histogram
		for i := range int64(5000) {
			h.Record(i * i * i << (client * 3))
			whole.Record(i * i * i << (client * 3))
		}
		var sent Counts
		sent.Add(&h)
		b, _ := sent.MarshalBinary()
		parts = append(parts, &Result{Seconds: 2, All: Tally{Operations: 5000}})
		if err := parts[client].All.Response.UnmarshalBinary(b); err != nil {
			t.Fatal(err)
		}
	}
	var want Counts
	want.Add(&whole)
	if got := Merge(parts); !reflect.DeepEqual(got.Counts, want) || got.Rate != 7500 {
		t.Errorf("%v op/s, %+v instead of %+v", got.Rate, got.Latency, want.latency())
	}
}

func FuzzUnmarshalCounts(f *testing.F) {
	f.Add([]byte{0, 0, 1, 2})
	f.Add([]byte{0, 0, 0xfe, 0xff, 0x7f, 2})
	f.Fuzz(func(_ *testing.T, b []byte) { _ = new(Counts).UnmarshalBinary(b) })
}
