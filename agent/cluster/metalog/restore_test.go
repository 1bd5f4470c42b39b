package metalog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// spoil changes a file of a node's metadata in both copies.
func (n *testNode) spoil(t *testing.T, name string, change func(b []byte) []byte) {
	t.Helper()
	for _, folder := range []string{n.cfg.Dir, n.cfg.Dir + copySuffix} {
		b, err := vfs.ReadFile(n.fs, folder+"/"+name, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		if err := vfs.WriteFile(n.fs, folder+"/"+name, change(b)); err != nil {
			t.Fatal(err)
		}
	}
}

// logFile is the name of a node's log.
func (n *testNode) logFile(t *testing.T) string {
	t.Helper()
	names, err := n.fs.List(n.cfg.Dir)
	if err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(names, func(name string) bool { return strings.HasPrefix(name, logPrefix) })
	return names[i]
}

var spoilers = map[string]func(b []byte) []byte{
	"emptied": func([]byte) []byte { return nil },
	"zeroed":  func(b []byte) []byte { return make([]byte, len(b)) },
	"flipped": func(b []byte) []byte { b[len(b)/3] ^= 4; return b },
}

// TestLostMetadata checks that a voter whose metadata is corrupt in both copies fetches it from the other members, and
// then votes with them again.
func TestLostMetadata(t *testing.T) {
	for _, file := range []string{snapshotName, logPrefix} {
		for how, spoil := range spoilers {
			t.Run(file+" "+how, func(t *testing.T) {
				inBubble(t, 3, 7, func(b *bubble) {
					b.start(all(3)...)
					pass(40 * time.Second)
					for i := range 3 {
						b.commit(0, createKeyspace(i)) // so that the log has entries
					}
					pass(time.Second)
					before := b.equal()
					k := (b.leader() + 1) % 3
					n := b.nodes[k]
					if err := n.stop(); err != nil {
						t.Fatal(err)
					}
					name := file
					if name == logPrefix {
						name = n.logFile(t)
					}
					n.spoil(t, name, spoil)
					b.commit((k+1)%3, createKeyspace(7))
					if err := n.start(); err != nil {
						t.Fatal(err)
					}
					pass(10 * time.Second)
					after := b.equal()
					if after.Group == before.Group || !slices.Equal(after.Voters, before.Voters) {
						t.Errorf("voters %v in group %x, before %v in %x", after.Voters, after.Group, before.Voters,
							before.Group)
					}
					// Its vote counts, also after a restart: one of the others may go.
					if err := n.stop(); err != nil {
						t.Fatal(err)
					}
					b.start(k)
					if err := b.nodes[(k+1)%3].stop(); err != nil {
						t.Fatal(err)
					}
					pass(10 * time.Second)
					b.commit(k, createKeyspace(8))
				})
			})
		}
	}
}

// TestLostMetadataIgnoresOtherCluster: a voter is down, and a cluster with a longer history has taken over its address.
// The node must not conclude from that cluster's metadata that it was removed, because the remedy deletes its data.
func TestLostMetadataIgnoresOtherCluster(t *testing.T) {
	for name, test := range map[string]struct {
		cluster string
		down    int
	}{
		"at the first seed":           {"other", 0},
		"same name, at another voter": {testConfig(1).ClusterName, 2},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 5, 7, func(b *bubble) {
				b.start(all(3)...)
				pass(40 * time.Second)
				b.start(3)
				pass(20 * time.Second)
				before := b.equal()
				n, down := b.nodes[3], b.nodes[test.down]
				if err := errors.Join(n.stop(), down.stop()); err != nil {
					t.Fatal(err)
				}
				n.spoil(t, snapshotName, spoilers["zeroed"])
				c := &changingCluster{bubble: b, unused: b.nodes[4:]}
				c.foundOther(test.cluster, down.at, before.Epoch+10)
				b.start(3)
				if got := n.log.State().ClusterID; got != before.ClusterID {
					t.Errorf("restored the metadata of cluster %x, want %x", got, before.ClusterID)
				}
			})
		})
	}
}

