package metrics

import (
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// namespace is the prefix of every exported name.
const namespace = "helenus"

// Handler serves the registry in Prometheus text format, together with Go runtime and process metrics.
func (r *Registry) Handler() http.Handler {
	reg := prometheus.NewRegistry()
	reg.MustRegister(collector{r}, collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return promhttp.HandlerFor(reg, promhttp.HandlerOpts{})
}

// collector adapts a Registry to prometheus.Collector. Its Describe sends nothing, which makes it what Prometheus calls
// an unchecked collector. That is needed because per-table series appear and disappear as tables are created and
// dropped.
type collector struct{ r *Registry }

func (collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(out chan<- prometheus.Metric) {
	results := map[any]any{}
	for _, f := range c.r.Metrics() {
		desc := prometheus.NewDesc(f.Exported(), f.Help, f.Labels, nil)
		emit := func(v Value) {
			m, err := metric(desc, &f, v)
			if err != nil {
				m = prometheus.NewInvalidMetric(desc, err)
			}
			out <- m
		}
		if f.readShared != nil {
			f.readShared(results, emit)
		} else {
			f.Read(emit)
		}
	}
}

// base returns the Prometheus base unit of u and the factor that converts to it.
func (u Unit) base() (Unit, float64) {
	switch u {
	case Microseconds:
		return Seconds, 1e-6
	case Nanoseconds:
		return Seconds, 1e-9
	}
	return u, 1
}

// Exported returns the metric's Prometheus name.
func (m *Metric) Exported() string {
	unit, _ := m.Unit.base()
	name := namespace + "_" + m.Name
	if suffix := "_" + string(unit); unit != None && !strings.HasSuffix(name, suffix) {
		name += suffix
	}
	if m.Kind == CounterKind {
		name += "_total"
	}
	return name
}

// ExportedValue returns the number of a counter or gauge in the unit of its Prometheus name.
func (m *Metric) ExportedValue(v Value) float64 {
	_, scale := m.Unit.base()
	return v.Number * scale
}

func metric(desc *prometheus.Desc, m *Metric, v Value) (prometheus.Metric, error) {
	switch m.Kind {
	case HistogramKind:
		_, scale := m.Unit.base()
		buckets := map[float64]uint64{}
		v.Histogram.Buckets(func(end, cumulated int64) {
			if v.Buckets == nil || v.Buckets(end) {
				buckets[float64(end)*scale] = uint64(cumulated)
			}
		})
		return prometheus.NewConstHistogram(desc, uint64(v.Histogram.Count), float64(v.Histogram.Sum)*scale, buckets,
			v.Labels...)
	case CounterKind:
		return prometheus.NewConstMetric(desc, prometheus.CounterValue, m.ExportedValue(v), v.Labels...)
	default:
		return prometheus.NewConstMetric(desc, prometheus.GaugeValue, m.ExportedValue(v), v.Labels...)
	}
}
