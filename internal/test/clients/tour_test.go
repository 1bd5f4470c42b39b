package clients

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// typed matches a prompt and the input after it.
var typed = regexp.MustCompile(`^(?:cqlsh(?::\w+)?> |\s+\.\.\. ?)(.*)$`)

// tour replays the quickstart's cqlsh tour on three nodes and checks that the output matches.
func (c *threeNodes) tour(t *testing.T) {
	text, err := os.ReadFile("../../../docs/applications/quickstart.md")
	if err != nil {
		t.Fatal(err)
	}
	_, tour, _ := strings.Cut(string(text), "Use HELP for help.\n")
	tour, _, ends := strings.Cut(tour, "cqlsh:tour> EXIT\n")
	if !ends {
		t.Fatal("the quickstart has no tour of cqlsh that ends with EXIT")
	}
	n := &node{addr: fmt.Sprintf("%s:%d", c.members[0].native, c.cql)}
	shell, _ := n.startCqlsh(t, c.program, t.TempDir())
	var want, got strings.Builder
	for line := range strings.Lines(tour) {
		line = strings.TrimPrefix(line, "    ")
		m := typed.FindStringSubmatch(strings.TrimSuffix(line, "\n"))
		if m == nil {
			want.WriteString(line)
			continue
		}
		if _, err := fmt.Fprintln(shell.in, m[1]); err != nil {
			t.Fatal(err)
		}
		got.WriteString(shell.readOutput(t))
	}
	if got.String() != want.String() {
		t.Errorf("the quickstart shows\n%s\ncqlsh printed\n%s", want.String(), got.String())
	}
	c.events.want(t, "CREATED KEYSPACE tour", "CREATED TABLE tour.flights")
}
