// Package paste parses a ring from text copied from a terminal: the output of nodetool ring, status, describering or
// gossipinfo from Cassandra 3.0 to 5.0, alone or combined.
//
// The entry point is Parse, which ctl balance calls. A plan for an incomplete ring would be wrong, so Parse never
// guesses a token, and rejects truncated text with an error that says what is missing. Any assumptions are listed in
// the ring's Notes.
package paste

import (
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/netip"
	"slices"
	"strings"

	"helenus/balance"
	"helenus/internal/textfile"
)

// bytesMax limits the size of the input. It is large enough for the nodetool ring output of 3,000 nodes with 256 tokens
// each.
const bytesMax = 128 << 20

// Options supplies what the pasted text lacks.
type Options struct {
	RF string // replication in the syntax of ParseRF; if empty, it is inferred from the text
}

// member is what has been parsed about one node.
type member struct {
	address string // host or host:port, in its shortest form
	hostID  string
	dc      string
	rack    string
	state   string // status and state as in nodetool status, such as "UN"
	load    *big.Int
	owns    float64 // ownership as a fraction; negative if not shown
	tokens  []string
	seen    section
}

// section is a bit set of the nodetool commands whose output the text can contain.
type section uint8

const (
	inRing section = 1 << iota
	inStatus
	inDescribe
	inGossip
)

func (s section) String() string {
	var names []string
	for i, name := range []string{"ring", "status", "describering", "gossipinfo"} {
		if s&(1<<i) != 0 {
			names = append(names, "nodetool "+name)
		}
	}
	return strings.Join(names, " and ")
}

// reader parses the input in one pass.
type reader struct {
	lines   []string
	at      int // index of the current line
	members []*member
	byName  map[string]*member
	seen    section
	notes   []string

	effective bool // the Owns column shows effective ownership, which includes replicas
	primary   bool // a note of an old nodetool says that it does not after all
	ranges    []tokenRange
	vnodes    bool   // nodetool status shows several tokens for some node
	many      bool   // nodetool ring shows several tokens for some node
	ended     bool   // the text has the note or warning that nodetool prints last
	last      string // the name of the last datacenter seen
}

// Parse parses a ring from nodetool output.
func Parse(text string, opt Options) (*balance.Ring, error) {
	if len(text) > bytesMax {
		return nil, fmt.Errorf("paste: input is larger than %d MiB", bytesMax>>20)
	}
	r := &reader{byName: map[string]*member{}}
	// A terminal behind ssh -t can end its lines with CR CR LF, and a web page turns spaces into no-break spaces.
	for _, line := range textfile.Lines(strings.NewReplacer("\r\r\n", "\n", "\u00a0", " ").Replace(text)) {
		r.lines = append(r.lines, line)
	}
	for r.at < len(r.lines) {
		if err := r.line(); err != nil {
			return nil, err
		}
	}
	if r.seen == 0 {
		return nil, errors.New("paste: found no output of nodetool ring, status, describering or gossipinfo")
	}
	if err := r.complete(); err != nil {
		return nil, err
	}
	return r.ring(opt)
}

// line consumes the current line, or the whole table that starts there.
func (r *reader) line() error {
	line := r.lines[r.at]
	switch {
	case strings.HasPrefix(strings.TrimSpace(line), "Datacenter: "):
		return r.datacenter()
	case strings.HasPrefix(strings.TrimSpace(line), "TokenRange("):
		return r.tokenRange()
	case isGossipHead(r.lines, r.at):
		return r.gossip()
	case strings.HasPrefix(strings.TrimSpace(line), "Note:"), strings.HasPrefix(strings.TrimSpace(line), "Warning:"):
		r.ended = true
		r.primary = r.primary || strings.Contains(line, "does not include topology")
	case isRow(line):
		return r.fail("found a node before any \"Datacenter: ...\" line; the beginning is missing")
	}
	r.at++
	return nil
}

// fail returns an error that names the current line.
func (r *reader) fail(format string, args ...any) error {
	return fmt.Errorf("paste: line %d: %s", r.at+1, fmt.Sprintf(format, args...))
}

