package report

import "net/netip"

// ViewBuildJob is the kind of the job that builds a materialized view on one node. The job has the view's ID.
const ViewBuildJob = "view_build"

// IsStoppedViewBuild reports whether j builds a materialized view, and has stopped at a row whose key the view cannot
// have. Its Error then identifies the row. The node retries the job every few seconds.
func (j Job) IsStoppedViewBuild() bool {
	return j.Kind == ViewBuildJob && j.State == Interrupted && j.ErrorKind == Invalid
}

// VerifyViewJob is the kind of the jobs that compare a materialized view with its table. They fail with a Conflict if
// rows differ.
const VerifyViewJob = "verifyview"

// NotVerified begins the Summary of an automatic VerifyViewJob that has ended without a result.
const NotVerified = "not verified, because "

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
