package campaign

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/stress"
	"helenus/stress/classic"
	"helenus/stress/gen"
	"helenus/stress/ops"
	"helenus/stress/profile"
	"helenus/stress/report"
)

// Env provides a campaign's output, files, network and clock.
type Env struct {
	Out, Err io.Writer
	Terminal bool // Out is an interactive terminal
	// Dial opens connections. If nil, TCP is used.
	Dial   func(ctx context.Context, address string) (net.Conn, error)
	Read   func(name string) ([]byte, error)         // reads a file or URL
	Create func(name string) (io.WriteCloser, error) // creates or truncates a file
	// Command runs a shell command.
	Command func(ctx context.Context, text string, out, err io.Writer) error
	// Worker starts Work on one of --clients, and returns its input and output.
	Worker func(ctx context.Context, host string) (io.ReadWriteCloser, error)
	// Serve serves HTTP at an address until the result is closed.
	Serve func(address string, h http.Handler) (io.Closer, error)
	// Metrics fetches a node's metrics in Prometheus format. If nil, metrics are not collected.
	Metrics func(ctx context.Context, host string) ([]byte, error)
	Now     func() time.Time
	// Driver and Sleep are passed on to stress.Config.
	Driver func(*stress.Config) (stress.Driver, error)
	Sleep  func(time.Duration)
}

// ErrFailed means that operations or verification failed. The details have already been printed.
var ErrFailed = errors.New("the load failed: see above")

// target is a profile and its table.
type target struct {
	profile *profile.Profile
	table   *ops.Table
}

// Campaign is the execution of one cassandra-stress command line, which can consist of a warm-up and several runs.
type Campaign struct {
	*classic.Settings
	env Env
	out io.Writer
	// topology changes only between runs.
	topology
	discovery discovery
	conn      *client.Conn // control connection, for everything but the load
	targets   []target
	tokens    []int64
	logs      *logs
	bar       *report.Bar       // nil unless the output is a terminal
	files     map[string][]byte // the profiles, by name
	seeds     *ops.Seeds        // see loadSpec.Resume
	ranges    *ops.Ranges       // likewise
	workers   []*worker
	replayed  stress.Load // if set, it replaces the load of the settings
	// clientLoad is the load on the busiest client in the last run.
	clientLoad ClientLoad
	legend     []string // explains the names of the kinds in the reports
}

// Run executes a command line.
func Run(ctx context.Context, s *classic.Settings, env Env) error {
	c, err := open(s, env)
	if err != nil {
		return err
	}
	if !s.Log.NoSettings {
		s.Print(c.out)
	}
	if err := c.start(ctx); err != nil {
		return c.logs.end(err)
	}
	defer c.Close()

	if s.Partitions == 0 && strings.Contains(" "+s.Line+" ", " n=0 ") {
		fmt.Fprintln(c.out, "N=0: SCHEMA CREATED, NOTHING ELSE DONE.")
		return c.logs.end(nil)
	}
	if err := c.ready(ctx); err != nil {
		return c.finish(err)
	}
	if s.Rate.Threads > 0 {
		_, err = c.Once(ctx, s.Rate.Threads)
	} else {
		err = c.search(ctx)
	}
	var serverErr *helenus.Error
	if errors.As(err, &serverErr) && serverErr.Code == helenus.CodeInvalid && c.Command != "user" {
		err = fmt.Errorf("%w: run write first, with the same -schema and -col", err)
	}
	return c.finish(err)
}

// finish prints the last line of cassandra-stress, by which report tools judge a log, and closes the files.
func (c *Campaign) finish(loadErr error) error {
	last := "END"
	if loadErr != nil || c.logs.failure() != nil {
		last = "FAILURE"
	}
	fmt.Fprintln(c.out, last)
	return c.logs.end(loadErr)
}

// RunPreset runs the built-in load once, and writes its reports. The result is nil if the load did not start.
func RunPreset(ctx context.Context, s *classic.Settings, env Env) (*stress.Result, error) {
	c, err := Start(ctx, s, env)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	if err := c.ready(ctx); err != nil {
		return nil, c.logs.end(err)
	}
	res, err := c.Once(ctx, s.Rate.Threads)
	return res, c.logs.end(err)
}

// Start connects to the cluster and creates the tables. The caller must close the Campaign.
func Start(ctx context.Context, s *classic.Settings, env Env) (*Campaign, error) {
	c, err := open(s, env)
	if err != nil {
		return nil, err
	}
	if err := c.start(ctx); err != nil {
		return nil, err
	}
	return c, nil
}

