package ctl

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"helenus/ctl/cli"
	"helenus/stress/classic"
)

// pages returns the contents of README.md, every page under docs and every FORMAT.md, by path.
func pages(t *testing.T) map[string]string {
	t.Helper()
	out := map[string]string{}
	read := func(path string) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		out[path] = string(text)
	}
	read("../README.md")
	err := filepath.WalkDir("../docs", func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".md") {
			read(path)
		}
		return err
	})
	if err != nil || len(out) < 30 {
		t.Fatalf("%d pages, %v", len(out), err)
	}

	// tidy.TestReferencesToPackageDocs checks that this index lists every FORMAT.md.
	for _, m := range links.FindAllStringSubmatch(out["../docs/format/README.md"], -1) {
		if filepath.Base(m[1]) == "FORMAT.md" {
			read(filepath.Join("../docs/format", m[1]))
		}
	}
	return out
}

var (
	fences = regexp.MustCompile("(?s)\n```sh\n(.*?)```")
	typed  = regexp.MustCompile(`(?m)^ {4,}(?:\$ )?(.*)$`)
	spans  = regexp.MustCompile("`([^`\n]+)`")
	// program matches the start of a command, also within a pipeline or list.
	program = regexp.MustCompile(`(?:^|[;|&]\s*)(?:[A-Z_]+=\S+ )*(?:sudo )?(?:bin/)?(ctl|helenus-agent|make|go test) +`)
	links   = regexp.MustCompile(`\]\(([^)#:\s]*)(#[^)\s]*)?\)`)
	titles  = regexp.MustCompile(`(?m)^#+ (.*)$`)
)

// TestCommandsInDocs checks that every command shown in the docs exists and accepts its flags.
func TestCommandsInDocs(t *testing.T) {
	checked := 0
	for path, text := range pages(t) {
		check := func(line string, whole bool) {
			for _, m := range program.FindAllStringSubmatchIndex(line, -1) {
				checked++
				if err := understood(line[m[2]:m[3]], words(line[m[1]:]), whole); err != nil {
					t.Errorf("%s: %s\n\t%v", path, line, err)
				}
			}
		}
		for _, block := range fences.FindAllStringSubmatch(text, -1) {
			for line := range strings.Lines(block[1]) {
				check(strings.TrimSpace(line), true)
			}
		}
		for _, line := range typed.FindAllStringSubmatch(text, -1) {
			check(line[1], true)
		}
		for _, span := range spans.FindAllStringSubmatch(text, -1) {
			check(strings.ReplaceAll(span[1], `\|`, "|"), false) // Markdown tables escape the bar
		}
	}
	if checked < 150 {
		t.Errorf("only %d commands were found", checked)
	}
}

// words splits the first command of a shell line into words, stopping at a comment, redirection or separator. It omits
// optional placeholders such as [keyspace].
func words(line string) (out []string) {
	var word strings.Builder
	var quote rune
	begun := false
	end := func() {
		if begun {
			out = append(out, word.String())
		}
		word.Reset()
		begun = false
	}
	for _, c := range line {
		switch {
		case quote != 0 && c == quote:
			quote = 0
		case quote != 0:
			word.WriteRune(c)
		case c == '\'' || c == '"':
			quote, begun = c, true
		case unicode.IsSpace(c):
			end()
		case c == '#' && !begun, strings.ContainsRune(">;|&", c):
			end()
			return out
		default:
			begun = true
			word.WriteRune(c)
		}
	}
	end()
	return slices.DeleteFunc(out, func(w string) bool { return strings.ContainsAny(w, "[…") || w == "..." })
}

// understood checks a command. If whole is false, the command is only mentioned in prose and may lack arguments.
func understood(program string, args []string, whole bool) error {
	switch program {
	case "ctl":
		return understoodByCtl(args, whole)
	case "make":
		return contains("../Makefile", "\n"+args[0]+":")
	case "helenus-agent":
		for _, a := range args {
			name, isFlag := strings.CutPrefix(a, "--")
			files, _ := filepath.Glob("../agent/daemon/*.go")
			files = append(files, "../agent/recovery/offline/offline.go") // names the actions of recover
			if isFlag && !slices.ContainsFunc(files, func(f string) bool { return contains(f, `"`+name+`"`) == nil }) {
				return fmt.Errorf("helenus-agent has no flag %s", a)
			}
		}
		return nil
	}
	return testsThere(args)
}

func contains(file, part string) error {
	text, err := os.ReadFile(file)
	if err == nil && !strings.Contains(string(text), part) {
		err = fmt.Errorf("%s has no %q", file, part)
	}
	return err
}

func understoodByCtl(args []string, whole bool) error {
	if len(args) > 0 && args[0] == "help" {
		return nil
	}
	root, args := cli.Build(Env{Args: args}, modules()...)
	cmd, rest, err := root.Find(args)
	switch {
	case err != nil:
		return err
	case cmd.Name() == "classic" && whole:
		_, err := classic.Parse(rest[1:])
		return err
	case cmd.Name() == "classic":
		return nil
	case cmd.Hidden:
		return errors.New("is not there yet")
	}
	if err := cmd.ParseFlags(rest); err != nil {
		return err
	}
	if !cmd.HasParent() && cmd.Flags().NArg() > 0 {
		return errors.New("there is no such command")
	}
	if whole {
		return cmd.ValidateArgs(cmd.Flags().Args())
	}
	return nil
}

// testsThere checks that the tests named by go test -run exist.
func testsThere(args []string) error {
	run := slices.Index(args, "-run")
	if run < 0 || run+1 >= len(args) || slices.Contains(args, "-bench") { // benchmarks run without tests
		return nil
	}
	folder := slices.IndexFunc(args, func(a string) bool { return strings.HasPrefix(a, "./") })
	if folder < 0 {
		return errors.New("names no package")
	}
	files, err := filepath.Glob(filepath.Join("..", args[folder], "*_test.go"))
	if err != nil || len(files) == 0 {
		return fmt.Errorf("there are no tests in %s", args[folder])
	}
	for name := range strings.SplitSeq(args[run+1], "|") {
		name, _, _ = strings.Cut(strings.Trim(name, "^$()"), "/")
		test, err := regexp.Compile(`func \w*` + name)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(files, func(f string) bool { text, _ := os.ReadFile(f); return test.Match(text) }) {
			return fmt.Errorf("%s has no %s", args[folder], name)
		}
	}
	return nil
}

// TestLinksInDocs checks that every relative link and anchor in the docs resolves.
func TestLinksInDocs(t *testing.T) {
	for path, text := range pages(t) {
		for _, m := range links.FindAllStringSubmatch(text, -1) {
			to := path
			if m[1] != "" {
				to = filepath.Join(filepath.Dir(path), m[1])
			}
			if _, err := os.Stat(to); err != nil {
				t.Errorf("%s: %v", path, err)
			}
			if m[2] == "" {
				continue
			}
			target, _ := os.ReadFile(to) // a missing file is reported above
			if !slices.Contains(anchors(string(target)), m[2]) {
				t.Errorf("%s: %s has no part %s", path, to, m[2])
			}
		}
	}
}

// anchors returns the link fragments of a page's headings.
func anchors(text string) (out []string) {
	for _, title := range titles.FindAllStringSubmatch(text, -1) {
		out = append(out, "#"+strings.Map(func(c rune) rune {
			switch {
			case c == ' ':
				return '-'
			case c == '-' || c == '_' || unicode.IsLetter(c) || unicode.IsDigit(c):
				return unicode.ToLower(c)
			}
			return -1
		}, title[1]))
	}
	return out
}
