package meta

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// everyChange holds each kind of change with every field set.
func everyChange(t testing.TB) []Change { return append(level4Changes(t), level5Changes()...) }

// level4Changes holds the changes of release 0.6.0. They begin the golden file, so nothing may be added here.
func level4Changes(t testing.TB) []Change {
	at := netip.MustParseAddrPort("[fe80::1%eth0]:7000")
	u := &types.Type{Kind: types.UDT, Name: "u", Frozen: true}
	cols := []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)},
		{Name: "a b", Type: types.MapOf(types.Native(types.Text), u, false), Static: true},
		{Name: "v", Type: types.VectorOf(types.Native(types.Float), 3)},
		{Name: "t", Type: types.TupleOf(types.Native(types.UUID), u)},
		{Name: "x", Type: &types.Type{Kind: types.Custom, Name: "org.example.X"}}}
	props := []ddl.Property{{Name: "comment", Text: "it's"},
		{Name: "compaction", IsMap: true, Map: map[string]string{"class": "X", "a": "b"}}}
	ks := founded(t).Schema.Keyspaces["system_auth"]
	renames := []ddl.Rename{{From: "a", To: "b"}, {From: "c", To: "d"}}
	yes := true
	no := false
	hash := "$2a$10$x"
	return []Change{
		Found{ClusterID{1, 2}, "name", "org.apache.cassandra.dht.Murmur3Partitioner", nil},
		SetSecurity{Security{Version: 2, Chain: [][]byte{{1}}, Secrets: []byte{2}, Rekey: true,
			Nodes:   []NodeKey{{Host: helenus.HostID{3}, Recipient: []byte{4}, DataKey: []byte{5}}},
			Revoked: []Revocation{{Host: helenus.HostID{6}}}, Tokens: []JoinToken{{[]byte{7}, 8, 1, "ops"}},
			Clients: []ClientCertificate{{Identity: "spiffe://a", Expires: 9}}}},
		Depart{helenus.HostID{3}, true},
		Install{[]*schema.Keyspace{ks}},
		Register{Node{HostID: helenus.HostID{3}, Broadcast: at, Listen: at, Native: at, Datacenter: "dc", Rack: "r",
			Tokens: []token.Token{token.FromInt64(-5), {Prefix: 7, Tail: "tail"}}, Release: "5.0.9", Level: 1,
			State: 3}},
		ddl.CreateKeyspace{Name: "ks", IfNotExists: true, Properties: props},
		ddl.AlterKeyspace{Name: "ks", IfExists: true, Properties: props},
		ddl.DropKeyspace{Name: "ks", IfExists: true},
		ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{4}, IfNotExists: true, Columns: cols,
			PartitionKey: []string{"k"},
			Clustering:   []string{"c"}, KeyClauses: 2, Order: []ddl.Order{{Column: "c", Descending: true}},
			Properties: props, Compact: true, Rules: everyRule()},
		ddl.AddColumns{Keyspace: "ks", Table: "t", IfExists: true, IfNotExists: true, Columns: cols,
			Rules: everyRule()},
		ddl.DropColumns{Keyspace: "ks", Table: "t", IfExists: true, IfColumnExists: true,
			Names: []string{"a"}, Micros: -1 << 62},
		ddl.RenameColumns{Keyspace: "ks", Table: "t", IfExists: true, IfColumnExists: true, Renames: renames},
		ddl.AlterTableOptions{Keyspace: "ks", Table: "t", IfExists: true, Properties: props},
		ddl.DropTable{Keyspace: "ks", Name: "t", IfExists: true},
		ddl.CreateType{Keyspace: "ks", Name: "u", IfNotExists: true, Fields: cols},
		ddl.AddField{Keyspace: "ks", Type: "u", IfExists: true, IfNotExists: true, Field: cols[1]},
		ddl.RenameFields{Keyspace: "ks", Type: "u", IfExists: true, IfFieldExists: true, Renames: renames},
		ddl.DropType{Keyspace: "ks", Name: "u", IfExists: true},
		SetVoters{[]helenus.HostID{{1}, {2}, {3}}, GroupID{9}},
		Recover{helenus.HostID{2}, GroupID{8}},
		CreateRole{"r", true, true, true, true, hash, []string{"dc"}, []string{"g"}},
		AlterRole{"r", true, &yes, &no, &hash, &Allowlist{}, &Allowlist{[]string{"g", "h"}}},
		AlterRole{Name: "r"},
		DropRole{"r", true},
		AddIdentity{"spiffe://a/b", "r", true},
		DropIdentity{"spiffe://a/b", true, &hash},
		InitPagingKey{PagingKey{1}},
		GrantRole{"r", "s", true},
		GrantPermissions{"r", TableResource("ks", "t"), MaySelect | MaySelectMasked, true},
		SetSetting{"read_request_timeout", new("7s")},
		Creation{"r", DropRole{"s", true}},
		Join{Node{HostID: helenus.HostID{3}, Broadcast: at, Listen: at, Native: at, Datacenter: "dc", Rack: "r",
			Tokens: []token.Token{token.FromInt64(-5)}, Release: "5.0.9", Level: 5, State: 1}, helenus.HostID{4}},
		BeginMovement{[]helenus.HostID{{1}}, []helenus.HostID{{2}, {3}},
			[]Relocation{{helenus.HostID{4}, []token.Token{token.FromInt64(9)}}}, true, []helenus.HostID{{2}}, nil},
		AcceptLoss{78, []helenus.HostID{{2}, {3}}, []helenus.HostID{{2}}},
		Copied{
			1 << 41,
			helenus.HostID{5},
		},
		EndMovement{77},
		AbortMovement{Movement: 78},
		Cleaned{helenus.HostID{6}, 79},
		Cleaning{helenus.HostID{6}},
		BeginReplication{},
		ddl.CreateIndex{Keyspace: "ks", Table: "t", IfNotExists: true,
			Index: schema.Index{Name: "i", Column: "a b", Part: "keys", Using: "sai", Custom: true}},
		ddl.DropIndex{Keyspace: "ks", Name: "i", IfExists: true},
		ddl.CreateView{Keyspace: "ks", Name: "w", ID: schema.TableID{9}, IfNotExists: true, Base: "t",
			AllColumns: false, Columns: []string{"k", "c"},
			Where: []schema.Condition{{Column: "k", Operator: "IN", Values: []string{"\x00\x01", ""},
				Text: "IN (1)"}},
			PartitionKey: []string{"c"}, Clustering: []string{"k"}, Order: []ddl.Order{{Column: "k", Descending: true}},
			Properties: props},
		ddl.AlterView{Keyspace: "ks", Name: "w", IfExists: true, Properties: props},
		ddl.DropView{Keyspace: "ks", Name: "w", IfExists: true},
		ViewBuilt{View: schema.TableID{9}, Host: helenus.HostID{3}},
		Renew{Node{HostID: helenus.HostID{3}, Broadcast: at, Listen: at, Native: at, Datacenter: "dc", Rack: "r",
			Tokens: []token.Token{token.FromInt64(-5)}, Release: "5.0.9", Level: 8}},
		Withdraw{helenus.HostID{7}},
		ChangeReplicas{[]ReplicationChange{{"ks", schema.Replication{Class: "a", Options: map[string]string{"x": "1"}},
			schema.Replication{Class: "b", Options: map[string]string{"y": "2"}}}}, []helenus.HostID{{7}},
			[]helenus.HostID{{7}}},
		SetJob{Job{Kind: "balance", Request: "{}", Cursor: "c"}, 80},
		Stage{SetJob{Job{Kind: "restore"}, 80}, []*schema.Keyspace{ks}, 79},
		Publish{SetJob{Job{Kind: "restore"}, 81}, nil, &RoleImport{[]*Role{{Name: "r", Login: true}},
			map[string][]netip.Prefix{"g": {netip.MustParsePrefix("10.0.0.0/8")}},
			map[string]Identity{"spiffe://a": {"r", 3}}, "ops"}, 1700000000000, false},
		BeginRepair{Repair{RepairID{1}, helenus.HostID{7}, []schema.TableID{{4}},
			[]token.Range{{Left: token.FromInt64(1), Right: token.FromInt64(9)}}, 1700000000, true, 0, 0, Cutoff{},
			nil, helenus.HostID{}}},
		LowerRepair{ID: RepairID{1}, Before: 1600000000},
		ShortenRepair{RepairID{1}, []token.Range{{Left: token.FromInt64(5), Right: token.FromInt64(9)}}},
		EndRepair{RepairID{1}, true},
		Truncate{Table: schema.TableID{5}},
		DiscardRepairTimes{1700000000},
		RecordRollback{77, 1700000000},
		RepairSteps{Ended: []EndRepair{{RepairID{1}, true}, {RepairID{2}, false}},
			Begun: []Repair{{ID: RepairID{3}, Host: helenus.HostID{1}, Tables: []schema.TableID{{1}, {2}},
				Ranges: []token.Range{token.Whole()}, Before: 1600000000, AllReplicas: true}}},
		ddl.CreateFunction{Function: everyFunction(), OrReplace: true, IfNotExists: true},
		ddl.CreateAggregate{Aggregate: everyAggregate(), OrReplace: true, IfNotExists: true},
		ddl.DropFunction{Keyspace: "ks", Name: "f", HasArgs: true, Args: []*types.Type{types.Native(types.Int)},
			Aggregate: true, IfExists: true},
		ddl.AlterColumn{Keyspace: "ks", Table: "t", IfExists: true, IfColumnExists: true, Checks: true,
			Rule: everyRule()[0]},
		ddl.DropCompactStorage{Keyspace: "ks", Table: "t", IfExists: true},
		ddl.CopyTable{Keyspace: "ks", Name: "t", ID: schema.TableID{6}, IfNotExists: true, FromKeyspace: "ks2",
			From: "t2", Indexes: true, Notes: true, Labels: true, Properties: props},
		ddl.Annotate{Keyspace: "ks", Object: "COLUMN", Name: "t", Part: "k", Label: true, Text: "text"},
		SetCIDRGroup{"g", []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("fe80::/10")}},
		ReleaseDonors{78, []helenus.HostID{{2}}},
		AdmitReplacement{78, helenus.HostID{3}},
		ResumeJoins{[]helenus.HostID{{3}}},
		AbortMovement{78, []helenus.HostID{{3}}, true},
		BeginLoad{schema.TableID{5}, "ctl load 1", 1700000000, 1699990000},
		EndLoad{schema.TableID{5}, "ctl load 1", 1700000060},
		ResumePurging{1700050000},
		Proposal{Change: ChangeReplicas{}, Planned: 80, Second: 1700000000},
		Proposal{Change: DropRole{"r", true}, Authorized: 80},
		Proposal{Change: ChangeReplicas{}, LeasesChecked: 80, VotersChecked: &GroupID{3}},
		Refetch{helenus.HostID{2}, schema.TableID{5}, []token.Range{{}}},
		EditDenylist{"ks", "t", [][]byte{{1}}, [][]byte{{2}}, true},
		LowerRepair{ID: RepairID{1}, Before: 1600000000, Epoch: 7},
	}
}

