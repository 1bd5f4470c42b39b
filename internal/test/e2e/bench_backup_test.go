//go:build linux

package e2e

import (
	"cmp"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/cloud/awsapi"
	ctl "helenus/ctl/adminclient"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/cql/client"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/stress/preset"
)

// TestBenchBackup measures what an encrypted backup to SeaweedFS costs, and how fast it is restored. Two servers of
// -nodes nodes take turns at the same inserts, -mib in all, and one of them is backed up. Periodic sync makes a write
// as cheap as it gets, so the backup's share is the largest.
func TestBenchBackup(t *testing.T) {
	benchWanted(t)
	seaweed := peer.StartSeaweed(t, "127.0.0.1")
	for _, v := range seaweed.Environ() {
		if name, value, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, value)
		}
	}
	const settings = helenusPeriodic + streamsFree + "memory_limit: 256MiB\n"
	b := &backupBench{bench: newBench(t), url: seaweed.URL("bench"), figure: newFigure(t, "backup", "measure")}
	launch := func(name string) *server {
		if b.nodes == 1 {
			return newHelenus(t, name, testagent.LongTimeouts+settings, 1)
		}
		return newHelenusRing(b.bench, name, settings, nil)
	}
	without := launch("without backup")
	b.with = launch("with backup")
	b.node = ctl.New(b.with.nodes[0].admin)
	b.data = table("written", 1, 1)
	b.data.Partitions = uint64(cmp.Or(*mibFlag, 128)) << 20 / uint64(b.data.DataBytes())
	for _, s := range []*server{without, b.with} {
		b.setup(s, workload(b.data, preset.Sequential, preset.Insert))
		b.setup(s, awake())
		b.agree(s)
	}
	private, public, _ := bucket.GenerateKey()
	b.key = private
	ask(b, operation.BackupEnable, report.BackupChange{URL: &b.url, Recipients: &[]string{public},
		BytesPerSecond: new(int64(0))})
	b.backUpNow()

	b.uploads("commit log archive", func() { b.insert(without) })
	archived := time.Now().Unix()
	wait(time.Second) // so that no base backup is from before that time
	b.uploads("base backup", func() {
		cpu := b.with.cpu()
		b.backUpNow()
		t.Logf("base backup: %.2f s of CPU", (b.with.cpu() - cpu).Seconds())
	})
	b.restore("from the base backup", 0, "/sstables/")
	b.restore("from the commit log archive", archived, "/sequence/")
	for _, s := range []*server{without, b.with} {
		for _, n := range s.nodes {
			t.Logf("memory %s: at most %d MiB of 256", s.name, peakBytes(t, n.pid())>>20)
		}
	}
}

// backupBench is one run of TestBenchBackup.
type backupBench struct {
	*bench
	with     *server
	node     operation.Node // the first of with
	url, key string
	data     preset.Table
	figure   *figure
}

func ask[Request, Response any](b *backupBench, o operation.Operation[Request, Response], r Request) Response {
	b.t.Helper()
	response, err := o.Ask(b.t.Context(), b.node, r)
	if err != nil {
		b.t.Fatal(err)
	}
	return response
}

func (b *backupBench) backUpNow() {
	j := ask(b, operation.BackupNow, report.BackupJobRequest{})
	for ; j.Ended == nil; j = ask(b, operation.Job, report.JobRequest{ID: j.ID}) {
		wait(100 * time.Millisecond)
	}
	if j.Error != "" {
		b.t.Fatalf("backup job failed: %s", j.Error)
	}
}

// insert writes the data to both servers, and compares their CPU time, including that of flushes and compactions.
func (b *backupBench) insert(without *server) {
	const rounds = 8
	servers := []*server{without, b.with}
	cpu, each := []time.Duration{-without.cpu(), -b.with.cpu()}, b.data.Partitions/rounds
	for round := range uint64(rounds) {
		for i := range uint64(2) {
			s := servers[(round+i)%2]
			cfg := b.config(benchLoad{workload: workload(b.data, preset.Sequential, preset.Insert),
				level: helenus.Quorum}, s, b.crowd)
			cfg.Workload.First = round * each
			cfg.Operations = each
			cfg.Retries = 20
			b.run(s, cfg)
		}
	}
	ask(b, operation.BackupSync, report.Empty{})
	for i, s := range servers {
		s.flush()
		s.awaitIdle()
		cpu[i] = (cpu[i] + s.cpu()) / time.Duration(rounds*each)
	}
	for i, s := range servers {
		b.figure.add("µs of CPU per write "+s.name, "Helenus", cpu[i].Seconds()*1e6)
	}
}