// open returns a Campaign that has its logs, and nothing else yet.
func open(s *classic.Settings, env Env) (*Campaign, error) {
	if env.Now == nil {
		env.Now = time.Now
	}
	c := &Campaign{Settings: s}
	if env.Terminal {
		c.bar = report.NewBar(env.Out)
		env.Out, env.Err = c.bar, c.bar.Beside(env.Err)
	}
	c.env = env
	var err error
	c.logs, err = openLogs(s, env)
	if err != nil {
		return nil, err
	}
	c.out = &lockedWriter{w: c.logs.text}
	return c, nil
}

// start does the rest of Start. If it fails, the Campaign is closed.
func (c *Campaign) start(ctx context.Context) (err error) {
	c.warnIgnored()
	if err = errors.Join(c.readTrace(), c.readProfiles()); err == nil {
		if err = c.connect(ctx); err == nil {
			err = c.define(ctx)
		}
	}
	if err == nil {
		err = c.startWorkers(ctx)
	}
	if err != nil {
		c.Close()
	}
	return err
}

// Close clears the progress bar, stops the workers and closes the control connection.
func (c *Campaign) Close() {
	c.bar.Show("")
	c.closeWorkers()
	c.discovery.disconnect()
	if c.conn != nil {
		_ = c.conn.Close() // never fails
	}
}

// Overlay merges insert settings. It returns the profile's settings p, with each one that is also set in the command
// line's settings s replaced by that value.
func Overlay(p *profile.Insert, s *profile.Insert) profile.Insert {
	i := *p
	if !s.Partitions.IsZero() {
		i.Partitions = s.Partitions
	}
	if !s.Select.Spec.IsZero() {
		i.Select = s.Select
	}
	if !s.Filled.Spec.IsZero() {
		i.Filled = s.Filled
	}
	if s.Batch != nil {
		i.Batch = s.Batch
	}
	if s.Level != nil {
		i.Level = s.Level
	}
	return i
}

func (c *Campaign) readProfile(name string) (p *profile.Profile, err error) {
	if c.files == nil {
		c.files = map[string][]byte{}
	}
	if c.files[name] == nil {
		c.files[name], err = c.env.Read(name)
		if err != nil {
			return nil, fmt.Errorf("profile: %w", err)
		}
	}
	p, err = profile.Parse(name, c.files[name])
	if err != nil || c.Scratch.Keyspace == "" {
		return p, err
	}
	return p.AsSample().MovedTo(c.Scratch.Keyspace, c.Scratch.Protected)
}

func (c *Campaign) readProfiles() error {
	if c.Preset != nil {
		c.targets = []target{{c.Preset.Profile(), &ops.Table{}}}
	}

	for _, name := range c.Profiles {
		p, err := c.readProfile(name)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(c.targets, func(t target) bool { return t.profile.Name == p.Name }) {
			return fmt.Errorf("%s: two profiles are named %s; give one of them a specname", name, p.Name)
		}

		insert := Overlay(&p.Insert, &c.Insert)
		if c.Population.Visits.IsZero() {
			c.Population.Visits = insert.Visits
		}
		if c.Population.Revisit.IsZero() {
			c.Population.Revisit = insert.Revisit
		}
		table := &ops.Table{Shapes: p.Columns, Varied: p.Varied, Order: c.Order, Insert: insert, Slice: c.Scratch.Slice}
		c.targets = append(c.targets, target{p, table})
	}

	for _, w := range c.Mix {
		if c.Command != "user" {
			break
		}
		if _, _, err := c.operation(w.Name); err != nil {
			return err
		}
	}
	return nil
}

// builtIn are the operations that every profile has. They shadow queries with the same name.
var builtIn = []string{"insert", "validate"}

// operation resolves an operation name from the ops(...) argument to its profile and its name within that profile. The
// name has the form profile.operation, or just operation for the first profile.
func (c *Campaign) operation(name string) (*target, string, error) {
	t, short := &c.targets[0], name
	if i := strings.LastIndexByte(name, '.'); i >= 0 {
		at := slices.IndexFunc(c.targets, func(t target) bool { return t.profile.Name == name[:i] })
		if at < 0 {
			return nil, "", fmt.Errorf("ops: %s: there is no profile named %s", name, name[:i])
		}
		t, short = &c.targets[at], name[i+1:]
	}
	names := slices.Clone(builtIn)
	for _, q := range t.profile.Queries {
		names = append(names, q.Name)
	}
	for _, s := range t.profile.Scans {
		names = append(names, s.Name)
	}
	for _, n := range names {
		if strings.EqualFold(n, short) {
			return t, n, nil
		}
	}
	return nil, "", fmt.Errorf("ops: unknown operation %s in %s; available: %s", name, t.profile.File,
		strings.Join(names, ", "))
}

