package auth

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/test/testenv"
)

// hashTime is how long a hash takes in the virtual time of these tests.
const hashTime = 200 * time.Millisecond

// underAttack runs a test in virtual time against a node with one slot. The roles app and mallory have logged in from
// the address here, so their passwords are cached.
func underAttack(t *testing.T, test func(t *testing.T, n *node)) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, 1, role(t, "app"), role(t, "mallory"), role(t, "victim"))
		n.work = func() { time.Sleep(hashTime) }
		for _, name := range []string{"app", "mallory"} {
			if err := n.try(here, name, "of "+name, waitMax); err != nil {
				t.Fatal(err)
			}
		}
		test(t, n)
	})
}

// try attempts a login and hangs up after the given time.
func (n *node) try(from netip.Addr, name, password string, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	_, err := n.LoginPassword(ctx, from, name, password)
	return err
}

// flood starts a guess at a role every 20 ms until stop is called. Each guess stays for as long as the node lets it.
func (n *node) flood(name string, from func(i int) netip.Addr) (stop func()) {
	var guesses sync.WaitGroup
	var stopped atomic.Bool
	guesses.Go(func() {
		for i := 0; !stopped.Load(); i++ {
			guesses.Go(func() { _ = n.try(from(i), name, fmt.Sprint("guess ", i), time.Hour) })
			time.Sleep(20 * time.Millisecond)
		}
	})
	return func() {
		stopped.Store(true)
		guesses.Wait()
	}
}

func address(format string, args ...any) netip.Addr {
	return netip.MustParseAddr(fmt.Sprintf(format, args...))
}

func isThrottled(err error) bool {
	var refusal *helenus.Error
	return errors.As(err, &refusal) && refusal.Code == helenus.CodeOverloaded
}

// A guesser takes a response that does not come at once to mean "wrong", and hangs up. That must not work: once its
// allowance is used up, the right password is not answered any sooner, although it is cached.
func TestAttackerGuesserHangsUp(t *testing.T) {
	for name, from := range map[string]netip.Addr{"new address": here.Next(), "the application's address": here} {
		t.Run(name, func(t *testing.T) {
			underAttack(t, func(t *testing.T, n *node) {
				defer n.flood("app", func(int) netip.Addr { return from })()
				time.Sleep(5 * time.Second)
				for range 50 {
					if err := n.try(from, "app", "of app", 100*time.Millisecond); !isThrottled(err) {
						t.Fatalf("the right guess was answered at once: %v", err)
					}
				}
			})
		})
	}
}

// TestAttackerGuesserRate counts the guesses that are tested in a minute.
func TestAttackerGuesserRate(t *testing.T) {
	testenv.Slow(t)
	for _, c := range []struct {
		name string
		from func(i int) netip.Addr
		most int64
	}{
		{"one address", func(int) netip.Addr { return here.Next() }, 10 + 30 + 1},
		{"one address in two notations", func(i int) netip.Addr {
			return address("%s", []string{"10.9.9.9", "::ffff:10.9.9.9"}[i%2])
		}, 10 + 30 + 1},
		{"one IPv6 subnet", func(i int) netip.Addr { return address("2001:db8::%x", i) }, 100 + 240 + 1},
		{"loopback addresses", func(i int) netip.Addr {
			if i%2 == 0 {
				return netip.IPv6Loopback()
			}
			return address("127.1.%d.%d", i/256%256, i%256)
		}, 10 + 30 + 1},
		{"one IPv6 site", func(i int) netip.Addr { return address("2001:db8:0:%x::1", i) }, 100 + 240 + 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			underAttack(t, func(t *testing.T, n *node) {
				n.work = func() { time.Sleep(time.Millisecond) } // so that the slots are not what limits the rate
				before := n.hashes.Load()
				defer n.flood("app", c.from)()
				time.Sleep(time.Minute)
				if got := n.hashes.Load() - before; got > c.most || got < c.most-5 {
					t.Errorf("%d guesses were tested, want at most %d", got, c.most)
				}
			})
		})
	}
}

// Logging in to a role of its own does not restore a guesser's allowance.
func TestAttackerGuesserWithValidRole(t *testing.T) {
	underAttack(t, func(t *testing.T, n *node) {
		guesses := 0
		for end := time.Now().Add(time.Minute); time.Now().Before(end); guesses++ {
			if n.try(here, "victim", "guess", waitMax) == nil || n.try(here, "mallory", "of mallory", waitMax) != nil {
				t.Fatal("wrong outcome")
			}
		}
		if guesses > 10+30+1 {
			t.Errorf("%d guesses in a minute", guesses)
		}
	})
}

