package meta

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"helenus/internal/assert"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

// Changes and States are encoded as CBOR, with a layout that is derived from the Go types; see
// agent/cluster/metalog/FORMAT.md. Decoding is strict: an unknown kind of change or an unknown field is an error. A
// node that ignored them would compute a different State than the other nodes, so it stops applying the log instead.

// changeTypes maps the Kind of each Change to its Go type. Creation and Proposal are not listed, because they are
// encoded as the change that they wrap plus fields of encodedChange.
var changeTypes = func() map[string]reflect.Type {
	byKind := map[string]reflect.Type{}
	for _, c := range []Change{
		Found{}, Install{}, Register{}, Renew{}, Withdraw{}, SetVoters{}, Recover{}, SetJob{}, Truncate{}, ViewBuilt{},
		SetSecurity{}, SetSetting{}, Depart{}, Stage{}, Publish{}, ConfirmDrops{}, ViewVerified{},
		Join{}, BeginMovement{}, Copied{}, EndMovement{}, AbortMovement{}, AcceptLoss{}, Cleaning{}, Cleaned{},
		BeginReplication{}, ChangeReplicas{}, ReleaseDonors{}, AdmitReplacement{}, ResumeJoins{}, Refetch{},
		BeginRepair{}, LowerRepair{}, ShortenRepair{}, EndRepair{}, RepairSteps{}, DiscardRepairTimes{},
		RecordRollback{}, BeginLoad{}, EndLoad{}, ResumePurging{},
		CreateRole{}, AlterRole{}, DropRole{}, GrantRole{}, GrantPermissions{}, SetCIDRGroup{},
		AddIdentity{}, DropIdentity{}, InitPagingKey{}, EditDenylist{},
		ddl.CreateKeyspace{}, ddl.AlterKeyspace{}, ddl.DropKeyspace{}, ddl.Annotate{},
		ddl.CreateTable{}, ddl.CopyTable{}, ddl.DropTable{}, ddl.AlterTableOptions{}, ddl.DropCompactStorage{},
		ddl.AddColumns{}, ddl.DropColumns{}, ddl.RenameColumns{}, ddl.AlterColumn{},
		ddl.CreateType{}, ddl.AddField{}, ddl.RenameFields{}, ddl.DropType{},
		ddl.CreateIndex{}, ddl.DropIndex{}, ddl.CreateView{}, ddl.AlterView{}, ddl.DropView{},
		ddl.CreateFunction{}, ddl.CreateAggregate{}, ddl.DropFunction{},
	} {
		byKind[c.Kind()] = reflect.TypeOf(c)
	}
	return byKind
}()

// encodedChange is the stored form of a Change. Kind is its name, such as create_table, and Body has the fields of the
// type that changeTypes lists for it. A change refers to a user-defined type by name only.
type encodedChange struct {
	Kind    string
	Body    codec.Raw
	Creator *string `cbor:",omitzero"` // set if the change is wrapped in a Creation; see Creation.By
	// The fields of a Proposal follow.
	Planned       Epoch    `cbor:",omitzero"`
	Second        int64    `cbor:",omitzero"`
	NameChecked   Epoch    `cbor:",omitzero"`
	Authorized    Epoch    `cbor:",omitzero"`
	LeasesChecked Epoch    `cbor:",omitzero"`
	VotersChecked *GroupID `cbor:",omitzero"`
}

// EncodeChange appends the encoding of c to dst.
func EncodeChange(dst []byte, c Change) []byte {
	proposal := proposalOf(c)
	c = proposal.Change
	e := encodedChange{Planned: proposal.Planned, Second: proposal.Second, NameChecked: proposal.NameChecked,
		Authorized: proposal.Authorized, LeasesChecked: proposal.LeasesChecked, VotersChecked: proposal.VotersChecked}
	if creation, ok := c.(Creation); ok {
		e.Creator, c = &creation.By, creation.Change
	}
	assert.That(changeTypes[c.Kind()] == reflect.TypeOf(c), "meta: %T is not in changeTypes", c)
	e.Kind, e.Body = c.Kind(), codec.Append(nil, c)
	return codec.Append(dst, e)
}

