package sim

import (
	"cmp"
	"context"
	"encoding/json"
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
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus"
	ctlbalance "helenus/ctl/balance"
	"helenus/ctl/cli"
	"helenus/ctl/nodetool"
	"helenus/ctl/rolling"
	"helenus/internal/adminapi/operation"
	"helenus/internal/test/peer"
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
	layout Layout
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

func layoutOf(pairs []string) Layout {
	l := Layout{Nodes: 1, Settings: map[string]string{}}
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
	inCluster(t, 1, s.layout, func(r *testCluster) {
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		x := &scriptRun{testCluster: r, ctx: ctx, vars: map[string]string{"tmp": "/tmp"}, sent: &strings.Builder{},
			join: func() error { return nil }}
		for i, n := range r.nodes {
			x.vars[fmt.Sprint("id", i+1)] = n.HostID().String()
		}
		for i := 0; i < len(s.steps) && (err == nil || !onlyFirst); i++ {
			one := s.steps[i]
			if failure := x.step(one); (failure != nil) != one.fails {
				err = errors.Join(err, fmt.Errorf("%s: %s %s: %w\n%s", one.place, one.verb, one.text,
					cmp.Or(failure, errors.New("succeeded")), tail(x.out)))
			}
		}
		results = x.results
		r.nodes = nil // Scripts leave nodes in states in which checkPlacement cannot run.
	})
	return results, err
}

// scriptRun is the state of a running script.
type scriptRun struct {
	*testCluster
	ctx  context.Context
	vars map[string]string
	out  string           // of the last step
	sent *strings.Builder // by the last ctl step
	join func() error     // waits for the last ctl step, and returns its result

	results []peer.Result // of the nodetool steps
}

var scriptVariable = regexp.MustCompile(`\$\{\w+\}`)

func (x *scriptRun) expand(text string) string {
	return scriptVariable.ReplaceAllStringFunc(text, func(v string) string { return x.vars[v[2:len(v)-1]] })
}

func (x *scriptRun) step(s step) (err error) {
	if s.verb == ">" || s.verb == "!" {
		return x.match(regexp.MustCompile("(?m)"+x.expand(s.text)), s.verb == ">")
	}
	if s.node >= len(x.nodes) {
		return errors.New("no such node")
	}
	n, args := x.nodes[s.node], strings.Fields(x.expand(strings.Join(s.args, " ")))
	x.out = ""
	switch s.verb {
	case "ctl":
		return x.ctl(n, args)
	case "nodetool":
		return x.nodetool(n, args)
	case "join":
		return x.join()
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
		n.limitFreeSpace(free)
	case "seeds":
		n.options.Seeds = args
		n.cfg, err = n.options.config()
	case "kill":
		x.die(n)
	case "start":
		x.restart(n)
	case "add":
		x.add()
	case "replace":
		x.replace(n, false)
	case "log":
		x.out = n.Log()
	case "sent":
		x.out = x.sent.String()
	case "see":
		if text, _ := os.ReadFile("../../../" + args[0]); !strings.Contains(string(text), "func "+args[1]+"(") {
			return errors.New("no such test")
		}
	default:
		return errors.New("unknown step")
	}
	return err
}

func (x *scriptRun) match(pattern *regexp.Regexp, want bool) error {
	groups := pattern.FindStringSubmatch(x.out)
	if (groups != nil) != want {
		return errors.New("the output is")
	}
	for i, group := range groups {
		x.vars[pattern.SubexpNames()[i]] = group
	}
	return nil
}

// recordingNode writes each request to a log.
type recordingNode struct {
	operation.Node

	mu  sync.Mutex // some commands send their requests concurrently
	log *strings.Builder
}

func (r *recordingNode) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	text, _ := json.Marshal(request) // the client reports an error
	r.mu.Lock()
	fmt.Fprintf(r.log, "%s %s\n", s.Name, text)
	r.mu.Unlock()

	return r.Node.Do(ctx, s, request)
}

