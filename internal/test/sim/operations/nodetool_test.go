package operations

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus"
	"helenus/ctl/cli"
	"helenus/ctl/nodetool"
	"helenus/internal/test/peer"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// This file tests the effect of each nodetool command and flag with the scripts in testdata/nodetool. A script has one
// step per line:
//
//	== NAME [KEY=VALUE...]   begins a script on a new cluster; the keys are nodes, datacenters, replicas and settings
//	ctl ARG... [&]           runs ctl, with & in the background
//	nodetool ARG...          runs ctl under the name nodetool; it may fail
//	join                     waits for the last ctl step
//	cql [LEVEL] STATEMENT    runs a statement, by default at ONE
//	fill TABLE FROM TO       inserts rows of 8 KiB with the keys k from FROM up to TO, and a column v
//	ls|cat|corrupt PATTERN   lists, prints or corrupts the files whose paths match a regular expression
//	cp PATTERN DIRECTORY     copies those files
//	free BYTES               sets the free space of the disk
//	seeds ADDRESS...         changes the seeds in the configuration
//	wait DURATION            lets virtual time pass
//	kill, start, add, log    kills or restarts the node, adds one, or prints the node's log
//	replace                  starts a replacement for the node
//	sent                     prints the requests of the last ctl step
//	see FILE TEST            names the test that checks the effect of a request, where a script cannot observe it
//	> REGEXP, ! REGEXP       the output of the last step must match, or must not
//
// A step runs on the first node unless it begins with @N, and must succeed unless it begins with "fails". A group
// (?P<name>...) of a regular expression sets ${name}. ${idN} is the host ID of node N, and ${tmp} is a directory
// for new files.

const effectScripts = "testdata/nodetool/*.txt"

