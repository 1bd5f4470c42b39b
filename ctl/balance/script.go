package balance

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"helenus/balance"
	"helenus/ctl/cli"
	"helenus/internal/escape"
)

// scriptHead is the start of every generated script. It defines the shell functions that the steps call. Before it
// moves a node, the script checks the node's token: it skips a move that is already done, and stops if the ring has
// changed. That makes it safe to run the script again after an interruption.
const scriptHead = `set -eu
nodetool=${NODETOOL:-nodetool}

tokens() { # print the tokens of node $1
  info=$($nodetool -h "$1" info -T) || { echo "nodetool cannot reach $1" >&2; exit 1; }
  printf '%s\n' "$info" | sed -n 's/^Token  *: *//p'
}
move() { # move node $1 from token $2 to $3; further arguments are its tokens after later steps
  mover=$1 from=$2 to=$3
  held=$(tokens "$mover") || exit 1
  if [ "$held" = "$from" ]; then
    echo "moving $mover from $from to $to"
    $nodetool -h "$mover" move -- "$to"
    return
  fi
  shift 2
  for token in "$@"; do
    if [ "$held" = "$token" ]; then echo "$mover is at $token already"; return; fi
  done
  echo "$mover is not at $from: the ring has changed, make a new plan" >&2
  exit 4
}
cleanup() { # clean up the given nodes, one at a time
  for node in "$@"; do
    echo "cleaning up $node"
    $nodetool -h "$node" flush # a cleanup does not reach what is still in memtables
    $nodetool -h "$node" cleanup
  done
}
`

const scriptJoin = `join() { # wait for the operator to start node $1; arguments from $4 on are its tokens after later steps
  echo "start $1 now, with auto_bootstrap and these settings: num_tokens: $2, initial_token: $3"
  until [ "$($nodetool -h "$1" netstats 2>/dev/null | sed -n 's/^Mode: //p')" = NORMAL ]; do sleep 10; done
  joiner=$1 wanted=$3
  held=$(tokens "$joiner") || exit 1
  shift 3
  for token in "$@"; do
    if [ "$held" = "$token" ]; then echo "$joiner is at $token already"; return; fi
  done
  for token in $(echo "$wanted" | tr -d ','); do
    printf '%s\n' "$held" | grep -qxF -e "$token" || { echo "$joiner has joined without token $token, make a new plan" >&2; exit 4; }
  done
}
`

// scriptLeave defines the shell functions for decommissioning. To find out whether a node has already left, the script
// searches for it in the nodetool status of a node that stays. Not finding it proves nothing if nodetool prints nodes
// in an unexpected form, so the script first checks that it can find the staying node itself. Nodes are identified as
// described at inStatus.
const scriptLeave = `here() { # succeed if nodetool status on node $3 (listed as $4) lists node $1 (as $2)
  status=$($nodetool -h "$3" status) || { echo "nodetool cannot reach $3" >&2; exit 1; }
  printf '%s\n' "$status" | grep -qF -e " $4 " || { echo "nodetool status at $3 shows no $4: whether $1 has left is not known" >&2; exit 1; }
  printf '%s\n' "$status" | grep -qF -e " $2 "
}
leave() { # decommission a node; the arguments are as for here
  if here "$@"; then
    echo "decommissioning $1"
    $nodetool -h "$1" decommission
  else
    echo "$1 has left already"
  fi
}
`

// scriptWriter renders the steps of a plan as calls to the script's functions.
type scriptWriter struct {
	ring   *balance.Ring
	plan   *balance.Plan
	leaves map[string]int // node ID to the index of the step in which it leaves
}

func newScriptWriter(r *balance.Ring, p *balance.Plan) *scriptWriter {
	w := &scriptWriter{r, p, map[string]int{}}
	for i := range p.Steps {
		if p.Steps[i].Op == balance.OpLeave {
			w.leaves[p.Steps[i].Node] = i
		}
	}
	return w
}

// step returns the script lines for step i and its cleanup.
func (w *scriptWriter) step(i int) (string, error) {
	s := &w.plan.Steps[i]
	var line string
	switch s.Op {
	case balance.OpMove, "":
		line = fmt.Sprintf("move %s %s %s%s", escape.Shell(s.Node), escape.Shell(s.From), escape.Shell(s.To),
			w.laterTokens(i, s.Node))
	case balance.OpLeave:
		line = "leave " + w.hereArgs(s.Node)
	case balance.OpJoin:
		tokens := s.Tokens
		if len(tokens) == 0 {
			tokens = []string{s.To}
		}
		line = fmt.Sprintf("join %s %d %s%s", escape.Shell(s.Node), len(tokens),
			escape.Shell(strings.Join(tokens, ", ")),
			w.laterTokens(i, s.Node))
	default:
		return "", cli.Exit(exitImpossible,
			fmt.Errorf("step %d moves one of several tokens of %s, which nodetool cannot do; "+
				"decommission the node and bootstrap it with initial_token instead", s.N, s.Node))
	}

	var out strings.Builder
	fmt.Fprintln(&out, w.ifPresent(i, s.Node, line))
	var nodes []string
	for _, id := range s.Cleanup {
		if w.leaves[id] > i {
			fmt.Fprintln(&out, w.ifPresent(i, id, "cleanup "+escape.Shell(id)))
			continue
		}
		nodes = append(nodes, escape.Shell(id))
	}
	if len(nodes) > 0 {
		fmt.Fprintf(&out, "cleanup %s\n", strings.Join(nodes, " "))
	}
	return out.String(), nil
}

