package sim

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"helenus/internal/test/testenv"
)

var isShard = flag.Bool("shard", false, "run the tests in this process, which another one has started")

// Main is the TestMain of a package of simulations. It runs each test in a process of its own, several at a time. The
// tests cannot use t.Parallel, because they seed the global random source and need one processor each.
func Main(m *testing.M) {
	flag.Parse()
	if shouldShard() {
		os.Exit(runShards())
	}
	// The scheduler collects at half of this; see avoidPreemption. At the default, collecting is a sixth of the cost.
	debug.SetGCPercent(800)
	if !testenv.Race() {
		runtime.GOMAXPROCS(1) // see testenv.OneProcessor
	}
	m.Run()
}

// shouldShard reports whether the flags allow several processes. A profile, for example, needs a single one.
func shouldShard() bool {
	allowed := []string{"test.count", "test.paniconexit0", "test.parallel", "test.run", "test.short", "test.skip",
		"test.testlogfile", "test.timeout", "test.v"}
	hasOtherFlags := false
	flag.Visit(func(f *flag.Flag) { hasOtherFlags = hasOtherFlags || !slices.Contains(allowed, f.Name) })
	selectsSubtests := strings.Contains(flagValue[string]("test.run"), "/")
	return !hasOtherFlags && !selectsSubtests && !testenv.Race() && flagValue[int]("test.parallel") > 1
}

func flagValue[T any](name string) T { return flag.Lookup(name).Value.(flag.Getter).Get().(T) }

// seedLine is how a shard asks for a process for one of its seeds.
var seedLine = regexp.MustCompile(`(?m)^=== SEED (\d+)$`)

// EachSeed runs a subtest for each seed, in parallel processes if possible. The seeds must come from
// testenv.SeedList, because each process runs the calling test again, with variables that select its seed.
func EachSeed(t *testing.T, seeds []uint64, test func(t *testing.T, seed uint64)) {
	for _, seed := range seeds {
		if *isShard && len(seeds) > 1 {
			fmt.Println("=== SEED", seed)
			continue
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) { test(t, seed) })
	}
}

// shards runs the processes of one run of the tests, and merges their output.
type shards struct {
	dir     string        // for the logs of inputs
	slots   chan struct{} // holds an element for each running process
	running sync.WaitGroup

	mu     sync.Mutex // guards the fields below, and standard output
	failed bool
	inputs []byte // the files and variables that the tests have read, by which go test caches the result
}

// inputsHeader begins the file that -test.testlogfile names.
const inputsHeader = "# test log\n"

// runShards runs the selected tests, and returns the exit code.
func runShards() int {
	list, err := exec.Command(os.Args[0], "-test.list=(?:"+flagValue[string]("test.run")+")").CombinedOutput()
	if err != nil {
		fmt.Printf("list the tests: %v\n%s", err, list)
		return 1
	}
	dir, err := os.MkdirTemp("", "shards")
	if err != nil {
		fmt.Println(err)
		return 1
	}
	defer func() { _ = os.RemoveAll(dir) }() // a leftover does not change the result
	s := &shards{dir: dir, slots: make(chan struct{}, flagValue[int]("test.parallel")), inputs: []byte(inputsHeader)}
	if len(list) == 0 {
		fmt.Println("testing: warning: no tests to run")
	}
	for test := range strings.FieldsSeq(string(list)) {
		s.start(test, nil)
	}
	s.running.Wait()
	if s.failed {
		fmt.Println("FAIL")
		return 1
	}
	if name := flagValue[string]("test.testlogfile"); name != "" {
		if err := os.WriteFile(name, s.inputs, 0o600); err != nil {
			fmt.Println(err)
			return 1
		}
	}
	fmt.Println("PASS")
	return 0
}

// start waits for a free slot, and starts a process for a test. env has additional variables.
func (s *shards) start(test string, env []string) {
	s.slots <- struct{}{}
	s.running.Go(func() {
		seeds := s.run(test, env)
		<-s.slots
		for _, seed := range seeds {
			s.start(test, testenv.OnlySeed(seed))
		}
	})
}

// packageResult matches the lines with which a process describes its whole run.
var packageResult = regexp.MustCompile(`(?m)^(PASS|FAIL|testing: warning: no tests to run)\n`)

// run runs one process and prints its output. It returns the seeds that the test has left to other processes.
func (s *shards) run(test string, env []string) (seeds []uint64) {
	inputsFile := fmt.Sprint(s.dir, "/", test, env)
	overrides := []string{"-shard", "-test.run=^" + test + "$", "-test.testlogfile=" + inputsFile}
	cmd := exec.Command(os.Args[0], slices.Concat(os.Args[1:], overrides)...)
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	var inputs []byte
	if err == nil {
		inputs, err = os.ReadFile(inputsFile)
	}
	for _, match := range seedLine.FindAllSubmatch(out, -1) {
		seed, _ := strconv.ParseUint(string(match[1]), 10, 64) // EachSeed has printed a uint64
		seeds = append(seeds, seed)
	}
	slices.Sort(seeds)
	seeds = slices.Compact(seeds) // -count repeats them

	s.mu.Lock()
	defer s.mu.Unlock()
	s.inputs = append(s.inputs, bytes.TrimPrefix(inputs, []byte(inputsHeader))...)
	if err == nil && len(seeds) > 0 {
		return seeds // the test has not run yet
	}
	fmt.Printf("%s", packageResult.ReplaceAll(out, nil))
	if err != nil {
		s.failed = true
		if !bytes.Contains(out, []byte("--- FAIL: "+test+" ")) { // it has crashed, or has been killed
			fmt.Printf("\n--- FAIL: %s (%v)\n", test, err)
		}
		if !bytes.Contains(out, []byte(replayPrefix)) {
			fmt.Printf("    %s%s\n", replayPrefix, testenv.ReplayCommand(test, cmd.Env))
		}
	}
	return seeds
}

// NeedDeterminism skips a test that compares traces if the race detector is on.
func NeedDeterminism(t *testing.T) {
	if testenv.Race() {
		t.Skip("with the race detector, Go runs goroutines in a random order even on one processor")
	}
}
