package cqlshell

import (
	"strings"
	"unicode"
)

// splitter splits input lines into statements. A statement ends at a semicolon outside strings and comments, a batch at
// the semicolon after APPLY BATCH, and a shell command at the end of its line.
type splitter struct {
	text string // input not yet returned
	line int    // number of the last line added, starting at 1
	from int    // the line on which text begins
}

func (s *splitter) add(line string) {
	s.line++
	if s.empty() {
		s.text, s.from = "", s.line
	}
	s.text += line + "\n"
}

// empty reports whether no statement is in progress.
func (s *splitter) empty() bool { return strings.TrimSpace(s.text) == "" }

// rest returns the unterminated statement at the end of the input, if any.
func (s *splitter) rest() string {
	s.skip()
	return strings.TrimSpace(s.text)
}

// next returns the next complete statement and the line on which it starts.
func (s *splitter) next() (statement string, line int, ok bool) {
	s.skip()
	if s.text == "" {
		return "", 0, false
	}
	end := s.end()
	if end < 0 {
		return "", 0, false
	}
	statement = strings.TrimSpace(s.text[:end])
	line = s.from
	s.drop(end)
	if statement == ";" {
		return s.next()
	}
	return statement, line, true
}

func (s *splitter) drop(n int) {
	s.from += strings.Count(s.text[:n], "\n")
	s.text = s.text[n:]
}

// skip drops leading white space and complete comments.
func (s *splitter) skip() {
	for {
		n := len(s.text) - len(strings.TrimLeftFunc(s.text, unicode.IsSpace))
		if n == 0 {
			if n = commentAt(s.text, 0); n <= 0 {
				return
			}
		}
		s.drop(n)
	}
}

// end returns the offset at which the first statement ends, or -1 if it is incomplete.
func (s *splitter) end() int {
	word, _ := firstWord(s.text)
	if c, ok := commands()[strings.ToUpper(word)]; ok && !c.long {
		newline := strings.IndexByte(s.text, '\n')
		if semicolon := endOf(s.text, false); semicolon >= 0 && semicolon <= newline {
			return semicolon
		}
		return newline
	}
	return endOf(s.text, strings.EqualFold(word, "BEGIN"))
}

// endOf returns the offset after the semicolon that ends the first statement, or -1.
func endOf(text string, batch bool) int {
	var words [2]string // the last two words
	for i := 0; i < len(text); {
		switch n := commentAt(text, i); {
		case n < 0:
			return -1
		case n > 0:
			i += n
			continue
		}

		switch c := text[i]; {
		case c == '\'' || c == '"':
			close := strings.IndexByte(text[i+1:], c)
			if close < 0 {
				return -1
			}
			i += close + 2 // an escaped quote ('') scans as two adjacent strings
			words = [2]string{}
		case strings.HasPrefix(text[i:], "$$"):
			close := strings.Index(text[i+2:], "$$")
			if close < 0 {
				return -1
			}
			i += close + 4
		case c == ';':
			i++
			if !batch || (strings.EqualFold(words[0], "APPLY") && strings.EqualFold(words[1], "BATCH")) {
				return i
			}
		case isWord(c):
			word, _ := firstWord(text[i:])
			words = [2]string{words[1], word}
			i += len(word)
		default:
			i++
		}
	}
	return -1
}

// commentAt returns the length of the comment that starts at i: 0 if there is none, and -1 if it is unterminated.
func commentAt(text string, i int) int {
	rest := text[i:]
	end := ""
	switch {
	case strings.HasPrefix(rest, "--"), strings.HasPrefix(rest, "//"):
		end = "\n"
	case strings.HasPrefix(rest, "/*"):
		end = "*/"
	default:
		return 0
	}
	at := strings.Index(rest[2:], end)
	if at < 0 {
		return -1
	}
	return 2 + at + len(end)
}

func isWord(c byte) bool {
	return c == '_' || (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c >= 0x80
}

// firstWord splits text after its first word, skipping leading white space. "?", the alias of HELP, counts as a word.
func firstWord(text string) (word, rest string) {
	text = strings.TrimLeftFunc(text, unicode.IsSpace)
	n := 0
	for n < len(text) && isWord(text[n]) {
		n++
	}
	if n == 0 && strings.HasPrefix(text, "?") {
		n = 1
	}
	return text[:n], text[n:]
}
