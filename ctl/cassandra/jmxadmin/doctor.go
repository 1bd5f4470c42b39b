package jmxadmin

import (
	"context"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/doctor"
)

// doctorHandlers returns ctl doctor, and the operations that its rules and their fixes need.
func (n *Node) doctorHandlers() operation.Handlers {
	return operation.Handlers{
		operation.Doctor.By(func(ctx context.Context, _ report.Empty) (report.Diagnosis, error) {
			member := func(id string) (operation.Node, error) { return n.To(id), nil }
			c, err := doctor.Collect(ctx, n, member, time.Now())
			if err != nil {
				return report.Diagnosis{}, err
			}
			return doctor.Diagnose(c), nil
		}),
		operation.GetTraceProbability.By(func(ctx context.Context, _ report.Empty) (report.TraceProbability, error) {
			p, err := attribute[float64](ctx, n, "TraceProbability")
			return report.TraceProbability{Probability: p}, err
		}),
		operation.SetTraceProbability.By(
			func(ctx context.Context, p report.TraceProbability) (report.TraceProbability, error) {
				return p, n.setAttribute(ctx, "TraceProbability", p.Probability)
			}),
	}
}
