package meta

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

const (
	// indexedDimensionsMax limits a vector index, which takes memory for each dimension even while it is empty.
	indexedDimensionsMax = 1 << 16
	// compressionOptionBytesMax keeps the options within the header of CompressionInfo.db.
	compressionOptionBytesMax = 256
	// factorDigitsMax is the length of the largest replication factor.
	factorDigitsMax = 10
)

// checkStorable returns an error if a change adds something that nodes could not write to disk and read again.
func checkStorable(old, next *schema.Schema) error {
	for _, ks := range next.Sorted() {
		was := cmp.Or(old.Keyspaces[ks.Name], &schema.Keyspace{})
		if was == ks {
			continue
		}
		if err := checkKeyspace(ks); err != nil {
			return err
		}
		for key := range ks.Notes {
			// Zero bytes separate the parts of a schema.NoteKey.
			if strings.Count(key, "\x00") > 2 {
				return helenus.Invalid("A name with a zero byte cannot have a comment or a security label")
			}
		}
		for _, t := range ks.SortedTables() {
			if was.Tables[t.Name] == t {
				continue
			}
			if err := checkFlushable(ks, t); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkKeyspace returns an error if a change makes a keyspace undecodable, or gives it a padded replication factor. Each
// of State.Drops has a copy of the factors, which counts towards no share.
func checkKeyspace(ks *schema.Keyspace) error {
	for _, name := range slices.Sorted(maps.Keys(ks.Replication.Options)) {
		factor := ks.Replication.Options[name]
		isPlain := len(factor) <= factorDigitsMax && strings.Trim(factor, "0123456789") == ""
		if !isPlain {
			return helenus.Errorf(helenus.CodeConfig, "Invalid replication factor %.20q of keyspace %s: it must have "+
				"at most %d digits and no sign", factor, ks.Name, factorDigitsMax)
		}
	}
	if err := validateKeyspace(ks); err != nil {
		return helenus.Invalid("cannot change the schema of keyspace %s: %v", ks.Name, err)
	}
	return nil
}

// checkFlushable returns an error if every flush of a table would fail, or write rows that could become unreadable.
func checkFlushable(ks *schema.Keyspace, t *schema.Table) error {
	for _, c := range slices.Concat(t.PartitionKey, t.Clustering, t.Statics, t.Regulars) {
		if _, _, err := types.ParseClass(c.Type.ClassName(c.Reversed)); err != nil { // as in an SSTable's header
			return helenus.Invalid("Column %s of %s cannot be stored: %v", c.Name, t.QualifiedName(), err)
		}
		if hasUndefinedType(ks, c.Type) {
			return helenus.Invalid("Column %s of %s has a user type that its keyspace does not define", c.Name,
				t.QualifiedName())
		}
	}
	for _, x := range t.Indexes {
		if c := t.Column(x.Column); c != nil && c.Type.Dimension > indexedDimensionsMax {
			return helenus.Invalid("An indexed vector may have at most %d dimensions, but column %s has %d",
				indexedDimensionsMax, c.Name, c.Type.Dimension)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(t.Options.Compression)) {
		if len(t.Options.Compression[name]) > compressionOptionBytesMax {
			return helenus.Invalid("The compression option %s is longer than %d bytes", name, compressionOptionBytesMax)
		}
	}
	return nil
}

// hasUndefinedType reports whether t contains a user type that differs from its definition in ks, as the class name
// 'UserType(...)' can. ALTER TYPE would replace it, and so change the meaning and the order of stored values.
func hasUndefinedType(ks *schema.Keyspace, t *types.Type) bool {
	if def := ks.Types[t.Name]; t.Kind == types.UDT && (def == nil || !def.Freeze().Equal(t.Freeze())) {
		return true
	}
	return slices.ContainsFunc(t.Elems, func(e *types.Type) bool { return hasUndefinedType(ks, e) })
}