// TestLostMetadataAfterRandomChanges corrupts a member's metadata after random joins, decommissions and changes of
// address. Its seeds include the former members and other clusters. It must not start while the other members are down,
// and must get back all it had once they are up.
func TestLostMetadataAfterRandomChanges(t *testing.T) {
	for _, seed := range testenv.SeedList(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inBubble(t, 20, seed, func(b *bubble) {
				r := rand.New(rand.NewPCG(seed, 9))
				c := &changingCluster{bubble: b, rnd: r, unused: b.nodes}
				c.add()
				for changes := r.IntN(10); changes > 0 || len(c.members) < 2; changes-- {
					c.change()
				}
				n := c.randomMember()
				had := n.log.State()
				c.stop(n)
				n.cfg.Seeds = nil
				for _, other := range b.nodes {
					if other.log != nil {
						n.cfg.Seeds = append(n.cfg.Seeds, other.at)
					}
				}
				file := snapshotName
				if _, err := n.fs.Stat(n.cfg.Dir + "/" + file); err != nil {
					file = n.logFile(t)
				}
				n.spoil(t, file, spoilers["zeroed"])
				b.net.set(func(from, to helenus.Endpoint) bool {
					isMember := slices.ContainsFunc(c.members, func(m *testNode) bool { return m.at == to })
					return from == n.at && isMember
				})
				if err := n.start(); err == nil || errors.Is(err, ErrRemoved) {
					t.Fatalf("without the other members, the start ends with: %v", err)
				}
				b.net.set(nil)
				c.run(n)
				if s := n.log.State(); s.Epoch < had.Epoch || s.ClusterID != had.ClusterID {
					t.Errorf("restored epoch %d of cluster %x, had %d of %x",
						s.Epoch, s.ClusterID, had.Epoch, had.ClusterID)
				}
			})
		})
	}
}

// TestSoleVoterKeepsReadableChanges: the other member has missed many changes, of which the voter can still read some.
// The voter gives up the rest only when the operator follows its advice.
func TestSoleVoterKeepsReadableChanges(t *testing.T) {
	inBubble(t, 2, 1, func(b *bubble) {
		c := &changingCluster{bubble: b, unused: b.nodes}
		c.add()
		c.add()
		voter, other := c.members[0], c.members[1]
		behind := other.log.State().Epoch
		c.stop(other)
		for i := range 25 { // more than a snapshot's worth
			b.commit(0, createKeyspace(i))
		}
		c.stop(voter)
		voter.spoil(t, voter.logFile(t), spoilers["flipped"])
		c.run(other)
		if err := voter.start(); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("the start ends with: %v", err)
		}

		inspected, survey := voter.survey(t)
		if survey.CheckRestore() == nil {
			t.Error("the diagnosis promises that the node will start")
		}
		if err := errors.Join(survey.CheckForgetReached(), inspected.ForgetReached()); err != nil {
			t.Fatal(err)
		}
		voter.adopt(t, survey)
		c.run(voter)
		if s := b.equal(); s.Epoch <= behind {
			t.Errorf("restored epoch %d, although the voter's snapshot is newer", s.Epoch)
		}
	})
}

// TestFormerSoleVoterIsNotRolledBack: the only member that responds has missed that the cluster has grown, and takes
// this node for the sole voter, whose lost changes nobody else could have.
func TestFormerSoleVoterIsNotRolledBack(t *testing.T) {
	inBubble(t, 4, 1, func(b *bubble) {
		c := &changingCluster{bubble: b, unused: b.nodes}
		c.add()
		c.add()
		n, stale := c.members[0], c.members[1]
		b.isolate(stale.at, helenus.Endpoint{})
		c.add()
		c.add()
		had := n.log.State().Epoch
		c.stop(n)
		n.cfg.Seeds = []helenus.Endpoint{stale.at}
		n.spoil(t, n.logFile(t), spoilers["zeroed"])
		b.net.set(func(from, to helenus.Endpoint) bool { // two sides
			return (from == n.at || from == stale.at) != (to == n.at || to == stale.at)
		})
		if err := n.start(); err == nil {
			t.Fatalf("the node had epoch %d, and has started with %d", had, n.log.State().Epoch)
		}
		b.net.set(nil)
		n.cfg.Seeds = append(n.cfg.Seeds, c.members[2].at)
		c.run(n)
		if got := n.log.State().Epoch; got < had {
			t.Errorf("the node had epoch %d, and has started with %d", had, got)
		}
	})
}

