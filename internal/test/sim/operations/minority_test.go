package operations

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// unevenDatacenters has five voters, so one datacenter has a majority of them.
func unevenDatacenters() sim.Layout { return sim.Layout{Nodes: 6, Datacenters: 2, Racks: 3} }

// sides returns the nodes of the datacenter that has most voters, and those of the other one.
func sides(r *harness.Cluster) (majority, minority []*sim.Node) {
	if !r.RunUntil(time.Minute, func() bool { return r.Agreed() && len(r.Nodes[0].State().Voters) == 5 }) {
		r.T.Fatal("the cluster does not have five voters")
	}
	r.RunFor(5 * time.Second) // until they have a leader
	return splitByMajority(r)
}

// responseWithin runs a statement that must end within some virtual time. It returns its rows and warnings.
func responseWithin(r *harness.Cluster, limit time.Duration, n *sim.Node, text string) (out string, err error) {
	r.Do("application", func(a *sim.Actor) error {
		began := time.Now()
		out, err = statement(r, a, n, helenus.LocalQuorum, text)
		if took := time.Since(began); took > limit {
			return fmt.Errorf("%s has taken %v, want at most %v", text, took, limit)
		}
		return nil
	})
	return out, err
}

// warningsOf runs a statement that must succeed, and returns its warnings.
func warningsOf(r *harness.Cluster, n *sim.Node, text string) string {
	out, err := responseWithin(r, time.Minute, n, text)
	if err != nil {
		r.T.Fatalf("%s: %v", text, err)
	}
	return out
}

// An application that ensures its schema can start in a datacenter that is cut off from most voters.
func TestSchemaWithoutMajority(t *testing.T) {
	const (
		keyspace = " app WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3, 'dc2': 3}"
		function = " app.f (v int) CALLED ON NULL INPUT RETURNS int LANGUAGE java AS 'return v;'"
		view     = " app.m AS SELECT * FROM app.t WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)"
		warning  = "from this node's copy of the schema"
		refusal  = "nothing was changed"
	)
	objects := [][2]string{
		{"CREATE KEYSPACE", keyspace},
		{"CREATE TABLE", " app.t (k int PRIMARY KEY, v int)"},
		{"CREATE TABLE", " app.copy LIKE app.t"},
		{"CREATE TYPE", " app.u (a int)"},
		{"ALTER TYPE app.u ADD", " b int"},
		{"ALTER TABLE app.t ADD", " w int"},
		{"CREATE INDEX", " i ON app.t (w)"},
		{"CREATE MATERIALIZED VIEW", view},
		{"CREATE FUNCTION", function},
	}
	l := unevenDatacenters()
	l.Settings = map[string]string{"user_defined_functions_enabled": "true", "materialized_views_enabled": "true",
		"dynamic_data_masking_enabled": "true"}
	harness.Run(t, 1, l, func(r *harness.Cluster) {
		majority, minority := sides(r)
		n := minority[0]
		ensure := func(o [2]string) string { return o[0] + " IF NOT EXISTS" + o[1] }
		for _, o := range objects {
			warningsOf(r, n, ensure(o))
			r.WantMatch(warningsOf(r, n, ensure(o)), warning, false)
		}
		r.RunFor(5 * time.Second)
		satisfied := func(limit time.Duration, n *sim.Node, text string) {
			out, err := responseWithin(r, limit, n, text)
			if err != nil {
				t.Fatalf("%s: %v", text, err)
			}
			r.WantAdvice(out, warning)
		}

		r.CutApart(majority, minority, true)
		satisfied(2*time.Second, n, ensure(objects[1])) // before gossip shows the outage
		r.RunFor(harness.ConvictionTime)
		for _, n := range minority {
			satisfied(time.Second, n, ensure(objects[1]))
		}
		for _, o := range objects {
			satisfied(time.Second, n, ensure(o))
			_, err := responseWithin(r, time.Second, n, o[0]+o[1])
			r.WantError(o[0], err, "exist")
		}
		_, err := responseWithin(r, time.Second, n, objects[1][0]+objects[1][1])
		if e, ok := errors.AsType[*helenus.Error](err); !ok || e.Code != helenus.CodeAlreadyExists {
			r.Errorf("a plain CREATE TABLE: %v", err)
		}
		for _, text := range []string{
			"CREATE TABLE IF NOT EXISTS app.fresh (k int PRIMARY KEY)",
			"CREATE TABLE IF NOT EXISTS missing.t (k int PRIMARY KEY)",
			"ALTER TABLE app.t ADD IF NOT EXISTS (w int, x int)",
			// These set the values that this node has, but the majority may have changed them.
			"ALTER KEYSPACE" + keyspace,
			"ALTER TABLE app.t WITH default_time_to_live = 0",
			"ALTER MATERIALIZED VIEW app.m WITH comment = ''",
			"ALTER TABLE app.t WITH comment = 'new'",
			"ALTER TABLE IF EXISTS app.missing WITH comment = 'new'",
			"DROP TABLE IF EXISTS app.missing",
			"DROP TABLE app.copy",
			"ALTER TABLE app.copy DROP IF EXISTS missing",
			"ALTER TABLE app.copy ALTER v DROP MASKED",
		} {
			_, err := responseWithin(r, time.Second, n, text)
			r.WantError(text, err, refusal)
		}

		// Some drivers wait for the schema versions of nodes that are down, too.
		warningsOf(r, majority[0], "CREATE TABLE app.later (k int PRIMARY KEY)")
		r.RunFor(5 * time.Second)
		local := warningsOf(r, majority[0], "SELECT schema_version FROM system.local")
		r.WantMatch(warningsOf(r, majority[0], "SELECT schema_version FROM system.peers"),
			fmt.Sprintf(`^(\Q%s\E\n?){5}$`, local), true)

		r.CutApart(majority, minority, false)
		r.RunFor(harness.ConvictionTime)
		r.WantMatch(warningsOf(r, n, ensure(objects[1])), warning, false)
		if app := n.State().Schema.Keyspaces["app"]; app.Tables["fresh"] != nil || app.Tables["copy"] == nil {
			r.Errorf("a statement that was refused has taken effect")
		}
	})
}