// isRow reports whether a line looks like a node's row in a table.
func isRow(line string) bool {
	f := strings.Fields(line)
	if len(f) < 5 {
		return false
	}
	if isLetters(f[0]) {
		f = f[1:]
	}
	host, _ := splitPort(f[0])
	return net.ParseIP(host) != nil
}

func isLetters(s string) bool {
	return len(s) == 2 && strings.ContainsRune("UD?", rune(s[0])) && strings.ContainsRune("NLJMS?", rune(s[1]))
}

// splitPort splits off the port that nodetool -pp prints, if there is one.
func splitPort(address string) (host, port string) {
	if h, p, err := net.SplitHostPort(address); err == nil && isDigits(p) {
		return h, p
	}
	return address, ""
}

// canonical normalizes an address to the form in the system tables. Java prints IPv6 addresses uncompressed.
func canonical(address string) string {
	host, port := splitPort(address)
	if a, err := netip.ParseAddr(host); err == nil {
		host = a.Unmap().String()
	}
	if port != "" {
		return net.JoinHostPort(host, port)
	}
	return host
}

func isDigits(s string) bool {
	for _, c := range s {
		if c < '0' || c > '9' {
			return false
		}
	}
	return s != ""
}

// member returns the node with the given address, creating it if necessary, and records that the node appears in the
// output identified by in.
func (r *reader) member(address string, in section) *member {
	address = canonical(address)
	m := r.byName[address]
	if m == nil {
		m = &member{address: address, owns: -1}
		r.byName[address] = m
		r.members = append(r.members, m)
	}
	if in == inRing && m.seen&inRing == 0 {
		// nodetool ring lists all of a node's tokens, so discard any that another output supplied.
		m.tokens = nil
	}
	m.seen |= in
	r.seen |= in
	return m
}

// setLocation sets a node's datacenter and rack. It returns an error if an earlier part of the text gave different
// ones.
func (r *reader) setLocation(m *member, dc, rack string) error {
	if m.dc != "" && (m.dc != dc || m.rack != rack) {
		return r.fail("%s is in %s/%s here, but was in %s/%s earlier", m.address, dc, rack, m.dc, m.rack)
	}
	m.dc, m.rack = dc, rack
	return nil
}

// complete checks for truncation, such as a node that appears in one output but not in another.
func (r *reader) complete() error {
	if len(r.ranges) > 0 {
		if err := r.closeRanges(); err != nil {
			return err
		}
	}
	for _, m := range r.members {
		if missing := r.seen &^ m.seen &^ inDescribe; missing != 0 {
			return fmt.Errorf("paste: %s appears in %s but not in %s; one of them is cut off, "+
				"or has host names where the other has addresses", m.address, m.seen, missing)
		}
	}
	return r.checkOwns()
}

// checkOwns uses the ownership percentages to detect missing nodes. If all nodes are present, the percentages add up to
// a multiple of 100%, one for each replica. Sometimes nodetool shows no percentages. The only evidence that the text is
// complete is then the note that nodetool prints after its tables.
func (r *reader) checkOwns() error {
	sum, unknown := 0.0, false
	for _, m := range r.members {
		if m.owns >= 0 {
			sum += m.owns
		} else if m.state == "" || m.state[1] != 'J' {
			unknown = true
		}
	}
	switch {
	case r.seen == inStatus && unknown && !r.ended:
		return fmt.Errorf("paste: nodetool status shows no ownership and lacks the final \"Note: " +
			"...\" line that explains why; it may be cut off")
	case r.seen&inRing != 0 && !r.ended && (unknown || r.many):
		r.notes = append(r.notes,
			"the last lines of nodetool ring are missing; if there is a datacenter after "+r.last+", paste it too")
	}
	if unknown {
		return nil
	}
	copies := float64(int(sum + 0.5))
	off := ownsErrorMax * float64(len(r.members)+1)
	notWhole := copies < 1 || sum < copies-off || sum > copies+off
	if sum > 0 && notWhole {
		return fmt.Errorf("paste: the ownership of the %d nodes adds up to %.1f%%, "+
			"which is not a whole number of replicas; nodes are missing", len(r.members), 100*sum)
	}
	return nil
}