// A guesser with a new address for every guess fills the queue for the slots. It cannot use the cache to get around
// that queue, and the application's known addresses do not wait in it.
func TestAttackerGuesserWithManyAddresses(t *testing.T) {
	underAttack(t, func(t *testing.T, n *node) {
		defer n.flood("app", func(i int) netip.Addr { return address("10.1.%d.%d", i/256, i%256) })()
		time.Sleep(15 * time.Second)
		if err := n.try(address("10.2.0.1"), "app", "of app", time.Second); !isThrottled(err) {
			t.Errorf("a guess from a new address was answered at once: %v", err)
		}
		if err := n.try(here, "app", "of app", time.Millisecond); err != nil {
			t.Errorf("the application is locked out: %v", err)
		}
	})
}

// TestAttackerGuesserLocksNobodyOut checks that a connection pool can reconnect, and passwords can be changed, during a
// flood of guesses.
func TestAttackerGuesserLocksNobodyOut(t *testing.T) {
	for _, c := range []struct {
		name, guessed string
		guesser       func(i int) netip.Addr
		app           netip.Addr
	}{
		{"another address", "app", func(int) netip.Addr { return address("10.0.0.2") }, address("10.0.0.3")},
		{"same IPv6 subnet", "app", func(int) netip.Addr { return address("2001:db8::1") }, address("2001:db8::2")},
		{"another IPv6 site", "app", func(i int) netip.Addr { return address("2001:db8:0:%x::1", i) },
			address("2001:db8:1::1")},
		{"same address, another role", "victim", func(int) netip.Addr { return here }, here},
	} {
		t.Run(c.name, func(t *testing.T) {
			underAttack(t, func(t *testing.T, n *node) {
				stop := n.flood(c.guessed, c.guesser)
				time.Sleep(15 * time.Second)
				var pool sync.WaitGroup
				for range 200 {
					pool.Go(func() {
						if err := n.try(c.app, "app", "of app", 2*hashTime); err != nil {
							t.Error(err)
						}
					})
				}
				pool.Wait()
				if _, err := n.Hash(c.guesser(0), "new"); err != nil {
					t.Error(err)
				}
				stop()
				time.Sleep(time.Minute)
				if err := n.try(c.guesser(0), "app", "of app", hashTime); err != nil || len(n.gate.lanes) > 0 {
					t.Errorf("after the attack: %v, and %d lanes are left", err, len(n.gate.lanes))
				}
			})
		})
	}
}

// One role that logs in from ever new addresses neither fills the memory nor displaces other roles.
func TestPasswordCacheIsBounded(t *testing.T) {
	var k passwordCache
	k.init(func([]byte) {})
	k.add("app", "hash", proof{}, here)
	for role := range 2 * knownHostsMax / roleHostsMax {
		for i, from := 0, here; i <= roleHostsMax; i, from = i+1, from.Next() {
			k.add(fmt.Sprint(role), "hash", proof{}, from)
		}
	}
	hosts := 0
	for _, r := range k.roles {
		hosts += len(r.hosts)
	}
	if hosts != k.hosts || hosts > knownHostsMax+len(k.roles) || len(k.roles["0"].hosts) != roleHostsMax ||
		!k.knows("app", "hash", here) || k.knows("app", "new hash", here) {
		t.Errorf("%d addresses, %d counted, %d of one role", hosts, k.hosts, len(k.roles["0"].hosts))
	}
}

// A password that is replaced while its login waits no longer counts.
func TestPasswordChangedDuringLogin(t *testing.T) {
	n, hash := newNode(t, 1, role(t, "ann")), cheap(t, "new")
	n.work = func() { n.apply(t, meta.AlterRole{Name: "ann", Hash: &hash}) }
	if n.try(here, "ann", "of ann", time.Hour) == nil {
		t.Error("logged in with the old password")
	}
}

func TestPasswordChangeInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, 1, role(t, "ann"), role(t, "bob"))
		n.opts.PasswordInterval = 5 * time.Second
		for i, step := range []struct {
			role, by string
			allowed  bool
		}{
			{"ann", "ann", true}, {"ann", "ann", false}, {"bob", "bob", true}, {"ann", "root", true},
			{"ann", "bob", false}, {"ann", "ann", true},
		} {
			if err := n.AllowPasswordChange(n.State().Roles.Find(step.role), step.by); (err == nil) != step.allowed {
				t.Errorf("after %d s: %+v: %v", i, step, err)
			}
			time.Sleep(time.Second)
		}
	})
}

// FuzzPlain checks that the name and password are the last two fields of a token.
func FuzzPlain(f *testing.F) {
	for _, seed := range []string{"", "\x00", "\x00ann\x00secret", "root\x00ann\x00secret", "\x00\x00\x00a\x00b"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, token []byte) {
		name, password, err := plain(token)
		if err == nil && (name == "" || password == "" || strings.Contains(name+password, "\x00") ||
			!strings.HasSuffix(string(token), "\x00"+name+"\x00"+password)) {
			t.Errorf("%q: name %q, password %q", token, name, password)
		}
	})
}