// TestLostMetadataWithStaleMembers corrupts a member's metadata while random others are down or have old copies, and
// none of those reach each other. In some runs the operator recovers the metadata meanwhile. The node must never go back
// to an older epoch or be told to discard its data, and must start if one of its seeds is current.
func TestLostMetadataWithStaleMembers(t *testing.T) {
	for _, seed := range testenv.SeedList(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inBubble(t, 10, seed, func(b *bubble) {
				r := rand.New(rand.NewPCG(seed, 78))
				c := &changingCluster{bubble: b, rnd: r, unused: b.nodes}
				oldDisks := c.growKeepingDisks()
				n := c.randomMember()
				had := n.log.State().Epoch
				b.stopAll()
				b.net.set(func(from, to helenus.Endpoint) bool { return from != n.at && to != n.at })
				n.cfg.Seeds = nil
				var running []*testNode
				hasCurrentSeed := false
				for _, other := range c.members {
					if other == n {
						continue
					}
					if disks := oldDisks[other]; len(disks) > 0 && r.IntN(2) == 0 {
						other.fs = disks[r.IntN(len(disks))]
					}
					isSeed := len(n.cfg.Seeds) == 0 || r.IntN(2) == 0
					if isSeed {
						n.cfg.Seeds = append(n.cfg.Seeds, other.at)
					}
					if r.IntN(3) > 0 {
						b.start(slices.Index(b.nodes, other))
						running = append(running, other)
						hasCurrentSeed = hasCurrentSeed || (isSeed && other.log.State().Epoch >= had)
					}
				}
				file := snapshotName
				if _, err := n.fs.Stat(n.cfg.Dir + "/" + file); err != nil || r.IntN(2) == 0 {
					file = n.logFile(t)
				}
				n.spoil(t, file, spoilers[[]string{"zeroed", "flipped"}[r.IntN(2)]])

				var operator sync.WaitGroup
				recovered := false
				if len(running) > 0 && r.IntN(3) == 0 {
					operator.Go(func() {
						pass(time.Duration(r.IntN(20000)) * time.Millisecond)
						_, err := running[r.IntN(len(running))].log.Recover(context.Background(), time.Now())
						recovered = err == nil
					})
				}
				err := n.start()
				if err == nil && n.log.State().Epoch < had {
					t.Errorf("the node had epoch %d, and has started with %d", had, n.log.State().Epoch)
				}
				operator.Wait()
				if err != nil {
					keepsData := errors.Is(err, ErrDiverged) || strings.Contains(err.Error(), "copy its SSTables")
					hasDiverged := recovered && keepsData
					if !hasDiverged && (hasCurrentSeed || errors.Is(err, ErrRemoved)) {
						t.Errorf("the start ends with: %v", err)
					}
				}
				for _, other := range c.members {
					if other.log != nil {
						_ = other.stop() // it may have diverged from the recovered metadata
					}
				}
			})
		})
	}
}

// growKeepingDisks adds random members and keyspaces, and returns copies of each member's disk from before each step.
func (c *changingCluster) growKeepingDisks() map[*testNode][]*vfstest.Mem {
	for _, n := range c.nodes {
		n.cfg.SnapshotEntries = 3 + c.rnd.IntN(20)
	}
	c.add()
	c.add()
	disks := map[*testNode][]*vfstest.Mem{}
	for i := range 2 + c.rnd.IntN(7) {
		for _, n := range c.members {
			disks[n] = append(disks[n], n.fs.Kill())
		}
		if c.rnd.IntN(2) == 0 {
			c.add()
		} else {
			c.commit(0, createKeyspace(i))
			pass(12 * time.Second)
		}
	}
	return disks
}

// TestLostMetadataAfterUndoneJoin: the metadata is recovered on a member that has missed a node's join. That node may
// hold the only copies of some rows, whichever part of its metadata it can still read.
func TestLostMetadataAfterUndoneJoin(t *testing.T) {
	for file, want := range map[string]error{logPrefix: ErrDiverged, snapshotName: ErrRemoved} {
		t.Run(file, func(t *testing.T) {
			inBubble(t, 4, 1, func(b *bubble) {
				c := &changingCluster{bubble: b, unused: b.nodes}
				for range 3 {
					c.add()
				}
				stale := c.members[2]
				c.stop(stale)
				c.add()
				b.commit(0, createKeyspace(1))
				pass(10 * time.Second)
				b.stopAll()
				n := c.members[3]
				n.cfg.Seeds = []helenus.Endpoint{stale.at}
				if file == logPrefix {
					file = n.logFile(t)
				}
				n.spoil(t, file, spoilers["zeroed"])
				c.run(stale)
				b.recover(2)
				if err := n.start(); !errors.Is(err, want) {
					t.Errorf("the start ends with: %v", err)
				}
			})
		})
	}
}

// TestLostMetadataOnAnotherBranch: the readable part of a node's metadata has a keyspace that the others' branch lacks.
func TestLostMetadataOnAnotherBranch(t *testing.T) {
	inBubble(t, 3, 1, func(b *bubble) {
		b.fork(0, 3, createKeyspace(99))
		b.start(1, 2)
		pass(20 * time.Second)
		for i := range 6 {
			b.commit(1, createKeyspace(50+i))
		}
		n := b.nodes[0]
		n.spoil(t, n.logFile(t), func(log []byte) []byte {
			log[len(log)-8] ^= 1 // in the last entry
			return log
		})
		if err := n.start(); !errors.Is(err, ErrDiverged) {
			t.Errorf("the start ends with: %v", err)
		}
	})
}

