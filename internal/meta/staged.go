package meta

import (
	"errors"
	"net/netip"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
)

// A job that loads whole tables, such as a restore, fills staged tables and then publishes them in one change. A staged
// table has its final name and a new ID. Every node stores it, and Schema.Table finds it, but no keyspace lists it, so
// clients, repair, movements, snapshots and backups do not see it. See agent/backup/restore/doc.go.
//
// Both changes also update the job's record, by compare-and-set. The record therefore always describes the staged
// tables, and a former leader cannot stage or publish anything.

// Staging says which job owns the staged tables.
type Staging struct {
	Job   string // the job's kind
	Epoch Epoch  // the epoch of its Stage
}

// Stage replaces the staged tables. Only one kind of job can have staged tables at a time.
type Stage struct {
	Job SetJob
	// Keyspaces hold the tables to stage, and the replication by which the job will place their data. Indexes and
	// views are left to Publish. An empty list discards the staged tables.
	Keyspaces []*schema.Keyspace
	// Planned is the epoch in which the job has chosen the nodes that load the tables. Stage fails if the replicas have
	// changed since.
	Planned Epoch `cbor:",omitzero"`
}

// Publish makes staged tables live, and discards the remaining ones. It fails unless State.StagedInPlace is true.
type Publish struct {
	Job SetJob
	// Keyspaces are merged into the schema; see ddl.Catalog.Merge. All their tables, except views, must be staged.
	Keyspaces []*schema.Keyspace
	Roles     *RoleImport `cbor:",omitzero"`
	Millis    int64       `cbor:",omitzero"` // the proposer's time, for Drop and TableLoads
	// KeepsTables makes the change fail if it would replace a table.
	KeepsTables bool `cbor:",omitzero"`
}

// RoleImport holds roles, CIDR groups and identities to import. Each replaces an existing one of the same name. The
// other existing ones are kept.
type RoleImport struct {
	Roles      []*Role
	Groups     map[string][]netip.Prefix
	Identities map[string]Identity
	// Keep names a role whose access must not change. That role, the roles it is a member of, and their CIDR groups and
	// identities stay as they are.
	Keep string
}

// Kind implements Change.
func (Stage) Kind() string { return "stage" }

// Kind implements Change.
func (Publish) Kind() string { return "publish" }

// StagedPlacement returns the nodes that must hold a staged keyspace's data when it is published.
func (s *State) StagedPlacement(ks *schema.Keyspace) *ring.Placement {
	return placementOf(ks.Replication, s.Topology)
}

// StagedInPlace reports whether there are staged tables, and their replicas are still the same as when Stage was
// applied. Once it is false, the job must start again.
func (s *State) StagedInPlace() bool {
	if s.Staging == nil || s.Movement != nil || s.WritersEpoch > s.Staging.Epoch {
		return false
	}
	for name, ks := range s.Schema.Staged {
		live := s.Schema.Keyspaces[name]
		if live != nil && (s.ReplicationPending(name) || live.Replication.Key() != ks.Replication.Key()) {
			return false
		}
	}
	return true
}

// WasPublished reports whether a table became live through Publish. Unlike a created table, it had rows from the start.
func (s *State) WasPublished(id schema.TableID) bool {
	t := s.Schema.Table(id)
	return t != nil && t.Published
}

// updateOwner applies the job update of a Stage or Publish, and returns an unpublished State.
func (s *State) updateOwner(job SetJob) (*State, error) {
	if s.Staging != nil && s.Staging.Job != job.Job.Kind {
		return nil, helenus.Invalid("a %s job has staged tables; wait for it to finish, or abort it", s.Staging.Job)
	}
	return job.apply(s)
}

func (stage Stage) apply(s *State) (*State, error) {
	n, err := s.updateOwner(stage.Job)
	if err != nil || (len(stage.Keyspaces) == 0 && s.Staging == nil) {
		return n, err
	}

	staged, ids := map[string]*schema.Keyspace{}, map[schema.TableID]bool{}
	for _, ks := range stage.Keyspaces {
		if IsSystemKeyspace(ks.Name) || staged[ks.Name] != nil {
			return nil, helenus.Invalid("cannot stage keyspace %s: it is a system keyspace or is listed twice", ks.Name)
		}

		bare := &schema.Keyspace{Name: ks.Name, Replication: ks.Replication, Tables: map[string]*schema.Table{}}
		for _, def := range ks.SortedTables() {
			if s.Schema.UsesID(def.ID) || ids[def.ID] {
				return nil, helenus.Invalid("cannot stage table %s: its id %s is not free", def.QualifiedName(), def.ID)
			}
			ids[def.ID] = true
			if def.View == nil {
				t := *def
				t.SetID(def.ID) // it must not share the directories of the table that it was copied from
				t.Staged = true
				t.Published = false
				t.Indexes = nil
				bare.Tables[t.Name] = t.Finish()
			}
		}
		staged[ks.Name] = bare
	}

	n.Schema = s.Schema.WithStaged(nil)
	n.Staging = nil
	if len(staged) == 0 {
		return n, nil
	}

	n.Schema = s.Schema.WithStaged(staged)
	n.Staging = &Staging{Job: stage.Job.Job.Kind, Epoch: s.Epoch + 1}
	if !n.StagedInPlace() || s.WritersEpoch > stage.Planned {
		return nil, errReplicasChange
	}
	return n, nil
}

