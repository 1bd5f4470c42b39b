package clock

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/test/testlog"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// machine is a clock that tests set.
type machine struct{ ahead atomic.Int64 } // a time.Duration

func (m *machine) now() time.Time { return time.Now().Add(time.Duration(m.ahead.Load())) }

func (m *machine) set(ahead time.Duration) { m.ahead.Store(int64(ahead)) }

func open(t *testing.T, disk vfs.FS, m *machine, log *testlog.Buffer) *Clock {
	t.Helper()
	c, err := Open(disk, "/clock", m.now, slog.New(slog.NewTextHandler(log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestTimestampsIncreaseAcrossCrash: whatever the machine's clock does over a crash, no timestamp is at or
// below one that was given before.
func TestTimestampsIncreaseAcrossCrash(t *testing.T) {
	for _, back := range []time.Duration{0, time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			disk := vfstest.NewMem()
			m := &machine{}
			log := new(testlog.Buffer)
			c := open(t, disk, m, log)
			var last int64
			for range 100 { // with pauses longer and shorter than the reserve
				last = c.Micros()
				time.Sleep(time.Duration(last%7) * 400 * time.Millisecond)
			}
			last = c.Micros()
			synctest.Wait()
			m.ahead.Add(-int64(back))
			again := open(t, disk.Kill(), m, log)
			if d := again.StartupWait(); (back == 0 && (d <= 0 || d > reserve)) || (back == time.Hour && d != 0) {
				t.Errorf("the clock %v back: waits for %v", back, d)
			}
			if next := again.Micros(); next <= last {
				t.Errorf("the clock %v back: timestamp %d after %d", back, next, last)
			}
			if told := strings.Contains(log.String(), "behind this node's last write"); told != (back == time.Hour) {
				t.Errorf("the clock %v back: told %t", back, told)
			}
			if err := c.Close(); err != nil {
				t.Fatal(err)
			}
			if d := open(t, disk, &machine{}, log).StartupWait(); d != 0 {
				t.Errorf("waits for %v after a clean end", d)
			}
		})
	}
}

// TestCorruptBoundFile: whatever happens to the file, the node starts, and its timestamps are
// near the time.
func TestCorruptBoundFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewMem()
		m := &machine{}
		log := new(testlog.Buffer)
		open(t, disk, m, log).Micros()
		whole, err := vfs.ReadFile(disk, "/clock", 1<<10)
		if err != nil {
			t.Fatal(err)
		}
		contents := [][]byte{nil, make([]byte, len(whole)), whole[:len(whole)/2]}
		for i := range 8 * (len(whole) - 1) {
			flipped := append([]byte{}, whole...)
			flipped[i/8] ^= 1 << (i % 8)
			contents = append(contents, flipped)
		}
		for _, content := range contents {
			if err := vfs.WriteFile(disk, "/clock", content); err != nil {
				t.Fatal(err)
			}
			if off := open(t, disk, m, log).Micros() - time.Now().UnixMicro(); off > 2*reserve.Microseconds() {
				t.Errorf("%q: %d µs ahead", content, off)
			}
		}
		if !strings.Contains(log.String(), "corrupt") {
			t.Error("nothing was said")
		}
	})
}

func TestMembersTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(testlog.Buffer)
		m := &machine{}
		c := open(t, vfstest.NewMem(), m, log)
		ids := []wire.Target{{ID: helenus.HostID{1}}, {ID: helenus.HostID{2}}}
		others := map[helenus.HostID]*machine{ids[0].ID: {}, ids[1].ID: {}}
		others[ids[1].ID].set(100 * time.Millisecond)
		var known atomic.Pointer[[]wire.Target]
		known.Store(&ids)
		ctx := t.Context()
		go c.Run(ctx, asks(func(to wire.Target, q *wire.Call) {
			answer := &reading{}
			if o := others[to.ID]; o != nil {
				answer.micros = o.now().UnixMicro()
			}
			q.Response = answer
			q.Owner.CallDone(q)
		}), func() []wire.Target { return *known.Load() })
		time.Sleep(10 * time.Second)
		wants := func(what string, ahead time.Duration) {
			t.Helper()
			if d := time.Until(c.Now()); d < ahead-time.Second || d > ahead+time.Second {
				t.Errorf("%s: %v ahead, want %v", what, d, ahead)
			}
			if at := time.UnixMicro(c.Micros()); time.Until(at) > ahead+time.Second {
				t.Errorf("%s: a timestamp %v ahead", what, time.Until(at))
			}
		}
		m.set(time.Hour) // set while it runs: not one timestamp may be of then
		if at := time.UnixMicro(c.Micros()); time.Until(at) > time.Second {
			t.Errorf("the first timestamp after the clock was set: %v ahead", time.Until(at))
		}
		time.Sleep(2 * time.Second)
		wants("an hour ahead", 0)
		if !strings.Contains(log.String(), "using their time for timestamps") {
			t.Error("the log does not tell")
		}
		m.set(-time.Hour)
		time.Sleep(2 * time.Second)
		wants("an hour behind", 0)
		m.set(0)
		time.Sleep(20 * time.Second)
		wants("right again", 0)
		if !strings.Contains(log.String(), "no longer skewed") || c.offset.Load() != 0 {
			t.Errorf("offset %d after the clock was corrected", c.offset.Load())
		}
		// Two that differ have no majority.
		one := ids[:1]
		known.Store(&one)
		m.set(time.Minute)
		time.Sleep(20 * time.Second)
		wants("one other", time.Minute)
	})
}

