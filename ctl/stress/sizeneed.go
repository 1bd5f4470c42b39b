package stress

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/ctl/cli"
	"helenus/internal/textfile"
	"helenus/internal/yaml"
	"helenus/stress/profile"
	"helenus/stress/sizing"
)

// readTables returns the tables of ctl size's argument, which is a need file, a profile or a saved measurement. Tables
// that still have to be measured have no Measurement.
func (f *sizeFlags) readTables(cmd *cobra.Command, file string, hasLog bool) ([]*tableFlags, error) {
	data, err := readFileOrURL(file)
	if err != nil {
		return nil, cli.Error(err)
	}
	f.saved = file

	if list, isNeed := tablesOf(data); isNeed {
		err := allowOnly(cmd, "a need file; set it there for each table", func(name string) bool {
			return f.table.flags.Lookup(name) == nil && name != "save"
		})
		if err != nil {
			return nil, err
		}
		return readNeed(file, list, hasLog)
	}

	t := f.table
	t.save = cmp.Or(f.save, measurementFile(path.Base(file)))
	if err := t.read(file, data); err != nil {
		return nil, cli.Error(err)
	}
	if err := t.check(hasLog); err != nil {
		return nil, cli.UsageError(err)
	}

	if t.Measurement != nil && hasLog {
		t.save = cmp.Or(f.save, file)
		f.saved = t.save
		return []*tableFlags{t}, allowOnly(cmd, "a saved measurement", func(name string) bool {
			return !slices.Contains([]string{"ops", "cl", "pop", "sample", "trial", "clients"}, name)
		})
	}
	if t.Measurement != nil {
		return []*tableFlags{t}, allowOnly(cmd, "a saved measurement", func(name string) bool {
			return f.measuring.Lookup(name) == nil && (f.verify || f.running.Lookup(name) == nil)
		})
	}

	f.saved = t.save
	if f.verify { // a new measurement would change the plan, so that an interrupted load could not be resumed
		t.reuseMeasurement()
	}
	return []*tableFlags{t}, nil
}

func measurementFile(profile string) string {
	return strings.TrimSuffix(profile, path.Ext(profile)) + ".size.json"
}

// tablesOf returns the list of tables of a need file.
func tablesOf(data []byte) (list yaml.Node, isNeed bool) {
	root, _ := yaml.Parse(data) // the parser of profiles reports errors
	entries, _ := root.Entries()
	if len(entries) != 1 || entries[0].Key != "tables" {
		return list, false
	}
	return entries[0].Value, true
}

// readNeed reads the tables of a need file, and the measurements that were saved for them.
func readNeed(file string, list yaml.Node, hasLog bool) (tables []*tableFlags, err error) {
	for _, entry := range list.Items() {
		t, err := readNeedEntry(filepath.Dir(file), entry)
		if err == nil {
			err = t.check(hasLog)
		}
		if err == nil && slices.ContainsFunc(tables, func(other *tableFlags) bool { return other.save == t.save }) {
			err = errors.New("this profile is listed twice; copy it to another name")
		}
		if err != nil {
			return nil, cli.Errorf("%s:%d: %v", file, entry.Line(), err)
		}
		tables = append(tables, t)
	}
	if len(tables) == 0 {
		return nil, cli.Errorf("%s: tables must be a list of at least one table", file)
	}
	return tables, nil
}

// readNeedEntry reads one table of a need file. Its keys are "profile" and the names of the per-table flags.
func readNeedEntry(dir string, entry yaml.Node) (*tableFlags, error) {
	t := newTableFlags()
	var name string
	t.flags.StringVar(&name, "profile", "", "")

	settings, err := entry.Entries()
	if err != nil {
		return nil, err
	}
	for _, s := range settings {
		if t.flags.Lookup(s.Key) == nil {
			var keys []string
			t.flags.VisitAll(func(f *pflag.Flag) { keys = append(keys, f.Name) })
			return nil, fmt.Errorf("unknown key %q; use %s", s.Key, strings.Join(keys, ", "))
		}
		text, _ := s.Value.Scalar()
		if err := t.flags.Set(s.Key, text); err != nil {
			return nil, err
		}
	}

	if name == "" {
		return nil, errors.New("profile is missing")
	}
	if !filepath.IsAbs(name) {
		name = filepath.Join(dir, name)
	}
	t.save = measurementFile(name)

	data, err := textfile.Read(name)
	if err == nil {
		err = t.read(name, data)
	}

	switch {
	case err != nil:
		return nil, err
	case t.Measurement != nil && slices.ContainsFunc([]string{"ops", "cl", "pop"}, t.flags.Changed):
		return nil, errors.New("ops, cl and pop do not apply to a saved measurement")
	case t.Measurement == nil:
		t.reuseMeasurement()
	default:
		t.save = name // where the misses of a log are added
	}
	return t, nil
}

// read parses a saved measurement or a profile.
func (t *tableFlags) read(file string, data []byte) (err error) {
	if bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")) {
		t.Measurement, err = sizing.ParseMeasurement(data)
		if err != nil {
			return fmt.Errorf("%s is not a measurement of this ctl size: %w", file, err)
		}
		return nil
	}
	t.workload.Consistency = strings.ToUpper(t.workload.Consistency)
	t.workload.Replicas = int(t.Replicas.Max())
	if len(t.Replicas) > 1 || len(t.Rates) > 1 {
		t.workload.Replicas = max(t.workload.Replicas, 2) // to see the cost of sending a write to another node
	}
	t.workload.Text = data
	_, noDirectory := os.Stat(filepath.Dir(t.save))
	t.workload.Profile, err = profile.Parse(file, data)
	return cmp.Or(err, noDirectory)
}

// reuseMeasurement takes the saved measurement, if there is one of the same workload.
func (t *tableFlags) reuseMeasurement() {
	data, _ := textfile.Read(t.save) // without a valid one, the table is measured
	if m, err := sizing.ParseMeasurement(data); err == nil && m.Fingerprint == t.workload.Fingerprint() {
		t.Measurement = m
	}
}
