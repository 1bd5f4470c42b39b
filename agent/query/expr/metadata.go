package expr

import (
	"helenus"
	"helenus/internal/budget"
	"helenus/internal/cql/types"
)

// metadataBytesMax limits the expanded size of a statement's result columns, of its bind markers, and of each type that
// it builds. A statement can repeat a large type at the cost of a few bytes.
const metadataBytesMax = 8 << 20

// MetadataBytes estimates the size of the names and expanded types of columns. It is inexact for columns that
// CheckMetadata refuses.
func MetadataBytes(columns []ColumnSpec) (n int) {
	for i := 0; i < len(columns) && n <= metadataBytesMax; i++ {
		n += len(columns[i].Name) + columns[i].Type.ExpandedBytes(metadataBytesMax-n)
	}
	return n
}

// CheckMetadata returns an error if the request cannot afford to describe these result columns or bind markers.
func (c *Compiler) CheckMetadata(columns []ColumnSpec) error {
	n := MetadataBytes(columns)
	if n > metadataBytesMax {
		return errMetadataTooLarge()
	}
	if !c.Env.Memory.Cover(n) {
		return budget.ErrNoMemory
	}
	return c.Env.Step(n)
}

// CountType adds the expanded size of t to *sumBytes, which it limits, and counts the work of traversing t.
func (c *Compiler) CountType(t *types.Type, sumBytes *int) error {
	n := t.ExpandedBytes(metadataBytesMax)
	*sumBytes += n
	if *sumBytes > metadataBytesMax {
		return errMetadataTooLarge()
	}
	return c.Env.Step(n)
}

func errMetadataTooLarge() error {
	return helenus.Invalid("The names and types in this statement exceed %d MiB with user-defined types expanded. "+
		"Use fewer result columns, bind markers or casts, or use JSON.", metadataBytesMax>>20)
}