// level5Changes holds the changes that feature level 5 has added or extended.
func level5Changes() []Change {
	return []Change{
		ConfirmDrops{Epoch: 80},
		LowerRepair{ID: RepairID{1}, Before: Never, Epoch: 1, Silent: helenus.HostID{2}},
		ViewVerified{View: schema.TableID{9}, Lost: 80},
	}
}

func everyFunction() schema.Function {
	return schema.Function{Keyspace: "ks", Name: "f", ArgNames: []string{"a"},
		Args: []*types.Type{types.Native(types.Int)}, Returns: types.Native(types.Int),
		CalledOnNullInput: true, Language: "java", Body: "return a;"}
}

func everyAggregate() schema.Aggregate {
	return schema.Aggregate{Keyspace: "ks", Name: "a", State: "f", StateType: types.Native(types.Int), Final: "f",
		Returns: types.Native(types.Int),
		Initial: []byte{0, 0, 0, 1}, InitialText: "1"}
}

func everyRule() []ddl.ColumnRule {
	mask := &schema.Mask{Keyspace: "system", Name: "mask_inner", Args: []string{"1", ""},
		Types: []*types.Type{types.Native(types.Int), types.Native(types.Int)}}
	return []ddl.ColumnRule{{Column: "v", Mask: mask, Checks: []string{"LENGTH() < 5"}}}
}

