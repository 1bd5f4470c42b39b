package java

import (
	"slices"
	"unicode"
	"unicode/utf16"
)

const badStringIndex typ = "StringIndexOutOfBoundsException"

func stringMethods() table {
	indexOf := func(f *frame, s, sub str) int32 { return f.search(s, sub, 0, 1) }
	lastIndexOf := func(f *frame, s, sub str) int32 { return f.search(s, sub, int32(len(s)), -1) }
	getBytes := func(f *frame, s str) *list {
		return newArray(f, []byte(s.String()), func(b byte) any { return int8(b) })
	}
	return table{
		"int String.length()":      func(s str) int32 { return int32(len(s)) },
		"boolean String.isEmpty()": func(s str) bool { return len(s) == 0 },
		"char String.charAt(int)": func(s str, i int32) char {
			checkIndex(badStringIndex, i, len(s))
			return s[i]
		},
		"String String.substring(int)":      func(s str, from int32) str { return substring(s, from, int32(len(s))) },
		"String String.substring(int, int)": substring,
		"int String.indexOf(String)":        indexOf,
		"int String.indexOf(int)":           func(f *frame, s str, c int32) int32 { return f.searchRune(s, c, 0, 1) },
		"int String.indexOf(String, int)": func(f *frame, s, sub str, from int32) int32 {
			return f.search(s, sub, from, 1)
		},
		"int String.indexOf(int, int)": func(f *frame, s str, c, from int32) int32 {
			return f.searchRune(s, c, from, 1)
		},
		"int String.lastIndexOf(String)": lastIndexOf,
		"int String.lastIndexOf(int)": func(f *frame, s str, c int32) int32 {
			return f.searchRune(s, c, int32(len(s)), -1)
		},
		"boolean String.contains(String)": func(f *frame, s, sub str) bool { return indexOf(f, s, sub) >= 0 },
		"boolean String.startsWith(String)": func(s, sub str) bool {
			return slices.Equal(s[:min(len(s), len(sub))], sub)
		},
		"boolean String.endsWith(String)": func(s, sub str) bool {
			return slices.Equal(s[max(len(s)-len(sub), 0):], sub)
		},
		"String String.trim()":         trim,
		"String String.concat(String)": func(f *frame, a, b str) str { return f.print(f.text(a), b) },
		"String String.toUpperCase()":  func(f *frame, s str) str { return f.mapCase(s, unicode.UpperCase) },
		"String String.toLowerCase()":  func(f *frame, s str) str { return f.mapCase(s, unicode.LowerCase) },
		"String String.replace(char, char)": func(f *frame, s str, a, b char) str {
			return f.replace(s, str{a}, str{b})
		},
		"char[] String.toCharArray()": func(f *frame, s str) *list {
			return newArray(f, s, func(c char) any { return c })
		},
		"byte[] String.getBytes()":          getBytes,
		"byte[] String.getBytes(Charset)":   func(f *frame, s str, _ any) *list { return getBytes(f, s) },
		"boolean String.matches(Regex)":     (*frame).matches,
		"String[] String.split(Regex)":      func(f *frame, s, regex str) *list { return f.split(s, regex, 0) },
		"String[] String.split(Regex, int)": (*frame).split,

		"String String.replace(String, String)": (*frame).replace,
		"String String.replaceAll(Regex, String)": func(f *frame, s, regex, to str) str {
			return f.replaceRegex(s, regex, to, -1)
		},
		"String String.replaceFirst(Regex, String)": func(f *frame, s, regex, to str) str {
			return f.replaceRegex(s, regex, to, 1)
		},
		"boolean String.equalsIgnoreCase(String?)": func(s str, other any) bool {
			fold := func(c char) char { return mapChar(mapChar(c, unicode.UpperCase), unicode.LowerCase) }
			o, ok := other.(str)
			return ok && slices.EqualFunc(s, o, func(a, b char) bool { return a == b || fold(a) == fold(b) })
		},
	}
}

