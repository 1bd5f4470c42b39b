package tidy

import (
	"go/ast"
	"path"
	"regexp"
	"strings"
)

// implementsComment matches a doc comment of the form "M implements pkg.Interface".
var implementsComment = regexp.MustCompile(`^(\w+) implements (?:(\w+)\.)?([A-Z]\w*)`)

// calledComment matches the doc comment of a callback in an interface.
var calledComment = regexp.MustCompile(`^([A-Z]\w*) is called`)

// Implements checks that "M implements I" comments name the right method and an existing type. It catches comments that
// a rename left behind.
func Implements(src *Source) []Finding {
	types := map[string]bool{} // package.Type
	for _, p := range src.Packages {
		for _, f := range p.Files {
			ast.Inspect(f.AST, func(n ast.Node) bool {
				if t, ok := n.(*ast.TypeSpec); ok {
					types[p.Path+"."+t.Name.Name] = true
				}
				return true
			})
		}
	}
	var findings []Finding
	src.Files(func(p *Package, f *File) {
		ast.Inspect(f.AST, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				if m := implementsComment.FindStringSubmatch(n.Doc.Text()); m != nil && n.Recv != nil {
					if m[1] != n.Name.Name {
						findings = append(findings,
							src.at("implements", n.Pos(), "the comment of %s begins with %s", n.Name.Name, m[1]))
					}
					if in := p.importedAs(m[2]); in != "" && !types[in+"."+m[3]] {
						findings = append(findings, src.at("implements", n.Pos(), "%s has no type %s", in, m[3]))
					}
				}
			case *ast.InterfaceType:
				for _, method := range n.Methods.List {
					if m := calledComment.FindStringSubmatch(method.Doc.Text()); m != nil && len(method.Names) == 1 &&
						m[1] != method.Names[0].Name {
						findings = append(findings,
							src.at("implements", method.Pos(), "the comment of %s begins with %s", method.Names[0].Name,
								m[1]))
					}
				}
			}
			return true
		})
	})
	return findings
}

// plainMethods are conventional methods that need no doc comment.
var plainMethods = map[string]bool{
	"String": true,
	"Error":  true,
	"Unwrap": true,
	"Len":    true,
	"Less":   true,
	"Swap":   true,
	"Push":   true,
	"Pop":    true,
}

// Exported checks that exported functions, and exported methods of exported types, have a doc comment.
func Exported(src *Source) []Finding {
	var findings []Finding
	src.Files(func(_ *Package, f *File) {
		for _, d := range f.AST.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok || f.Test || fn.Doc != nil || !fn.Name.IsExported() ||
				(fn.Recv != nil && (plainMethods[fn.Name.Name] || !ast.IsExported(receiver(fn)))) {
				continue
			}
			findings = append(findings,
				src.at("exported", fn.Pos(), "%s needs a comment because it is exported", fn.Name.Name))
		}
	})
	return findings
}

// receiver returns the name of the type that a method belongs to.
func receiver(fn *ast.FuncDecl) string {
	t := fn.Recv.List[0].Type
	for {
		switch of := t.(type) {
		case *ast.StarExpr:
			t = of.X
		case *ast.IndexExpr:
			t = of.X
		case *ast.IndexListExpr:
			t = of.X
		case *ast.Ident:
			return of.Name
		default:
			return ""
		}
	}
}

// importedAs returns the path of the package that p refers to by name, or p's own path if name is empty. It returns ""
// if the package is outside this module.
func (p *Package) importedAs(name string) string {
	if name == "" {
		return p.Path
	}
	for _, f := range p.Files {
		for imported := range f.imports() {
			if in, ours := own(imported); ours && path.Base(in) == name && !strings.HasSuffix(p.Path, "/"+name) {
				return in
			}
		}
	}
	return ""
}
