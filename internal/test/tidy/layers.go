package tidy

import (
	"fmt"
	"path"
	"sort"
	"strconv"
	"strings"
)

// layer is one line of docs/layers.txt.
type layer struct {
	number  int
	imports map[string]bool
	planned bool // a line that starts with "~": the package does not exist yet
	line    int
}

// freeFrom reports whether pkg is one of the basic packages that may be imported without being listed in
// docs/layers.txt. If so, it also returns the lowest layer that may import pkg in this way.
func freeFrom(pkg string) (int, bool) {
	switch pkg {
	case Module, "internal/assert", "internal/checked":
		return 1, true
	case "internal/metrics":
		return 2, true
	}
	return 0, false
}

// parseLayers parses lines of the form "layer package: imports". A "#" starts a comment.
func parseLayers(text string) (map[string]layer, []Finding) {
	layers := map[string]layer{}
	var findings []Finding
	bad := func(n int, format string, args ...any) {
		findings = append(findings,
			Finding{"layers", fmt.Sprintf("docs/layers.txt:%d", n), fmt.Sprintf(format, args...)})
	}
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		line, planned := strings.CutPrefix(strings.TrimSpace(line), "~ ")
		if line == "" {
			continue
		}
		head, rest, ok := strings.Cut(line, ":")
		numberText, name, ok2 := strings.Cut(head, " ")
		number, err := strconv.Atoi(numberText)
		if !ok || !ok2 || err != nil {
			bad(i+1, "want \"layer package: imports\", found %q", line)
			continue
		}
		if _, double := layers[name]; double {
			bad(i+1, "%s is listed twice", name)
		}
		l := layer{number: number, imports: map[string]bool{}, planned: planned, line: i + 1}
		for _, imp := range strings.Fields(rest) {
			l.imports[imp] = true
		}
		layers[name] = l
	}
	return layers, findings
}

// Layers checks the imports between this module's packages against docs/layers.txt. Where an edit of that file would
// fix a finding, the finding ends with the line to use.
func Layers(src *Source, text string) []Finding {
	layers, findings := parseLayers(text)
	exists := map[string]bool{}
	for _, p := range src.Packages {
		exists[p.Path] = true
	}
	for _, p := range src.Packages {
		used := ownImports(p, false)
		l, listed := layers[p.Path]
		if !listed || l.planned {
			findings = append(findings, Finding{"layers", p.Path,
				"is not listed in docs/layers.txt; use the line: " + suggest(p.Path, layers, used)})
			continue
		}
		findings = append(findings, checkImports(p, l, layers, used)...)
	}
	for _, name := range sortedKeys(layers) {
		if l := layers[name]; !l.planned && !exists[name] {
			findings = append(findings, Finding{"layers", fmt.Sprintf("docs/layers.txt:%d", l.line),
				fmt.Sprintf("package %s does not exist; use the line: ~ %s", name,
					formatLayer(name, l.number, l.imports))})
		}
	}
	return findings
}

// ownImports returns the packages of this module that p imports, either in its tests or in its other files.
func ownImports(p *Package, tests bool) map[string]bool {
	used := map[string]bool{}
	for _, f := range p.Files {
		if f.Test != tests {
			continue
		}
		for imp := range f.imports() {
			if name, ok := own(imp); ok && name != p.Path {
				used[name] = true
			}
		}
	}
	return used
}

func checkImports(p *Package, l layer, layers map[string]layer, used map[string]bool) []Finding {
	var findings []Finding
	add := func(format string, args ...any) {
		findings = append(findings, Finding{"layers", p.Path, fmt.Sprintf(format, args...)})
	}
	fix := "; use the line: " + formatLayer(p.Path, l.number, needed(l.number, used))
	for _, imp := range sortedKeys(used) {
		if to, ok := layers[imp]; ok && to.number >= l.number {
			add("imports %s of layer %d from layer %d: only lower layers may be imported", imp, to.number, l.number)
		} else if from, free := freeFrom(imp); !l.imports[imp] && !(free && l.number >= from) {
			add("imports %s, which docs/layers.txt does not list%s", imp, fix)
		}
	}
	for _, imp := range sortedKeys(l.imports) {
		if !used[imp] {
			add("no longer imports %s, which docs/layers.txt lists%s", imp, fix)
		}
	}
	for _, imp := range sortedKeys(ownImports(p, true)) {
		to, ok := layers[imp]
		if ok && to.number >= l.number && !isFreeForTests(imp) && !used[imp] {
			add("its tests import %s of layer %d from layer %d: tests may import lower layers, "+
				"and the packages that docs/layers.txt names", imp, to.number, l.number)
		}
	}
	return findings
}

