package sstable

import (
	"errors"
	"fmt"
	iofs "io/fs"
	"slices"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/vfs"
)

// CheckSchema verifies that an imported SSTable matches its table in the types of the partition key, clustering and
// other columns. Open checks only what is needed to decode the rows.
func (t *Table) CheckSchema() error {
	def := t.bound.Load().table
	h := &t.meta.header
	if err := t.checkKey(def); err != nil {
		return err
	}
	for i, c := range def.Clustering {
		if ct, _, err := types.ParseClass(h.clustering[i]); err != nil || !typesCompatible(ct, c.Type) {
			return t.schemaMismatch(def, "clustering column %s is %s in the file", c.Name, h.clustering[i])
		}
	}
	for _, columns := range [][]headerColumn{h.statics, h.regulars} {
		for _, hc := range columns {
			c := def.Column(hc.name)
			if c != nil && c.DroppedMicros >= t.meta.MaxTimestamp {
				continue // It was added again, possibly with another type, and no cell in the file is that new.
			}
			if ct, _, err := types.ParseClass(hc.class); err != nil || (c != nil && !typesCompatible(ct, c.Type)) {
				return t.schemaMismatch(def, "column %s is %s in the file", hc.name, hc.class)
			}
		}
	}
	return nil
}

// CheckFields returns an error if a user-defined type has more fields in the SSTable than in def. That is the case if
// the SSTable comes from a node that has applied a later ALTER TYPE. Unlike CheckSchema, it accepts other differences.
func (t *Table) CheckFields(def *schema.Table) error {
	if !def.HasUserTypes() {
		return nil
	}
	h := &t.meta.header
	columns := slices.Concat(h.statics, h.regulars)
	for i, c := range def.Clustering {
		columns = append(columns, headerColumn{c.Name, h.clustering[i]})
	}
	for _, hc := range columns {
		c := def.Column(hc.name)
		if c == nil || c.DroppedMicros >= t.meta.MaxTimestamp {
			continue // no cell of the file is visible in this column
		}
		if ct, _, err := types.ParseClass(hc.class); err == nil && hasMoreFields(ct, c.Type) {
			return t.schemaMismatch(def, "the type of column %s has more fields in the file; retry when all nodes "+
				"have applied the latest ALTER TYPE", c.Name)
		}
	}
	return nil
}

func hasMoreFields(file, table *types.Type) bool {
	if table.Kind == types.UDT && len(file.Elems) > len(table.Elems) {
		return true
	}
	for i := range min(len(file.Elems), len(table.Elems)) {
		if hasMoreFields(file.Elems[i], table.Elems[i]) {
			return true
		}
	}
	return false
}

func (t *Table) checkKey(def *schema.Table) error {
	key, err := types.ParseKeyClass(t.meta.header.key)
	if err != nil {
		return t.files.corrupt(Statistics, -1, err)
	}
	if len(key) != len(def.PartitionKey) {
		return t.schemaMismatch(def, "the partition key has %d columns, expected %d", len(key), len(def.PartitionKey))
	}
	for i, c := range def.PartitionKey {
		if !typesCompatible(key[i], c.Type) {
			return t.schemaMismatch(def, "key column %s is %s in the file", c.Name, key[i])
		}
	}
	return nil
}

func (t *Table) schemaMismatch(def *schema.Table, format string, args ...any) error {
	return fmt.Errorf(
		"sstable: %s does not match the schema of %s: %s",
		t.opts.Descriptor.File(Data),
		def.QualifiedName(),
		fmt.Sprintf(format, args...),
	)
}

// typesCompatible reports whether the values in a file can be read with a table's type. A user type may have gained
// fields, and its fields may have been renamed, but not moved.
func typesCompatible(file, table *types.Type) bool {
	if file.Kind != table.Kind || file.Dimension != table.Dimension || len(file.Elems) > len(table.Elems) {
		return false
	}
	if file.Kind == types.Custom {
		return file.Name == table.Name
	}
	for i, name := range file.FieldNames {
		if at := slices.Index(table.FieldNames, name); at >= 0 && at != i {
			return false
		}
	}
	return slices.EqualFunc(file.Elems, table.Elems[:len(file.Elems)], typesCompatible)
}

// PendingRemoval returns the SSTables that unfinished transactions in dirs will remove: the inputs of committed
// transactions and the outputs of uncommitted ones.
func PendingRemoval(fsys vfs.FS, dirs ...string) (map[Descriptor]bool, error) {
	return namedByTransactions(fsys, dirs, func(l *txnLog) []Descriptor {
		if l.committed {
			return l.remove
		}
		return l.add
	})
}

// InTransaction returns all SSTables that are named by unfinished transactions in dirs.
func InTransaction(fsys vfs.FS, dirs ...string) (map[Descriptor]bool, error) {
	return namedByTransactions(fsys, dirs, func(l *txnLog) []Descriptor { return append(l.add, l.remove...) })
}

func namedByTransactions(fsys vfs.FS, dirs []string, of func(*txnLog) []Descriptor) (map[Descriptor]bool, error) {
	out := map[Descriptor]bool{}
	for _, dir := range dirs {
		names, err := fsys.List(dir)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if !txnName.MatchString(name) {
				continue
			}
			log, _, _, err := readCopies(fsys, dirs, name)
			if err != nil && !errors.Is(err, iofs.ErrNotExist) {
				return nil, fmt.Errorf("sstable: %s: %w", vfs.Join(dir, name), err)
			}
			if log == nil { // the transaction has just finished
				continue
			}
			for _, d := range of(log) {
				out[d] = true
			}
		}
	}
	return out, nil
}

// IsData reports whether name looks like the Data file of an SSTable of any version or format.
func IsData(name string) bool { return strings.HasSuffix(name, "-"+string(Data)) }

// CheckNames returns an error if a directory has an SSTable whose format cannot be read. List may not even return it.
func CheckNames(fsys vfs.FS, dir string) error {
	names, err := fsys.List(dir)
	for _, name := range names {
		if err == nil {
			err = CheckName(name)
		}
	}
	return err
}

// CheckName is CheckNames for one file.
func CheckName(name string) error {
	if !IsData(name) {
		return nil
	}
	d, _, ok := ParseFile(name)
	if parts := strings.Split(name, "-"); !ok && len(parts) == 5 && len(parts[2]) == 2 {
		d.Version = Version(parts[2]) // Before 2.2, the name was keyspace-table-version-id-Data.db.
	}
	if err := d.Version.Check(); err != nil && d.Version != "" {
		return fmt.Errorf("%s: %w", name, err)
	}
	if !ok {
		return fmt.Errorf("%s has an unsupported SSTable format", name)
	}
	return nil
}
