package tidy

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/importer"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Formats describes the stored and transmitted formats as keys and values:
//
//	cbor PATH, json PATH   the type of a field, followed by "optional" if it is omitted when empty
//	const NAME             the value of an enumeration's constant
//	golden FILE            the size and SHA-256 of a golden file
//
// A golden file pins only the fields that its examples set, and -rewrite replaces it. A release therefore saves its
// Formats, and Frozen compares them with the current ones. See docs/format/README.md.
type Formats map[string]string

// String returns one sorted line per key, with a tab before the value.
func (f Formats) String() string {
	var b strings.Builder
	for _, key := range sortedKeys(f) {
		fmt.Fprintf(&b, "%s\t%s\n", key, f[key])
	}
	return b.String()
}

// ParseFormats is the inverse of Formats.String.
func ParseFormats(text string) Formats {
	f := Formats{}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		f[key] = value
	}
	return f
}

// Frozen checks that the current formats still include those of a release. Fields and constants may be added, and a
// golden file may grow at its end.
func Frozen(root string, released, now Formats) []Finding {
	var findings []Finding
	report := func(key, format string, args ...any) {
		findings = append(findings, Finding{"frozen", key, fmt.Sprintf(format, args...)})
	}
	for _, key := range sortedKeys(released) {
		want, got := released[key], now[key]
		kind, name, _ := strings.Cut(key, " ")
		if kind == "golden" {
			size, _ := strconv.Atoi(strings.Fields(want)[0])
			content, _ := os.ReadFile(filepath.Join(root, name)) // a missing file differs too
			got = goldenSum(content[:min(size, len(content))])
		}
		// The name of a constant is not stored, so it may change.
		if got != want && (kind != "const" || got != "") {
			report(key, "was %q in the release, and is now %q", want, got)
		}
	}
	for _, key := range sortedKeys(now) {
		parent := key[:max(0, strings.LastIndex(key, "."))]
		if strings.HasPrefix(key, "cbor ") && released[key] == "" && released[parent] != "" &&
			!strings.HasSuffix(now[key], " optional") {
			report(key, "a new field needs the tag omitzero")
		}
	}
	return findings
}

func goldenSum(content []byte) string {
	return fmt.Sprintf("%d %x", len(content), sha256.Sum256(content))
}

// CurrentFormats returns the Formats of the types and files that list names; see testdata/formats.txt.
func CurrentFormats(src *Source, list string) (Formats, error) {
	c, err := newChecker(src)
	if err != nil {
		return nil, err
	}
	d := &describer{out: Formats{}, enums: map[types.Type]bool{}}
	for line := range strings.Lines(list) {
		switch words := strings.Fields(line); {
		case len(words) == 0 || words[0] == "#":
		case words[0] == "golden":
			content, readErr := os.ReadFile(filepath.Join(src.Root, words[1]))
			d.out["golden "+words[1]], err = goldenSum(content), errors.Join(err, readErr)
		default:
			dir, name, _ := strings.Cut(words[len(words)-1], ".")
			pkg, _ := c.Import(Module + "/" + dir)
			if pkg == nil || pkg.Scope().Lookup(name) == nil {
				return nil, fmt.Errorf("tidy: %s.%s does not exist; update the list of formats", dir, name)
			}
			t := pkg.Scope().Lookup(name).Type()
			if words[0] == "const" {
				d.enums[t] = true
			} else {
				d.value(words[0], words[0]+" "+words[1], t, "")
			}
		}
	}
	_, _ = c.Import(Module + "/agent") // Any package that it imports may declare a verb.
	for _, pkg := range c.checked {
		d.constants(pkg)
	}
	return d.out, errors.Join(err, d.err)
}

// checker type-checks the declarations of the module's packages. It ignores errors, so the only other packages that it
// must load are those whose types occur in a format.
type checker struct {
	src     *Source
	foreign types.Importer
	checked map[string]*types.Package
}

func newChecker(src *Source) (*checker, error) {
	list := exec.Command("go", "list", "-export", "-f", "{{.ImportPath}}\t{{.Export}}", "time", "net/netip",
		"crypto/sha256", "encoding/json", "github.com/fxamacker/cbor/v2", "go.etcd.io/raft/v3/raftpb")
	var stderr bytes.Buffer
	list.Dir, list.Stderr = src.Root, &stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("tidy: go list: %w: %s", err, &stderr)
	}
	exports := ParseFormats(string(out))
	open := func(importPath string) (io.ReadCloser, error) { return os.Open(exports[importPath]) }
	return &checker{src, importer.ForCompiler(src.Fset, "gc", open), map[string]*types.Package{}}, nil
}