// definedState is goldenState with a function, an aggregate, compact tables, rules
// and notes.
func definedState(t testing.TB) *State {
	s := goldenState(t)
	columns := []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}, {Name: "v", Type: types.Native(types.Text)}}
	table := ddl.CreateTable{Keyspace: "ks", Name: "ruled", ID: schema.TableID{5}, KeyClauses: 1,
		PartitionKey: []string{"k"}, Columns: columns}
	compact := table
	compact.Name = "compact"
	compact.ID = schema.TableID{6}
	compact.Compact = true
	table.Rules = everyRule()
	for _, c := range []Change{
		ddl.CreateFunction{Function: everyFunction()}, ddl.CreateAggregate{Aggregate: everyAggregate()}, table,
		compact, ddl.Annotate{Keyspace: "ks", Object: "COLUMN", Name: "ruled", Part: "k", Label: false, Text: "text"},
		ddl.Annotate{Keyspace: "ks", Object: "KEYSPACE", Name: "", Part: "", Label: true, Text: "text"},
	} {
		s = must(t, s, throughCodecTB(t, c))
	}
	return s
}

// goldenState returns a founded cluster with a table that uses every schema feature. It is at feature level 4, so the
// golden file also shows that this build computes the same States as release 0.6.0.
func goldenState(t testing.TB) *State {
	s := foundedAt(t, 4)
	for _, c := range []Change{
		ddl.CreateKeyspace{Name: "ks", IfNotExists: false,
			Properties: []ddl.Property{{Name: "replication", IsMap: true,
				Map: map[string]string{"class": "NetworkTopologyStrategy"}}}},
		ddl.CreateType{Keyspace: "ks", Name: "u", IfNotExists: false,
			Fields: []ddl.ColumnDef{{Name: "f", Type: types.Native(types.Inet)}}},
		ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{4}, KeyClauses: 1, PartitionKey: []string{"k"},
			Clustering: []string{"c"},
			Order:      []ddl.Order{{Column: "c", Descending: true}},
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)},
				{Name: "c", Type: types.Native(types.Text)},
				{Name: "s", Type: types.ListOf(types.Native(types.Date), false), Static: true},
				{Name: "v", Type: types.Native(types.Blob)},
				{Name: "u", Type: &types.Type{Kind: types.UDT, Name: "u"}}}},
		ddl.DropColumns{Keyspace: "ks", Table: "t", Names: []string{"v"}, Micros: 1700000000000000},
	} {
		next, err := Apply(s, throughCodecTB(t, c))
		if err != nil {
			t.Fatal(err)
		}
		s = next
	}
	return s
}

