package query

import (
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/proto"
	"helenus/internal/test/peer"
	"helenus/internal/test/randcql"
	"helenus/internal/test/testagent"
)

// TestRandomStatements runs random statements on a real helenus-agent and on a real
// Cassandra, through every version of the protocol, and compares all that a client
// sees. Both flush and compact meanwhile, and the agent is killed now and then. What
// differs is shown with the fewest statements that show it, as a data-driven test:
// put it into testdata/found.txt when it is fixed.
//
//	HELENUS_WITH=cassandra go test ./agent/query -run TestRandomStatements -statements 100000 -timeout 5h -v
//
// -parallel is the number of workers, each with a keyspace and a cluster of its own: five
// agents at replication factor 3, unless -nodes and -rf say otherwise. See agents.
//
// HELENUS_PEER_CQL=host:port uses a Cassandra that runs.
var (
	randomCount = flag.Int("statements", 0, "how many statements TestRandomStatements runs")
	randomSeed  = flag.Uint64("seed", 1, "the first seed of TestRandomStatements")
	randomNodes = flag.Int("nodes", 5, "the size of the cluster in TestRandomStatements")
	randomRF    = flag.Int("rf", 3, "the replication factor of that cluster, if it has as many nodes")
	randomStop  = flag.Int("differences", 5, "after how many differences TestRandomStatements ends")
)

// triesMax bounds how often the statements before a difference are run again to
// find the fewest.
const triesMax = 40

// statementsPerTable is how many statements run on one random table. Creating a table takes Cassandra as long as
// hundreds of statements.
const statementsPerTable = 2000

// What the agent is notified between statements; Cassandra does so by itself.
const (
	agentFlush   = "-- flush"
	agentCompact = "-- compact"
	agentKill    = "-- kill"
)

// requestGenerator generates the requests of TestRandomStatements.
type requestGenerator struct{ *randcql.Generator }

// pair runs each request on both sides.
type pair struct {
	t        *testing.T
	ours     *agents
	real     *versions
	keyspace string
	names    map[string]string // of the present table and its columns
	known    *known
}

// known is what all workers have seen.
type known struct {
	differences sync.Map // by kind: shown once
	// errors are those that both gave for one statement. Where a statement has two of them, which is notified is only
	// counted.
	errors sync.Map

	mu sync.Mutex
	// doubtful are statements for which both gave different errors, by these two. They
	// differ if one of the errors was never given by both.
	doubtful map[[2]string]string
	seed     uint64 // of the next table
	sum      counts
}

// counts are numbers of statements.
type counts struct {
	ran    int
	others int // another of several errors was told
	meant  int // differ as they are meant to
	found  int // differ else
}

func (c counts) String() string {
	return fmt.Sprintf("%d statements; of %d another of several errors was told, %d answers differ as they are meant "+
		"to, %d others were found",
		c.ran, c.others, c.meant, c.found)
}

// progress is how many statements lie between two lines in the log.
const progress = 1000

// next gives the seed of another table, unless enough is done.
func (k *known) next() (seed uint64, more bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.seed++
	return k.seed - 1, k.sum.ran < *randomCount && k.sum.found < *randomStop
}

// doubt keeps a statement until it is known which errors both give.
func (k *known) doubt(seed uint64, text, ours, real string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.doubtful[[2]string{errorIn(ours), errorIn(real)}] = fmt.Sprintf("seed %d: %s;\n---- Cassandra\n%s---- ours\n%s",
		seed, text, real, ours)
}

// settle shows the doubtful statements that differ.
func (k *known) settle(t *testing.T) {
	for errors, text := range k.doubtful {
		for _, e := range errors {
			if _, usual := k.errors.Load(e); !usual {
				t.Error(text)
				break
			}
		}
	}
}

// count adds one to a number of known.sum.
func (p *pair) count(number *int) {
	k := p.known
	k.mu.Lock()
	defer k.mu.Unlock()
	*number++
	if number == &k.sum.ran && k.sum.ran%progress == 0 {
		p.t.Logf("%v; seeds below %d", k.sum, k.seed)
	}
}