var errReplicasChange = helenus.Invalid("the replicas of the staged tables have changed or are changing; " +
	"see ctl movement")

func (p Publish) apply(s *State) (*State, error) {
	n, err := s.updateOwner(p.Job)
	if err != nil {
		return nil, err
	}
	if !s.StagedInPlace() {
		return nil, errReplicasChange
	}

	n.Schema = s.Schema.WithStaged(nil)
	n.Staging = nil
	builds, keyspaces := slices.Clone(s.ViewBuilds), slices.Clone(p.Keyspaces)
	for i, ks := range keyspaces {
		keyspaces[i], err = s.unstage(ks)
		if err != nil {
			return nil, err
		}
		for _, t := range ks.SortedTables() {
			if t.View != nil {
				builds = append(builds, s.newViewBuild(t.ID))
				continue
			}
			if p.KeepsTables && s.Schema.Find(ks.Name, t.Name) != nil {
				return nil, helenus.Invalid("table %s was created during the restore; drop it, or abort the restore",
					t.QualifiedName())
			}
			n.recordPublished(t.ID, p.Millis/1000)
		}
	}

	n.Schema, err = n.Merged(keyspaces)
	if err != nil {
		return nil, err
	}
	n.addDrops(p.Millis, s.Schema.Sorted()...)

	if p.Roles != nil {
		n.Roles = s.Roles.with(p.Roles, s.Epoch+1)
		if err := n.Roles.validate(); err != nil {
			return nil, helenus.Invalid("cannot import roles: %v", err)
		}
	}
	return n.withBuilds(builds), nil
}

// Merged returns the schema that publishing the keyspaces would result in.
func (s *State) Merged(keyspaces []*schema.Keyspace) (_ *schema.Schema, err error) {
	c := s.catalog()
	c.Schema = s.Schema.WithStaged(nil)
	for _, ks := range keyspaces {
		c.Schema, err = c.Merge(ks)
		if err == nil {
			err = ddl.CheckMergedFunctions(s.Schema.Keyspaces[ks.Name], c.Schema.Keyspaces[ks.Name], ks)
		}
		if err != nil {
			return nil, err
		}
	}
	return c.Schema, validateDefinitions(s.Schema, c.Schema)
}

// unstage returns a copy of in whose replication and tables are the staged ones, with the indexes that in gives them.
func (s *State) unstage(in *schema.Keyspace) (*schema.Keyspace, error) {
	staged := s.Schema.Staged[in.Name]
	if staged == nil {
		return nil, helenus.Invalid("cannot publish keyspace %s: it is not staged", in.Name)
	}
	ks := *in
	ks.Replication, ks.Tables = staged.Replication, map[string]*schema.Table{}
	for _, def := range in.SortedTables() {
		t := *def
		t.SetID(def.ID)
		if def.View == nil {
			from := staged.Tables[def.Name]
			if from == nil || from.ID != def.ID {
				return nil, helenus.Invalid("cannot publish table %s: it is not staged", def.QualifiedName())
			}
			t = *from
		}
		t.Staged = false
		t.Published = def.View == nil
		t.Indexes = def.Indexes
		ks.Tables[t.Name] = t.Finish()
	}
	return &ks, nil
}

// Export returns all roles, CIDR groups and identities, for Publish.
func (r *Roles) Export(keep string) *RoleImport {
	c := r.clone()
	return &RoleImport{Roles: c.Sorted(), Groups: c.groups, Identities: c.identities, Keep: keep}
}

// with returns the roles after an import in the given epoch.
func (r *Roles) with(in *RoleImport, epoch Epoch) *Roles {
	next := r.clone()
	kept := r.Inherited(in.Keep)
	isKept := func(name string) bool { return slices.Contains(kept, r.Find(name)) }
	for _, imported := range in.Roles {
		if isKept(imported.Name) {
			continue
		}
		role := *imported
		role.Generation = epoch
		if old := r.Find(role.Name); old != nil && (role.Login || !old.Login) {
			role.Generation = old.Generation // its connections stay open, as after ALTER ROLE
		}
		next.byName[role.Name] = &role
	}
	for name, prefixes := range in.Groups {
		if !slices.ContainsFunc(kept, func(k *Role) bool { return slices.Contains(k.Groups, name) }) {
			next.groups[name] = prefixes
		}
	}
	for name, id := range in.Identities {
		if old, ok := next.identities[name]; !ok || (old.Role != id.Role && !isKept(old.Role)) {
			next.identities[name] = Identity{Role: id.Role, Generation: epoch}
		}
	}
	return next
}

// validateStaged checks that exactly the tables of the staged keyspaces are marked as staged.
func (s *State) validateStaged() error {
	valid := (s.Staging == nil) == (len(s.Schema.Staged) == 0)
	for i, group := range []map[string]*schema.Keyspace{s.Schema.Keyspaces, s.Schema.Staged} {
		for name, ks := range group {
			valid = valid && ks.Name == name
			for _, t := range ks.Tables {
				valid = valid && t.Staged == (i == 1)
			}
		}
	}
	if !valid {
		return errors.New("invalid staged tables")
	}
	return nil
}