// builderMethods returns the methods that build a string from other values, including the methods of StringBuilder.
func builderMethods() table {
	join := func(f *frame, separator str, c collection) str { return f.join(str{}, c, separator) }
	fromChars := func(f *frame, l *list) str { return f.join(str{}, l, nil) }
	return table{
		"String String.repeat(int)": func(f *frame, s str, n int32) str {
			if n < 0 {
				throw("IllegalArgumentException", "count is negative: %d", n)
			}
			f.allocate(2 * len(s) * int(n))
			return slices.Repeat(s, int(n))
		},
		"static String String.valueOf(Object)": (*frame).text, "static String String.new(char[])": fromChars,
		"static String String.join(String, Collection<String>)": join,
		"static String String.join(String, String[])":           join,
		"static String String.join(String, String...)":          join,
		"static String String.format(Format, Object...)":        (*frame).format,

		"static StringBuilder StringBuilder.new()":       func(f *frame) *builder { f.allocate(32); return &builder{} },
		"static StringBuilder StringBuilder.new(String)": func(f *frame, s str) *builder { return &builder{f.text(s)} },
		"StringBuilder StringBuilder.append(Object)": func(f *frame, b *builder, v any) *builder {
			b.s = f.print(b.s, v)
			return b
		},
		"int StringBuilder.length()":            func(b *builder) int32 { return int32(len(b.s)) },
		"StringBuilder StringBuilder.reverse()": (*frame).reverse,
		"void StringBuilder.setLength(int)": func(f *frame, b *builder, n int32) {
			checkIndex(badStringIndex, min(n, 0), 1)
			grow := max(int(n)-len(b.s), 0)
			f.allocate(2 * grow)
			b.s = append(b.s, make(str, grow)...)[:n]
		},
	}
}

func newArray[T any](f *frame, items []T, value func(T) any) *list {
	f.allocate(48 + 16*len(items))
	l := &list{items: make([]any, len(items))}
	for i, v := range items {
		l.items[i] = value(v)
	}
	return l
}

func substring(s str, from, to int32) str {
	if from < 0 || from > to || int(to) > len(s) {
		throw(badStringIndex, "begin %d, end %d, length %d", from, to, len(s))
	}
	return s[from:to]
}

func trim(s str) str {
	for len(s) > 0 && s[0] <= ' ' {
		s = s[1:]
	}
	for len(s) > 0 && s[len(s)-1] <= ' ' {
		s = s[:len(s)-1]
	}
	return s
}

// search returns the first position of sub, starting at from and moving by direction, or -1.
func (f *frame) search(s, sub str, from int32, direction int) int32 {
	i := min(max(int(from), 0), len(s))
	if direction < 0 {
		i = min(i, len(s)-len(sub))
	}
	for ; i >= 0 && i+len(sub) <= len(s); i += direction {
		if len(sub) == 0 || s[i] == sub[0] {
			f.step(len(sub) / 16)
			if slices.Equal(s[i:i+len(sub)], sub) {
				return int32(i)
			}
		}
	}
	return -1
}

func (f *frame) searchRune(s str, r, from int32, direction int) int32 {
	switch {
	case r < 0 || r > unicode.MaxRune:
		return -1
	case r > 0xffff:
		return f.search(s, newStr(string(r)), from, direction)
	}
	return f.search(s, str{char(r)}, from, direction)
}

func (f *frame) replace(s, from, to str) str {
	out := str{}
	for {
		i := int(f.search(s, from, 0, 1))
		if i < 0 {
			return f.print(out, s)
		}
		out = f.print(f.print(out, s[:i]), to)
		s = s[i+len(from):]
		if len(from) == 0 {
			if len(s) == 0 {
				return out
			}
			out = f.print(out, s[:1])
			s = s[1:]
		}
	}
}

// reverse reverses b in place. Like Java's StringBuilder.reverse, it keeps the two halves of a surrogate pair in order.
func (f *frame) reverse(b *builder) *builder {
	f.read(b)
	for i := 0; i < len(b.s); i++ {
		if b.s.pairAt(i) {
			b.s[i], b.s[i+1] = b.s[i+1], b.s[i]
			i++
		}
	}
	slices.Reverse(b.s)
	return b
}