func (p *pair) run(texts ...string) {
	for _, to := range []target{p.ours, p.real} {
		for _, text := range texts {
			if got := to.do(ask{text: text, cl: helenus.One}); got.err != nil {
				p.t.Fatalf("%s: %v", text, got.err)
			}
		}
	}
}

// create drops and recreates a table, with its indexes and its view.
func (p *pair) create(definitions []string) {
	p.run("DROP MATERIALIZED VIEW IF EXISTS "+randcql.ViewName, "DROP TABLE IF EXISTS t", `DROP TABLE IF EXISTS "T_1"`,
		"TRUNCATE generated")
	for _, text := range definitions {
		p.run(randcql.Spell(p.names, text))
	}
	awaitBuilt(p.t, p.real, p.keyspace)
}

// differs runs a statement on both sides and gives the responses if they are not the same.
func (p *pair) differs(a ask) (ours, real string) {
	if strings.HasPrefix(a.text, "--") {
		p.ours.maintain(a.text)
		return "", ""
	}
	a.text = randcql.Spell(p.names, a.text)
	var texts [2]string
	for i, to := range []target{p.ours, p.real} {
		var out strings.Builder
		if a.verb == VerbExecute {
			prepared := to.do(ask{verb: VerbPrepare, text: a.text, version: a.version})
			showPrepared(&out, prepared, false)
			a.id = prepared.id
		}
		got := to.do(a)
		if got.err != nil && strings.Contains(got.err.Error(), "an earlier DROP of that column hides") {
			return "", "" // Cassandra would write the rest of the statement, and then hold other data
		}
		if a.page > 0 {
			got = allPages(to, a, got)
		}
		// our views leave out empty partition keys
		if to == target(p.real) && strings.HasSuffix(a.text, "* FROM "+randcql.ViewName) {
			got.rows = slices.DeleteFunc(got.rows, func(row [][]byte) bool { return len(row[0]) == 0 })
		}
		showAnswer(&out, got, false)
		texts[i] = out.String()
	}
	if texts[0] != texts[1] {
		if texts[0], texts[1] = comparable(texts[0]), comparable(texts[1]); texts[0] != texts[1] {
			return randcql.Plainly(p.names, texts[0]), randcql.Plainly(p.names, texts[1])
		}
	}
	if strings.Contains(texts[0], "error ") {
		p.known.errors.Store(errorIn(randcql.Plainly(p.names, comparable(texts[0]))), true)
	}
	return "", ""
}

// allPages reads on to the end: pages may be of different sizes.
func allPages(to target, a ask, got answer) answer {
	for n := 0; got.err == nil && got.paging != nil && n < 10000; n++ {
		a.paging = got.paging
		next := to.do(a)
		if next.err != nil {
			return next
		}
		got.rows, got.paging = append(got.rows, next.rows...), next.paging
	}
	return got
}

// javaWords are what messages have of the program that Cassandra is.
var javaWords = regexp.MustCompile(
	`(com\.fasterxml|java\.lang|Could not decode JSON|Error decoding JSON (value for|string)|Unable to convert .* to a duration|is not a valid blob representation).*`,
)

// otherIDs are those of results: Cassandra's tell the order of clustering columns,
// too, which no client sees.
var otherIDs = regexp.MustCompile(`(?m)^result [0-9a-f]+\n`)

// longFloats have more digits than a float or a double holds: Java before 19 wrote such.
var longFloats = regexp.MustCompile(`([0-9]\.[0-9]{5}|[0-9]\.[0-9]{14})[0-9]{1,3}(E|\b)`)

// longDecimals are calculated from doubles as Java before 19 wrote them, too.
var longDecimals = regexp.MustCompile(`\b([0-9]{16})[0-9]{1,4}(?:\.0)?\b|\b([0-9]\.[0-9]{11})[0-9]+`)

// signatures match the overloads of a user-defined function, which Cassandra lists in random order.
var (
	signatures = regexp.MustCompile(`signatures: q_chance_\d+\..*`)
	signature  = regexp.MustCompile(`q_chance_\d+\.\w+ : \([^)]*\)`)
)

