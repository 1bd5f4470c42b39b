package ddl

// Satisfies reports whether the schema already contains what a statement asks for, that is, the object that it creates
// or the column that it adds. Applications send such statements whenever they start. Without IF NOT EXISTS, the
// statement may fail precisely because the object exists.
//
// It reports false for all statements that set options, that drop, rename or mask something, or that replace a
// function, which may be a mask. Their senders rely on the effect in the whole cluster, whose schema may be newer.
func (ca *Catalog) Satisfies(statement Statement) bool {
	switch c := statement.(type) {
	case CreateKeyspace:
		c.IfNotExists = true
		statement = c
	case CreateTable:
		c.IfNotExists = true
		statement = c
	case CopyTable:
		c.IfNotExists = true
		statement = c
	case CreateType:
		c.IfNotExists = true
		statement = c
	case CreateIndex:
		c.IfNotExists = true
		statement = c
	case CreateView:
		c.IfNotExists = true
		statement = c
	case CreateFunction:
		c.IfNotExists = true
		return !c.OrReplace && ca.unchangedBy(c)
	case CreateAggregate:
		c.IfNotExists = true
		return !c.OrReplace && ca.unchangedBy(c)
	case AddColumns:
		c.IfExists = false
		c.IfNotExists = true
		statement = c
	case AddField:
		c.IfExists = false
		c.IfNotExists = true
		statement = c
	default:
		return false
	}
	return ca.unchangedBy(statement)
}

func (ca *Catalog) unchangedBy(statement Statement) bool {
	next, err := ca.Apply(statement)
	return err == nil && len(Diff(ca.Schema, next)) == 0
}