func characterMethods() table {
	t := table{
		"static char Character.toUpperCase(char)": func(c char) char { return mapChar(c, unicode.UpperCase) },
		"static char Character.toLowerCase(char)": func(c char) char { return mapChar(c, unicode.LowerCase) },
		"static boolean Character.isDigit(char)":  isDigit,
		"static boolean Character.isWhitespace(char)": func(c char) bool {
			isControlSpace := (c >= 9 && c <= 13) || (c >= 28 && c <= 31)
			isNoBreakSpace := c == 0xa0 || c == 0x2007 || c == 0x202f
			return isControlSpace || (unicode.Is(unicode.Z, rune(c)) && !isNoBreakSpace)
		},
	}
	for name, categories := range map[string][]*unicode.RangeTable{
		"isLetter": {unicode.L}, "isLetterOrDigit": {unicode.L, unicode.Nd},
		"isUpperCase": {unicode.Lu, unicode.Other_Uppercase},
		// Unicode 17 no longer counts U+0295 as lower case.
		"isLowerCase": {unicode.Ll, unicode.Other_Lowercase,
			{R16: []unicode.Range16{{Lo: 0x295, Hi: 0x295, Stride: 1}}}},
	} {
		t["static boolean Character."+name+"(char)"] = func(c char) bool {
			return unicode.In(stable(rune(c)), categories...)
		}
	}
	return t
}

func isDigit(c char) bool { return unicode.IsDigit(rune(c)) }

// stable returns r if its Unicode properties are the same in Go and in Java 17, which implements Unicode 13. For a
// character that was added or changed since then, it fails as unsupported.
func stable(r rune) rune {
	for _, block := range [][2]rune{{0x870, 0x8ff}, {0xc5c, 0xc5d}, {0xcdc, 0xcdd}, {0x10fc, 0x10fc}, {0x1700, 0x171f},
		{0x1b4c, 0x1b4c}, {0x1c89, 0x1c8a}, {0x2c2f, 0x2c2f}, {0x2c5f, 0x2c5f}, {0x9ffd, 0x9fff}, {0xa7c0, 0xa7c1},
		{0xa7cb, 0xa7f4}, {0xab69, 0xab69}, {0x10000, unicode.MaxRune}} {
		inBlock := r >= block[0] && r <= block[1]
		if inBlock && (r <= 0xffff || unicode.In(r, unicode.Lu, unicode.Ll)) {
			unsupported("classifying or changing the case of the character U+%04X", r)
		}
	}
	return r
}

func mapChar(c char, to int) char {
	if c == 0x19b || c == 0x264 { // their capitals are newer than Java 17
		return c
	}
	return char(stable(unicode.To(to, stable(rune(c)))))
}

// mapCase implements toUpperCase and toLowerCase in the root locale. Some mappings change the length or depend on the
// context (SpecialCasing.txt). The only such mapping that is implemented is the one for U+00DF.
func (f *frame) mapCase(s str, to int) str {
	f.allocate(4 * len(s))
	f.step(len(s) / 4)
	out := make(str, 0, len(s))
	for i, c := range s {
		if s.pairAt(i) {
			stable(utf16.DecodeRune(rune(c), rune(s[i+1])))
		}
		special := c == 0x130 || c == 0x3a3
		if to == unicode.UpperCase {
			special = slices.Contains(str{0x149, 0x1f0, 0x390, 0x3b0, 0x587}, c) || (c >= 0x1e96 && c <= 0x1e9a) ||
				(c >= 0x1f50 && c <= 0x1fff) || (c >= 0xfb00 && c <= 0xfb17)
		}
		switch {
		case special:
			unsupported("changing the case of a String with the character U+%04X", c)
		case c == 0xdf && to == unicode.UpperCase:
			out = append(out, 'S', 'S')
		default:
			out = append(out, mapChar(c, to))
		}
	}
	return out
}