func sortedSignatures(text string) string {
	all := signature.FindAllString(text, -1)
	slices.Sort(all)
	return "signatures: " + strings.Join(all, ", ")
}

// noDuration is nothing in the JSON of Cassandra, in JSON in JSON, too.
var noDuration = regexp.MustCompile(`(\\*")0ns(\\*")`)

// timestamps may be those that a node gives by itself, as it does to conditional
// writes: two nodes never give the same.
var timestamps = regexp.MustCompile(`\b1[0-9]{15}\b`)

func ofNode(timestamp string) string {
	micros, err := strconv.ParseInt(timestamp, 10, 64)
	if age := time.Since(time.UnixMicro(micros)); err != nil || age < -time.Minute || age > time.Hour {
		return timestamp
	}
	return "(a node's time)"
}

func comparable(text string) string {
	text = timestamps.ReplaceAllStringFunc(text, ofNode)
	text = strings.ReplaceAll(text, "system.tojson(", "system.to_json(") // whichever a process met first
	text = strings.ReplaceAll(text, "org.apache.cassandra.serializers.MarshalException: ", "")
	text = strings.ReplaceAll(text, "null value in condition for", "null value for")
	text = signatures.ReplaceAllStringFunc(text, sortedSignatures)
	text = longFloats.ReplaceAllStringFunc(text, func(number string) string {
		m := longFloats.FindStringSubmatch(number)
		return strings.TrimRight(m[1], "0") + m[2]
	})
	if strings.Contains(text, " decimal") || strings.Contains(text, "[json]") {
		text = longDecimals.ReplaceAllString(text, "$1$2")
	}
	text = noDuration.ReplaceAllString(text, "$1$2")
	return otherIDs.ReplaceAllString(javaWords.ReplaceAllString(text, "..."), "")
}

// unequal matches responses that differ on purpose; docs/applications/cql.md lists most.
var unequal = regexp.MustCompile(strings.Join([]string{
	`error 0x0000`,
	`error 0x000a`,
	`failures: UNKNOWN`,
	`starting time is greater`, // an exception of Cassandra's own
	// a user type's column cannot come back there
	`incompatible with previously dropped column .* of type frozen<tuple`,
	// the only clustering column of a compact table
	`Invalid empty or null value for column`,
	// by INSERT JSON of a compact table without a clustering key
	`Undefined column name column1`,
	// which 0xff00 is to Cassandra, until it looks
	`for a tinyint`,
	`LegacyTimeUUIDType`, // what min_timeuuid gives has no name there
	// it does not take a column that is not frozen there
	`of type frozen<(tuple|list|set)<frozen<`,
	// told sooner or later
	`Only monotonic functions|selecting only static columns|Range deletions are not`,
	`Attempted to (set|delete) an element|Invalid 'unset' value in condition|(Invalid|Unsupported) unset (value|set element)`, // of what there is not
	`SERIAL/LOCAL_SERIAL consistency may only be requested for one partition`,
	`Operation timed out - received only 0 responses`,            // as v3 has an exception
	`Invalid comparison with|Invalid null list in IN condition`,  // it checks conditions in random order
	`Invalid \w+ constant \(.*\) for .* of type (frozen<)?tuple`, // a number is no tuple
	`[Uu]nable to .* '0x`, // nor are bytes, which it stores as they are
	// it does not look at the level of a batch
	`level ANY is not yet supported for counter|inherently non-serializable`,
	`Invalid tuple type literal for \w+ of type (frozen<)?u\b`, // which it takes, and fails
	`Ambiguous '`, // whose response depends on the column's order, and a type's
	`Invalid (null|unset) value for element selection`,                  // of which other errors may be told first
	`Unsupported "!=" relation|LIKE restriction|for non counter column`, // which came with Cassandra 6
	`Unexpected receiver type`,                                          // of a calculation with lists
	// a user function's map, which is in any order there
	`\.counted\((?s:.*)': [0-9]+, '`,
	`['"][-+]58[0-9]{5}-[0-9]{2}-[0-9]{2}['"]`, // dates that no timestamp reaches
}, "|"))