// TestLostMetadataDoesNotVote: with one other voter there is no majority that remembers
// all that was decided, so nothing is decided until the third is back.
func TestLostMetadataDoesNotVote(t *testing.T) {
	inBubble(t, 3, 7, func(b *bubble) {
		b.start(all(3)...)
		pass(40 * time.Second)
		for i, n := range b.nodes {
			if err := n.stop(); err != nil {
				t.Fatal(err)
			}
			if i == 1 {
				n.spoil(t, snapshotName, spoilers["flipped"])
			}
		}
		b.start(0, 1)
		for range 2 { // a restart does not make it forget that it must not vote
			pass(30 * time.Second)
			if _, err := b.nodes[0].log.Commit(context.Background(), createKeyspace(1)); err == nil {
				t.Error("a voter that lost its metadata made a majority")
			}
			if err := b.nodes[1].stop(); err != nil {
				t.Fatal(err)
			}
			b.start(1)
		}
		b.start(2)
		pass(20 * time.Second)
		b.commit(1, createKeyspace(2))
		pass(time.Second)
		b.equal()
	})
}

// With older metadata than it had, a node would discard the commit log records and the hints of newer tables, and would
// make up a quorum for truncated ones.
func TestLostMetadataIsNotRolledBack(t *testing.T) {
	remedies := map[string]func(b *bubble){
		"when the others are up": func(b *bubble) { b.start(1) },
		"ctl metadata recover": func(b *bubble) {
			if _, err := b.nodes[2].log.Recover(context.Background(), time.Now()); err != nil {
				b.t.Fatal(err)
			}
		},
	}
	for advice, follow := range remedies {
		t.Run(advice, func(t *testing.T) {
			inBubble(t, 3, 7, func(b *bubble) {
				stop := func(i int) {
					if err := b.nodes[i].stop(); err != nil {
						t.Fatal(err)
					}
				}
				b.start(all(3)...)
				pass(40 * time.Second)
				stop(2)
				pass(10 * time.Second)
				b.commit(0, createKeyspace(1))
				pass(10 * time.Second)
				n := b.nodes[0]
				had := n.log.State().Epoch
				stop(0)
				stop(1)
				n.spoil(t, n.logFile(t), spoilers["flipped"])
				b.start(2)
				err := n.start()
				if err == nil {
					t.Fatalf("the node had epoch %d, and has started with %d", had, n.log.State().Epoch)
				}
				if !strings.Contains(err.Error(), "restart it when the others are up") {
					t.Errorf("the error is: %v", err)
				}
				follow(b)
				b.start(0)
				if got := n.log.State().Epoch; got < had {
					t.Errorf("the node had epoch %d, and has started with %d", had, got)
				}
			})
		})
	}
}

// TestOnlyVoterLostMetadata: it goes on when every other member has told what it knows,
// and otherwise says what helps.
func TestOnlyVoterLostMetadata(t *testing.T) {
	inBubble(t, 2, 7, func(b *bubble) {
		b.start(all(2)...)
		pass(40 * time.Second)
		b.commit(0, createKeyspace(1))
		pass(10 * time.Second)
		s := b.equal()
		k := slices.IndexFunc(b.nodes, func(n *testNode) bool { return s.IsVoter(n.log.self) })
		n, other := b.nodes[k], b.nodes[1-k]
		for _, n := range b.nodes {
			if err := n.stop(); err != nil {
				t.Fatal(err)
			}
		}
		n.spoil(t, n.logFile(t), spoilers["zeroed"])
		err := n.start()
		if err == nil || !strings.Contains(err.Error(), fmt.Sprint(other.at)) ||
			!strings.Contains(err.Error(), "restart this node") {
			t.Errorf("alone it says: %v", err)
		}
		b.start(1 - k)
		b.start(k)
		b.commit(k, createKeyspace(2))
		pass(10 * time.Second)
		b.commit(1-k, meta.CreateRole{Name: "r"})
		pass(10 * time.Second)
		b.equal()
	})
}

// restartAbstaining stops some nodes, and starts them again as if they had been rolled back.
func (b *bubble) restartAbstaining(t *testing.T, indices ...int) {
	for _, i := range indices {
		if err := errors.Join(b.nodes[i].log.Abstain(), b.nodes[i].stop()); err != nil {
			t.Fatal(err)
		}
	}
	b.start(indices...)
}

