package paste

import (
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/bytesize"
)

// datacenter reads one block of nodetool ring or status.
func (r *reader) datacenter() error {
	name := strings.TrimPrefix(strings.TrimSpace(r.lines[r.at]), "Datacenter: ")
	first := r.at
	r.last = name
	for r.at++; r.at < len(r.lines); r.at++ {
		line := strings.TrimSpace(r.lines[r.at])
		switch {
		case line == "" || strings.Trim(line, "=") == "" || strings.HasPrefix(line, "Status=") ||
			strings.HasPrefix(line, "|"):
			continue
		case strings.HasPrefix(line, "--"):
			return r.status(name, line)
		case strings.HasPrefix(line, "Address"):
			return r.ringTable(name)
		}
		return r.fail("expected a nodetool ring or status header instead of %q in datacenter %s", clip(line), name)
	}
	r.at = first
	return r.fail("datacenter %s: the paste ends before its table", name)
}

func clip(s string) string {
	if len(s) > 60 {
		return s[:60] + "..."
	}
	return s
}

// tableEnd reports whether line is the first one after a table.
func tableEnd(line string) bool {
	line = strings.TrimSpace(line)
	for _, p := range []string{"Datacenter:", "Warning:", "Note:", "Non-system keyspaces", "$", "#", "TokenRange",
		"Schema Version"} {
		if strings.HasPrefix(line, p) {
			return true
		}
	}
	return line == ""
}

// ringTable parses the rows of nodetool ring for one datacenter. nodetool starts the table with a row that contains
// only the datacenter's last token. If the final row has a different token, the table was cut off.
func (r *reader) ringTable(dc string) error {
	last, wrap := "", ""
	rows := 0
	r.effective = true // nodetool ring prints "?" if it cannot compute effective ownership

	for r.at++; r.at < len(r.lines); r.at++ {
		line := r.lines[r.at]
		f := strings.Fields(line)
		if rows == 0 && wrap == "" && len(f) <= 1 {
			if len(f) == 1 {
				wrap = cleanToken(f[0])
			}
			continue
		}
		if tableEnd(line) {
			break
		}

		m, token, err := r.ringRow(dc, f)
		if err != nil {
			return err
		}
		last = token
		m.tokens = append(m.tokens, token)
		r.many = r.many || len(m.tokens) > 1
		rows++
	}

	switch {
	case rows == 0:
		return fmt.Errorf("paste: datacenter %s: nodetool ring has no rows", dc)
	case wrap == "" && rows > 1:
		return fmt.Errorf("paste: datacenter %s: the first row of nodetool ring, which contains only the last "+
			"token, is missing", dc)
	case wrap != "" && wrap != last:
		return fmt.Errorf("paste: datacenter %s: nodetool ring is cut off: its last token is %s, the last row has %s",
			dc, wrap, last)
	}
	return nil
}

var (
	ringUp    = map[string]string{"Up": "U", "Down": "D", "?": "?"}
	ringState = map[string]string{"Normal": "N", "Joining": "J", "Leaving": "L", "Moving": "M", "?": "N"}
)

// rackColumnWidth is the width of the Rack column in nodetool ring. A rack name of this length or longer is followed by
// the status without a space, as in "us-east-rack1Up".
const rackColumnWidth = 12

// ringRow parses the fields f of one row of nodetool ring, and returns its node and token. The columns are Address,
// Rack, Status, State, Load, Owns and Token. They are parsed from right to left, because a rack name may contain spaces
// or run into the status.
func (r *reader) ringRow(dc string, f []string) (*member, string, error) {
	short := func() (*member, string, error) {
		return nil, "", r.fail("%q is not a complete row of nodetool ring (Address Rack Status State Load Owns Token)",
			clip(strings.Join(f, " ")))
	}
	if len(f) < 6 {
		return short()
	}

	n := len(f)
	token := cleanToken(f[n-1])
	owns, ok := share(f[n-2])
	load, used, okLoad := size(f[:n-2])
	stateAt := n - 3 - used
	if !ok || !okLoad || stateAt < 2 || !isToken(token) {
		return short()
	}
	state, ok := ringState[f[stateAt]]
	if !ok {
		return short()
	}

	up, glued := "", ""
	if letter, whole := ringUp[f[stateAt-1]]; whole && stateAt >= 3 {
		up = letter
	} else {
		for word, letter := range ringUp {
			if cut, found := strings.CutSuffix(f[stateAt-1], word); found &&
				len(strings.Join(append(f[1:stateAt-1:stateAt-1], cut), " ")) >= rackColumnWidth {
				up, glued = letter, cut
			}
		}
	}
	if up == "" {
		return short()
	}

	rack := append([]string{}, f[1:stateAt-1]...)
	if glued != "" {
		rack = append(rack, glued)
	}
	m := r.member(f[0], inRing)
	if err := r.setLocation(m, dc, strings.Join(rack, " ")); err != nil {
		return nil, "", err
	}
	m.set(up+state, load, owns)
	return m, token, nil
}