// A suspended machine's monotonic clock stands still, so its clock appears to jump ahead when it resumes.
func TestDeadMembersDoNotOutvoteRunningOnes(t *testing.T) {
	for name, test := range map[string]struct {
		members, running int
		theirs, want     time.Duration // how far the running members' clocks jump, and then this node's time
	}{
		"resumed beside a dead datacenter": {members: 7, running: 2, theirs: 8 * time.Hour, want: 8 * time.Hour},
		"wrong beside a dead datacenter":   {members: 7, running: 2},
		"wrong beside one dead node":       {members: 2, running: 1},
		"wrong and alone":                  {members: 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			own, theirs := &machine{}, &machine{}
			c := open(t, vfstest.NewMem(), own, new(testlog.Buffer))
			var members []wire.Target
			for i := range test.members {
				members = append(members, wire.Target{ID: helenus.HostID{byte(i)}})
			}
			var outage atomic.Bool
			go c.Run(t.Context(), asks(func(to wire.Target, q *wire.Call) {
				if !outage.Load() || int(to.ID[0]) < test.running {
					q.Response = &reading{theirs.now().UnixMicro()}
				}
				q.Owner.CallDone(q)
			}), func() []wire.Target { return members })
			time.Sleep(10 * time.Second)
			outage.Store(true)
			time.Sleep(2 * sampleAgeMax)
			own.set(8 * time.Hour)
			theirs.set(test.theirs)
			time.Sleep(2 * time.Second)
			if got := time.Until(c.Now()); (got - test.want).Abs() > time.Second {
				t.Errorf("%s: the time has moved by %v, want %v", name, got, test.want)
			}
		})
	}
}

// asks is a wire.Caller that completes each call at once.
type asks func(to wire.Target, c *wire.Call)

func (f asks) Call(to wire.Target, c *wire.Call) { f(to, c) }

func TestMajorityOffset(t *testing.T) {
	const s = 1_000_000
	for _, test := range []struct {
		offsets []int64
		want    int64
	}{{nil, 0}, {[]int64{0}, 0}, {[]int64{9 * s}, 9 * s}, {[]int64{0, 9 * s}, 0}, {[]int64{-9 * s, 0, -8 * s}, -8 * s},
		{[]int64{0, s, -9 * s}, 0},
		{[]int64{0, 9 * s, 18 * s}, 0}, {[]int64{0, 0, 9 * s, 9 * s}, 0}} {
		if got := majorityOffset(test.offsets); got != test.want {
			t.Errorf("%v: %d, want %d", test.offsets, got, test.want)
		}
	}
}

// jumping runs a clock among two members. All three machines have the same time.
func jumping(t *testing.T, disk vfs.FS, m *machine) *Clock {
	c := open(t, disk, m, new(testlog.Buffer))
	go c.Run(t.Context(), asks(func(_ wire.Target, q *wire.Call) {
		q.Response = &reading{m.now().UnixMicro()}
		q.Owner.CallDone(q)
	}), func() []wire.Target { return []wire.Target{{ID: helenus.HostID{1}}, {ID: helenus.HostID{2}}} })
	c.Compare(t.Context())
	return c
}

