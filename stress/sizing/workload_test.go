package sizing

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/stress/gen"
	"helenus/stress/profile"
)

const testSkew = "zipf(1..500m)"

// workloadOf returns a workload whose table has the columns a, b and v. population is that of b, and pop the flag.
func workloadOf(t *testing.T, key, population, pop string) Workload {
	text := "keyspace: ks\ntable: t\ntable_definition: CREATE TABLE t (a int, b bigint, v blob, PRIMARY KEY (" + key +
		"))\nqueries: {get: {cql: 'SELECT * FROM t'}}\ncolumnspec: [{name: b, population: '" + population + "'}]\n"
	p, err := profile.Parse("p.yaml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	w := Workload{Profile: p, Text: []byte(text), Consistency: "QUORUM", Replicas: 3}
	if pop != "" {
		w.Distribution = gen.MustSpec(pop)
	}
	return w
}

func experimentOf(t *testing.T, w Workload) *experiment {
	var x Experiment
	x.Env.Now = time.Now
	e, err := newExperiment(&Cluster{nodes: make([]operation.Node, 3)}, x, w, "tmp")
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func TestSkewInProfileEqualsFlag(t *testing.T) {
	for _, key := range []string{"b, a", "(a, b)", "(b, a)"} {
		for _, w := range []Workload{
			workloadOf(t, key, testSkew, ""),
			workloadOf(t, key, "uniform(1..500m)", testSkew),
			workloadOf(t, key, "gaussian(1..500m)", testSkew),
		} {
			experimentOf(t, w) // Check comes before Measure, with the same profile
			e := experimentOf(t, w)
			sampled := w.Profile.AsSample().Columns["b"].Population
			if low, high := gen.Bounds(sampled.New()); low != 1 || high != 500e6 ||
				!strings.HasPrefix(sampled.String(), "uniform") {
				t.Errorf("the sample's keys are %s for\n%s", sampled, w.Text)
			}

			m := savedMeasurement(t)
			m.ProfileText, m.Distribution = e.result.ProfileText, e.result.Distribution
			verified := verifiedTableOf(t, verifierOf(t, tableOf(m, 1e5, 1e9), 10))
			measuredBy, verifiedBy := e.measured(e.Mix).Dist, verified.measured(verified.Mix).Dist
			if measuredBy != testSkew || verifiedBy != testSkew {
				t.Errorf("measured with %s and verified with %s:\n%s", measuredBy, verifiedBy, w.Text)
			}
		}
	}
}

func TestSkewOfClusteringColumnDoesNotChoosePartitions(t *testing.T) {
	if got := experimentOf(t, workloadOf(t, "a, b", testSkew, "")).result.Distribution; got != evenDistribution {
		t.Errorf("the partitions are chosen by %s", got)
	}
}

// Version 0.6.0 measured a profile with a skewed key as if it had none.
func TestMeasurementThatIgnoredSkew(t *testing.T) {
	for population, want := range map[string]struct {
		oldFingerprint string
		isOutdated     bool
	}{
		"uniform(1..500m)": {"d027249d78ed8624", false},
		testSkew:           {"89884ca9c29d98dc", true},
	} {
		w := workloadOf(t, "(a, b)", population, "")
		if isReused := w.Fingerprint() == want.oldFingerprint; isReused == want.isOutdated {
			t.Errorf("%s: the fingerprint is %s, and was %s", population, w.Fingerprint(), want.oldFingerprint)
		}

		m := savedMeasurement(t)
		m.ProfileText = string(w.Text)
		saved, err := json.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		m, err = ParseMeasurement(saved)
		if err != nil {
			t.Fatal(err)
		}
		if warns := strings.Contains(strings.Join(m.Warnings, " "), testSkew); warns != want.isOutdated {
			t.Errorf("%s: the warnings are %q", population, m.Warnings)
		}
	}
}