// TestRecoverLeavesLeader recovers the metadata while the other voters abstain, and a member is lost. The leader must
// not hand the vote back to them before they can use it.
func TestRecoverLeavesLeader(t *testing.T) {
	for seed := range uint64(6) {
		inBubble(t, 4, seed, func(b *bubble) {
			b.start(all(4)...)
			pass(40 * time.Second)
			voters := b.voters()
			lost := b.nodes[slices.IndexFunc(all(4), func(i int) bool { return !slices.Contains(voters, i) })]
			if err := lost.stop(); err != nil {
				t.Fatal(err)
			}
			b.restartAbstaining(t, voters[1:]...)
			// They ask for a leader for ten seconds, and then pause for five. Recover at several moments of that cycle.
			pass(time.Duration(15+3*seed) * time.Second)
			problem := (&Admin{Log: b.nodes[voters[1]].log}).reportMetadata(context.Background()).Waiting
			if !strings.Contains(problem, lost.at.Addr().String()) || !strings.Contains(problem, "metadata recover") {
				t.Errorf("seed %d: the status shows the problem %q", seed, problem)
			}
			b.recover(voters[0])
			for i := range 30 {
				b.commit(voters[0], createKeyspace(i))
				pass(time.Second)
			}
			pass(10 * time.Second)
			if s := b.equal(); len(s.Voters) != 3 {
				t.Errorf("seed %d: the voters are %v", seed, s.Voters)
			}
		})
	}
}

// TestRecoverBesideFullDisks: two of three voters cannot vote because their disks are full. The node that recovers the
// metadata must keep the vote until one of them has space.
func TestRecoverBesideFullDisks(t *testing.T) {
	inBubble(t, 3, 1, func(b *bubble) {
		b.start(all(3)...)
		pass(40 * time.Second)
		full := b.nodes[1:]
		for _, n := range full {
			n.fs.SetCapacity(1)
		}
		if _, err := b.nodes[0].log.Commit(context.Background(), createKeyspace(100)); err == nil {
			t.Fatal("a change was committed with one voter")
		}
		b.recover(0)
		pass(10 * time.Second)
		b.commit(0, createKeyspace(1))
		for _, n := range full {
			n.fs.SetCapacity(1 << 30)
		}
		pass(20 * time.Second)
		if s := b.equal(); len(s.Voters) != 3 {
			t.Errorf("the voters are %v", s.Voters)
		}
	})
}

// TestRecoverBesideHaltedVoters: two of three voters follow the log, but do not vote until they are restarted.
func TestRecoverBesideHaltedVoters(t *testing.T) {
	inBubble(t, 3, 1, func(b *bubble) {
		b.start(all(3)...)
		pass(40 * time.Second)
		for _, n := range b.nodes[1:] {
			n.log.loop.post(func() { n.log.loop.halt(errors.New("input/output error")) })
		}
		pass(10 * time.Second)
		b.recover(0)
		pass(20 * time.Second)
		b.commit(0, createKeyspace(1))
	})
}

// recover runs ctl metadata recover on a node.
func (b *bubble) recover(i int, lost ...helenus.HostID) {
	b.t.Helper()
	if _, err := b.nodes[i].log.Recover(context.Background(), time.Now(), lost...); err != nil {
		b.t.Fatalf("node %d: %v", i+1, err)
	}
}

// TestRecoverBesideDivergedNodes: the voters that were taken for lost return with a change that the recovered metadata
// lacks. They exit as soon as they pull it, so they must not get the vote.
func TestRecoverBesideDivergedNodes(t *testing.T) {
	inBubble(t, 3, 1, func(b *bubble) {
		b.start(all(3)...)
		pass(40 * time.Second)
		left := b.nodes[0]
		b.net.set(func(from, to helenus.Endpoint) bool { return from == left.at || to == left.at })
		b.commit(1, createKeyspace(1))
		pass(10 * time.Second)
		b.recover(0)
		// Their pulls fail for a while, so that the leader contacts them first.
		b.net.mu.Lock()
		b.net.lie = func(at helenus.Endpoint, _ wire.VerbID, m wire.Message) {
			if a, isPull := m.(*pullResponse); isPull && at == left.at {
				*a = pullResponse{Epoch: a.Epoch}
			}
		}
		b.net.mu.Unlock()
		b.net.set(nil)
		pass(2 * time.Second)
		b.net.mu.Lock()
		b.net.lie = nil
		b.net.mu.Unlock()
		pass(30 * time.Second)
		for _, n := range b.nodes[1:] {
			if err := n.stop(); !errors.Is(err, ErrDiverged) {
				t.Errorf("a node that knows more ends with %v", err)
			}
		}
		b.commit(0, createKeyspace(2))
	})
}