// ring builds the result.
func (r *reader) ring(opt Options) (*balance.Ring, error) {
	if err := r.tokensKnown(); err != nil {
		return nil, err
	}
	out, err := balance.NewRing(r.partitioner())
	if err != nil {
		return nil, err
	}

	names := r.ids()
	for i, m := range r.members {
		n := balance.Node{
			ID:     names[i],
			HostID: m.hostID,
			DC:     m.dc,
			Rack:   m.rack,
			Weight: balance.WeightOne,
			State:  m.state,
			Load:   m.load,
		}
		for _, t := range m.tokens {
			p, err := out.ParseToken(t)
			if err != nil {
				return nil, fmt.Errorf("paste: node %s: %w", m.address, err)
			}
			n.Tokens = append(n.Tokens, p)
		}
		out.Nodes = append(out.Nodes, n)
	}

	if err := r.setReplication(out, opt); err != nil {
		return nil, err
	}
	out.Notes = append(out.Notes, r.notes...)
	return out, out.Check()
}

// tokensKnown fails unless the input shows every token.
func (r *reader) tokensKnown() error {
	switch tokens := r.tokenCount(); {
	case r.seen == inGossip:
		return errors.New("paste: gossipinfo shows at most one token per node, and may not list every node; " +
			"paste \"nodetool ring\" too")
	case r.seen&(inRing|inDescribe) == 0 && r.vnodes:
		return fmt.Errorf("paste: %s shows only the number of tokens per node; paste \"nodetool ring\" too", r.seen)
	case r.seen&inRing == 0 && len(r.ranges) > 0 && tokens != len(r.ranges):
		return fmt.Errorf("paste: describering shows %d ranges, but the owners of %d tokens are known; "+
			"paste \"nodetool ring\" too", len(r.ranges), tokens)
	}
	for _, m := range r.members {
		if len(m.tokens) > 0 {
			continue
		}
		if m.seen == inStatus {
			return fmt.Errorf("paste: nodetool status shows no tokens; paste \"nodetool ring\" too")
		}
		if m.state != "" && m.state[1] == 'J' {
			continue // a joining node may have no tokens yet
		}
		return fmt.Errorf("paste: found no token for %s; paste \"nodetool ring\" too", m.address)
	}
	return nil
}

func (r *reader) tokenCount() (n int) {
	for _, m := range r.members {
		n += len(m.tokens)
	}
	return n
}

// ids returns an ID for each node. The ID is the node's address without the port, because it is passed to nodetool -h
// in generated scripts. The port is kept only if several nodes share an address.
func (r *reader) ids() []string {
	count := map[string]int{}
	for _, m := range r.members {
		host, _ := splitPort(m.address)
		count[host]++
	}
	var out []string
	for _, m := range r.members {
		host, _ := splitPort(m.address)
		if count[host] > 1 {
			host = m.address
		}
		out = append(out, host)
	}
	return out
}

const byteOrdered = "ByteOrderedPartitioner"

// partitioner infers the partitioner from the tokens. Only Murmur3Partitioner has negative tokens, only
// RandomPartitioner has tokens of 2^63 or more, and only ByteOrderedPartitioner has tokens that are not decimal
// numbers. If none of these occur, it assumes Murmur3Partitioner.
func (r *reader) partitioner() string {
	large := new(big.Int).Lsh(big.NewInt(1), 63)
	name := "Murmur3Partitioner"
	for _, m := range r.members {
		for _, t := range m.tokens {
			n, ok := new(big.Int).SetString(t, 10)
			switch {
			case !ok || len(t) > 45:
				return byteOrdered
			case n.Sign() < 0:
				return "Murmur3Partitioner"
			case n.Cmp(large) >= 0:
				name = "RandomPartitioner"
			}
		}
	}
	return name
}

// dcs returns the sorted datacenter names.
func (r *reader) dcs() []string {
	var out []string
	for _, m := range r.members {
		if !slices.Contains(out, m.dc) {
			out = append(out, m.dc)
		}
	}
	slices.Sort(out)
	return out
}