// TestNodetoolEffects runs the scripts.
func TestNodetoolEffects(t *testing.T) {
	for _, s := range readScripts(t, effectScripts) {
		t.Run(s.name, func(t *testing.T) {
			if s.layout.Nodes > 1 {
				testenv.NeedLong(t)
			}
			if _, err := s.run(t, false); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestNodetoolCoverage fails for a nodetool command or flag that no script uses.
func TestNodetoolCoverage(t *testing.T) {
	scripts := readScripts(t, effectScripts)
	for _, f := range nodetoolFeatures() {
		if len(f.without(scripts)) == 0 {
			t.Errorf("no script in testdata/nodetool tests the effect of ctl %s", f)
		}
	}
}

// TestNodetoolEffectsAreObserved omits each command and flag in turn. Unless a script then fails, the scripts check no
// more than its exit code.
func TestNodetoolEffectsAreObserved(t *testing.T) {
	testenv.NeedLong(t)
	scripts := readScripts(t, effectScripts)
	for _, f := range nodetoolFeatures() {
		// These ask for what is the case anyway, so the scripts check that outcome, but pass without them.
		if (f.flag != nil && strings.HasPrefix(f.flag.Usage, "Always on: ")) ||
			slices.Contains([]string{"refreshsizeestimates", "invalidatecountercache"}, f.String()) {
			continue
		}
		t.Run(f.String(), func(t *testing.T) {
			fails := func(s script) bool {
				_, err := s.run(t, true)
				return err != nil
			}
			if !slices.ContainsFunc(f.without(scripts), fails) {
				t.Error("all scripts pass without it")
			}
		})
	}
}

// feature is a command, or one of its flags.
type feature struct {
	cmd  *cobra.Command
	flag *pflag.Flag
}

// ownCommands are the commands of package nodetool that Cassandra does not have.
var ownCommands = strings.Fields(`cert completion config datacenter dumpfullquerylog endload help invalidatecache
	jobs join-token metadata movement replication verifyview`)

// nodetoolFeatures lists all commands and their flags, except the flags that select nodes.
func nodetoolFeatures() (out []feature) {
	var visit func(cmd *cobra.Command)
	visit = func(cmd *cobra.Command) {
		out = append(out, feature{cmd: cmd})
		cmd.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
			// Scripts have no terminal on which a command would ask. TestCommandsNameTheirPlace in ctl has one.
			if f.Name != "yes" {
				out = append(out, feature{cmd, f})
			}
		})
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	root, _ := cli.Build(cli.Env{}, nodetool.Module())
	for _, cmd := range root.Commands() {
		if !cmd.Hidden && !slices.Contains(ownCommands, cmd.Name()) { // the unsupported commands are hidden
			visit(cmd)
		}
	}
	return out
}

func (f feature) String() string {
	name := strings.TrimPrefix(f.cmd.CommandPath(), "ctl ")
	if f.flag != nil {
		name += " --" + f.flag.Name
	}
	return name
}

// without returns, for each use of the feature, a copy of the script that lacks this use.
func (f feature) without(scripts []script) (out []script) {
	for _, s := range scripts {
		for i, one := range s.steps {
			if one.verb != "ctl" || !slices.Contains(one.args, f.cmd.Name()) {
				continue
			}
			if cmd, _, _ := f.cmd.Root().Find(one.args); cmd != f.cmd {
				continue
			}
			if f.flag == nil {
				one = step{verb: "wait", args: []string{"0s"}}
			} else if one.args = f.withoutFlag(one.args); len(one.args) == len(s.steps[i].args) {
				continue
			}
			changed := s
			changed.steps = slices.Clone(s.steps)
			changed.steps[i] = one
			out = append(out, changed)
		}
	}
	return out
}

func (f feature) withoutFlag(args []string) []string {
	i := slices.IndexFunc(nodetool.Module().RewriteArgs(args), func(arg string) bool {
		return arg == "--"+f.flag.Name || arg == "-"+f.flag.Shorthand
	})
	switch {
	case i < 0:
		return args
	case f.flag.NoOptDefVal == "": // it takes a value
		return slices.Concat(args[:i], args[i+2:])
	}
	return slices.Concat(args[:i], args[i+1:])
}

type script struct {
	name   string
	layout sim.Layout
	steps  []step
}

type step struct {
	place string // file and line
	node  int
	fails bool
	verb  string
	args  []string
	text  string // everything after the verb
}

func readScripts(t *testing.T, pattern string) (out []script) {
	names, _ := filepath.Glob(pattern) // the pattern is valid
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for i, line := range strings.Split(string(text), "\n") {
			s := step{place: fmt.Sprintf("%s:%d", name, i+1)}
			if len(line) > 2 && line[0] == '@' {
				s.node, line = int(line[1]-'1'), line[3:]
			}
			line, s.fails = strings.CutPrefix(line, "fails ")
			s.verb, s.text, _ = strings.Cut(line, " ")
			s.args = strings.Fields(s.text)
			switch s.verb {
			case "", "#":
			case "==":
				out = append(out, script{name: s.args[0], layout: layoutOf(s.args[1:])})
			default:
				out[len(out)-1].steps = append(out[len(out)-1].steps, s)
			}
		}
	}
	return out
}

func layoutOf(pairs []string) sim.Layout {
	l := sim.Layout{Nodes: 1, Settings: map[string]string{}}
	counts := map[string]*int{"nodes": &l.Nodes, "datacenters": &l.Datacenters, "replicas": &l.Replicas}
	for _, pair := range pairs {
		if key, value, _ := strings.Cut(pair, "="); counts[key] != nil {
			*counts[key], _ = strconv.Atoi(value)
		} else {
			l.Settings[key] = value
		}
	}
	return l
}

// run returns the results of the script's nodetool steps, and the failures of all its steps, or only the first one.
func (s script) run(t *testing.T, onlyFirst bool) (results []peer.Result, err error) {
	harness.Run(t, 1, s.layout, func(r *harness.Cluster) {
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		x := &scriptRun{CtlSession: r.NewCtlSession(ctx), vars: map[string]string{"tmp": "/tmp"}}
		for i, n := range r.Nodes {
			x.vars[fmt.Sprint("id", i+1)] = n.HostID().String()
		}
		for i := 0; i < len(s.steps) && (err == nil || !onlyFirst); i++ {
			one := s.steps[i]
			if failure := x.step(one); (failure != nil) != one.fails {
				err = errors.Join(err, fmt.Errorf("%s: %s %s: %w\n%s", one.place, one.verb, one.text,
					cmp.Or(failure, errors.New("succeeded")), sim.Tail(x.Out)))
			}
		}
		results = x.results
		r.Nodes = nil // Scripts leave nodes in states in which CheckPlacement cannot run.
	})
	return results, err
}

// scriptRun is the state of a running script.
type scriptRun struct {
	*harness.CtlSession // its Out is the output of the last step of any kind
	vars                map[string]string
	results             []peer.Result // of the nodetool steps
}

var scriptVariable = regexp.MustCompile(`\$\{\w+\}`)

func (x *scriptRun) expand(text string) string {
	return scriptVariable.ReplaceAllStringFunc(text, func(v string) string { return x.vars[v[2:len(v)-1]] })
}

func (x *scriptRun) step(s step) (err error) {
	if s.verb == ">" || s.verb == "!" {
		return x.match(regexp.MustCompile("(?m)"+x.expand(s.text)), s.verb == ">")
	}
	if s.node >= len(x.Nodes) {
		return errors.New("no such node")
	}
	n, args := x.Nodes[s.node], strings.Fields(x.expand(strings.Join(s.args, " ")))
	x.Out = ""
	switch s.verb {
	case "ctl":
		return x.RunCtl(n, args)
	case "nodetool":
		return x.nodetool(n, args)
	case "join":
		return x.Wait()
	case "cql":
		return x.cql(n, args)
	case "fill":
		return x.fill(n, args)
	case "ls", "cat", "corrupt", "cp":
		return x.onFiles(n, s.verb, args)
	case "wait":
		var d time.Duration
		d, err = time.ParseDuration(args[0])
		x.RunFor(d)
	case "free":
		free, _ := strconv.ParseInt(args[0], 10, 64)
		n.LimitFreeSpace(free)
	case "seeds":
		n.Options.Seeds = args
		err = n.Reconfigure()
	case "kill":
		x.KillAndWait(n)
	case "start":
		x.RestartAndWait(n)
	case "add":
		x.AddNode()
	case "replace":
		x.Replace(n, false)
	case "log":
		x.Out = n.Log()
	case "sent":
		x.Out = x.Sent.String()
	case "see":
		if text, _ := os.ReadFile("../../../../" + args[0]); !strings.Contains(string(text), "func "+args[1]+"(") {
			return errors.New("no such test")
		}
	default:
		return errors.New("unknown step")
	}
	return err
}

func (x *scriptRun) match(pattern *regexp.Regexp, want bool) error {
	groups := pattern.FindStringSubmatch(x.Out)
	if (groups != nil) != want {
		return errors.New("the output is")
	}
	for i, group := range groups {
		x.vars[pattern.SubexpNames()[i]] = group
	}
	return nil
}

func (x *scriptRun) nodetool(n *sim.Node, args []string) error {
	var stdout, stderr strings.Builder
	wait := x.StartCtl(n, cli.Env{Name: "nodetool", Args: args, Out: &stdout, Err: &stderr})
	code, err := wait()
	if err != nil {
		return err
	}

	x.Out = stdout.String()
	x.results = append(x.results, peer.Result{ExitCode: code, Stdout: x.Out, Stderr: stderr.String()})
	return nil
}

func (x *scriptRun) cql(n *sim.Node, words []string) (err error) {
	level, err := helenus.ParseConsistency(words[0])
	if err == nil {
		words = words[1:]
	} else {
		level = helenus.One
	}
	if x.Out, err = x.Query(n, level, strings.Join(words, " ")); err != nil {
		x.Out = err.Error()
	}
	if words[0] == "CREATE" || words[0] == "ALTER" {
		x.RunFor(time.Second) // until all nodes have the new schema
	}
	return err
}

func (x *scriptRun) fill(n *sim.Node, args []string) error {
	for _, text := range harness.FillStatements(args) {
		if _, err := x.Query(n, helenus.One, text); err != nil {
			return err
		}
	}
	return nil
}

// onFiles runs a step on the matching files of a node's disk.
func (x *scriptRun) onFiles(n *sim.Node, verb string, args []string) error {
	t, pattern := x.T.(*testing.T), regexp.MustCompile(args[0])
	for _, name := range harness.EveryFile(t, n.Disk(), "/") {
		if !pattern.MatchString(name) {
			continue
		}
		text, err := vfs.ReadFile(n.Disk(), name, 1<<30)
		switch verb {
		case "ls":
			x.Out += fmt.Sprintln(name, len(text))
		case "cat":
			x.Out += string(text)
		case "corrupt":
			n.Tamper()
			harness.Corrupt(t, n.Disk(), name, "flipped", rand.New(rand.NewPCG(1, 1)))
		case "cp":
			err = errors.Join(err, n.Disk().MkdirAll(args[1]),
				vfs.WriteFile(n.Disk(), args[1]+"/"+path.Base(name), text))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
