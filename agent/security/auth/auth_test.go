package auth

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/bcrypt"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// node is a Guard with its roles.
type node struct {
	*Guard
	mu     sync.Mutex
	state  *meta.State
	hashes atomic.Int64 // number of hashes computed
	chance atomic.Uint32
	work   func() // runs before each hash
}

func newNode(t testing.TB, hashesMax int, changes ...meta.Change) *node {
	t.Helper()
	n := &node{state: meta.New(nil), work: func() {}}
	at := netip.MustParseAddrPort("127.0.0.1:7000")
	for _, c := range append([]meta.Change{
		meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "c", Partitioner: token.Murmur3Partitioner{}.Name()},
		meta.Register{Node: meta.Node{HostID: helenus.HostID{1}, Broadcast: at, Listen: at, Native: at,
			Datacenter: "dc", Rack: "r",
			Tokens: []token.Token{token.FromInt64(0)}, Level: meta.CurrentLevel}},
	}, changes...) {
		n.apply(t, c)
	}
	n.Guard = New(Options{States: n, Authorize: true, HashesMax: hashesMax,
		Rand: func(b []byte) { b[0] = byte(n.chance.Add(1)) }, Work: func(work func()) {
			n.hashes.Add(1)
			n.work()
			work()
		}})
	return n
}

func (n *node) State() *meta.State {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state
}

func (n *node) commit(_ context.Context, c meta.Change) (*meta.State, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	s, err := meta.Apply(n.state, c)
	if err == nil {
		n.state = s
	}
	return s, err
}

func (n *node) apply(t testing.TB, c meta.Change) {
	t.Helper()
	if _, err := n.commit(t.Context(), c); err != nil {
		t.Fatal(err)
	}
}

// cheap returns a hash with the minimum cost.
func cheap(t testing.TB, password string) string {
	b, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func role(t testing.TB, name string) meta.CreateRole {
	return meta.CreateRole{Name: name, Login: true, Hash: cheap(t, "of "+name)}
}

// login logs in with a SASL token and returns the name of the role.
func (n *node) login(from netip.Addr, token []byte) (string, error) {
	p, err := n.Login(context.Background(), from, token)
	return p.User, err
}

var here = netip.MustParseAddr("10.0.0.1")

// TestLogin checks the results and errors that clients get.
func TestLogin(t *testing.T) {
	locked := role(t, "locked")
	locked.Login = false
	long := strings.Repeat("x", passwordBytesMax)
	n := newNode(t, 1, role(t, "ann"), locked, meta.CreateRole{Name: "bare", Login: true},
		// The hash of "abc" from jBCrypt's test vectors.
		meta.CreateRole{Name: "theirs", Login: true,
			Hash: "$2a$10$WvvTPHKwdBJ3uk0Z37EMR.hLA2W6N9AEBhEgrAOljy2Ae5MtaSIUi"},
		meta.CreateRole{Name: "long", Login: true, Hash: cheap(t, long)})
	for _, c := range []struct{ token, want string }{
		{"\x00ann\x00of ann", "ann"},
		{"root\x00ann\x00of ann", "ann"}, // the authorization identity is ignored
		{"\x00theirs\x00abc", "theirs"},
		{"\x00long\x00" + long + "and more", "long"},
		{"\x00ann\x00of bob", "0100 Provided username ann and/or password are incorrect"},
		{"\x00bob\x00of bob", "0100 Provided username bob and/or password are incorrect"},
		{"\x00bare\x00x", "0100 Provided username bare and/or password are incorrect"},
		{"\x00locked\x00of locked", "0100 locked is not permitted to log in"},
		{"\x00ann\x00", "0100 Password must not be null"},
		{"\x00\x00x", "0100 Authentication ID must not be null"},
		{"", "0100 Authentication ID must not be null"},
		{"x", "0100 Authentication ID must not be null"},
	} {
		got, err := n.login(here, []byte(c.token))
		if told := new(helenus.Error); errors.As(err, &told) {
			got = fmt.Sprintf("%04x %s", int(told.Code), told.Message)
		}
		if got != c.want {
			t.Errorf("%q: %s, want %s", c.token, got, c.want)
		}
	}
}

// TestPasswordCache checks that a correct password is not hashed again until the role's password changes.
func TestPasswordCache(t *testing.T) {
	n := newNode(t, 1, role(t, "ann"), role(t, "bob"))
	login := func(token string, ok bool, hashes int64) {
		t.Helper()
		before := n.hashes.Load()
		if _, err := n.login(here, []byte(token)); (err == nil) != ok || n.hashes.Load()-before != hashes {
			t.Errorf("%q: %v after %d hashes, want %d", token, err, n.hashes.Load()-before, hashes)
		}
	}
	login("\x00ann\x00of ann", true, 1)
	login("\x00ann\x00of ann", true, 0)
	login("\x00ann\x00of bob", false, 1)
	login("\x00ann\x00of ann", true, 0)
	login("\x00bob\x00of ann", false, 1)
	login("\x00nobody\x00of ann", false, 1) // an unknown role takes as long as a known one
	hash := cheap(t, "new")
	n.apply(t, meta.AlterRole{Name: "ann", Hash: &hash})
	login("\x00ann\x00of ann", false, 1)
	login("\x00ann\x00new", true, 1)
	n.apply(t, meta.DropRole{Name: "ann"})
	login("\x00ann\x00new", false, 1)
}

// TestLoginFairness checks that an address with many attempts takes only one slot, that another address gets its turn,
// and that waits are bounded.
func TestLoginFairness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, 2, role(t, "ann"))
		inside, hold := make(chan struct{}, 100), make(chan struct{})
		n.work = func() {
			inside <- struct{}{}
			<-hold
		}
		results := make(chan error, 100)
		guess := func(from netip.Addr) {
			_, err := n.login(from, []byte("\x00ann\x00guess"))
			results <- err
		}
		for range 20 {
			go guess(here)
		}
		synctest.Wait()
		if len(inside) != 1 {
			t.Fatalf("%d of one address are computed at a time", len(inside))
		}
		go guess(here.Next())
		synctest.Wait()
		if len(inside) != 2 {
			t.Fatal("another address does not get its turn")
		}
		busy := 0
		for range 19 { // in fake time, all attempts that are still queued time out
			if told := new(helenus.Error); errors.As(<-results, &told) && told.Code == helenus.CodeOverloaded {
				busy++
			}
		}
		close(hold)
		<-results
		<-results
		time.Sleep(time.Minute) // the failures are forgotten, and the next caller removes their lanes
		if _, err := n.login(here, []byte("\x00ann\x00of ann")); err != nil {
			t.Fatal(err)
		}
		if free := n.gate.slots.TryAcquire(int64(max(1, n.opts.HashesMax))); busy != 19 || len(n.gate.lanes) != 0 ||
			!free {
			t.Errorf("%d were sent away, %d lanes are left, all places free: %t", busy, len(n.gate.lanes), free)
		}
	})
}

