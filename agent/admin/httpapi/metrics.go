package httpapi

import (
	"context"
	"net/http"

	"helenus/internal/adminapi/report"
	"helenus/internal/metrics"
)

// percentiles lists the percentiles that are reported for each histogram.
var percentiles = []struct {
	name string
	p    float64
}{{"50", 0.5}, {"75", 0.75}, {"95", 0.95}, {"98", 0.98}, {"99", 0.99}, {"max", 1}}

// discovery returns the handler of Prometheus's HTTP service discovery. It lists the members at the kind of port on
// which it is served, because Prometheus uses one scheme and one login for all targets of a job.
func (s *Server) discovery(onMetricsPort bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		targets, err := s.opt.ScrapeTargets(onMetricsPort)
		s.respond(w, r, http.StatusOK, targets, err)
	})
}

// metricsHandler returns the handler that reports all metrics of a registry.
func metricsHandler(r *metrics.Registry) func(context.Context, report.Empty) (report.Metrics, error) {
	return func(context.Context, report.Empty) (report.Metrics, error) {
		out := report.Metrics{Metrics: []report.Metric{}}
		for _, f := range r.Metrics() {
			one := report.Metric{
				Name:   f.Name,
				Help:   f.Help,
				Unit:   string(f.Unit),
				Kind:   f.Kind.String(),
				Values: []report.MetricValue{},
			}
			f.Read(func(v metrics.Value) { one.Values = append(one.Values, metricValue(f.Labels, v)) })
			out.Metrics = append(out.Metrics, one)
		}
		return out, nil
	}
}

func metricValue(labels []string, v metrics.Value) report.MetricValue {
	out := report.MetricValue{Number: v.Number}
	for i, name := range labels {
		if out.Labels == nil {
			out.Labels = map[string]string{}
		}
		out.Labels[name] = v.Labels[i]
	}
	// The mean of an empty histogram is NaN, which JSON cannot encode.
	if h := v.Histogram; h != nil && h.Count > 0 {
		out.Number = h.Mean()
		out.Count = h.Count
		out.Percentiles = map[string]float64{}
		for _, p := range percentiles {
			out.Percentiles[p.name] = float64(h.Percentile(p.p))
		}
	}
	return out
}
