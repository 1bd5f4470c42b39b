package harness

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"helenus/agent/recovery/offline"
	"helenus/internal/test/sim"
	"helenus/internal/vfs"
)

// This file has the helpers that run helenus-agent recover.

// tryRecover runs helenus-agent recover with an action and --yes, or without any if flags is empty.
func (r *Cluster) tryRecover(n *sim.Node, flags string) (out string, err error) {
	r.Do("operator", func(*sim.Actor) error {
		out, err = n.Recover(ParseRecover(flags))
		return nil
	})
	return out, err
}

// ParseRecover converts the flags of helenus-agent recover to its request.
func ParseRecover(flags string) (q offline.Request) {
	for _, word := range strings.Fields(flags) {
		switch name, isFlag := strings.CutPrefix(word, "--"); {
		case !isFlag:
			q.Lost = append(q.Lost, word)
		case name != "lost":
			q.Action = offline.Action(name)
		}
	}
	return q
}

// MustRecover runs helenus-agent recover with some flags, and returns its output. It must succeed.
func (r *Cluster) MustRecover(n *sim.Node, flags string) string {
	r.T.Helper()
	out, err := r.tryRecover(n, flags)
	if err != nil {
		r.T.Fatalf("recover %s on %s: %v\n%s", flags, n.Name(), err, out)
	}
	return out
}

// RecoverChangesNothing runs helenus-agent recover, and checks that it leaves the node's disk unchanged. It returns the
// output and the error as one text.
func (r *Cluster) RecoverChangesNothing(n *sim.Node, flags string) (text string, err error) {
	r.T.Helper()
	before := r.DiskContents(n)
	out, err := r.tryRecover(n, flags)
	if !maps.Equal(before, r.DiskContents(n)) {
		r.T.Fatalf("recover %s has changed the disk of %s: %v\n%s", flags, n.Name(), err, out)
	}
	return fmt.Sprint(out, "\n", err), err
}

// Diagnose runs helenus-agent recover without an action, and returns its diagnosis.
func (r *Cluster) Diagnose(n *sim.Node) string {
	r.T.Helper()
	text, err := r.RecoverChangesNothing(n, "")
	if err != nil {
		r.T.Fatal(text)
	}
	return text
}

// AdvisedFlags returns the flags with which a diagnosis recommends an action, or "" if it does not.
func AdvisedFlags(diagnosis string, action offline.Action) string {
	match := regexp.MustCompile(`(?m)^ +helenus-agent recover (--` + string(action) + `.*)$`).
		FindStringSubmatch(diagnosis)
	if match == nil {
		return ""
	}
	return match[1]
}

// FollowAdvice carries out an action with the command that the diagnosis prints for it.
func (r *Cluster) FollowAdvice(n *sim.Node, action offline.Action) string {
	r.T.Helper()
	diagnosis := r.Diagnose(n)
	flags := AdvisedFlags(diagnosis, action)
	if flags == "" {
		r.T.Fatalf("--%s is not advised:\n%s", action, diagnosis)
	}
	return r.MustRecover(n, flags)
}

// WantRemedy checks that the error of a node that does not start is short, and names the command.
func (r *Cluster) WantRemedy(err error) {
	r.T.Helper()
	r.WantAdvice(fmt.Sprint(err), "`helenus-agent recover`")
	if ends := regexp.MustCompile(`[.?] [A-Z]|\n`).FindAllString(err.Error(), -1); len(ends) >= 3 {
		r.T.Errorf("the error has more than three sentences: %v", err)
	}
}

var printedJoin = regexp.MustCompile(`helenus-agent join \S+ TOKEN(?: --replace ([\w-]+))?`)

// FollowJoin runs the command join if a text has it.
func (r *Cluster) FollowJoin(n *sim.Node, text string) {
	match := printedJoin.FindStringSubmatch(text)
	if match == nil {
		return
	}

	member := r.Nodes[slices.IndexFunc(r.Nodes, func(other *sim.Node) bool { return other.Up() && !other.Exited() })]
	if err := r.Join(n, r.JoinToken(member, 1), match[1]); err != nil {
		r.T.Fatalf("%s: %v", match[0], err)
	}
}

// WantEmptied checks that a rejoin has left no file of the old node in use.
func (r *Cluster) WantEmptied(n *sim.Node) {
	r.T.Helper()
	left := regexp.MustCompile(
		`/set-aside\.|/lock$|/node\.(rejoin|set-aside)$|/audit\.logs/|/identity$|/node-identity/`,
	)
	for name := range r.DiskContents(n) {
		if !vfs.IsDir(n.Disk(), name) && !left.MatchString(name) {
			r.T.Errorf("%s still has %s", n.Name(), name)
		}
	}
}
