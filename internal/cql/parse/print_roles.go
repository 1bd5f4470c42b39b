package parse

func (r *Role) print(w *printer) {
	if r.Alter {
		w.str("ALTER ")
	} else {
		w.str("CREATE ")
	}
	switch {
	case r.User:
		w.str("USER ")
	case r.Generated:
		w.str("GENERATED ROLE")
	default:
		w.str("ROLE ")
	}

	switch {
	case r.IfExists && r.Alter:
		w.str(ifExistsText)
	case r.IfExists:
		w.str(ifNotExistsText)
	}
	if !r.Generated {
		w.string(r.Name)
	}

	for i := range r.Options {
		if r.User {
			r.Options[i].printUser(w)
		} else {
			w.term(i)
			r.Options[i].print(w)
		}
	}
}

// printUser writes an option of a user, which has no equals sign.
func (o *RoleOption) printUser(w *printer) {
	switch o.Kind {
	case RolePassword:
		w.str(" WITH PASSWORD ")
		w.string(o.Text)
	case RoleHashedPassword:
		w.str(" WITH HASHED PASSWORD ")
		w.string(o.Text)
	case RoleGeneratedPassword:
		w.str(" WITH GENERATED PASSWORD")
	case RoleSuperuser:
		w.when(o.Bool, " SUPERUSER")
		w.when(!o.Bool, " NOSUPERUSER")
	}
}

func (o *RoleOption) print(w *printer) {
	switch o.Kind {
	case RolePassword:
		w.str("PASSWORD = ")
		w.string(o.Text)
	case RoleHashedPassword:
		w.str("HASHED PASSWORD = ")
		w.string(o.Text)
	case RoleGeneratedPassword:
		w.str("GENERATED PASSWORD")
	case RoleCustom:
		w.str("OPTIONS = ")
		w.entries(o.Map)
	case RoleSuperuser, RoleLogin:
		w.str(roleOptionNames[o.Kind])
		w.when(o.Bool, " = true")
		w.when(!o.Bool, " = false")
	case RoleAllDatacenters:
		w.str("ACCESS TO ALL DATACENTERS")
	case RoleDatacenters:
		w.str("ACCESS TO DATACENTERS ")
		w.strings(o.List)
	case RoleAllCIDRs:
		w.str("ACCESS FROM ALL CIDRS")
	case RoleCIDRs:
		w.str("ACCESS FROM CIDRS ")
		w.strings(o.List)
	}
}

func (p *printer) strings(list []string) {
	p.str("{")
	p.each(len(list), ", ", func(i int) { p.string(list[i]) })
	p.str("}")
}

func (r *DropRole) print(w *printer) {
	if r.User {
		w.str("DROP USER ")
	} else {
		w.str("DROP ROLE ")
	}
	w.when(r.IfExists, ifExistsText)
	w.string(r.Name)
}

func (a *AddIdentity) print(w *printer) {
	w.str("ADD IDENTITY ")
	w.when(a.IfNotExists, ifNotExistsText)
	w.string(a.Identity)
	w.str(" TO ROLE ")
	w.string(a.Role)
}

func (d *DropIdentity) print(w *printer) {
	w.str("DROP IDENTITY ")
	w.when(d.IfExists, ifExistsText)
	w.string(d.Identity)
}

// grantWords writes GRANT or REVOKE and returns the word before the role.
func (p *printer) grantWords(revoke bool) string {
	if revoke {
		p.str("REVOKE ")
		return " FROM "
	}
	p.str("GRANT ")
	return " TO "
}

func (r *GrantRole) print(w *printer) {
	toward := w.grantWords(r.Revoke)
	w.string(r.Role)
	w.str(toward)
	w.string(r.Grantee)
}

func (p *GrantPermission) print(w *printer) {
	toward := w.grantWords(p.Revoke)
	w.permissions(p.Permissions)
	w.str(" ON ")
	p.Resource.print(w)
	w.str(toward)
	w.string(p.Grantee)
}

func (p *printer) permissions(list []string) {
	p.when(list == nil, "ALL PERMISSIONS")
	p.each(len(list), ", ", func(i int) { p.str(list[i]) })
}

var resourceNames = [...]string{NoResource: "", AllKeyspaces: "ALL KEYSPACES", KeyspaceResource: "KEYSPACE ",
	AllTables: "ALL TABLES IN KEYSPACE ", TableResource: "TABLE ", AllRoles: "ALL ROLES", RoleResource: "ROLE ",
	AllFunctions: "ALL FUNCTIONS", KeyspaceFunctions: "ALL FUNCTIONS IN KEYSPACE ", FunctionResource: "FUNCTION ",
	AllMBeans: "ALL MBEANS", MBeanResource: "MBEAN ", MBeansResource: "MBEANS "}

func (r *Resource) print(w *printer) {
	w.str(resourceNames[r.Kind])
	switch r.Kind {
	case KeyspaceResource, AllTables, KeyspaceFunctions:
		w.name(r.Name.Keyspace)
	case TableResource:
		r.Name.print(w)
	case RoleResource, MBeanResource, MBeansResource:
		w.string(r.Name.Name)
	case FunctionResource:
		w.function(r.Name)
		w.str("(")
		w.each(len(r.Args), ", ", func(i int) { r.Args[i].print(w) })
		w.str(")")
	}
}

func (r *ListRoles) print(w *printer) {
	if r.Users {
		w.str("LIST USERS")
		return
	}
	if r.Superusers {
		w.str("LIST SUPERUSERS")
		return
	}
	w.str("LIST ROLES")
	w.listTail(r.Of, r.NoRecursive)
}

func (p *printer) listTail(of string, noRecursive bool) {
	if of != "" {
		p.str(" OF ")
		p.string(of)
	}
	p.when(noRecursive, " NORECURSIVE")
}

func (p *ListPermissions) print(w *printer) {
	w.str("LIST ")
	w.permissions(p.Permissions)
	if p.Resource.Kind != NoResource {
		w.str(" ON ")
		p.Resource.print(w)
	}
	w.listTail(p.Of, p.NoRecursive)
}

const (
	ifExistsText    = "IF EXISTS "
	ifNotExistsText = "IF NOT EXISTS "
)

// term begins the n-th term of a WITH clause.
func (p *printer) term(n int) {
	if n == 0 {
		p.str(" WITH ")
	} else {
		p.str(" AND ")
	}
}

func (p *printer) entries(list []PropertyEntry) {
	p.str("{")
	p.each(len(list), ", ", func(i int) {
		list[i].Key.print(p)
		p.str(": ")
		list[i].Value.print(p)
	})
	p.str("}")
}