// isFreeForTests reports whether the tests of any layer may import pkg.
func isFreeForTests(pkg string) bool {
	switch path.Base(pkg) {
	case "vfstest", "rowtest", "thrifttest":
		return true
	}
	return pkg == "internal/test/sim" || pkg == "internal/test/peer"
}

// needed returns the imports that a package at the given layer must list.
func needed(number int, used map[string]bool) map[string]bool {
	m := map[string]bool{}
	for imp := range used {
		if from, free := freeFrom(imp); !free || number < from {
			m[imp] = true
		}
	}
	return m
}

// suggest returns a line of docs/layers.txt for a package that is not listed yet. The package goes one layer above the
// highest package that it imports, or in its planned layer if that is higher.
func suggest(name string, layers map[string]layer, used map[string]bool) string {
	number := 1
	for imp := range used {
		number = max(number, layers[imp].number+1)
	}
	var unplanned []string
	if plan, ok := layers[name]; ok {
		number = max(number, plan.number)
		for imp := range needed(number, used) {
			if !plan.imports[imp] {
				unplanned = append(unplanned, imp)
			}
		}
	}
	line := formatLayer(name, number, needed(number, used))
	if len(unplanned) > 0 {
		sort.Strings(unplanned)
		line += "   (not in the plan: " + strings.Join(unplanned, ", ") + ")"
	}
	return line
}

func formatLayer(name string, number int, imports map[string]bool) string {
	line := fmt.Sprintf("%d %s:", number, name)
	for _, imp := range sortedKeys(imports) {
		line += " " + imp
	}
	return line
}

// Rewrite updates the text of docs/layers.txt to match the source: it adds new packages and corrects the imports of the
// others. It keeps layer numbers and comments.
func Rewrite(src *Source, text string) string {
	layers, _ := parseLayers(text)
	real := map[string]string{}
	for _, p := range src.Packages {
		used := ownImports(p, false)
		l, listed := layers[p.Path]
		if !listed || l.planned {
			line, _, _ := strings.Cut(suggest(p.Path, layers, used), "   (")
			real[p.Path] = line
		} else {
			real[p.Path] = formatLayer(p.Path, l.number, needed(l.number, used))
		}
	}
	var out []string
	for _, line := range strings.Split(strings.TrimSpace(text), "\n") {
		name := layerName(line)
		switch l, listed := layers[name]; {
		case !listed:
			out = append(out, line)
		case real[name] != "":
			_, why, commented := strings.Cut(line, "#")
			if commented {
				why = " #" + why
			}
			out = append(out, real[name]+why)
			delete(real, name)
		default:
			out = append(out, "~ "+formatLayer(name, l.number, l.imports))
		}
	}
	for _, name := range sortedKeys(real) {
		out = insertLayer(out, real[name])
	}
	return strings.Join(out, "\n") + "\n"
}

func layerName(line string) string {
	head, _, _ := strings.Cut(line, ":")
	f := strings.Fields(strings.TrimPrefix(head, "~ "))
	if len(f) != 2 {
		return ""
	}
	return f[1]
}

// insertLayer inserts a line after the last line of the same or a lower layer.
func insertLayer(lines []string, line string) []string {
	number := func(l string) int {
		n, err := strconv.Atoi(strings.Fields(strings.TrimPrefix(l, "~ ") + " x")[0])
		if err != nil {
			return -1
		}
		return n
	}
	at := len(lines)
	for i := range lines {
		if f := number(lines[i]); f >= 0 && f <= number(line) {
			at = i + 1
		}
	}
	return append(lines[:at], append([]string{line}, lines[at:]...)...)
}
