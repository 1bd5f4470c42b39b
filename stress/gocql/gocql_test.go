package gocql

import (
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/stress"
	"helenus/stress/preset"
)

// TestDriver checks that gocql writes and reads the same rows as our client, and that errors keep their kind.
func TestDriver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, err := sim.New(t, 1).NewNode(sim.Options{Unscheduled: true})
		if err == nil {
			err = node.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		defer node.Stop()
		synctest.Wait() // wait until the agent listens
		cfg := preset.Config{Consistency: helenus.One,
			Config: stress.Config{Addresses: []string{node.Address()}, Dial: node.Dial, Connections: 2, Depth: 4,
				Sleep: time.Sleep, Operations: 200},
			Workload: preset.Workload{Table: preset.Table{Keyspace: "ks", Name: "t", Partitions: 20, Rows: 10,
				Columns: 3, ColumnBytes: 13, Window: 7}}}
		cfg.Workload.Mix[preset.Insert] = 1
		if err := preset.Setup(t.Context(), cfg, "{'class': 'SimpleStrategy', 'replication_factor': 1}"); err != nil {
			t.Fatal(err)
		}
		for _, load := range []struct {
			kind   preset.Kind
			driver func(*stress.Config) (stress.Driver, error)
			level  helenus.Consistency
			errors string
		}{{preset.Insert, Open, helenus.One, ""}, {preset.Select, nil, helenus.One, ""},
			{preset.Select, Open, helenus.One, ""}, {preset.Select, Open, helenus.Three, "unavailable"}} {
			clear(cfg.Workload.Mix[:])
			cfg.Workload.Mix[load.kind] = 1
			cfg.Driver = load.driver
			cfg.Consistency = load.level
			res, err := preset.Run(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			if (load.errors == "" && res.Rows != 200) || (load.errors != "" && res.Errors[load.errors] != 200) {
				t.Errorf("kind %v at %s: %+v", load.kind, load.level, res)
			}
		}
	})
}
