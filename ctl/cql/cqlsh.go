package cql

import (
	"path/filepath"
	"strings"
)

// IsCqlsh reports whether the program was started through a link named cqlsh, in which case ctl stands in for cqlsh.
func IsCqlsh(program string) bool { return filepath.Base(program) == "cqlsh" }

// FromCqlsh translates the arguments of cqlsh into arguments for ctl. For ctl, -p is the port and -h the host.
func FromCqlsh(args []string) []string {
	out := []string{"cql"}
	for i := 0; i < len(args); i++ {
		switch arg := args[i]; {
		case arg == "--version":
			return []string{arg}
		case arg == "-h":
			out = append(out, "--help")
		case (arg == "-p" || arg == "--password") && i+1 < len(args):
			i++
			out = append(out, "--password="+args[i])
		case strings.HasPrefix(arg, "-p"):
			out = append(out, "--password="+strings.TrimPrefix(arg[len("-p"):], "="))
		default:
			out = append(out, arg)
		}
	}
	return out
}