// laterTokens returns the tokens that the node moves to after step i. If the script is run again, the node may already
// be at one of them.
func (w *scriptWriter) laterTokens(i int, node string) (out string) {
	for _, s := range w.plan.Steps[i+1:] {
		if s.Node == node && (s.Op == balance.OpMove || s.Op == "") {
			out += " " + escape.Shell(s.To)
		}
	}
	return out
}

// ifPresent returns line, a command of step i that concerns the given node. If the node leaves the ring in a later
// step, the command is made conditional on the node still being there, since it may be gone when the script is run
// again.
func (w *scriptWriter) ifPresent(i int, node, line string) string {
	if w.leaves[node] > i {
		return fmt.Sprintf("if here %s; then %s; fi", w.hereArgs(node), line)
	}
	return line
}

// hereArgs returns the arguments for the shell function here in scriptLeave, which checks whether node is still in the
// ring.
func (w *scriptWriter) hereArgs(node string) string {
	stays := w.stayingNode(node)
	return strings.Join([]string{escape.Shell(node), escape.Shell(w.inStatus(node)), escape.Shell(stays),
		escape.Shell(w.inStatus(stays))}, " ")
}

// stayingNode returns a node that remains in the ring, or fallback if there is none.
func (w *scriptWriter) stayingNode(fallback string) string {
	for i := range w.ring.Nodes {
		n := &w.ring.Nodes[i]
		if _, leaves := w.leaves[n.ID]; !leaves && len(n.Tokens) > 0 && !slices.Contains(w.plan.Goal.Leave, n.ID) {
			return n.ID
		}
	}
	return fallback
}

// inStatus returns a string that identifies the node in nodetool status: its host ID if known, or else its address as
// Java prints it.
func (w *scriptWriter) inStatus(node string) string {
	for i := range w.ring.Nodes {
		if n := &w.ring.Nodes[i]; n.ID == node && n.HostID != "" {
			return n.HostID
		}
	}
	a, err := netip.ParseAddr(node)
	if err != nil || a.Unmap().Is4() {
		return node
	}
	bytes := a.As16()
	var groups []string
	for i := 0; i < len(bytes); i += 2 {
		groups = append(groups, fmt.Sprintf("%x", int(bytes[i])<<8|int(bytes[i+1])))
	}
	return strings.Join(groups, ":")
}

// scriptToken matches the tokens of all partitioners. The script splits lists of tokens without quoting them.
var scriptToken = regexp.MustCompile(`^-?[0-9a-fA-F]*$`)

// checkScriptWords rejects the names and tokens that quoting does not make safe: nodetool would take a name that starts
// with a dash for an option, and echo prints control characters and may expand backslashes to them.
func checkScriptWords(r *balance.Ring, p *balance.Plan) error {
	var names, tokens []string
	for i := range r.Nodes {
		names = append(names, r.Nodes[i].ID, r.Nodes[i].HostID)
	}
	for i := range p.Steps {
		s := &p.Steps[i]
		names = append(names, s.Node)
		names = append(names, s.Cleanup...)
		tokens = append(tokens, s.From, s.To)
		tokens = append(tokens, s.Tokens...)
	}
	for _, name := range names {
		if strings.HasPrefix(name, "-") || strings.Contains(escape.Line(name), `\`) {
			return cli.Errorf("-o commands: %q is not a valid name for a node; correct the ring or the plan", name)
		}
	}
	for _, token := range tokens {
		if !scriptToken.MatchString(token) {
			return cli.Errorf("-o commands: %q is not a token; correct the ring or the plan", token)
		}
	}
	return nil
}

// script renders a plan as a shell script of nodetool commands.
func (b *balancing) script(r *balance.Ring, p *balance.Plan) (string, error) {
	if b.replicationMissing(r) {
		return "", cli.Usagef("-o commands: the replication is not known, "+
			"and a plan for the wrong replication factor can make the balance worse; %s", b.replicationHint())
	}
	if err := checkScriptWords(r, p); err != nil {
		return "", err
	}

	var steps strings.Builder
	joins := false
	w := newScriptWriter(r, p)
	for i := range p.Steps {
		s := &p.Steps[i]
		joins = joins || s.Op == balance.OpJoin
		text, err := w.step(i)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&steps, "\n# %d of %d: %s streamed\n%s", s.N, len(p.Steps), b.bytes(r, p)(s.Bytes), text)
	}

	var out strings.Builder
	fmt.Fprintf(&out, "#!/bin/sh\n# %s\n# Made for the ring %s.\n", escape.Line(b.headline(r, p)), r.Hash())
	for _, note := range r.Notes {
		fmt.Fprintf(&out, "# Note: %s.\n", escape.Line(note))
	}
	out.WriteString("# Set NODETOOL to the nodetool command, with credentials and port; " +
		"it must be able to reach every node.\n" + scriptHead)
	if joins {
		out.WriteString(scriptJoin)
	}
	if len(w.leaves) > 0 {
		out.WriteString(scriptLeave)
	}
	out.WriteString(steps.String())
	return out.String(), nil
}
