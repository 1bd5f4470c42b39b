package replication

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/ctl/load"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// loading is a cluster whose table ks.r has been snapshotted on all nodes, to be loaded into ks.copy.
type loading struct {
	*harness.Cluster
	keys    []string
	files   *vfstest.Mem // the operator's machine
	dirs    []string
	uploads int
	// beforeUpload, if set, is called by the scheduler before each upload, with the number of earlier ones.
	beforeUpload func(count int)
	bringBack    bool
}

func inLoading(t *testing.T, layout sim.Layout, test func(l *loading)) {
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		l := &loading{Cluster: r, files: vfstest.NewMem()}
		r.Define(sim.WorkloadTable("ks.copy"))
		for i := range 40 {
			l.keys = append(l.keys, fmt.Sprint("k", i))
			r.Must(r.Nodes[0], helenus.All,
				fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('k%d', %d) USING TIMESTAMP %[2]d", i, i+1))
		}
		for _, n := range r.Nodes {
			if n.Options.Datacenter != "dc1" {
				continue
			}
			r.Operate(n, "/snapshots", `{"name": "kept", "keyspaces": ["ks"]}`)
			dir := "/" + n.Name() + "/ks/copy"
			l.dirs = append(l.dirs, dir)
			for _, name := range harness.EveryFile(t, n.Disk(), "/data/ks") {
				if _, file, ok := strings.Cut(name, "/snapshots/kept"); ok && strings.Contains(name, "/r-") {
					data, err := vfs.ReadFile(n.Disk(), name, 1<<20)
					if err = cmp.Or(err, l.files.MkdirAll(dir), vfs.WriteFile(l.files, dir+file, data)); err != nil {
						t.Fatal(err)
					}
				}
			}
		}
		test(l)
	})
}

// start runs ctl load through the first node. The function that it returns waits for the load, which must fail with
// an error that contains words, or succeed if words is empty.
func (l *loading) start() (wait func(words string) load.Progress) {
	var done atomic.Bool
	var err error
	loader := &load.Loader{FS: l.files, Parallel: 1, PieceBytes: 300, JournalDir: "/cache", Warnings: io.Discard,
		BringBackDeleted: l.bringBack}
	l.uploads = 0
	l.Go(fmt.Sprint("loader at ", l.Elapsed()), func(a *sim.Actor) {
		defer done.Store(true)
		node := harness.AdminClient(l.Nodes[0], "127.0.0.1:7199")
		loader.Node = operation.Handlers{
			operation.LoadPlan.By(func(ctx context.Context, r report.LoadPlanRequest) (report.LoadPlan, error) {
				return operation.LoadPlan.Ask(ctx, node, r)
			}),
			operation.LoadEnd.By(func(ctx context.Context, r report.LoadEndRequest) (report.Empty, error) {
				return operation.LoadEnd.Ask(ctx, node, r)
			}),
			operation.Load.By(func(ctx context.Context, r report.LoadRequest) (report.Empty, error) {
				if l.beforeUpload != nil {
					count := l.uploads
					done := make(chan struct{})
					l.At(0, "upload", func() { l.beforeUpload(count); close(done) })
					<-done
				}
				l.uploads++
				return operation.Load.Ask(ctx, node, r)
			}),
		}
		if err = loader.Prepare(context.Background(), l.dirs); err == nil {
			err = loader.Run(context.Background())
		}
	})
	return func(words string) load.Progress {
		if !l.RunUntil(5*time.Minute, done.Load) {
			l.Errorf("the load did not finish")
		} else if (err == nil) != (words == "") || (err != nil && !strings.Contains(err.Error(), words)) {
			l.Errorf("the load ended with %v, want %q", err, words)
		}
		return loader.Progress()
	}
}

// wantLoaded checks that each node has exactly those rows in ks.copy that it has in ks.r.
func (l *loading) wantLoaded() {
	l.VerifyOwnership("ks")
	for _, n := range l.Nodes {
		want, err1 := l.Replica(n, "ks.r", l.keys)
		got, err2 := l.Replica(n, "ks.copy", l.keys)
		if err := cmp.Or(err1, err2); err != nil || len(want.Partitions) == 0 ||
			!maps.Equal(got.Partitions, want.Partitions) {
			l.Errorf("%s has %v, want %v; error %v", n.Name(), got.Partitions, want.Partitions, err)
		}
	}
}