// config returns the settings that all runs and connections share.
func (c *Campaign) config() stress.Config {
	cfg := stress.Config{
		Addresses:    c.addresses,
		Dial:         c.env.Dial,
		Sleep:        c.env.Sleep,
		Driver:       c.env.Driver,
		Username:     c.Mode.User,
		Password:     c.Mode.Password,
		LZ4:          c.Mode.Compression != "none",
		Version:      proto.Version(c.Mode.Version),
		Retries:      c.Errors.Retries,
		StopOnError:  !c.Errors.Ignore,
		Reconnect:    true,
		Ring:         c.ring,
		Interval:     c.Log.Interval,
		LastInterval: true,
	}
	return cfg
}

// define creates the keyspaces and tables, waits for schema agreement, and reads the table definitions and the ring.
func (c *Campaign) define(ctx context.Context) error {
	var made []string
	if c.Command == "write" || c.Command == "counter_write" {
		made = c.statements()
	}
	for _, text := range made {
		if _, err := c.conn.Query(ctx, text); err != nil {
			return fmt.Errorf("%s: %w", text, err)
		}
	}
	for _, t := range c.targets {
		if err := ops.Define(ctx, c.conn, t.profile); err != nil {
			return err
		}
	}
	unreachable, err := stress.AwaitSchemaAgreement(ctx, c.config(), c.conn)
	if err != nil {
		return err
	}
	for _, a := range unreachable {
		fmt.Fprintf(c.out, "%s is unreachable; it will get load once it responds\n", a)
	}
	return c.readTables(ctx)
}

// readTables reads the table definitions and the ring.
func (c *Campaign) readTables(ctx context.Context) error {
	keyspace := c.Schema.Keyspace
	for i, t := range c.targets {
		schema, err := c.readSchema(ctx, t.profile)
		if err != nil {
			return fmt.Errorf("%s: %w", t.profile.File, err)
		}
		if err := c.sendable(schema); err != nil {
			return fmt.Errorf("%s: %w", t.profile.File, err)
		}
		c.targets[i].table.Schema = schema
		if c.Preset == nil {
			c.warnProfile(t.profile, schema)
			c.warnShape(ctx, &t)
		}
		if i == 0 {
			keyspace = schema.Keyspace
		}
	}
	if c.Own.Routing && len(c.tokens) > 0 {
		c.discovery.keyspace = keyspace
	}
	if err := c.discovery.readRing(ctx, c.conn, &c.topology); err != nil {
		return fmt.Errorf("%w (run write first, or use --no-routing)", err)
	}
	return nil
}

// standard describes the built-in tables of cassandra-stress.
func (c *Campaign) standard() *ops.Standard {
	return &ops.Standard{
		Keyspace:   c.Schema.Keyspace,
		KeySize:    c.KeySize,
		Columns:    c.Column.Names,
		Size:       c.Column.Size,
		Add:        c.Add,
		Slice:      c.Column.Slice,
		Timestamp:  c.Column.Timestamp,
		SkipVerify: c.Errors.SkipValidation,
	}
}

// statements returns the CQL that creates the built-in keyspace and tables.
func (c *Campaign) statements() []string {
	s := &c.Schema
	text := "CREATE KEYSPACE IF NOT EXISTS " + quote(s.Keyspace) + " WITH replication = " + mapLiteral(s.Replication)
	options := " WITH compression = {}"
	if s.Compression != "" {
		options = " WITH compression = " + mapLiteral(map[string]string{"class": s.Compression})
	}
	if len(s.Compaction) > 0 {
		options += " AND compaction = " + mapLiteral(s.Compaction)
	}
	return append([]string{text}, c.standard().Definitions(c.Command == "counter_write", options)...)
}

// loadSpec selects the load of one run.
type loadSpec struct {
	Partitions int64  // how many partitions to visit; 0 means no limit
	Only       string // if set, the only operation of the mix to run
	// Resume continues in the sequences of partitions and of token ranges where the previous such run stopped. Scans
	// start over after the last range, because they would otherwise end the whole run.
	Resume bool
}

// ClientLoad is the busy fraction of a client's CPUs during a run.
type ClientLoad struct {
	Client string
	Busy   float64
}

func ownLoad(res *stress.Result) ClientLoad {
	return ClientLoad{"this client", res.ClientCPU / 1e6 * res.Rate / float64(runtime.GOMAXPROCS(0))}
}