// TestConcurrentLoginsShareHash checks that simultaneous logins of a connection pool cost one hash.
func TestConcurrentLoginsShareHash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // fake time, so that a slow machine causes no timeouts
		n := newNode(t, 4, role(t, "ann"))
		var all sync.WaitGroup
		for range 200 {
			all.Go(func() {
				if _, err := n.login(here, []byte("\x00ann\x00of ann")); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if got := n.hashes.Load(); got != 1 {
			t.Errorf("%d hashes", got)
		}
	})
}

func TestHashes(t *testing.T) {
	n := newNode(t, 1)
	hash, err := n.Hash(here, strings.Repeat("long", 50))
	if err != nil || !strings.HasPrefix(hash, "$2a$10$") || CheckHash(hash) != nil {
		t.Errorf("Hash of a long password = %q, %v, want a valid bcrypt hash of cost 10", hash, err)
	}
	for hash, want := range map[string]string{"": "Invalid hashed password", "x": "Invalid hashed password",
		strings.Replace(hash, "$10$", "$31$", 1): "2^31 rounds take too long"} {
		if err := CheckHash(hash); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", hash, err)
		}
	}
}

// loginFirst logs in with the password from the file in a directory.
func (n *node) loginFirst(disk vfs.FS, dir string) error {
	password, err := vfs.ReadFile(disk, dir+"/"+PasswordFile, 100)
	if err == nil {
		_, err = n.login(here, []byte("\x00cassandra\x00"+strings.TrimSpace(string(password))))
	}
	return err
}

// TestInitialSuperuserRetry checks that a node without a quorum at startup creates the superuser later, that a proposal
// whose response was lost keeps its password, and that a stale password file is removed.
func TestInitialSuperuserRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, disk := newNode(t, 1), vfstest.NewMem()
		if err := disk.MkdirAll("/d"); err != nil {
			t.Fatal(err)
		}
		var late meta.Change
		tries := 0
		first := SuperuserOptions{FS: disk, Dir: "/d", Log: slog.New(slog.DiscardHandler),
			Metadata: commitFunc(func(ctx context.Context, c meta.Change) (*meta.State, error) {
				switch tries++; tries {
				case 1:
					return nil, errors.New("no majority")
				case 2:
					late = c
					return nil, context.DeadlineExceeded
				}
				n.apply(t, late)
				return n.commit(ctx, c)
			})}
		n.EnsureSuperuser(t.Context(), first)
		if err := n.loginFirst(disk, "/d"); err != nil || tries != 3 {
			t.Errorf("after %d tries: %v", tries, err)
		}
		hash := cheap(t, "another")
		n.apply(t, meta.AlterRole{Name: InitialSuperuser, Hash: &hash})
		n.EnsureSuperuser(t.Context(), first)
		if err := n.loginFirst(disk, "/d"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the file is still there: %v", err)
		}
	})
}