// TestRestoredSoleVoterWithLostMember follows the advice of a sole voter that waits for the other node of its cluster.
func TestRestoredSoleVoterWithLostMember(t *testing.T) {
	inBubble(t, 2, 1, func(b *bubble) {
		b.start(all(2)...)
		pass(40 * time.Second)
		voter := b.leader()
		n, lost := b.nodes[voter], b.nodes[1-voter]
		if err := errors.Join(lost.stop(), n.log.NoteRollback()); err != nil {
			t.Fatal(err)
		}
		b.restartAbstaining(t, voter)
		pass(20 * time.Second)
		problem := (&Admin{Log: n.log}).reportMetadata(context.Background()).Waiting
		if !strings.Contains(problem, lost.at.Addr().String()) || !strings.Contains(problem, "metadata recover") {
			t.Errorf("the status shows the problem %q", problem)
		}
		if _, err := n.log.Recover(context.Background(), time.Now()); !strings.Contains(fmt.Sprint(err), "--lost") {
			t.Fatalf("a recovery that does not name the lost member ends with: %v", err)
		}
		b.recover(voter, lost.self())
		pass(20 * time.Second)
		if n.log.State().PrecedesRollback(n.log.Restored()) {
			t.Error("the restore is not recorded, so no tombstone can be purged")
		}
		image := n.fs.CrashNone()
		b.stopAll()
		n.fs = image
		b.start(voter)
		if n.log.isWaitingSoleVoter() || n.log.State().PrecedesRollback(n.log.Restored()) {
			t.Error("a power failure has brought back a marker")
		}
	})
}

// TestAllVotersAbstain restores all nodes from different times. Whichever has the latest metadata, and however late it
// starts, the recovery must wait for it, and keep that metadata.
func TestAllVotersAbstain(t *testing.T) {
	for _, count := range []int{2, 4} {
		for latest := range count {
			inBubble(t, count, 1, func(b *bubble) {
				b.start(all(count)...)
				pass(40 * time.Second)
				var snapshots []*vfstest.Mem
				for _, n := range b.nodes {
					snapshots = append(snapshots, n.fs.Kill())
				}
				b.commit(latest, createKeyspace(1))
				snapshots[latest] = b.nodes[latest].fs.Kill()
				b.rollBack(snapshots)
				b.abstainStopped(all(count)...)
				b.start(slices.Delete(all(count), latest, latest+1)...)
				pass(time.Minute)

				recovering := b.nodes[(latest+1)%count].log
				recovered := make(chan error, 1)
				go func() {
					_, err := recovering.Recover(context.Background(), time.Now())
					recovered <- err
				}()
				pass(membersWait / 2)
				b.start(latest)

				// The only voter of two nodes needs no command once the other has responded.
				if err := <-recovered; err != nil && count > 2 {
					t.Fatal(err)
				}
				pass(time.Minute)
				b.commit(0, createKeyspace(2))
				pass(10 * time.Second)
				if s := b.equal(); s.Schema.Keyspaces["ks1"] == nil || len(s.Voters) != votersOf(count) {
					t.Errorf("%d nodes, node %d latest: epoch %d has the voters %v", count, latest, s.Epoch, s.Voters)
				}
			})
		}
	}
}

// rollBack stops all nodes, and gives each its snapshot.
func (b *bubble) rollBack(snapshots []*vfstest.Mem) {
	b.stopAll()
	for i, n := range b.nodes {
		n.fs = snapshots[i]
	}
}

// abstainStopped makes some stopped nodes abstain, as a confirmed restore does.
func (b *bubble) abstainStopped(indices ...int) {
	for _, i := range indices {
		l := mustOpen(b.t, b.nodes[i].fs, b.nodes[i].cfg)
		if err := errors.Join(l.Abstain(), l.Close()); err != nil {
			b.t.Fatal(err)
		}
	}
}

// TestMajorityAbstains confirms a restore in two waves. The first node votes again before the others abstain.
func TestMajorityAbstains(t *testing.T) {
	for first := range 3 {
		inBubble(t, 3, 1, func(b *bubble) {
			b.start(all(3)...)
			pass(40 * time.Second)
			b.restartAbstaining(t, first)
			pass(20 * time.Second)
			b.restartAbstaining(t, slices.Delete(all(3), first, first+1)...)
			pass(time.Minute)
			abstainer := &Admin{Log: b.nodes[(first+1)%3].log}
			if problem := abstainer.reportMetadata(
				context.Background(),
			).Waiting; !strings.Contains(
				problem,
				"metadata recover",
			) {
				t.Errorf("the status shows the problem %q", problem)
			}

			b.recover(first)
			pass(30 * time.Second)
			b.commit(first, createKeyspace(1))
			pass(10 * time.Second)
			if s := b.equal(); len(s.Recoveries) != 1 || len(s.Voters) != 3 {
				t.Errorf("node %d first: %d recoveries, %d voters", first, len(s.Recoveries), len(s.Voters))
			}
		})
	}
}

