package cqlshell

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"helenus/internal/textfile"
)

// splitter splits input lines into statements. A statement ends at a semicolon outside strings and comments, a batch at
// the semicolon after APPLY BATCH, and a shell command at the end of its line. Each byte is scanned once.
type splitter struct {
	line   int    // number of the last line added, starting at 1
	unread string // what has not been scanned of that line
	partial
}

// partial is the statement in progress.
type partial struct {
	text   strings.Builder
	from   int // the line on which text begins
	kind   statementKind
	closer string    // what ends the string or comment that is open, if any
	words  [2]string // the last two words
}

// statementKind determines where a statement ends.
type statementKind uint8

const (
	notStarted statementKind = iota // only white space and comments so far
	plainStatement
	batchStatement
	lineCommand
)

// add supplies the next line, after next has returned false.
func (s *splitter) add(line string) {
	s.line++
	s.unread = textfile.EndLine(line)
}

// empty reports whether no statement is in progress.
func (s *splitter) empty() bool { return s.text.Len() == 0 }

// rest returns the text of the statement in progress, if any.
func (s *splitter) rest() string { return strings.TrimSpace(s.text.String()) }

// next returns the next complete statement and the line on which it starts.
func (s *splitter) next() (statement string, line int, ok bool) {
	for s.unread != "" {
		if s.empty() {
			s.from = s.line
		}
		ends := s.scan() || (s.kind == lineCommand && s.unread == "")
		if s.kind == notStarted && s.closer == "" {
			s.text.Reset()
		}
		if !ends {
			continue
		}

		statement, line = s.rest(), s.from
		s.partial = partial{}
		if statement != ";" {
			return statement, line, true
		}
	}
	return "", 0, false
}

// scan consumes at least one byte, and reports whether that ended the statement.
func (s *splitter) scan() bool {
	r, size := utf8.DecodeRuneInString(s.unread)
	switch {
	case s.closer != "":
		if s.takeThrough(s.closer) {
			s.closer = ""
		}
	case strings.HasPrefix(s.unread, "--"), strings.HasPrefix(s.unread, "//"):
		s.take(strings.IndexAny(s.unread, "\r\n")) // add has ended the line
	case strings.HasPrefix(s.unread, "/*"):
		s.take(len("/*"))
		s.closer = "*/"
	case isSpace(r) && r >= utf8.RuneSelf:
		// Text from a web page has no-break spaces, which the node rejects.
		s.unread = s.unread[size:]
		s.text.WriteByte(' ')
	case isSpace(r):
		s.take(size)
	default:
		return s.scanToken()
	}
	return false
}

func (s *splitter) scanToken() bool {
	word, _ := firstWord(s.unread)
	if s.kind == notStarted {
		s.kind = kindOf(word)
	}

	switch c := s.unread[0]; {
	case c == '\'' || c == '"':
		s.closer = s.take(1) // an escaped quote ('') scans as two adjacent strings
		s.words = [2]string{}
	case strings.HasPrefix(s.unread, "$$"):
		s.closer = s.take(len("$$"))
	case c == ';':
		s.take(1)
		isApplied := strings.EqualFold(s.words[0], "APPLY") && strings.EqualFold(s.words[1], "BATCH")
		return s.kind != batchStatement || isApplied
	case word != "":
		s.words = [2]string{s.words[1], s.take(len(word))}
	default:
		s.take(1)
	}
	return false
}

// take moves n bytes to the statement, and returns them.
func (s *splitter) take(n int) string {
	taken := s.unread[:n]
	s.unread = s.unread[n:]
	s.text.WriteString(taken)
	return taken
}

// takeThrough takes the line up to and including end, or all of it. It reports whether it found end.
func (s *splitter) takeThrough(end string) bool {
	_, after, found := strings.Cut(s.unread, end)
	s.take(len(s.unread) - len(after))
	return found
}

func kindOf(word string) statementKind {
	if strings.EqualFold(word, "BEGIN") {
		return batchStatement
	}
	if c, ok := commands()[strings.ToUpper(word)]; ok && !c.long {
		return lineCommand
	}
	return plainStatement
}

// isSpace also accepts the invisible spaces. One of them is the byte order mark of a script that was appended to another.
func isSpace(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' }

func isWord(c byte) bool {
	return c == '_' || (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c >= 0x80
}

// firstWord splits text after its first word, skipping leading white space. "?", the alias of HELP, counts as a word.
func firstWord(text string) (word, rest string) {
	text = strings.TrimLeftFunc(text, isSpace)
	rest = strings.TrimLeftFunc(text, func(r rune) bool { return isWord(byte(min(r, 0x80))) && !isSpace(r) })
	if len(rest) == len(text) {
		rest = strings.TrimPrefix(text, "?")
	}
	return text[:len(text)-len(rest)], rest
}