// set records the state, load and ownership that one output shows for the node. A nil load or a negative owns means
// that the output does not show that value, and leaves the earlier one in place. A state other than UN is never
// overwritten.
func (m *member) set(state string, load *big.Int, owns float64) {
	if m.state == "" || m.state == "UN" {
		m.state = state
	}
	if load != nil {
		m.load = load
	}
	if owns >= 0 {
		m.owns = owns
	}
}

// status reads the rows of nodetool status.
func (r *reader) status(dc, heading string) error {
	columns := strings.Fields(heading)
	// For single-token nodes, nodetool prints a Token column. For vnodes, it prints Tokens, which is only a count.
	one := false
	many := false
	for _, c := range columns {
		one = one || c == "Token"
		many = many || c == "Tokens"
	}
	if !one && !many {
		return r.fail("the header of nodetool status is cut off: it has no Token or Tokens column")
	}
	r.effective = r.effective || strings.Contains(heading, "(effective)")

	// ctl status has more columns after the rack, whose name may contain spaces.
	extra := 0
	if i := slices.Index(columns, "Rack"); i >= 0 {
		extra = len(columns) - i - 1
	}

	rows := 0
	for r.at++; r.at < len(r.lines) && !tableEnd(r.lines[r.at]); r.at++ {
		fields := strings.Fields(r.lines[r.at])
		if err := r.statusRow(dc, fields[:max(len(fields)-extra, 0)], one); err != nil {
			return err
		}
		rows++
	}
	if rows == 0 {
		return fmt.Errorf("paste: datacenter %s: nodetool status has no rows", dc)
	}
	return nil
}

// statusRow parses the fields f of one row of nodetool status. After the two state letters, the columns are Address,
// Load, Tokens, Owns, Host ID and Rack. If one is true, the row has the single-token layout: Address, Load, Owns, Host
// ID, Token and Rack.
func (r *reader) statusRow(dc string, f []string, one bool) error {
	short := func() error {
		return r.fail("%q is not a complete row of nodetool status", clip(strings.Join(f, " ")))
	}
	if len(f) < 6 || !isLetters(f[0]) {
		return short()
	}

	rest := f[2:]
	load, used, ok := size(rest[:min(2, len(rest))])
	lacksUnit := used == 1 && len(rest) > 1 && rest[0] != "?"
	if lacksUnit || !ok {
		return short()
	}
	rest = rest[used:]

	count := 1
	if !one {
		n, err := strconv.Atoi(rest[0])
		if err != nil {
			return short()
		}
		count, rest = n, rest[1:]
	}

	if len(rest) < 3 || (one && len(rest) < 4) {
		return short()
	}
	owns, ok := share(rest[0])
	if !ok {
		return short()
	}

	m := r.member(f[1], inStatus)
	m.hostID = rest[1]
	r.vnodes = r.vnodes || count > 1
	rest = rest[2:]
	if one {
		if len(m.tokens) == 0 && isToken(cleanToken(rest[0])) {
			m.tokens = []string{cleanToken(rest[0])}
		}
		rest = rest[1:]
	}
	m.set(f[0], load, owns)
	return r.setLocation(m, dc, strings.Join(rest, " "))
}

// share parses "33.3%" as a fraction, and "?" as -1.
func share(s string) (float64, bool) {
	if s == "?" {
		return -1, true
	}
	number, ok := strings.CutSuffix(s, "%")
	v, err := strconv.ParseFloat(strings.Replace(number, ",", ".", 1), 64)
	return v / 100, ok && err == nil && v >= 0 && v < 1e9
}

// unitBytes returns the size of a unit that nodetool prints. Old versions wrote KB for KiB, and so on.
func unitBytes(name string) (int64, bool) {
	switch {
	case name == "bytes" || name == "byte":
		name = "B"
	case len(name) == 2:
		name = name[:1] + "i" + name[1:]
	}
	return bytesize.Lookup(name)
}

// size parses the Load column from the last fields of f, and returns how many fields it used. A load is either a number
// and a unit, such as "1.5 GiB", or "?" if it is unknown, in which case n is nil. For statusRow, which passes the two
// fields at which the load starts, "?" may also be the first of two fields.
func size(f []string) (n *big.Int, used int, ok bool) {
	if len(f) == 0 {
		return nil, 0, false
	}
	if f[len(f)-1] == "?" || (f[0] == "?" && len(f) == 2) {
		return nil, 1, true
	}
	if len(f) < 2 {
		return nil, 1, false
	}
	unit, ok := unitBytes(f[len(f)-1])
	v, err := strconv.ParseFloat(strings.Replace(f[len(f)-2], ",", ".", 1), 64)
	if !ok || err != nil || !(v >= 0 && v < 1e9) {
		return nil, 2, false
	}
	n, _ = big.NewFloat(v * float64(unit)).Int(nil)
	return n, 2, true
}

// cleanToken unwraps the byte-ordered partitioner's Token(bytes[..]).
func cleanToken(s string) string {
	if inner, ok := strings.CutPrefix(s, "Token(bytes["); ok {
		return strings.TrimSuffix(inner, "])")
	}
	return s
}

func isToken(s string) bool {
	if isDigits(strings.TrimPrefix(s, "-")) {
		return true
	}
	for _, c := range s {
		if !strings.ContainsRune("0123456789abcdefABCDEF", c) {
			return false
		}
	}
	return s != ""
}