// TestInitialSuperuser races two nodes to create the superuser. Only the winner's password file remains, and a third
// node creates nothing unless its operator asks for it.
func TestInitialSuperuser(t *testing.T) {
	n := newNode(t, 1)
	disk := vfstest.NewMem()
	start := func(dir string, commit func(context.Context, meta.Change) (*meta.State, error)) {
		t.Helper()
		if err := disk.MkdirAll(dir); err != nil {
			t.Fatal(err)
		}
		n.EnsureSuperuser(t.Context(),
			SuperuserOptions{Metadata: commitFunc(commit), FS: disk, Dir: dir, Log: slog.New(slog.DiscardHandler)})
	}
	login := func(dir string) error { return n.loginFirst(disk, dir) }
	start("/slow", func(ctx context.Context, c meta.Change) (*meta.State, error) {
		start("/quick", n.commit)
		return n.commit(ctx, c)
	})
	start("/late", n.commit)
	if err := login("/quick"); err != nil || !n.Rights(n.State().Roles, InitialSuperuser).Superuser() {
		t.Errorf("the password in the file: %v", err)
	}
	for _, dir := range []string{"/slow", "/late"} {
		if err := login(dir); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: %v", dir, err)
		}
	}
	for range 2 { // the role is there, then it is not
		if err := vfs.WriteFile(disk, "/late/"+resetFile, nil); err != nil {
			t.Fatal(err)
		}
		start("/late", n.commit)
		if err := login("/late"); err != nil {
			t.Errorf("after a reset: %v", err)
		}
		if _, err := disk.Stat("/late/" + resetFile); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the next start would do it again: %v", err)
		}
		n.apply(t, meta.CreateRole{Name: "other", IfNotExists: true})
		n.apply(t, meta.DropRole{Name: InitialSuperuser})
	}
}

// TestPermissionInheritance checks that permissions apply to child resources and are inherited through role membership.
func TestPermissionInheritance(t *testing.T) {
	n := newNode(t, 1, role(t, "ann"), role(t, "readers"), role(t, "all"), role(t, "root"), role(t, "deputy"),
		ddl.CreateKeyspace{Name: "ks", Properties: []ddl.Property{{Name: "replication", IsMap: true,
			Map: map[string]string{"class": "SimpleStrategy", "replication_factor": "1"}}}},
		meta.GrantRole{Role: "readers", To: "ann"}, meta.GrantRole{Role: "all", To: "readers"},
		meta.GrantRole{Role: "root", To: "deputy"},
		meta.GrantPermissions{Role: "readers", Resource: meta.KeyspaceResource("ks"), Permissions: meta.MaySelect},
		meta.GrantPermissions{Role: "all", Resource: meta.TablesResource("ks"), Permissions: meta.MayModify},
		meta.GrantPermissions{Role: "all", Resource: meta.AllKeyspaces, Permissions: meta.MayDrop})
	yes := true
	n.apply(t, meta.AlterRole{Name: "root", Superuser: &yes})
	roles := n.State().Roles
	for name, want := range map[string]string{"ann": "DROP, SELECT, MODIFY", "readers": "DROP, SELECT, MODIFY",
		"all": "DROP, MODIFY", "nobody": "",
		"deputy": "ALTER, DROP, SELECT, MODIFY, AUTHORIZE, UNMASK, SELECT_MASKED"} {
		r, table := n.Rights(roles, name), meta.TableResource("ks", "t")
		var got meta.Permissions
		for _, p := range table.Applicable().Each() {
			if r.May(p, table) != r.MayTable(p, "ks", "t") {
				t.Errorf("%s: two answers to %s", name, p)
			}
			if r.May(p, table) {
				got |= p
			}
		}
		if got.String() != want {
			t.Errorf("%s may %s, want %s", name, got, want)
		}
	}
	r := n.Rights(roles, "ann")
	if n.Rights(roles, "ann") != r || !r.ValidFor(roles) || !r.Has("all") || r.Has("root") {
		t.Error("ann's rights are not kept, or wrong")
	}
	n.apply(t, meta.GrantRole{Role: "readers", To: "ann", Revoke: true})
	if r.ValidFor(n.State().Roles) ||
		n.Rights(n.State().Roles, "ann").May(meta.MaySelect, meta.KeyspaceResource("ks")) {
		t.Error("what was revoked still holds")
	}
	if got := testing.AllocsPerRun(100, func() { r.MayTable(meta.MayCreate, "ks", "t") }); got > 0 {
		t.Errorf("%v allocations for each request", got)
	}
}

type commitFunc func(context.Context, meta.Change) (*meta.State, error)

func (f commitFunc) Commit(ctx context.Context, c meta.Change) (*meta.State, error) { return f(ctx, c) }