// Import implements types.Importer.
func (c *checker) Import(importPath string) (*types.Package, error) {
	dir, ok := own(importPath)
	if !ok {
		return c.foreign.Import(importPath)
	}
	i := slices.IndexFunc(c.src.Packages, func(p *Package) bool { return p.Path == dir })
	if i < 0 {
		return nil, os.ErrNotExist
	}
	if c.checked[dir] == nil {
		var files []*ast.File
		for _, f := range c.src.Packages[i].Files {
			if match, _ := build.Default.MatchFile(filepath.Join(c.src.Root, path.Dir(f.Path)),
				path.Base(f.Path)); match && !f.Test {
				files = append(files, f.AST)
			}
		}
		config := types.Config{Importer: c, IgnoreFuncBodies: true, Error: func(error) {}}
		c.checked[dir], _ = config.Check(importPath, c.src.Fset, files, nil)
	}
	return c.checked[dir], nil
}

// describer adds Go types to Formats, as internal/codec and encoding/json encode them.
type describer struct {
	out   Formats
	enums map[types.Type]bool // the named integer and string types that it has met
	open  []*types.Struct     // the structs that it is describing, outermost first
	err   error
}

// value describes a value of type t at key, and the fields below it.
func (d *describer) value(encoding, key string, t types.Type, suffix string) {
	d.out[key] = d.shape(encoding, key, t) + suffix
}

func (d *describer) shape(encoding, key string, t types.Type) string {
	t = types.Unalias(t)
	if named, ok := t.(*types.Named); ok {
		for method := range named.Methods() {
			if name := method.Name(); name == "Marshal"+strings.ToUpper(encoding) ||
				(encoding == "cbor" && name == "MarshalBinary") || (encoding == "json" && name == "MarshalText") {
				return name
			}
		}
	}
	switch u := t.Underlying().(type) {
	case *types.Basic:
		if u.Kind() == types.Invalid {
			d.err = fmt.Errorf("tidy: %s has a type of another module; add its package to newChecker", key)
		}
		d.enums[t] = d.enums[t] || t != types.Type(u)
		return types.Typ[u.Kind()].Name()
	case *types.Pointer:
		return "*" + d.shape(encoding, key, u.Elem())
	case *types.Slice:
		return "[]" + d.shape(encoding, key, u.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", u.Len(), d.shape(encoding, key, u.Elem()))
	case *types.Map:
		return "map[" + d.shape(encoding, key+".key", u.Key()) + "]" + d.shape(encoding, key, u.Elem())
	case *types.Struct:
		if slices.Contains(d.open, u) {
			return "recursive"
		}
		d.open = append(d.open, u)
		d.fields(encoding, key, u)
		d.open = d.open[:len(d.open)-1]
		return "struct"
	}
	return "any"
}

func (d *describer) fields(encoding, key string, s *types.Struct) {
	for i := range s.NumFields() {
		field, tag := s.Field(i), reflect.StructTag(s.Tag(i))
		// The CBOR library falls back to the json tag.
		name, options, _ := strings.Cut(cmp.Or(tag.Get(encoding), tag.Get("json")), ",")
		inner, isStruct := field.Type().Underlying().(*types.Struct)
		switch {
		case field.Embedded() && isStruct && name == "":
			d.fields(encoding, key, inner)
		case field.Exported() && name != "-" && strings.Contains(options, "omit"):
			d.value(encoding, key+"."+cmp.Or(name, field.Name()), field.Type(), " optional")
		case field.Exported() && name != "-":
			d.value(encoding, key+"."+cmp.Or(name, field.Name()), field.Type(), "")
		}
	}
}

// notEnumerated matches the constants that have an enumeration's type, but change when it grows.
var notEnumerated = regexp.MustCompile(`^[a-z].*(Max|Count|All)$|^CurrentLevel$`)

// constants adds those constants of a package that belong to an enumeration in a format.
func (d *describer) constants(pkg *types.Package) {
	for _, name := range pkg.Scope().Names() {
		c, ok := pkg.Scope().Lookup(name).(*types.Const)
		if ok && d.enums[c.Type()] && !notEnumerated.MatchString(name) && c.Type().String() != "time.Duration" {
			d.out["const "+strings.TrimPrefix(pkg.Path(), Module+"/")+"."+name] = c.Val().ExactString()
		}
	}
}