func (x *scriptRun) ctl(n *Node, args []string) error {
	args, background := slices.DeleteFunc(slices.Clone(args), func(a string) bool { return a == "&" }),
		slices.Contains(args, "&")
	var out strings.Builder
	wait := x.start(n, cli.Env{Args: args, Out: &out, Err: &out})
	x.join = func() error {
		code, err := wait()
		if err != nil {
			return err
		}
		x.out = out.String()
		if code != 0 {
			return fmt.Errorf("exit code %d", code)
		}
		return nil
	}
	if !background {
		return x.join()
	}
	x.RunFor(500 * time.Millisecond)
	return nil
}

func (x *scriptRun) nodetool(n *Node, args []string) error {
	var stdout, stderr strings.Builder
	wait := x.start(n, cli.Env{Name: "nodetool", Args: args, Out: &stdout, Err: &stderr})
	code, err := wait()
	if err != nil {
		return err
	}

	x.out = stdout.String()
	x.results = append(x.results, peer.Result{ExitCode: code, Stdout: x.out, Stderr: stderr.String()})
	return nil
}

// start runs ctl on a node's machine, and returns a function that waits for its exit code.
func (x *scriptRun) start(n *Node, env cli.Env) (wait func() (int, error)) {
	args := env.Args
	if slices.Contains(args, "--bring-back-deleted") {
		x.Ledger.Forget()
	}
	x.noteOperation("/" + args[0])

	x.sent = &strings.Builder{}
	node := &recordingNode{Node: n.adminClient("127.0.0.1:7199"), log: x.sent}
	env.Dial = func(string) operation.Node { return node }
	env.NameOf = func(address string) string { return "name-of-" + address }

	code, ended := 0, atomic.Bool{}
	x.Go(fmt.Sprintf("ctl %s at %v", args[0], x.Elapsed()), func(*Actor) {
		defer ended.Store(true)
		ctx, cancel := context.WithTimeout(x.ctx, 2*time.Minute)
		defer cancel()
		code = cli.Run(ctx, env, nodetool.Module(), ctlbalance.Module(), rolling.Module())
	})
	return func() (int, error) {
		if !x.RunUntil(3*time.Minute, ended.Load) {
			return 0, errors.New("it does not end")
		}
		return code, nil
	}
}

func (x *scriptRun) cql(n *Node, words []string) (err error) {
	level, err := helenus.ParseConsistency(words[0])
	if err == nil {
		words = words[1:]
	} else {
		level = helenus.One
	}
	if x.out, err = x.query(n, level, strings.Join(words, " ")); err != nil {
		x.out = err.Error()
	}
	if words[0] == "CREATE" || words[0] == "ALTER" {
		x.RunFor(time.Second) // until all nodes have the new schema
	}
	return err
}

func (x *scriptRun) fill(n *Node, args []string) error {
	for _, text := range fillStatements(args) {
		if _, err := x.query(n, helenus.One, text); err != nil {
			return err
		}
	}
	return nil
}

// fillStatements returns the statements of a fill step.
func fillStatements(args []string) (texts []string) {
	from, _ := strconv.Atoi(args[1])
	to, _ := strconv.Atoi(args[2])
	value := make([]byte, 8<<10)
	for k := from; k < to; k++ {
		_, _ = rand.NewChaCha8([32]byte{byte(k)}).Read(value) // it never fails
		texts = append(texts, fmt.Sprintf("INSERT INTO %s (k, v) VALUES (%d, 0x%x)", args[0], k, value))
	}
	return texts
}

// onFiles runs a step on the matching files of a node's disk.
func (x *scriptRun) onFiles(n *Node, verb string, args []string) error {
	t, pattern := x.t.(*testing.T), regexp.MustCompile(args[0])
	for _, name := range everyFile(t, n.Disk(), "/") {
		if !pattern.MatchString(name) {
			continue
		}
		text, err := vfs.ReadFile(n.Disk(), name, 1<<30)
		switch verb {
		case "ls":
			x.out += fmt.Sprintln(name, len(text))
		case "cat":
			x.out += string(text)
		case "corrupt":
			n.Tamper()
			corrupt(t, n.Disk(), name, "flipped", rand.New(rand.NewPCG(1, 1)))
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
