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
	// Created is the epoch in which the view was created, if that was during a movement. It needs feature level 3.
	Created Epoch `cbor:",omitzero"`
}

// ViewBuilt records that a member has finished building a view.
type ViewBuilt struct {
	View schema.TableID
	Host helenus.HostID
}

// Kind implements Change.
func (ViewBuilt) Kind() string { return "view_built" }

// newViewBuild returns the build of a new view, in which all members take part.
func (s *State) newViewBuild(view schema.TableID) ViewBuild {
	build := ViewBuild{View: view}
	if s.Movement != nil && s.Level >= Level3 {
		build.Created = s.Epoch + 1
	}
	for _, node := range s.Nodes {
		build.Hosts = append(build.Hosts, node.HostID)
	}
	return build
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

// addBuilders adds the given nodes to every unfinished view build. It is called for the nodes that received data in a
// movement, because the previous replicas may not have built the view from that data yet. It modifies s, which must be
// unpublished.
func (s *State) addBuilders(hosts []helenus.HostID) {
	builds := make([]ViewBuild, 0, len(s.ViewBuilds))
	for _, b := range s.ViewBuilds {
		all := append(slices.Clone(b.Hosts), hosts...)
		slices.SortFunc(all, func(a, b helenus.HostID) int { return bytes.Compare(a[:], b[:]) })
		b.Hosts = slices.DeleteFunc(slices.Compact(all), func(id helenus.HostID) bool { return s.Node(id) == nil })
		if len(b.Hosts) > 0 {
			builds = append(builds, b)
		}
	}
	s.ViewBuilds = builds
}

// Builds reports whether a member has yet to finish building a view.
func (s *State) Builds(view schema.TableID, host helenus.HostID) bool {
	return slices.ContainsFunc(s.ViewBuilds, func(b ViewBuild) bool {
		return b.View == view && slices.Contains(b.Hosts, host)
	})
}

// CreatedInMovement reports whether a view was created during the movement that is in progress.
func (s *State) CreatedInMovement(view schema.TableID) bool {
	return slices.ContainsFunc(s.ViewBuilds, func(b ViewBuild) bool {
		return b.View == view && b.Created > s.WritersEpoch
	})
}

func (c ViewBuilt) apply(s *State) (*State, error) {
	if !s.Builds(c.View, c.Host) {
		return s, nil
	}
	builds := slices.Clone(s.ViewBuilds)
	for i, b := range builds {
		if b.View == c.View {
			builds[i].Hosts = slices.DeleteFunc(slices.Clone(b.Hosts),
				func(id helenus.HostID) bool { return id == c.Host })
		}
	}
	return s.withBuilds(builds), nil
}
