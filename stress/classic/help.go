package classic

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"helenus/stress/gen"
)

// Help describes one command or option group, or lists them all if topic is empty.
func Help(w io.Writer, topic string) error {
	if topic == "" {
		fmt.Fprint(w, "Usage: ctl stress COMMAND [ARGS] [-OPTION ARGS]...\n\nRuns cassandra-stress command "+
			"lines.\n\nCommands\n")
		for _, name := range []string{"write", "read", "mixed", "counterwrite", "counterread", "user", "print", "help",
			"version"} {
			c := commands()[name]
			fmt.Fprintf(w, "  %-18s %s\n", c.name, c.help)
		}

		fmt.Fprint(w, "\nOptions\n")
		for _, g := range options() {
			fmt.Fprintf(w, "  %-18s %s\n", g.name, g.help)
		}
		fmt.Fprint(w, "\nFor details, run 'ctl stress help user' or 'ctl stress help -rate'.\n")
		return nil
	}

	g, err := find(topic)
	if err != nil {
		return err
	}

	fmt.Fprintf(w, "%s: %s\n", g.name, g.help)
	distributions := g.name == "print"
	for _, o := range g.options {
		name := o.name
		if strings.HasSuffix(name, "(") {
			name += "...)"
		}
		if o.help != "" {
			fmt.Fprintf(w, "  %-24s %s\n", name, o.help)
		}
		distributions = distributions || strings.Contains(o.help, "fixed(") || strings.Contains(o.help, "gaussian(")
	}

	if distributions {
		fmt.Fprint(w, "\nDistributions (a leading ~ mirrors one)\n")
		for _, d := range gen.Names {
			fmt.Fprintf(w, "  %-32s %s\n", d[0], d[1])
		}
	}
	return nil
}

func find(topic string) (group, error) {
	name := strings.ReplaceAll(strings.ToLower(topic), "_", "")
	if full, ok := basic(name); ok {
		name = strings.ReplaceAll(full, "_", "")
	}
	if c, ok := commands()[name]; ok {
		return c, nil
	}
	for _, g := range options() {
		if strings.TrimLeft(g.name, "-") == strings.TrimLeft(strings.ToLower(topic), "-") {
			return g, nil
		}
	}
	return group{}, fmt.Errorf("%s: %w; available: %s and %s", topic, errNoTopic,
		strings.Join(slices.Sorted(maps.Keys(commands())), " "), strings.Join(optionNames(), " "))
}