// An election is no outage: a statement waits for the next leader instead of trusting a schema that may be old.
func TestSchemaDuringElection(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		leader, followers := r.LeaderAndFollowers()
		r.CutOff(leader, true)
		r.WantMatch(warningsOf(r, followers[0], "CREATE TABLE IF NOT EXISTS ks.r (k int PRIMARY KEY)"), `\w`, false)
		r.CutOff(leader, false)
	})
}

func TestMetadataStatusOnEveryNode(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4}, func(r *harness.Cluster) {
		other, voters := r.Electorate()
		id := harness.Admin[report.Metadata](r, voters[0], "/metadata", "").Leader
		leader := voters[slices.IndexFunc(voters, func(n *sim.Node) bool { return n.HostID().String() == id })]
		for _, n := range r.Nodes {
			r.CtlPrints(n, "metadata status", "Leader           : "+leader.Options.Address, "Changes possible : yes")
		}
		r.KillAndWait(voters[:2]...)
		r.CtlPrints(other, "metadata status", "Leader           : unknown", "a majority of voters is not up")
		r.RestartAndWait(voters[:2]...)
	})
}

func TestDropWarnsOfGuardedName(t *testing.T) {
	const (
		create  = "CREATE TABLE ks.t (k int PRIMARY KEY)"
		warning = "cannot be used again yet"
	)
	harness.Run(t, 1, unevenDatacenters(), func(r *harness.Cluster) {
		majority, minority := sides(r)
		n := majority[0]
		r.Define(create, "CREATE KEYSPACE near WITH replication = {'class': 'NetworkTopologyStrategy', '"+
			string(n.Options.Datacenter)+"': 3}", "CREATE TABLE near.t (k int PRIMARY KEY)",
			"CREATE KEYSPACE both WITH replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 3}",
			"CREATE TABLE both.t (k int PRIMARY KEY)")
		r.Define("CREATE TABLE near.u (k int PRIMARY KEY)")
		r.WantMatch(warningsOf(r, n, "DROP TABLE near.u"), warning, false)
		r.CutApart(majority, minority, true)
		r.RunFor(harness.ConvictionTime)
		r.WantAdvice(warningsOf(r, n, "DROP TABLE near.t"), warning) // any member can store a write at ANY
		r.WantAdvice(warningsOf(r, n, "DROP KEYSPACE both"), warning)
		r.WantAdvice(warningsOf(r, n, "DROP TABLE ks.t"), warning, "ks.t", minority[0].Options.Address)
		_, err := r.Query(n, helenus.One, create)
		r.WantMatch(fmt.Sprint(err), warning+`\. Start or reconnect .*Only if they are permanently lost`, true)

		r.CutApart(majority, minority, false)
		r.RunFor(harness.ConvictionTime)
		r.Must(n, helenus.One, create)
	})
}
