package liveconfig

import (
	"context"
	"math"

	"helenus/internal/adminapi/report"
)

// TraceShare returns the probability, from 0 to 1, of tracing a request whose client did not ask for it.
func (s *Settings) TraceShare() float64 { return math.Float64frombits(s.traceShare.Load()) }

func (s *Settings) traceProbability(context.Context, report.Empty) (report.TraceProbability, error) {
	return report.TraceProbability{Probability: s.TraceShare()}, nil
}

func (s *Settings) setTraceProbability(_ context.Context, r report.TraceProbability) (report.TraceProbability, error) {
	if !(r.Probability >= 0 && r.Probability <= 1) {
		return r, report.Errorf(report.Invalid, "Trace probability must be between 0 and 1")
	}
	s.traceShare.Store(math.Float64bits(r.Probability))
	return r, nil
}