// DecodeChange is the inverse of EncodeChange. Any Change that it returns is safe to pass to Apply, even if b came from
// an untrusted source, and encodes to exactly b.
func DecodeChange(b []byte) (Change, error) {
	var e encodedChange
	if err := codec.DecodeExact(b, &e); err != nil {
		return nil, fmt.Errorf("meta: decode change: %w", err)
	}
	t := changeTypes[e.Kind]
	if t == nil {
		return nil, fmt.Errorf("meta: decode change: unknown kind %q: %w", e.Kind, ErrLevel)
	}
	body := reflect.New(t)
	if err := decode(e.Body, body.Interface()); err != nil {
		return nil, fmt.Errorf("meta: decode %s: %w", e.Kind, err)
	}
	c := body.Elem().Interface().(Change)
	if e.Creator != nil {
		c = Creation{By: *e.Creator, Change: c}
	}
	facts := Proposal{Planned: e.Planned, Second: e.Second, NameChecked: e.NameChecked, Authorized: e.Authorized,
		LeasesChecked: e.LeasesChecked, VotersChecked: e.VotersChecked}
	if facts != (Proposal{}) {
		facts.Change = c
		c = facts
	}
	return c, nil
}

// encodedState is the stored form of a State. It adds encodable versions of the fields that cannot be encoded directly.
// All other exported fields of State are stored automatically.
type encodedState struct {
	State
	PartitionerName string
	Keyspaces       map[string]*schema.Keyspace // all keyspaces except the node-local ones
	Staged          map[string]*schema.Keyspace `cbor:",omitzero"`
	RoleList        []*Role                     // sorted by name
	CIDRGroups      map[string][]netip.Prefix
	Identities      map[string]Identity `cbor:",omitzero"`
	Repaired        []encodedRepairRecord
	// RepairTimes holds each distinct token.Times once, as written by encodeTimes, and the records refer to them by
	// index. This saves space, because the values are large and most tables have identical ones.
	RepairTimes  [][]byte
	RepairBounds []token.Token `cbor:",omitzero"` // the tokens to which RepairTimes refer
}

// encodedRepairRecord is a RepairRecord whose lists are indexes into encodedState.RepairTimes.
type encodedRepairRecord struct {
	Table                               schema.TableID
	Times, Released, Cutoffs, Discarded uint32
	Since, Earlier                      int64
}

// EncodeState appends the encoding of s to dst. It leaves out the local keyspaces, which are built into each node.
func EncodeState(dst []byte, s *State) []byte {
	e := encodedState{State: *s, Keyspaces: maps.Clone(s.Schema.Keyspaces), RoleList: s.Roles.Sorted(),
		Staged: s.Schema.Staged}
	maps.DeleteFunc(e.Keyspaces, func(_ string, ks *schema.Keyspace) bool { return ddl.IsLocal(ks) })
	if s.Partitioner != nil {
		e.PartitionerName = s.Partitioner.Name()
	}
	if s.Roles != nil && len(s.Roles.groups) > 0 {
		e.CIDRGroups = s.Roles.groups
	}
	if s.Roles != nil && len(s.Roles.identities) > 0 {
		e.Identities = s.Roles.identities
	}

	var distinct []token.Times
	index := func(times token.Times) uint32 {
		i := slices.IndexFunc(distinct, times.Equal)
		if i < 0 {
			i = len(distinct)
			distinct = append(distinct, times)
		}
		return uint32(i)
	}

	for _, r := range s.RepairRecords {
		e.Repaired = append(e.Repaired, encodedRepairRecord{Table: r.Table, Times: index(r.Times),
			Released: index(r.Released), Cutoffs: index(r.Cutoffs), Discarded: index(r.Discarded), Since: r.Since,
			Earlier: r.Earlier})
	}
	e.RepairBounds, e.RepairTimes = encodeTimes(distinct)

	return codec.Append(dst, &e)
}