// Limits reports whether the client, rather than the cluster, may have limited the run.
func (l ClientLoad) Limits() bool { return l.Busy > clientBusy }

// String describes the limit and its remedy.
func (l ClientLoad) String() string {
	return fmt.Sprintf("the CPU of %s (%.0f%% busy): add client machines with --clients", l.Client, 100*l.Busy)
}

// run runs a load on the workers, or on this machine if there are none.
func (c *Campaign) run(ctx context.Context, spec loadSpec, cfg stress.Config) (res *stress.Result, err error) {
	cfg.Load = c.replayed
	if cfg.Load == nil {
		cfg.Load, err = c.load(spec)
	}
	if err != nil {
		return nil, err
	}
	if len(c.workers) > 0 {
		return c.runOnWorkers(ctx, spec, &cfg)
	}
	latest := c.topology
	cfg.Discover = func(ctx context.Context) ([]string, *stress.Ring, error) {
		err := c.discovery.refresh(ctx, cfg, &latest)
		return latest.addresses, latest.ring, err
	}
	if res, err = stress.Run(ctx, cfg); res != nil {
		c.clientLoad = ownLoad(res)
	}
	c.topology = latest
	return res, err
}

// beyondSample draws partition numbers that are above the partition numbers of any sample, and so many that they hardly
// repeat. They stay below 2^48, because the generators ignore higher bits.
const beyondSample = "uniform(1000b..200000b)"

// load builds the weighted mix of operations.
func (c *Campaign) load(spec loadSpec) (*ops.Load, error) {
	population := c.Population
	if c.Scratch.Partitions > 0 && !population.Dist.IsZero() {
		population.Dist = population.Dist.Rescale(c.Scratch.Partitions)
	}
	seeds, err := ops.NewSeeds(population)
	if err != nil {
		return nil, err
	}
	if spec.Resume {
		c.seeds = cmp.Or(c.seeds, seeds)
		seeds = c.seeds
	}

	opt := ops.Options{
		Level:      c.Level,
		Serial:     c.Serial,
		Unprepared: c.Mode.Unprepared,
		Partitions: spec.Partitions,
		Share:      c.Population.Share,
		Random:     c.Own.Seed,
		Routed:     c.discovery.keyspace != "",
	}
	if opt.Random == 0 {
		opt.Random = uint64(c.env.Now().UnixNano())
	}
	if c.Scratch.Grows {
		opt.Unwritten = gen.MustSpec(beyondSample)
	}
	if len(c.Mix) > 1 {
		opt.Runs = c.Runs
	}

	if c.Preset != nil {
		return c.Preset.NewLoad(opt)
	}

	l := ops.NewLoad(opt, seeds)
	ranges := &ops.Ranges{Ends: c.tokens, Split: c.Scan.Split, Wrap: c.Scan.Wrap || spec.Resume, Share: opt.Share}
	if spec.Resume {
		c.ranges = cmp.Or(c.ranges, ranges)
		ranges = c.ranges
	}

	for _, w := range c.Mix {
		if w.Share == 0 || cmp.Or(spec.Only, w.Name) != w.Name {
			continue
		}
		if err := c.addTo(l, w, ranges); err != nil {
			return nil, err
		}
	}
	return l, nil
}

func (c *Campaign) addTo(l *ops.Load, w classic.Weight, ranges *ops.Ranges) error {
	if c.Command != "user" {
		kind := map[string]ops.StandardKind{
			"write":         ops.Write,
			"read":          ops.Read,
			"counter_write": ops.CounterWrite,
			"counter_read":  ops.CounterRead,
		}[w.Name]
		return l.Standard(kind, w.Share, c.standard())
	}

	t, short, err := c.operation(w.Name)
	if err != nil {
		return err
	}
	switch short {
	case "insert":
		return l.Insert(w.Name, w.Share, t.table)
	case "validate":
		return l.Validate(w.Name, w.Share, t.table)
	}

	for _, q := range t.profile.Queries {
		if q.Name == short {
			return l.Query(w.Name, w.Share, t.table, q, c.Own.Verify && !c.Errors.SkipValidation)
		}
	}

	for _, s := range t.profile.Scans {
		if s.Name != short {
			continue
		}
		if c.conn != nil && len(c.tokens) == 0 {
			return fmt.Errorf("%s: token range queries need Murmur3Partitioner", w.Name)
		}
		return l.Scan(w.Name, w.Share, t.table.Schema, s, ranges)
	}

	return fmt.Errorf("no operation %s", w.Name)
}
