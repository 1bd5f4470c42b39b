// Package refpage generates a reference page from a text file that is kept beside the code that it describes.
//
// The file is Markdown in which some paragraphs consist of entries. An entry begins with "= " and the names that it
// describes, and its text follows on the next lines:
//
//	= metrics_address metrics_port
//	A listener for other hosts that serves only metrics and health checks.
//
// The code supplies the list of names, and facts such as defaults. Expand fails unless the file describes each name
// exactly once, so the page can neither lack a name nor keep one that the code has lost.
package refpage

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

// Entry describes some names.
type Entry struct {
	Names []string // in the order of the file; a pattern with * is replaced by its matches, in the order of the code
	Text  string   // on one line
}

// Table says how to format a paragraph of entries.
type Table struct {
	Header []string
	Row    func(Entry) []string
}

// Expand returns source with a table in place of each paragraph of entries, and with a comment below the title that
// says how the page is generated.
func Expand(source, generatedBy string, names []string, table Table) (string, error) {
	var errs []error
	described := map[string]int{}
	paragraphs := strings.Split(strings.TrimSpace(source), "\n\n")
	for i, paragraph := range paragraphs {
		if !strings.HasPrefix(paragraph, "= ") {
			continue
		}

		rows := []string{formatRow(table.Header), "|" + strings.Repeat("---|", len(table.Header))}
		for _, text := range strings.Split("\n"+paragraph, "\n= ")[1:] {
			entry, err := parseEntry(text, names)
			if err != nil {
				errs = append(errs, err)
				continue
			}
			for _, name := range entry.Names {
				described[name]++
			}
			rows = append(rows, formatRow(table.Row(entry)))
		}
		paragraphs[i] = strings.Join(rows, "\n")
	}

	for _, name := range names {
		if described[name] != 1 {
			errs = append(errs, fmt.Errorf("%s has %d entries, want 1", name, described[name]))
		}
	}
	paragraphs = slices.Insert(paragraphs, 1, "<!-- Generated from "+generatedBy+" -->")
	return strings.Join(paragraphs, "\n\n") + "\n", errors.Join(errs...)
}

func parseEntry(text string, names []string) (Entry, error) {
	patterns, description, _ := strings.Cut(text, "\n")
	entry := Entry{Text: strings.Join(strings.Fields(description), " ")}
	if entry.Text == "" {
		return Entry{}, fmt.Errorf("the entry for %s has no text", patterns)
	}

	for pattern := range strings.FieldsSeq(patterns) {
		matches := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
			matched, _ := path.Match(pattern, name) // a malformed pattern matches nothing
			return !matched
		})
		if len(matches) == 0 {
			return Entry{}, fmt.Errorf("%s has an entry, but does not exist", pattern)
		}
		entry.Names = append(entry.Names, matches...)
	}
	return entry, nil
}

func formatRow(cells []string) string { return "| " + strings.Join(cells, " | ") + " |" }
