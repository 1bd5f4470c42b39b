package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
)

const (
	// diagnosisTTL is how long the doctor's findings are reused. Its checks cost much more than an overview.
	diagnosisTTL = 30 * time.Second
	// diagnosisWait is how long the overview page waits for them, because it must stay responsive when nodes hang.
	diagnosisWait = 3 * time.Second
	// doctorEvery is the refresh interval of the doctor's page, in seconds.
	doctorEvery = 10
)

// diagnosis is a result of the doctor operation.
type diagnosis struct {
	report.Diagnosis
	At     time.Time
	Err    error
	health string // of the members when the checks began; see healthOf
}

// Critical returns the number of critical findings.
func (d *diagnosis) Critical() (n int) {
	for _, f := range d.Findings {
		if f.Severity == report.Critical {
			n++
		}
	}
	return n
}

// Rules returns the names of the rules that found something, most severe first.
func (d *diagnosis) Rules() (names []string) {
	for _, f := range d.Findings {
		if !slices.Contains(names, f.Rule) {
			names = append(names, f.Rule)
		}
	}
	return names
}

// healthOf returns a text that changes when a member goes down, becomes slow or has trouble, and when it recovers.
func healthOf(members []report.Member) string {
	var text strings.Builder
	for i := range members {
		m := &members[i]
		fmt.Fprintln(&text, m.HostID, overview.State(m), overview.SlowResources(m), m.Unreachable, m.Trouble != "")
	}
	return text.String()
}

// diagnose returns findings that are at most diagnosisTTL old, and that do not contradict the health of the members in
// cluster. A failure is reused as well, unless retry is set. The result is shared and must not be modified.
func (c *Console) diagnose(ctx context.Context, cluster *overview.Cluster, retry bool) *diagnosis {
	if err := c.diagnosisLock.Acquire(ctx, 1); err != nil {
		return &diagnosis{Err: err}
	}
	defer c.diagnosisLock.Release(1)
	level := operation.CallerOf(ctx).Level
	cached := c.diagnoses[level]
	health := healthOf(cluster.Members)
	isFresh := cached != nil && cached.health == health && c.opt.Now().Sub(cached.At).Abs() < diagnosisTTL
	if isFresh && (cached.Err == nil || !retry) {
		return cached
	}

	d := &diagnosis{}
	d.Diagnosis, d.Err = operation.Doctor.Ask(ctx, c.opt.Node, report.Empty{})
	if ctx.Err() != nil { // the nodes that were cut off would be reported as not responding
		d = &diagnosis{Err: ctx.Err()}
	}
	d.At = c.opt.Now()
	d.health = health
	if !errors.Is(d.Err, context.Canceled) { // a viewer who has left must not spoil the page for others
		c.diagnoses[level] = d
	}
	return d
}

type doctorPage struct {
	*diagnosis
	Certificates []certificate // the one that expires first is first
	Missing      []string
}

// certificate is a row of the "certificates" template.
type certificate struct {
	Owner, Use string
	Managed    bool
	Expires    *time.Time
	Now        time.Time
}

// certificatesMax limits the list on the doctor's page.
const certificatesMax = 50

func (c *Console) doctor(ctx context.Context, _ *http.Request, out *content) error {
	cluster, err := c.look(ctx, overview.Request{Hosts: true})
	if err != nil {
		return err
	}
	certificates := c.certificates(ctx, cluster, out.At)
	p := &doctorPage{
		c.diagnose(ctx, cluster, true),
		certificates[:min(len(certificates), certificatesMax)],
		cluster.Missing,
	}
	c.show(out, "Doctor", cluster, p)
	out.Every = doctorEvery
	return nil
}

// certificates lists the certificates that the nodes present and the cluster's CA, by expiry.
func (c *Console) certificates(ctx context.Context, cluster *overview.Cluster, now time.Time) (out []certificate) {
	for i := range cluster.Nodes {
		if n := &cluster.Nodes[i]; n.Host != nil {
			for _, one := range n.Host.Certificates {
				out = append(out, certificate{n.Name(), one.Use, one.Managed, &one.Expires, now})
			}
		}
	}
	managed, _ := operation.Certificates.Ask(ctx, c.opt.Node, report.Empty{}) // fails if the cluster has no CA
	for _, one := range managed.Certificates {
		if one.Kind == "ca" {
			out = append(out, certificate{"the cluster", "CA", false, &one.Expires, now})
		}
	}
	slices.SortStableFunc(out, func(a, b certificate) int { return a.Expires.Compare(*b.Expires) })
	return out
}