var valuesOf = regexp.MustCompile(`'[^']*'|[a-z]*[0-9][0-9a-f.-]*`)

func valueless(text string) string { return valuesOf.ReplaceAllString(text, "") }

// faulty reports whether Cassandra's response to a statement may be wrong.
func faulty(text string) bool {
	// An element of a collection before a slice of it may lose the slice.
	if elementOf.MatchString(text) && strings.Contains(text, "..") {
		return true
	}
	return faults.MatchString(text)
}

var (
	elementOf = regexp.MustCompile(`\b[sv][0-9]\[[^].]*\]`)
	faults    = regexp.MustCompile(strings.Join([]string{
		` IF .*\[(true|false|\?)\]`,                           // any condition on an element by a boolean holds
		`SET .*[+] .*\b[sv][0-9](\[.*\] =| = [sv][0-9] - \[)`, // an index is that of the list as the statement makes it
		`\b[csv][0-9] IN \([^)]*(null|\?).*ALLOW FILTERING`,   // a filter by IN ends at a null
		`DELETE .* c[0-9] [<>]=? (null|\?)`,                   // a range that ends at null fails, or deletes nothing
		`to_json\([[{]|SELECT JSON (.*, )?\[[sv][0-9], `,      // of a list with null in it fails, or is not null
		`\bcounted\(.* AS |JSON .*\bcounted\(`,                // a user function's map is in any order
		`(min|max)\(to_?[jJ]son`,                              // may be that of a duration of nothing
	}, "|"))
)

// differsByTable reports whether the responses differ on purpose for this kind of table;
// docs/applications/cql.md lists most.
func (c *requestGenerator) differsByTable(text, ours, real string) bool {
	switch {
	case c.Compact && strings.Contains(ours, "Some clustering keys are missing"):
		return true
	case strings.Contains(text, " JSON ") && strings.Contains(ours, "\n false | ") &&
		strings.HasSuffix(real, "error 0x2200: ...\n"): // values that are not written
		return true
		// bytes for a tuple
	case ours == "error 0x2200: ...\n" && !strings.Contains(real, "error") && strings.Contains(text, "0x"):
		return c.HasTuples()
	}
	return (c.Conditional || c.Counting || c.Wild) && calculatedTime.MatchString(text) // each node chose its own
}

// calculatedTime is a timestamp as the operand of a function or an operator.
var calculatedTime = regexp.MustCompile(`(?i)([-+*/%(] *(max)?writetime\(|writetime\([^)]*\) *[-+*/%])`)

// errorIn is the first error in a response, without its values.
func errorIn(answer string) string {
	_, text, _ := strings.Cut(answer, "error ")
	text, _, _ = strings.Cut(text, "\n")
	return valueless(text)
}

// kindOf is what differences of one cause have in common, more or less: messages
// without values, or the statement where rows differ.
func kindOf(a ask, ours, real string) string {
	kind := ours + real
	if !strings.Contains(kind, "error") {
		kind = a.text
	}
	return valueless(kind)
}

// randomSettings are Cassandra's: what its own file forbids, and functions also on a machine
// that is busy.
const randomSettings = `user_defined_functions_enabled: true
user_defined_functions_warn_timeout: 50s
user_defined_functions_fail_timeout: 60s
dynamic_data_masking_enabled: true
materialized_views_enabled: true
`