// uploads reports what the nodes upload during do, relative to the data that each replica has.
func (b *backupBench) uploads(what string, do func()) {
	total := func() (bytes, requests int64) {
		for _, n := range ask(b, operation.BackupStatus, report.Empty{}).Nodes {
			bytes, requests = bytes+n.Uploaded, requests+n.Requests
		}
		return bytes, requests
	}
	bytesBefore, requestsBefore := total()
	do()
	bytes, requests := total()
	written := float64(b.nodes) * float64(b.data.Partitions) * float64(b.data.DataBytes())
	b.t.Logf("%s: %.2f bytes uploaded per byte written and replica, %.0f requests per GiB (%d in all)", what,
		float64(bytes-bytesBefore)/written, float64(requests-requestsBefore)/written*(1<<30), requests-requestsBefore)
}

// restore compares a restore under another name with a download of the objects in a directory of each chain.
func (b *backupBench) restore(what string, to int64, directory string) {
	const as = "restored"
	bytes, plain := b.download(directory) // first, because the restored table is backed up in turn
	cpu := b.with.cpu()
	r := ask(b, operation.Restore, report.RestoreRequest{Keyspace: b.data.Keyspace, Table: b.data.Name, As: as,
		Time: to, Key: b.key})
	began := time.Now()
	for ; r.State == report.Running; r = ask(b, operation.RestoreStatus, report.RestoreJob{}) {
		wait(100 * time.Millisecond)
	}
	if r.State != report.Done {
		b.t.Fatalf("restore = %+v, want state done", r)
	}
	took, used := time.Since(began), b.with.cpu()-cpu
	b.t.Logf("restore %s: %d MiB at %.0f MiB/s with %.1f s of CPU; plain download: %d MiB at %.0f MiB/s", what,
		r.Bytes>>20, float64(r.Bytes)/(1<<20)/took.Seconds(), used.Seconds(), bytes>>20,
		float64(bytes)/(1<<20)/plain.Seconds())
	b.figure.add("restore "+what+", MiB/s", "Helenus", float64(r.Bytes)/(1<<20)/took.Seconds())
	b.figure.add("restore "+what+", CPU-seconds per GiB", "Helenus", used.Seconds()/float64(r.Bytes)*(1<<30))
	b.dropTable(as) // so that it does not count towards the next measurement
	b.with.awaitIdle()
}

func (b *backupBench) dropTable(name string) {
	c, err := client.Connect(b.t.Context(), b.with.nodes[0].address, client.Config{Dial: benchDial})
	if err == nil {
		defer c.Close()
		_, err = c.Query(b.t.Context(), "DROP TABLE "+b.data.Keyspace+"."+name)
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

// download reads objects as a restore does, eight at a time, and discards them.
func (b *backupBench) download(directory string) (int64, time.Duration) {
	ctx := b.t.Context()
	u, _ := bucket.ParseURL(b.url) // the nodes have accepted it
	objects, err := awsapi.OpenBucket(ctx, u)
	if err != nil {
		b.t.Fatal(err)
	}
	var g errgroup.Group
	var bytes atomic.Int64
	g.SetLimit(8)
	began := time.Now()
	err = objects.List(ctx, "nodes/", "", func(o bucket.Object) error {
		if strings.Contains(o.Name, directory) {
			g.Go(func() error {
				r, err := objects.Get(ctx, o.Name)
				if err != nil {
					return err
				}
				defer r.Close()
				n, err := io.Copy(io.Discard, r)
				bytes.Add(n)
				return err
			})
		}
		return nil
	})
	if err = cmp.Or(g.Wait(), err); err != nil {
		b.t.Fatal(err)
	}
	return bytes.Load(), time.Since(began)
}
