package cli

import (
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var negativeNumber = regexp.MustCompile(`^-[0-9]+(\.[0-9]+)?$`)

// protectNegativeNumbers moves a negative number, such as a token, and the arguments that follow it to after "--", so
// that pflag does not mistake it for a flag.
func protectNegativeNumbers(root *cobra.Command, args []string) []string {
	if !slices.ContainsFunc(args, negativeNumber.MatchString) || slices.Contains(args, "--") {
		return args
	}
	cmd, _, err := root.Find(args)
	if err != nil || cmd == root || cmd.DisableFlagParsing {
		return args
	}

	takesValue := map[string]bool{}
	for _, flags := range []*pflag.FlagSet{cmd.InheritedFlags(), cmd.LocalFlags()} {
		flags.VisitAll(func(f *pflag.Flag) {
			takesValue["--"+f.Name] = f.NoOptDefVal == ""
			if f.Shorthand != "" {
				takesValue["-"+f.Shorthand] = f.NoOptDefVal == ""
			}
		})
	}

	var kept, moved []string
	for i, arg := range args {
		isValue := i > 0 && takesValue[args[i-1]]
		follows := len(moved) > 0 && !strings.HasPrefix(arg, "-")
		if !isValue && (follows || negativeNumber.MatchString(arg)) {
			moved = append(moved, arg)
		} else {
			kept = append(kept, arg)
		}
	}

	if len(moved) == 0 {
		return args
	}
	return slices.Concat(kept, []string{"--"}, moved)
}

// splitHost moves the port of --host to --port, and reports whether it had one.
func (c *Context) splitHost(flags *pflag.FlagSet) (hasPort bool, _ error) {
	host, text, err := net.SplitHostPort(c.Host)
	if err != nil && !strings.Contains(c.Host, "/") {
		c.Host = strings.Trim(c.Host, "[]")
		return false, nil
	}
	port, err := strconv.ParseUint(text, 10, 16)
	switch {
	case err != nil:
		return false, Usagef("--host must be HOST or HOST:PORT, not %q", c.Host)
	case flags.Changed("port") && int(port) != c.Port:
		return false, Usagef("--host %s and --port %d name different ports", c.Host, c.Port)
	}
	c.Host = host
	c.Port = int(port)
	return true, nil
}