// TestAllClocksJump: the first timestamp after a correction has the true time. Ballots stay ahead,
// also over a crash, and Steady never shows the wrong time.
func TestAllClocksJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, m := vfstest.NewMem(), &machine{}
		c := jumping(t, disk, m)
		m.set(720 * time.Hour)
		time.Sleep(12 * time.Second)
		ballot := c.Ballot(c.Micros())
		if now, steady := time.Until(c.Now()), time.Until(c.Steady()); now != 720*time.Hour ||
			steady.Abs() > time.Second {
			t.Errorf("during the jump Now is %v ahead and Steady %v", now, steady)
		}
		m.set(0)
		for _, when := range []string{"after the correction", "after a crash"} {
			if ahead := time.Until(time.UnixMicro(c.Micros())); ahead.Abs() > 2*reserve {
				t.Errorf("%s a timestamp is %v ahead", when, ahead)
			}
			if next := c.Ballot(c.Micros()); next <= ballot {
				t.Errorf("%s ballot %d follows %d", when, next, ballot)
			}
			time.Sleep(time.Second)
			synctest.Wait()
			c = open(t, disk.Kill(), m, new(testlog.Buffer))
		}
	})
}

// TestSteadyFollowsLastingJump: snapshots expire by a corrected clock after an hour.
func TestSteadyFollowsLastingJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &machine{}
		c := jumping(t, vfstest.NewMem(), m)
		m.set(720 * time.Hour)
		time.Sleep(steadyAfter + time.Minute)
		if behind := c.Now().Sub(c.Steady()); behind.Abs() > time.Second {
			t.Errorf("Steady is %v behind", behind)
		}
	})
}

// alone runs the clock of a cluster of one.
func alone(t *testing.T, disk vfs.FS, m *machine) *Clock {
	c := open(t, disk, m, new(testlog.Buffer))
	go c.Run(t.Context(), nil, func() []wire.Target { return nil })
	c.Compare(t.Context())
	return c
}

func TestClusterOfOneFollowsOnlyCorrections(t *testing.T) {
	const day = 24 * time.Hour
	for name, test := range map[string]struct {
		settings []time.Duration // how far the machine's clock is ahead, first at the start
		want     time.Duration   // how far the timestamps are ahead in the end
	}{
		"jump undone":             {[]time.Duration{0, day, 0}, 0},
		"jump undone too far":     {[]time.Duration{0, day, -20 * time.Second}, 0},
		"two jumps undone":        {[]time.Duration{0, day, 2 * day, 0}, 0},
		"second jump undone":      {[]time.Duration{0, day, 2 * day, day}, day},
		"jump undone in steps":    {[]time.Duration{0, day, -time.Hour, 0}, 0},
		"jump after a step back":  {[]time.Duration{0, -time.Hour, day, -time.Hour}, 0},
		"set back":                {[]time.Duration{0, -time.Hour}, 0},
		"set back twice":          {[]time.Duration{0, -time.Hour, 0, -time.Hour}, 0},
		"set back after late NTP": {[]time.Duration{-day, 0, -time.Hour}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := &machine{}
			m.set(test.settings[0])
			c := alone(t, vfstest.NewMem(), m)
			var last int64
			for _, ahead := range test.settings {
				time.Sleep(time.Second)
				m.set(ahead)
				last = c.Micros()
			}
			if got := time.Until(time.UnixMicro(last)); (got - test.want).Abs() > 5*time.Second {
				t.Errorf("%s: timestamps are %v ahead, want %v", name, got, test.want)
			}
		})
	}
}

func TestClusterOfOneMovesBackAtStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, m := vfstest.NewMem(), &machine{}
		m.set(24 * time.Hour)
		before := open(t, disk, m, new(testlog.Buffer))
		ballot := before.Ballot(before.Micros())

		m.set(0)
		c := alone(t, disk.Kill(), m)
		if ahead := time.Until(time.UnixMicro(c.Micros())); ahead.Abs() > time.Second {
			t.Errorf("a timestamp is %v ahead", ahead)
		}
		if next := c.Ballot(c.Micros()); next <= ballot {
			t.Errorf("ballot %d follows %d", next, ballot)
		}
	})
}

// The clock has passed each new bound by the time that the disk has stored it.
func TestSlowDiskStillGivesTimestamps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var writes atomic.Int64
		disk := vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpWrite && writes.Add(1) < 100 {
				time.Sleep(2 * reserve)
			}
			return vfstest.Fault{}
		})
		c, err := Open(disk, "/clock", time.Now, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		for want := range int64(3) {
			asked := time.Now().UnixMicro()
			if got := c.Micros(); got < asked || got > c.stamps.bound.Load() || writes.Load() != want+1 {
				t.Fatalf("got a timestamp %d µs after the call, and after %d writes", got-asked, writes.Load())
			}
		}
	})
}