// alteredState is movingState with a keyspace that was altered
// meanwhile.
func alteredState(t testing.TB) *State {
	s := movingState(t)
	return must(t, s, ddl.AlterKeyspace{Name: "ks", Properties: replication("2")})
}

// repairedState is goldenState with one running repair and the repair times of two finished ones.
func repairedState(t testing.TB) *State {
	s := goldenState(t)
	s = must(t, s, ddl.CreateTable{Keyspace: "ks", Name: "t2", ID: schema.TableID{5}, KeyClauses: 1,
		PartitionKey: []string{"k"},
		Columns:      []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
	r := Repair{ID: RepairID{1}, Host: s.Nodes[0].HostID, Tables: []schema.TableID{{5}, {4}},
		Ranges: []token.Range{token.Whole()}, Before: 1700000000, AllReplicas: true}
	s = must(t, must(t, s, BeginRepair{r}), EndRepair{r.ID, true})
	r.ID = RepairID{2}
	r.Ranges = []token.Range{{Left: token.FromInt64(9), Right: token.FromInt64(-9)}}
	r.Before = 1700001000
	s = must(t, must(t, s, BeginRepair{r}), EndRepair{r.ID, true})
	r.ID = RepairID{3}
	return must(t, s, BeginRepair{r})
}

// truncatedState is repairedState with a truncation.
func truncatedState(t testing.TB) *State {
	return must(t, repairedState(t), Truncate{Table: schema.TableID{5}})
}

// accessedState is roledState with a role that is restricted to a datacenter and a CIDR group.
func accessedState(t testing.TB) *State {
	s := roledState(t)
	s = must(t, s, SetCIDRGroup{"office", []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}})
	return must(t, s, AlterRole{Name: "ann", Datacenters: &Allowlist{[]string{string(s.Nodes[0].Datacenter)}},
		Groups: &Allowlist{[]string{"office"}}})
}

// viewedState is goldenState with a materialized view that is being built.
func viewedState(t testing.TB) *State {
	s := goldenState(t)
	s = must(t, s, ddl.CreateView{Keyspace: "ks", Name: "w", ID: schema.TableID{9}, Base: "t",
		Columns:      []string{"k", "c"},
		PartitionKey: []string{"c"}, Clustering: []string{"k"},
		Where: []schema.Condition{{Column: "k", Operator: schema.IsNotNull, Text: schema.IsNotNull},
			{Column: "c", Operator: "=", Values: []string{"x"}, Text: "= 'x'"}}})
	if !s.Builds(schema.TableID{9}, s.Nodes[0].HostID) {
		t.Error("a new view is not built")
	}
	return s
}

// votedState is goldenState with three members that vote.
func votedState(t testing.TB) *State {
	s := goldenState(t)
	node := *s.Nodes[0]
	for i := range byte(3) {
		node.HostID, node.Tokens = helenus.HostID{7 + i}, []token.Token{token.FromInt64(int64(i))}
		node.Broadcast = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 9, 1 + i}), 7000)
		s = withMember(t, s, node)
	}
	return must(t, s, SetVoters{[]helenus.HostID{{7}, {8}, {9}}, GroupID{1}})
}