// TestMinorityAbstains: voters that can still elect a leader must not be overruled, even if they cannot do so yet.
func TestMinorityAbstains(t *testing.T) {
	inBubble(t, 5, 1, func(b *bubble) {
		b.start(all(5)...)
		pass(40 * time.Second)
		abstains := func(at helenus.Endpoint) bool { return at == b.nodes[0].at || at == b.nodes[1].at }
		b.net.set(func(from, to helenus.Endpoint) bool { return !abstains(from) && !abstains(to) })
		b.restartAbstaining(t, 0, 1)
		pass(time.Minute)
		if b.nodes[0].log.CanVote() {
			t.Error("a maintenance lease would count on the vote of a node that abstains")
		}
		b.net.set(nil)
		pass(30 * time.Second)
		if !b.nodes[0].log.CanVote() {
			t.Error("the node still cannot vote")
		}
		if s := b.commit(0, createKeyspace(1)); len(s.Recoveries) != 0 {
			t.Error("the metadata was recovered")
		}
	})
}

func (b *bubble) indexOf(id helenus.HostID) int {
	return slices.IndexFunc(b.nodes, func(n *testNode) bool { return n.self() == id })
}

// TestVoteGoesAroundFullDisks: the voters that the leader would prefer after a recovery cannot write. It must choose
// others, or the loss of this one node would need the next recovery.
func TestVoteGoesAroundFullDisks(t *testing.T) {
	inBubble(t, 8, 1, func(b *bubble) {
		b.start(all(8)...)
		pass(25 * time.Second)
		voters := b.equal().Voters
		s, err := meta.Apply(b.equal(), meta.Recover{Voter: voters[0], Group: meta.GroupID{1}})
		if err != nil {
			t.Fatal(err)
		}
		leader := b.nodes[b.indexOf(voters[0])].log
		preferred := planVoters(s, leader.loop.alive, func(helenus.HostID) bool { return false })
		preferred = slices.DeleteFunc(preferred, func(id helenus.HostID) bool { return id == leader.self })
		for _, id := range preferred[:3] {
			b.nodes[b.indexOf(id)].fs.SetCapacity(1)
		}
		if _, err := leader.becomeSoleVoter(context.Background(), time.Now()); err != nil {
			t.Fatal(err)
		}
		pass(20 * time.Second)
		if s := b.commit(b.indexOf(leader.self), createKeyspace(1)); len(s.Voters) != 5 {
			t.Errorf("the voters are %v", s.Voters)
		}
	})
}

// TestDeadVoterIsReplacedBesideStuckNode: one of two candidates abstains, and cannot stop because its disk is full.
func TestDeadVoterIsReplacedBesideStuckNode(t *testing.T) {
	for candidate := range 2 {
		inBubble(t, 7, 1, func(b *bubble) {
			for _, n := range b.nodes {
				n.cfg.VoterTimeout = 20 * time.Second
			}
			b.start(all(7)...)
			pass(25 * time.Second)
			voters := b.voters()
			stuck := slices.DeleteFunc(all(7), func(i int) bool { return slices.Contains(voters, i) })[candidate]
			n := b.nodes[stuck]
			n.fs.SetCapacity(1)
			b.commit(voters[0], createKeyspace(1))
			pass(15 * time.Second)
			n.log.loop.post(func() { n.log.loop.abstains = true })
			dead := b.nodes[voters[0]]
			if err := dead.stop(); err != nil {
				t.Fatal(err)
			}
			pass(30 * time.Second)
			if b.nodes[voters[1]].log.State().IsVoter(dead.self()) {
				t.Errorf("node %d keeps the dead voter from being replaced", stuck)
			}
		})
	}
}

// TestRestoredNodesFork: two restored nodes commit a change before the node with the latest snapshot is up. All nodes
// must end on one history, and none may give up a keyspace without the operator's consent.
func TestRestoredNodesFork(t *testing.T) {
	changes := map[string]meta.Change{
		"keyspace":   createKeyspace(7),
		"paging key": meta.InitPagingKey{Key: meta.PagingKey{1}}, // like a new address, it can be lost without harm
	}
	for name, change := range changes {
		for _, confirmed := range []string{"all", "latest"} {
			for variant := range 6 {
				latest, ahead := variant%3, 1+variant/3*3
				if testing.Short() && variant%2 == 1 {
					continue
				}
				title := fmt.Sprintf("%s,%s confirmed,node %d ahead by %d", name, confirmed, latest, ahead)
				t.Run(title, func(t *testing.T) {
					inBubble(t, 3, 1, func(b *bubble) {
						b.fork(latest, ahead, change)
						b.abstainStopped(latest)
						if confirmed == "all" {
							b.abstainStopped(all(3)...)
						}
						b.start(all(3)...)
						b.wantsOneHistory(name == "keyspace")
					})
				})
			}
		}
	}
}

