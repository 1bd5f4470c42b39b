package report

import "net/netip"

// ViewRequest names a materialized view.
type ViewRequest struct {
	Keyspace string `json:"keyspace"`
	View     string `json:"view"`
}

// ViewBuild reports whether a materialized view has been built from the existing rows of its base table.
type ViewBuild struct {
	Built bool            `json:"built"`
	Nodes []ViewBuildNode `json:"nodes"`
}

// ViewBuildNode is the build status on one node.
type ViewBuildNode struct {
	Address netip.Addr `json:"address"`
	Built   bool       `json:"built"`
}

// VerifyViewRequest verifies a view against its base table.
type VerifyViewRequest struct {
	Keyspace string `json:"keyspace"`
	View     string `json:"view"`
	Fix      bool   `json:"fix,omitempty"` // write missing rows and delete extra ones
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r VerifyViewRequest) Target() string { return r.Keyspace + "." + r.View }
