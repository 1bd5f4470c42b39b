package cqlshell

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"helenus/internal/cql/parse"
)

// names caches the schema names used for completion. It is cleared when this session changes the schema.
type names struct {
	known   bool
	tables  map[string][]string // by keyspace
	columns map[string][]string // by unqualified table name
}

func (n *names) forget() { *n = names{} }

// namesWait limits how long tab completion waits for the node.
const namesWait = time.Second

func (s *Shell) learnNames() {
	if s.names.known {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), namesWait)
	defer cancel()
	n := names{known: true, tables: map[string][]string{}, columns: map[string][]string{}}
	ask := func(text string, take func(row map[string]string)) {
		result, err := s.internalQuery(ctx, text)
		if err != nil {
			return // completion is best effort
		}
		if rows, err := result.All(); err == nil {
			for _, row := range records(result.Rows.Columns, rows) {
				take(row)
			}
		}
	}

	for _, schema := range []string{"system_schema", "system_virtual_schema"} {
		ask("SELECT keyspace_name FROM "+schema+".keyspaces",
			func(row map[string]string) { n.tables[row["keyspace_name"]] = nil })
		ask("SELECT keyspace_name, table_name, column_name FROM "+schema+".columns", func(row map[string]string) {
			keyspace, table := row["keyspace_name"], identifier(row["table_name"])
			if tables := n.tables[keyspace]; len(tables) == 0 || tables[len(tables)-1] != table {
				n.tables[keyspace] = append(tables, table)
			}
			n.columns[table] = append(n.columns[table], identifier(row["column_name"]))
		})
	}
	s.names = n
}

// identifier returns name as a CQL identifier, quoted only if necessary.
func identifier(name string) string {
	plain := name != "" && !unicode.IsDigit(rune(name[0]))
	for _, r := range name {
		plain = plain && (r == '_' || (r >= 'a' && r <= 'z') || (r >= '0' && r <= '9'))
	}
	if plain {
		return name
	}
	return quoteName(name)
}

// statementKeywords lists the keywords that can start a statement.
var statementKeywords = []string{"ALTER", "BEGIN", "CREATE", "DELETE", "DROP", "GRANT", "INSERT", "LIST", "REVOKE",
	"SELECT", "TRUNCATE", "UPDATE", "USE"}

// Complete returns the completions of the word that ends at pos, which is an index in runes. head and tail are the text
// before and after that word.
func (s *Shell) Complete(line string, pos int) (head string, words []string, tail string) {
	runes := []rune(line)
	before, tail := string(runes[:pos]), string(runes[pos:])
	at := strings.LastIndexFunc(before, func(r rune) bool {
		return !isWord(byte(min(r, 0x80))) && r != '.' && r != '"'
	}) + 1
	head, word := before[:at], before[at:]
	context := strings.FieldsFunc(s.typed+" "+head, func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune("(),;=<>", r)
	})
	for _, w := range s.candidates(context, word) {
		if len(w) > len(word) && strings.EqualFold(w[:len(word)], word) {
			words = append(words, w)
		}
	}
	slices.Sort(words)
	return head, slices.Compact(words), tail
}

// candidates returns the keywords and names that could come next in a statement. context holds the words typed so far,
// and word is the incomplete one. The caller filters the result by that prefix.
func (s *Shell) candidates(context []string, word string) []string {
	if len(context) == 0 {
		return inCase(word, append(slices.Collect(maps.Keys(commands())), statementKeywords...))
	}
	s.learnNames()
	if keyspace, _, ok := strings.Cut(word, "."); ok {
		return prefixed(keyspace+".", s.names.tables[keyspace])
	}
	keyspaces := slices.Collect(maps.Keys(s.names.tables))
	switch last := strings.ToUpper(context[len(context)-1]); last {
	case "USE", "KEYSPACE":
		return keyspaces
	case "FROM", "INTO", "UPDATE", "TABLE", "TRUNCATE", "DESCRIBE", "DESC":
		out := slices.Clone(s.names.tables[s.keyspace])
		for _, k := range keyspaces {
			out = append(out, k+".")
		}
		if strings.HasPrefix(last, "DESC") {
			out = append(out, inCase(word,
				[]string{"KEYSPACE", "KEYSPACES", "TABLE", "TABLES", "TYPE", "TYPES", "SCHEMA", "CLUSTER"})...)
		}
		return out
	}
	out := inCase(word, parse.Keywords())
	for _, w := range context {
		out = append(out, s.names.columns[w[strings.LastIndexByte(w, '.')+1:]]...)
	}
	return out
}

func prefixed(prefix string, names []string) []string {
	out := make([]string, len(names))
	for i, n := range names {
		out[i] = prefix + n
	}
	return out
}

// inCase lowercases keywords if the user started typing in lowercase.
func inCase(word string, keywords []string) []string {
	if word == "" || word != strings.ToLower(word) {
		return keywords
	}
	out := make([]string, len(keywords))
	for i, k := range keywords {
		out[i] = strings.ToLower(k)
	}
	return out
}
