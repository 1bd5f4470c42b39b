// Package diagnose implements the commands that help to find out what is wrong with a cluster: ctl doctor, ctl pprof
// and ctl bundle. The doctor's rules are in internal/doctor, and run on the node that ctl contacts.
package diagnose

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/doctor"
	"helenus/internal/escape"
)

// Module returns the commands.
func Module() cli.Module {
	return cli.Module{Commands: func(c *cli.Context) []*cobra.Command {
		return cli.InTopic(cli.TopicCluster,
			cli.Define("doctor", "Check the cluster and its hosts, and say how to fix each problem",
				"ctl doctor\nctl doctor --ignore swap,racks -o json", doctorCmd(c)),
			cli.Define("pprof KIND [FILE]", "Profile a node for go tool pprof",
				"ctl pprof cpu --duration 10s\nctl pprof heap heap.pprof --node 10.0.0.2", pprofCmd(c)),
			cli.Define("bundle [FILE]", "Collect logs, settings, metrics and profiles of all nodes into an archive",
				"ctl bundle\nctl bundle incident.tar.gz --dc dc1 --duration 30s", bundleCmd(c)),
		)
	}}
}

func doctorCmd(c *cli.Context) *cobra.Command {
	var ignored []string
	cmd := &cobra.Command{
		Long: `Each finding has a severity, the reason why it matters, and a fix. Nothing is changed.
A finding about a statement remains for up to five minutes after you have fixed it.

The exit code is 0 without findings, 1 if all are warnings, 2 if one is critical, and 3 if
the check could not run. A node that does not respond is a critical finding.`,
		Args: cli.MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			for _, name := range ignored {
				if !slices.Contains(doctor.Rules(), name) {
					return fmt.Errorf("unknown rule %q; use one of: %s", name, strings.Join(doctor.Rules(), ", "))
				}
			}
			d, err := diagnose(cmd.Context(), c)
			if err != nil {
				return err
			}
			omit := func(f report.Finding) bool { return slices.Contains(ignored, f.Rule) }
			// Without the finding that says why no node was checked, the cluster would pass for healthy.
			for _, f := range d.Findings {
				if d.Nodes == 0 && f.Rule == doctor.UnavailableRule && omit(f) {
					return fmt.Errorf("no node was checked; name another with --host. %s", f.Problem)
				}
			}
			d.Findings = slices.DeleteFunc(d.Findings, omit)
			if len(ignored) > 0 {
				d.Skipped = append(d.Skipped, strings.Join(ignored, ", ")+": excluded by --ignore")
			}
			if err := c.Print(d, func(w io.Writer) { printDiagnosis(w, d) }); err != nil {
				return err
			}
			switch {
			case critical(d) > 0:
				return cli.Exit(cli.ExitCritical, nil)
			case len(d.Findings) > 0:
				return cli.Exit(cli.ExitWarning, nil)
			}
			return nil
		},
	}
	cmd.Flags().StringSliceVar(&ignored, "ignore", nil, "Omit the findings of these `rules`")
	return cli.HealthCheck(cmd)
}

// diagnose asks the node at --host for a diagnosis. If that node cannot make one, that is the only finding.
func diagnose(ctx context.Context, c *cli.Context) (report.Diagnosis, error) {
	d, err := ask(ctx, c.AnyNode(), operation.Doctor, report.Empty{})
	if !unavailable(err) {
		return d, err
	}
	return report.Diagnosis{Findings: []report.Finding{doctor.Unavailable(c.Host, err.Error())},
		Skipped: []string{"all other rules and nodes: name another node with --host"}}, nil
}

// unavailable reports whether err says that the node is down, hung or not a member. Other errors, such as those about
// the caller's credentials, say nothing about its health.
func unavailable(err error) bool {
	if errors.As(err, new(*operation.Unreachable)) {
		return !errors.As(err, new(*tls.CertificateVerificationError)) && !errors.Is(err, http.ErrSchemeMismatch)
	}
	return slices.Contains([]report.ErrorKind{report.Timeout, report.Overloaded, report.Conflict}, report.KindOf(err))
}

// ask runs an operation, and stops waiting after its deadline. Most commands leave that to the node, but these are run
// when a node may be hung.
func ask[Request, Response any](
	ctx context.Context, n operation.Node, o operation.Operation[Request, Response], request Request,
) (Response, error) {
	limited, cancel := context.WithTimeout(ctx, o.Spec.Deadline+travelTime)
	defer cancel()
	response, err := o.Ask(limited, n, request)
	if errors.Is(err, context.DeadlineExceeded) {
		err = report.Errorf(report.Timeout, "the node did not respond in time")
	}
	return response, err
}

// travelTime is added to an operation's deadline, so that a node's own timeout arrives first.
const travelTime = 5 * time.Second

func critical(d report.Diagnosis) (n int) {
	for _, f := range d.Findings {
		if f.Severity == report.Critical {
			n++
		}
	}
	return n
}

func printDiagnosis(w io.Writer, d report.Diagnosis) {
	// Findings that differ only in their nodes and figures share a heading, a reason and a fix.
	for rest := slices.Clone(d.Findings); len(rest) > 0; {
		first := rest[0]
		alike := func(f report.Finding) bool {
			return f.Rule == first.Rule && f.Severity == first.Severity && f.Why == first.Why && f.Fix == first.Fix
		}

		fmt.Fprintln(w, strings.ToUpper(string(first.Severity)), first.Rule)
		for _, f := range rest {
			problem := escape.Line(f.Problem) // it may name a role
			switch {
			case !alike(f):
			case f.Statement != "":
				fmt.Fprintf(w, "  %s\n    %s\n", problem, escape.Line(f.Statement))
			case len(f.Nodes) == 0:
				fmt.Fprintf(w, "  %s\n", problem)
			default:
				fmt.Fprintf(w, "  %s: %s\n", strings.Join(f.Nodes, ", "), problem)
			}
		}
		fmt.Fprintf(w, "  Why: %s\n  Fix: %s\n\n", first.Why, first.Fix)
		rest = slices.DeleteFunc(rest, alike)
	}

	result := "no problems found"
	if len(d.Findings) > 0 {
		result = fmt.Sprintf("%d critical, %s", critical(d), count(len(d.Findings)-critical(d), "warning"))
	}
	fmt.Fprintf(w, "Checked %s: %s.\n", count(d.Nodes, "node"), result)
	for _, s := range d.Skipped {
		fmt.Fprintf(w, "Skipped %s.\n", s)
	}
}

func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
