package meta

import (
	"bytes"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
)

// ViewBuild lists the members that have not finished building a new materialized view from their base rows.
type ViewBuild struct {
	View  schema.TableID
	Hosts []helenus.HostID // sorted
	// Created is the epoch in which the view was created, if that was during a movement.
	Created Epoch `cbor:",omitzero"`
	// Restarted is the last epoch in which the view got a dropped column back, or 0.
	Restarted Epoch `cbor:",omitzero"`
}

// ViewBuilt records that a member has finished building a view.
type ViewBuilt struct {
	View schema.TableID
	Host helenus.HostID
	// Restarted is the ViewBuild.Restarted under which the member has read its rows. The change has no effect after another.
	Restarted Epoch `cbor:",omitzero"`
}

// Kind implements Change.
func (ViewBuilt) Kind() string { return "view_built" }

// newViewBuild returns the build of a new view, in which all members take part.
func (s *State) newViewBuild(view schema.TableID) ViewBuild {
	build := ViewBuild{View: view}
	if s.Movement != nil {
		build.Created = s.Epoch + 1
	}
	for _, node := range s.Nodes {
		build.Hosts = append(build.Hosts, node.HostID)
	}
	return build
}

// rebuildForReturnedColumns has all members build those views of a table again that have got one of its dropped columns
// since old. The table shows that column's values from after the DROP again, and no write brings them to the views. It
// modifies s, the unpublished successor of old.
func (s *State) rebuildForReturnedColumns(old *State, base *schema.Table) {
	for _, view := range s.Schema.ViewsOf(base) {
		was := old.Schema.Table(view.ID)
		returned := func(d schema.DroppedColumn) bool { return was.ColumnByID(d.ID) == nil && view.ColumnByID(d.ID) != nil }
		if !slices.ContainsFunc(base.Dropped, returned) {
			continue
		}
		build := s.ViewBuild(view.ID)
		build.Hosts = s.newViewBuild(view.ID).Hosts
		build.Restarted = old.Epoch + 1
		others := slices.DeleteFunc(slices.Clone(s.ViewBuilds), func(b ViewBuild) bool { return b.View == view.ID })
		s.ViewBuilds = append(others, build)
	}
}

// ViewBuild returns the build of a view. It has no hosts if it has finished.
func (s *State) ViewBuild(view schema.TableID) ViewBuild {
	if i := slices.IndexFunc(s.ViewBuilds, func(b ViewBuild) bool { return b.View == view }); i >= 0 {
		return s.ViewBuilds[i]
	}
	return ViewBuild{View: view}
}

// withBuilds returns a copy of s with ViewBuilds set to builds, omitting dropped views and hosts that have left.
func (s *State) withBuilds(builds []ViewBuild) *State {
	n := s.clone()
	n.ViewBuilds = nil
	for _, b := range builds {
		b.Hosts = slices.DeleteFunc(slices.Clone(b.Hosts), func(id helenus.HostID) bool { return s.Node(id) == nil })
		if s.Schema.Table(b.View) != nil && len(b.Hosts) > 0 {
			n.ViewBuilds = append(n.ViewBuilds, b)
		}
	}
	return n
}

// dropBuilder takes a node out of all view builds. It modifies s, which must be unpublished.
func (s *State) dropBuilder(host helenus.HostID) {
	var builds []ViewBuild
	for _, b := range s.ViewBuilds {
		b.Hosts = slices.DeleteFunc(slices.Clone(b.Hosts), func(id helenus.HostID) bool { return id == host })
		if len(b.Hosts) > 0 {
			builds = append(builds, b)
		}
	}
	s.ViewBuilds = builds
}

// addBuilders adds the given nodes to every unfinished view build. It is called for the nodes that received data in a
// movement, because the previous replicas may not have built the view from that data yet. It modifies s, which must be
// unpublished.
//
// If a node has left without finishing a build, all members repeat it. Any of them may have streamed that node's rows in
// a repair or a rebuild, which writes no view rows.
func (s *State) addBuilders(hosts []helenus.HostID) {
	left := func(id helenus.HostID) bool { return s.Node(id) == nil }
	builds := make([]ViewBuild, 0, len(s.ViewBuilds))
	for _, b := range s.ViewBuilds {
		all := append(slices.Clone(b.Hosts), hosts...)
		if slices.ContainsFunc(b.Hosts, left) {
			for _, node := range s.Nodes {
				all = append(all, node.HostID)
			}
		}
		slices.SortFunc(all, func(a, b helenus.HostID) int { return bytes.Compare(a[:], b[:]) })
		b.Hosts = slices.DeleteFunc(slices.Compact(all), left)
		if len(b.Hosts) > 0 {
			builds = append(builds, b)
		}
	}
	s.ViewBuilds = builds
}

// Builds reports whether a member has yet to finish building a view.
func (s *State) Builds(view schema.TableID, host helenus.HostID) bool {
	return slices.Contains(s.ViewBuild(view).Hosts, host)
}

// CreatedInMovement reports whether a view was created during the movement that is in progress.
func (s *State) CreatedInMovement(view schema.TableID) bool {
	return s.Movement != nil && slices.ContainsFunc(s.ViewBuilds, func(b ViewBuild) bool {
		return b.View == view && b.Created > s.Movement.Began
	})
}

func (v ViewBuilt) apply(s *State) (*State, error) {
	if !s.Builds(v.View, v.Host) || v.Restarted != s.ViewBuild(v.View).Restarted {
		return s, nil
	}
	builds := slices.Clone(s.ViewBuilds)
	for i, b := range builds {
		if b.View == v.View {
			builds[i].Hosts = slices.DeleteFunc(slices.Clone(b.Hosts),
				func(id helenus.HostID) bool { return id == v.Host })
		}
	}
	return s.withBuilds(builds), nil
}