func TestRandomStatements(t *testing.T) {
	if *randomCount == 0 {
		t.Skip("compares random statements with Cassandra; runs with -statements=N")
	}
	addr := peer.CQL(t, peer.Options{YAML: randomSettings, Heap: "1500m", Measured: *randomCount > 100*progress,
		UnsyncedSchema: true})
	binary := testagent.Build(t)
	known := &known{seed: *randomSeed, doubtful: make(map[[2]string]string)}
	t.Run("workers", func(t *testing.T) {
		for i := range flag.Lookup("test.parallel").Value.(flag.Getter).Get().(int) {
			t.Run(strconv.Itoa(i), func(t *testing.T) {
				keyspace := fmt.Sprintf("q_chance_%d", i)
				p := &pair{t: t, ours: newAgents(t, binary, keyspace, *randomNodes),
					real: newVersions(t, addr, keyspace), keyspace: keyspace, known: known}
				t.Parallel() // from here on: nodes that start side by side could find the same ports
				p.work()
			})
		}
	})
	known.settle(t)
	t.Logf("%v; seeds from %d, below %d", known.sum, *randomSeed, known.seed)
}

// work makes one table after the other.
func (p *pair) work() {
	p.run(randcql.CreateTypes()...)
	p.run(randcql.GeneratedTable)
	for _, text := range randcql.Functions {
		p.run(text)
	}
	for seed, more := p.known.next(); more; seed, more = p.known.next() {
		p.world(seed)
	}
}

// world makes a table and statements on it.
func (p *pair) world(seed uint64) {
	c := &requestGenerator{randcql.New(seed)}
	table := append([]string{c.Table()}, c.Companions()...)
	p.names = c.Spelling
	p.create(table)
	var before []ask
	for range statementsPerTable {
		a := c.request()
		if faulty(a.text) && !isSelect(a.text) {
			continue // both sides might then hold other data
		}
		p.count(&p.known.sum.ran)
		p.ours.level(&a)
		p.bind(c, &a)
		ours, real := p.differs(a)
		// Where a conditional write's level needs more replicas than there are, Cassandra
		// says so after the write, if it writes, and we before it.
		half := strings.Contains(a.text, " IF ") && (a.cl == helenus.Two || a.cl == helenus.Three)
		if ours == "" && real == "" {
			if isSelect(a.text) {
				continue
			}
			if half {
				return // both sides may now hold other data
			}
			if c.Counting && strings.Contains(a.text, "DELETE") && !strings.Contains(a.text, "USING TIMESTAMP") {
				return // from here on Cassandra's counters may go on from what a cache still has
			}
			before = append(before, a)
			continue
		}
		if unequal.MatchString(real) || unequal.MatchString(ours) || faulty(a.text) || half ||
			c.differsByTable(a.text, ours, real) {
			p.count(&p.known.sum.meant)
			if isSelect(a.text) || (!half && strings.Contains(ours, "error") && strings.Contains(real, "error")) {
				continue
			}
			return // both sides now hold other data
		}
		if strings.Contains(ours, "error") && strings.Contains(real, "error") {
			p.count(&p.known.sum.others)
			p.known.doubt(seed, a.text, ours, real)
			continue
		}
		if _, shown := p.known.differences.LoadOrStore(kindOf(a, ours, real), true); !shown {
			p.report(seed, table, before, a, ours, real)
			p.count(&p.known.sum.found)
		}
		return // both sides may hold other data, and all that follows would differ, too
	}
}

// requestTime is the now_in_seconds of all requests. Writes to several replicas are refused if it is in the past.
var requestTime = max(epoch, time.Now().AddDate(0, 0, 7).Unix())

// request is a statement, or what the agent is notified.
func (c *requestGenerator) request() ask {
	a := ask{cl: c.level(), serial: helenus.Serial, now: requestTime, version: proto.V5}
	if c.Some(20) {
		a.serial = helenus.LocalSerial
	}
	c.Markers = c.Some(55)
	switch {
	case c.Some(1):
		a.text = c.Pick(agentFlush, agentFlush, agentFlush, agentFlush, agentCompact, agentCompact, agentKill)
		return a
	case c.Some(1):
		a.text = c.Alter()
		return a
	case c.Some(3):
		a.text, a.cl = c.Generated(), helenus.Quorum
	case c.Some(45):
		if c.Stamped = c.Some(40) && !c.Conditional; c.Stamped {
			a.ts = c.Micros()
		}
		a.text = c.Write()
	default:
		a.text = c.Read()
		if c.Some(20) {
			a.page = 1 + c.IntN(4)
		}
		if c.Some(20) {
			a.cl = []helenus.Consistency{helenus.Serial, helenus.LocalSerial}[c.IntN(2)]
		}
	}
	// Older protocol versions cannot set the time in the request, so what has expired would depend on how fast each
	// server responds.
	if !strings.Contains(strings.ToLower(a.text), "ttl") {
		a.version -= proto.Version(max(0, c.IntN(5)-2))
	}
	return a
}

