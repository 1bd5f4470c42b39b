package tableops

import (
	"net/http/httptest"
	"strings"
	"testing"

	"helenus/internal/metrics"
)

func TestCoarseBuckets(t *testing.T) {
	var h metrics.Histogram
	h.Record(2_000_000)
	s, r := h.Snapshot(), metrics.New()
	if err := r.Register(metrics.Metric{Name: "latency", Help: "Latency.", Kind: metrics.HistogramKind,
		Read: func(emit func(metrics.Value)) { emit(metrics.Value{Histogram: &s, Buckets: isCoarseBucket}) },
	}); err != nil {
		t.Fatal(err)
	}
	page := httptest.NewRecorder()
	r.Handler().ServeHTTP(page, httptest.NewRequest("GET", "/metrics", nil))
	var got string
	for line := range strings.Lines(page.Body.String()) {
		if rest, ok := strings.CutPrefix(line, "helenus_latency_bucket"); ok {
			got += rest
		}
	}
	if want := `{le="131071"} 0
{le="1.048575e+06"} 0
{le="8.388607e+06"} 1
{le="6.7108863e+07"} 1
{le="5.36870911e+08"} 1
{le="+Inf"} 1
`; got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