// withMember returns s as if a node had joined and all nodes had cleaned up.
func withMember(t testing.TB, s *State, node Node) *State {
	next, err := Register{node}.apply(s)
	if err != nil {
		t.Fatal(err)
	}
	if next != s {
		next.Epoch++
		next.setReplicaEpochs()
		next.derive(s)
	}
	return next
}

// singleVoterState is votedState with a single voter.
func singleVoterState(t testing.TB) *State {
	s := votedState(t)
	return must(t, s, SetVoters{[]helenus.HostID{{7}}, GroupID{2}})
}

// roledState is singleVoterState with roles.
func roledState(t testing.TB) *State {
	s := singleVoterState(t)
	for _, c := range []Change{
		CreateRole{Name: "root", Superuser: true, Login: true, Hash: "$2a$10$x"}, CreateRole{Name: "readers"},
		Creation{"root", CreateRole{Name: "ann", Login: true}}, GrantRole{Role: "readers", To: "ann"},
		AddIdentity{Identity: "spiffe://shop/ann", Role: "ann"}, InitPagingKey{PagingKey{1}},
		GrantPermissions{Role: "readers", Resource: KeyspaceResource("ks"), Permissions: MaySelect},
		GrantPermissions{Role: "readers", Resource: TableResource("ks", "t"), Permissions: MaySelect | MayModify},
	} {
		s = must(t, s, c)
	}
	return s
}

// movingState is roledState while a node joins in the
// place of another and a third one moves.
func movingState(t testing.TB) *State {
	s := roledState(t)
	joins := *s.Nodes[2]
	joins.HostID, joins.Tokens = helenus.HostID{42}, nil
	joins.Broadcast = netip.MustParseAddrPort("127.0.9.42:7000")
	s = must(t, s, Join{joins, helenus.HostID{9}})
	return must(t, s, BeginMovement{Joining: []helenus.HostID{{42}},
		Moving: []Relocation{{helenus.HostID{8}, []token.Token{token.FromInt64(500)}}}})
}

func throughCodecTB(t testing.TB, c Change) Change {
	t.Helper()
	decoded, err := DecodeChange(EncodeChange(nil, c))
	if err != nil {
		t.Fatal(err)
	}
	return decoded
}