// TestLoadResumes loads the SSTables of one datacenter into two. A replica loses power during the load.
func TestLoadResumes(t *testing.T) {
	testenv.Slow(t)
	inLoading(t, sim.Layout{Nodes: 6, Datacenters: 2, Replicas: 2}, func(l *loading) {
		victim := l.Nodes[3]
		l.beforeUpload = func(count int) {
			if count == 2 {
				victim.CutPower(victim.Disk().CrashNone())
			}
		}
		l.start()("replica 10.0.0.4")
		l.beforeUpload = nil
		l.RunFor(harness.ConvictionTime)
		l.start()("replica 10.0.0.4 is down")
		l.RestartAndWait(victim)
		p, resumed := l.start()(""), l.uploads
		if p.Resumed == 0 || p.Sent == 0 || p.Resumed+p.Sent != p.Total {
			l.Errorf("progress of the resumed load: %+v", p)
		}
		l.wantLoaded()
		l.RunFor(harness.ConvictionTime) // the cluster stood still meanwhile, so its nodes suspect each other
		if p := l.start()(""); p.Resumed > 0 || l.uploads <= resumed {
			l.Errorf("a load after a complete one made %d uploads, and the resumed one %d: %+v", l.uploads, resumed, p)
		}
	})
}

// TestLoadIsRefused tests what makes a load unsafe, also when it happens while a replica is receiving the data.
func TestLoadIsRefused(t *testing.T) {
	testenv.NeedLong(t)
	inLoading(t, sim.Layout{Nodes: 3}, func(l *loading) {
		first := l.Nodes[0]
		second := l.Nodes[1]
		third := l.Nodes[2]
		during := func(change func(), words string) {
			second.Hold("/incoming/")
			third.Hold("/incoming/")
			wait := l.start()
			l.RunFor(time.Second)
			change()
			second.Hold()
			third.Hold()
			wait(words)
		}
		during(func() { l.Must(first, helenus.All, "TRUNCATE ks.copy") }, "was truncated or recreated")
		during(func() {
			l.Define("CREATE MATERIALIZED VIEW ks.by_v AS SELECT * FROM ks.copy WHERE v IS NOT NULL AND " +
				"k IS NOT NULL PRIMARY KEY (v, k)")
		}, "has the materialized view")
		l.Define("DROP MATERIALIZED VIEW ks.by_v")
		if got := l.Count(first, helenus.All, "SELECT k FROM ks.copy"); got != 0 {
			l.Errorf("refused loads have added %d rows", got)
		}
		for _, n := range l.Nodes {
			n.SetDiskFull(true)
			l.start()("space")
			n.SetDiskFull(false)
		}
		l.RunFor(time.Minute)
		during(func() { l.AddNode(); l.AwaitStable(time.Minute) }, "the replicas changed")
		l.start()("")
		l.RunFor(time.Minute) // for the cleanup after the join
		for _, n := range l.Nodes {
			if files := harness.EveryFile(t, n.Disk(), "/data"); strings.Contains(fmt.Sprint(files), "/incoming/") {
				l.Errorf("%s has staged files left: %v", n.Name(), files)
			}
		}
		l.wantLoaded()
	})
}

// TestLoadOfOldRows loads rows that are older than the tombstones that the table may purge.
func TestLoadOfOldRows(t *testing.T) {
	testenv.NeedLong(t)
	inLoading(t, sim.Layout{Nodes: 3}, func(l *loading) {
		jumpUntilRepaired(l.Cluster, harness.Month/2) // the first repair of a table purges nothing
		jumpUntilRepaired(l.Cluster, harness.Month)
		if !l.RunUntil(5*time.Minute, func() bool {
			s := l.Nodes[0].State()
			from, _ := s.PurgePolicy(s.Schema.Find("ks", "copy")).Importable(l.Nodes[0].Now().Unix())
			return from > 0
		}) {
			l.Errorf("the table purges no tombstones")
		}
		l.start()("deleted rows could come back")
		if l.uploads > 0 {
			l.Errorf("the load was refused only after %d uploads", l.uploads)
		}
		l.bringBack = true
		l.start()("")
		l.wantLoaded()
	})
}
