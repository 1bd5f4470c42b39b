package paste

import (
	"math/big"
	"strconv"
	"strings"
)

// isGossipHead reports whether a node's gossipinfo block starts at a line: an unindented name, followed by
// "generation:".
func isGossipHead(lines []string, at int) bool {
	if at+1 >= len(lines) || lines[at] == "" || lines[at][0] == ' ' || lines[at][0] == '\t' {
		return false
	}
	return strings.HasPrefix(strings.TrimSpace(lines[at+1]), "generation:")
}

// gossip parses the block of nodetool gossipinfo that describes one node, starting at the current line.
func (r *reader) gossip() error {
	head := r.at
	name := strings.TrimSpace(r.lines[r.at])
	name = name[strings.LastIndexByte(name, '/')+1:] // "/127.0.0.1" or "host/127.0.0.1"

	states := map[string]string{}
	for r.at++; r.at < len(r.lines); r.at++ {
		line := r.lines[r.at]
		if line == "" || (line[0] != ' ' && line[0] != '\t') {
			break
		}
		key, value, ok := strings.Cut(strings.TrimSpace(line), ":")
		if !ok {
			continue
		}
		if version, rest, ok := strings.Cut(value, ":"); ok && isDigits(version) {
			value = rest // Since Cassandra 2.1, a line has the form KEY:version:value.
		}
		states[key] = value
	}

	// Go back to the first line of the block, so that errors are reported at that line.
	end := r.at
	r.at = head

	status := states["STATUS_WITH_PORT"]
	if status == "" {
		status = states["STATUS"]
	}
	word, rest, _ := strings.Cut(status, ",")
	token, _, _ := strings.Cut(rest, ",")
	for _, need := range []string{"DC", "RACK"} {
		if states[need] == "" && word != "LEFT" && word != "removed" {
			return r.fail("gossipinfo of %s has no %s: the paste is cut off, or the node has left the cluster", name,
				need)
		}
	}

	state := map[string]string{
		"NORMAL":       "UN",
		"LEAVING":      "UL",
		"MOVING":       "UM",
		"BOOT":         "UJ",
		"BOOT_REPLACE": "UJ",
		"shutdown":     "DN",
		"hibernate":    "DN",
	}[word]

	// TOKENS is the last line for every node that has not left, so its absence shows that the text is cut off.
	_, whole := states["TOKENS"]
	switch {
	case word == "LEFT" || word == "removed" || word == "removing":
		r.at = end
		return nil
	case status == "":
		return r.fail("gossipinfo of %s has no STATUS: the paste is cut off", name)
	case !whole:
		return r.fail("gossipinfo of %s ends before its TOKENS line: the paste is cut off", name)
	case state == "":
		return r.fail("gossipinfo of %s: unknown status %q", name, clip(word))
	}

	m := r.member(name, inGossip)
	m.hostID = states["HOST_ID"]
	if word == "NORMAL" && len(m.tokens) == 0 && isToken(token) {
		m.tokens = []string{token}
	}
	m.set(state, gossipLoad(states["LOAD"]), -1)
	err := r.setLocation(m, states["DC"], states["RACK"])
	r.at = end
	return err
}

// gossipLoad parses the LOAD state, which is a number of bytes printed as a Java double. It returns nil if s is
// invalid.
func gossipLoad(s string) *big.Int {
	v, err := strconv.ParseFloat(s, 64)
	if err != nil || !(v >= 0 && v < 1e18) {
		return nil
	}
	n, _ := big.NewFloat(v).Int(nil)
	return n
}