// TestGolden holds the encoding in CBOR's diagnostic notation. It fails if a stored field is renamed, or added
// without omitzero. Rewrite with: go test ./internal/meta -run Golden -rewrite
func TestGolden(t *testing.T) {
	const path = "testdata/v1.txt"
	var now strings.Builder
	add := func(b []byte) {
		text, err := codec.Diagnose(b)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintln(&now, text)
	}
	addChanges := func(changes []Change) {
		for _, c := range changes {
			b := EncodeChange(nil, c)
			add(b)
			if got, err := DecodeChange(b); err != nil || got.Kind() != c.Kind() ||
				!bytes.Equal(EncodeChange(nil, got), b) {
				t.Errorf("%s: %v", c.Kind(), err)
			}
		}
	}
	addChanges(level4Changes(t))
	for _, state := range []func(testing.TB) *State{goldenState, votedState, singleVoterState, roledState, movingState,
		alteredState, repairedState, truncatedState, viewedState, definedState, accessedState} {
		b := EncodeState(nil, state(t))
		add(b)
		s, err := DecodeState(b, founded(t).LocalKeyspaces())
		if err != nil || s.Schema.Find("ks", "t") == nil || s.Placement("ks") == nil || len(s.Voters) == 0 ||
			!bytes.Equal(EncodeState(nil, s), b) {
			t.Errorf("state: %v", err)
		}
	}
	addChanges(level5Changes())

	if testenv.Rewrite() {
		if err := os.WriteFile(path, []byte(now.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	golden, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(golden) != now.String() {
		t.Error("the encoding has changed")
	}
}

// TestUnknownFieldIsRefused: a node must not apply a change of which it understands only a part.
func TestUnknownFieldIsRefused(t *testing.T) {
	newer := struct {
		Truncate
		KeepSnapshot bool `cbor:",omitzero"`
	}{}
	for _, newer.KeepSnapshot = range []bool{false, true} {
		b := codec.Append(nil, encodedChange{Kind: newer.Kind(), Body: codec.Append(nil, newer)})
		if _, err := DecodeChange(b); (err != nil) != newer.KeepSnapshot {
			t.Errorf("new field is set: %v, error: %v", newer.KeepSnapshot, err)
		}
	}
}

// TestInvalidValuesAreRefused covers values that are well-formed CBOR but would cause a panic later.
func TestInvalidValuesAreRefused(t *testing.T) {
	column := func(t *types.Type) Change { return ddl.AddColumns{Columns: []ddl.ColumnDef{{Name: "c", Type: t}}} }
	for name, c := range map[string]Change{
		"nil type":              column(nil),
		"unknown type":          column(&types.Type{Kind: 200}),
		"list without elements": column(&types.Type{Kind: types.List}),
		"nil element type":      column(&types.Type{Kind: types.List, Elems: []*types.Type{nil}}),
		"nil keyspace":          Install{[]*schema.Keyspace{nil}},
		"nil table":             Install{[]*schema.Keyspace{{Tables: map[string]*schema.Table{"t": nil}}}},
		"unknown node state":    Register{Node{State: 99}},
		"unknown permission":    GrantPermissions{Permissions: 1 << 15},
		"invalid prefix":        SetCIDRGroup{"g", []netip.Prefix{{}}},
	} {
		if _, err := DecodeChange(EncodeChange(nil, c)); err == nil {
			t.Errorf("%s was accepted", name)
		}
	}
}

func TestEveryKindDecodes(t *testing.T) {
	seen := map[string]bool{}
	for _, c := range everyChange(t) {
		seen[c.Kind()] = true
		throughCodecTB(t, c)
	}
	if len(seen) != len(changeTypes)+1 {
		t.Errorf("%d kinds tested, %d known", len(seen), len(changeTypes)+1) // and Creation
	}
	for _, b := range [][]byte{nil, {}, {1}, {2, 0}, append(EncodeChange(nil, ddl.DropType{}), 0)} {
		if _, err := DecodeChange(b); err == nil {
			t.Errorf("% x was taken", b)
		}
	}
}

func FuzzDecodeChange(f *testing.F) {
	for _, c := range everyChange(f) {
		f.Add(EncodeChange(nil, c))
	}
	base := founded(f)
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := DecodeChange(b)
		if err != nil {
			return
		}
		if again := EncodeChange(nil, c); !bytes.Equal(again, b) {
			t.Fatalf("% x is a second spelling of % x", b, again)
		}
		if next, err := Apply(base, c); err == nil {
			EncodeState(nil, next)
		}
	})
}

func FuzzDecodeState(f *testing.F) {
	s := goldenState(f)
	f.Add(EncodeState(nil, s))
	f.Add(EncodeState(nil, votedState(f)))
	f.Add(EncodeState(nil, singleVoterState(f)))
	f.Add(EncodeState(nil, roledState(f)))
	f.Add(EncodeState(nil, movingState(f)))
	f.Add(EncodeState(nil, alteredState(f)))
	f.Add(EncodeState(nil, repairedState(f)))
	f.Add(EncodeState(nil, truncatedState(f)))
	f.Add(EncodeState(nil, viewedState(f)))
	f.Add(EncodeState(nil, definedState(f)))
	f.Add(EncodeState(nil, accessedState(f)))
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := DecodeState(b, s.LocalKeyspaces())
		if err != nil {
			return
		}
		if again := EncodeState(nil, got); !bytes.Equal(again, b) {
			t.Fatalf("% x is a second spelling of % x", b, again)
		}
	})
}

// make freeze saves only the formats in that list.
func TestChangesAreListedAsFormats(t *testing.T) {
	const file = "../test/tidy/testdata/formats.txt"
	list, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for kind := range changeTypes {
		if !bytes.Contains(list, []byte("cbor change/"+kind+" ")) {
			t.Errorf("%s lacks the change %s", file, kind)
		}
	}
}