// TestForkIsSeenThroughSnapshots: a node on the shorter branch pulls from one that has none of the entries since the
// fork, because it has adopted a snapshot or compacted its log, and has restarted.
func TestForkIsSeenThroughSnapshots(t *testing.T) {
	const (
		latest = iota
		follower
		last
	)
	for name, keyspaces := range map[string]int{"adopted": 4, "compacted": 25} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 3, 1, func(b *bubble) {
				b.fork(latest, keyspaces, createKeyspace(99))
				b.start(latest, follower)
				pass(20 * time.Second)
				if !b.acceptDivergence(follower) {
					t.Fatal("the first node has dropped its keyspace without consent")
				}
				pass(20 * time.Second)
				b.stopAll()
				b.start(follower, last)
				pass(20 * time.Second)
				if !b.acceptDivergence(last) {
					t.Error("the second node has dropped its keyspace without consent")
				}
			})
		})
	}
}

// acceptDivergence follows the advice of a node that has exited because it has diverged. It reports false if the node
// has not exited.
func (b *bubble) acceptDivergence(i int) bool {
	n := b.nodes[i]
	if n.log == nil || len(n.ended) == 0 {
		return false
	}
	err := n.stop()
	if !errors.Is(err, ErrDiverged) {
		b.t.Fatalf("node %d exits with %v", i, err)
	}

	// The other branch may have become unreachable. The node then exits again later.
	_, survey := n.survey(b.t)
	isAccepted := survey.Diverged != nil && survey.Diverged.MayKeepData()
	if isAccepted {
		n.adopt(b.t, survey)
	}
	b.start(i)
	return isAccepted
}

// survey does to a stopped node what helenus-agent recover does without an action.
func (n *testNode) survey(t testing.TB) (*Log, *Survey) {
	l, err := Inspect(n.fs, n.cfg)
	if err != nil {
		t.Fatal(err)
	}
	return l, l.Survey(context.Background(), n.port(l))
}

// adopt does to a stopped node's metadata what helenus-agent recover --keep-data does.
func (n *testNode) adopt(t testing.TB, survey *Survey) {
	l, err := Open(n.fs, n.cfg)
	if err == nil {
		err = errors.Join(l.Adopt(context.Background(), survey), l.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// recoverIfAdvised runs ctl metadata recover on one of some nodes if its status names that command.
func (b *bubble) recoverIfAdvised(indices []int, lost ...helenus.HostID) {
	for _, i := range indices {
		l := b.nodes[i].log
		if len(b.nodes[i].ended) > 0 || l.recoveryProblem(context.Background()) == "" {
			continue
		}

		// Another node may be unable to catch up before it has accepted a divergence.
		if _, err := l.Recover(context.Background(), time.Now(), lost...); err == nil {
			return
		}
	}
}

// fork leaves all nodes stopped. The node latest has created some keyspaces, and the others have committed a change
// instead.
func (b *bubble) fork(latest, keyspaces int, change meta.Change) {
	b.start(all(3)...)
	pass(40 * time.Second)
	var snapshots []*vfstest.Mem
	for _, n := range b.nodes {
		snapshots = append(snapshots, n.fs.Kill())
	}
	for i := range keyspaces {
		b.commit(latest, createKeyspace(i))
	}
	snapshots[latest] = b.nodes[latest].fs.Kill()
	b.rollBack(snapshots)
	early := slices.Delete(all(3), latest, latest+1)
	b.start(early...)
	pass(10 * time.Second)
	b.commit(early[0], change)
	pass(time.Second)
	b.stopAll()
}

// wantsOneHistory follows the advice of the nodes that exit after a fork, and checks that the cluster works again.
// createdBoth says whether both branches have a keyspace of their own.
func (b *bubble) wantsOneHistory(createdBoth bool) {
	accepted := false
	for range 4 {
		pass(30 * time.Second)
		for i := range b.nodes {
			if b.acceptDivergence(i) {
				accepted = true
			}
		}
		b.recoverIfAdvised(all(len(b.nodes)))
	}
	b.commit(0, createKeyspace(9))
	pass(10 * time.Second)
	s := b.equal()
	if isLost := createdBoth || s.Schema.Keyspaces["ks0"] == nil; isLost != accepted {
		b.t.Errorf("a keyspace is lost: %v; the operator was asked: %v", isLost, accepted)
	}
	for i, n := range b.nodes {
		if st := n.log.Status(); st.Leader == (helenus.HostID{}) || st.Problem != "" {
			b.t.Errorf("node %d does not vote: %+v", i, st)
		}
	}
}