// DecodeState is the inverse of EncodeState; local are the keyspaces that were given to New. The error wraps
// ErrLevel if the State cannot be decoded because a newer build wrote it.
func DecodeState(b []byte, local []*schema.Keyspace) (*State, error) {
	s, err := decodeState(b, local)
	if err == nil {
		return s, nil
	}
	err = cmp.Or((&State{Level: levelOfState(b)}).CheckLevel(CurrentLevel), err)
	return nil, fmt.Errorf("meta: decode state: %w", err)
}

// levelOfState returns the feature level of a State that any build has encoded, or 0 if it has none. It works even if
// DecodeState would reject the other fields.
func levelOfState(b []byte) Level {
	var head struct{ Level Level }
	if codec.Decode(b, &head) != nil {
		return 0
	}
	return head.Level
}

func decodeState(b []byte, local []*schema.Keyspace) (_ *State, err error) {
	var e encodedState
	if err := decode(b, &e); err != nil {
		return nil, err
	}

	s := e.State.clone()
	s.Partitioner, err = token.ByName(e.PartitionerName)
	if err != nil {
		return nil, err
	}

	all := New(local).Schema.Keyspaces
	for name, ks := range e.Keyspaces {
		if all[name] != nil || ks.Name != name {
			return nil, fmt.Errorf("keyspace %s is stored under the name %s, or is a local one", ks.Name, name)
		}
		all[name] = ks
	}
	s.Schema = schema.New(all).WithStaged(e.Staged)

	if len(e.RoleList)+len(e.CIDRGroups) > 0 {
		s.Roles = s.Roles.clone()
		maps.Copy(s.Roles.groups, e.CIDRGroups)
		maps.Copy(s.Roles.identities, e.Identities)
		for _, role := range e.RoleList {
			s.Roles.byName[role.Name] = role
		}
	}

	lists, err := decodeTimes(e.RepairBounds, e.RepairTimes)
	if err != nil {
		return nil, err
	}
	derived := derivedTimes{}
	for _, p := range e.Repaired {
		if int(max(p.Times, p.Released, p.Cutoffs, p.Discarded)) >= len(lists) {
			return nil, fmt.Errorf("the repair times of table %s are missing", p.Table)
		}
		r := RepairRecord{
			Table:     p.Table,
			Released:  lists[p.Released],
			Cutoffs:   lists[p.Cutoffs],
			Discarded: lists[p.Discarded],
			Earlier:   p.Earlier,
		}
		s.RepairRecords = append(s.RepairRecords, derived.with(r, lists[p.Times], p.Since))
	}

	if err := s.validate(); err != nil {
		return nil, err
	}

	// A valid input is exactly what EncodeState would write. Encoding the decoded State and comparing the bytes
	// therefore detects unsorted lists, duplicates, and stored values that contradict the derived ones.
	s.derive(nil)
	if !bytes.Equal(EncodeState(nil, s), b) {
		return nil, errors.New("it is inconsistent or not in its canonical form")
	}
	return s, nil
}

// EncodeKeyspaces appends keyspaces in the encoding that they have in a State.
func EncodeKeyspaces(dst []byte, all map[string]*schema.Keyspace) []byte {
	return codec.Append(dst, all)
}

// DecodeKeyspaces is the inverse of EncodeKeyspaces.
func DecodeKeyspaces(b []byte) (all map[string]*schema.Keyspace, err error) {
	if err := decode(b, &all); err != nil {
		return nil, fmt.Errorf("meta: decode keyspaces: %w", err)
	}
	return all, nil
}

// decode decodes b into the value that v points to, and validates its parts.
func decode(b []byte, v any) error {
	if err := codec.DecodeExact(b, v); err != nil {
		return err
	}
	return validateTree(reflect.ValueOf(v).Elem(), true)
}