// level is a consistency level that one replica can meet, mostly.
func (c *requestGenerator) level() helenus.Consistency {
	if c.Some(3) {
		level := []helenus.Consistency{helenus.Any, helenus.Two, helenus.Three, helenus.EachQuorum,
			helenus.Serial}[c.IntN(5)]
		// Cassandra responds before it applies the write, and the next read may miss it.
		if level == helenus.Any && c.Conditional {
			return helenus.One
		}
		return level
	}
	return []helenus.Consistency{helenus.One, helenus.One, helenus.Quorum, helenus.All, helenus.LocalQuorum,
		helenus.LocalOne}[c.IntN(6)]
}

// bind gives values to a statement with markers, of the types that we say, prepared or
// not: Cassandra takes longer, and says so if it expects others. One that we refuse to
// prepare stays without.
func (p *pair) bind(c *requestGenerator, a *ask) {
	if !strings.Contains(a.text, "?") {
		return
	}
	prepared := p.ours.do(ask{verb: VerbPrepare, text: randcql.Spell(p.names, a.text)})
	if prepared.err != nil {
		return
	}
	if c.Some(60) {
		a.verb = VerbExecute
	}
	for _, m := range prepared.params {
		// a node's time is later than DROPs of columns
		v := Value{Unset: c.Some(2) && a.version > proto.V3 && (c.Wild || m.Name != "[timestamp]")}
		if !v.Unset && !c.Some(3) {
			v.Bytes = c.Bound(randcql.Plainly(p.names, m.Name), m.Type)
		}
		a.values = append(a.values, v)
	}
}

// report shows a difference with the fewest statements before it that show it.
func (p *pair) report(seed uint64, table []string, before []ask, a ask, ours, real string) {
	kind := kindOf(a, ours, real)
	still := func(some []ask) bool {
		p.create(table)
		for _, b := range some {
			if ours, real := p.differs(b); ours != real {
				return false
			}
		}
		ours, real := p.differs(a)
		return ours != real && kindOf(a, ours, real) == kind
	}
	if !still(before) {
		p.t.Logf("seed %d: once only, behind\n%s\n%s;\n---- Cassandra\n%s---- ours\n%s", seed, listing(before), a.text,
			real, ours)
		return
	}
	fewest := before
	calm := slices.DeleteFunc(slices.Clone(before), func(b ask) bool { return strings.HasPrefix(b.text, "--") })
	if still(calm) {
		fewest = calm
	}
	tries := 0
	for size := len(fewest); size > 0 && tries < triesMax; size /= 2 {
		for i := 0; i < len(fewest) && tries < triesMax; tries++ {
			without := slices.Concat(fewest[:i], fewest[min(i+size, len(fewest)):])
			if still(without) {
				fewest = without
			} else {
				i += size
			}
		}
	}
	if still(fewest) {
		ours, real = p.differs(a)
	}
	p.t.Errorf("seed %d, page size %d, version %d, %v, values %v, names %v\n\n%s;\n%s\n%s;\n---- "+
		"Cassandra\n%s---- ours\n%s", seed, a.page, a.version, a.cl, a.values, p.names,
		strings.Join(table, ";\n"), listing(fewest), a.text, real, ours)
}

// listing is what was asked, line by line.
func listing(all []ask) string {
	var texts []string
	for _, b := range all {
		text := b.text + ";"
		if len(b.values) > 0 || b.ts != 0 {
			text += fmt.Sprintf(" -- version %d, timestamp %d, values %v", b.version, b.ts, b.values)
		}
		texts = append(texts, text)
	}
	return strings.Join(texts, "\n")
}
