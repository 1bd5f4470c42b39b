package tidy

import (
	"go/ast"
	"go/token"
	"go/types"
	"strings"
)

// stateful lists the types that are useful only if they are mutated, so a package variable must not have one. sync.Pool
// is not listed, because its contents do not affect behavior.
var stateful = map[string]bool{
	"sync.Mutex": true, "sync.RWMutex": true, "sync.Once": true, "sync.Map": true,
	"checked.Mutex": true, "checked.RWMutex": true, "sync.WaitGroup": true, "sync.Cond": true,
	"atomic.Bool": true, "atomic.Int32": true, "atomic.Int64": true, "atomic.Uint32": true,
	"atomic.Uint64": true, "atomic.Pointer": true, "atomic.Value": true, "atomic.Uintptr": true,
}

// Variables reports init functions and package variables that change. It detects assignments, writes to elements and
// fields, delete, clear, copy, and taking the variable's address. It misses methods that mutate their receiver.
func Variables(src *Source) []Finding {
	var findings []Finding
	for _, p := range src.Packages {
		vars := map[string]any{}
		for _, f := range p.Files {
			if !f.Test {
				findings = append(findings, declared(src, f, vars)...)
			}
		}
		for _, f := range p.Files {
			if !f.Test {
				findings = append(findings, writes(src, f, vars)...)
			}
		}
	}
	return findings
}

// Checked reports code of a node that bypasses its checks: mutexes and pools that are not those of package checked, and
// paths whose ".." would be resolved before vfs.Confine sees it. The packages that handle only the operator's own paths
// are exempt from the latter.
func Checked(src *Source) (findings []Finding) {
	src.Files(func(p *Package, f *File) {
		if top, _, _ := strings.Cut(p.Path, "/"); f.Test || (top != "agent" && top != "store") {
			return
		}
		ast.Inspect(f.AST, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok {
				switch types.ExprString(s) {
				case "sync.Mutex", "sync.RWMutex", "sync.Pool":
					findings = append(findings, src.at("checked", s.Pos(), "use checked.%s", s.Sel.Name))
				case "filepath.Join", "path.Join":
					if p.Path != "agent/daemon" && p.Path != "agent/config" && p.Path != "internal/vfs" {
						findings = append(findings, src.at("checked", s.Pos(), "use vfs.Join"))
					}
				}
			}
			return true
		})
	})
	return findings
}

// declared adds a file's package variables to vars, and reports stateful types and init functions.
func declared(src *Source, f *File, vars map[string]any) []Finding {
	var findings []Finding
	for _, d := range f.AST.Decls {
		switch d := d.(type) {
		case *ast.FuncDecl:
			if d.Name.Name == "init" && d.Recv == nil {
				findings = append(findings, src.at("vars", d.Pos(), "init() is not allowed; initialize explicitly"))
			}
		case *ast.GenDecl:
			if d.Tok != token.VAR {
				continue
			}
			for _, spec := range d.Specs {
				v := spec.(*ast.ValueSpec)
				for _, n := range v.Names {
					if n.Name != "_" {
						vars[n.Name] = n.Obj // the parser gives every use in this file the same Obj
					}
				}
				if t := typeName(v); stateful[t] {
					findings = append(findings,
						src.at("vars", v.Pos(), "package variable %s is a %s: make it a field", v.Names[0].Name, t))
				}
			}
		}
	}
	return findings
}

// typeName renders "pkg.Type" of a declared or literal type.
func typeName(v *ast.ValueSpec) string {
	t := v.Type
	if t == nil && len(v.Values) == 1 {
		e := v.Values[0]
		if u, ok := e.(*ast.UnaryExpr); ok {
			e = u.X
		}
		if c, ok := e.(*ast.CompositeLit); ok {
			t = c.Type
		}
	}
	if x, ok := t.(*ast.StarExpr); ok {
		t = x.X
	}
	if x, ok := t.(*ast.IndexExpr); ok {
		t = x.X
	}
	if sel, ok := t.(*ast.SelectorExpr); ok {
		if pkg, ok := sel.X.(*ast.Ident); ok {
			return pkg.Name + "." + sel.Sel.Name
		}
	}
	return ""
}

// writes reports the places in a file that modify one of vars.
func writes(src *Source, f *File, vars map[string]any) []Finding {
	unresolved := map[*ast.Ident]bool{}
	for _, id := range f.AST.Unresolved {
		unresolved[id] = true
	}
	var findings []Finding
	change := func(e ast.Expr, how string) {
		id := base(e)
		if id == nil || vars[id.Name] == nil {
			return
		}
		if id.Obj == vars[id.Name] || unresolved[id] {
			findings = append(findings,
				src.at("vars", e.Pos(), "package variable %s %s: make it a field", id.Name, how))
		}
	}
	ast.Inspect(f.AST, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.AssignStmt:
			if n.Tok != token.DEFINE {
				for _, lhs := range n.Lhs {
					change(lhs, "is written")
				}
			}
		case *ast.IncDecStmt:
			change(n.X, "is written")
		case *ast.RangeStmt:
			if n.Tok == token.ASSIGN {
				change(n.Key, "is written")
			}
		case *ast.UnaryExpr:
			// Taking the address of a whole variable would allow writes to it. Taking that of an element, &table[i], is
			// allowed, because that is how shared immutable values are returned.
			if _, whole := n.X.(*ast.Ident); whole && n.Op == token.AND {
				change(n.X, "escapes by address")
			}
		case *ast.CallExpr:
			if fn, ok := n.Fun.(*ast.Ident); ok && len(n.Args) > 0 &&
				(fn.Name == "delete" || fn.Name == "clear" || fn.Name == "copy") {
				change(n.Args[0], "is changed by "+fn.Name)
			}
		}
		return true
	})
	return findings
}

// base returns the variable at the root of a selector, index or dereference expression, or nil.
func base(e ast.Expr) *ast.Ident {
	for {
		switch x := e.(type) {
		case *ast.Ident:
			return x
		case *ast.SelectorExpr:
			e = x.X
		case *ast.IndexExpr:
			e = x.X
		case *ast.SliceExpr:
			e = x.X
		case *ast.StarExpr:
			e = x.X
		case *ast.ParenExpr:
			e = x.X
		default:
			return nil
		}
	}
}
