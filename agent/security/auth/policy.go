package auth

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"helenus"
)

// Policy validates password strength and generates passwords and role names. Each [2]int field holds two minimums: a
// password below the first causes a warning, and one below the second is rejected. The zero Policy accepts all
// passwords and generates nothing.
type Policy struct {
	ChecksPasswords, MakesPasswords, MakesNames bool

	Length                        [2]int
	Upper, Lower, Digits, Special [2]int
	// Characteristics applies to the four character classes above: a password must satisfy more than this many of them.
	Characteristics [2]int
	LengthMax       int
	SequenceLength  int  // rejects runs of this many consecutive letters, digits or keys
	Detailed        bool // tell non-superusers which rules their password violates
	NameLengthMin   int
}

// Indexes into a Policy's pairs.
const warns, refuses = 0, 1

const (
	letters = "abcdefghijklmnopqrstuvwxyz"
	digits  = "0123456789"
	// specials lacks the apostrophe, so that a generated password needs no escape in CQL.
	specials = "!\"#$%&()*+,-./:;<=>?@[\\]^_`{|}~"
	// nameLengthMax is the length of a generated name without prefix and suffix: 16 bytes in hex.
	nameLengthMax = 32
	// attemptsMax limits how often a password is regenerated because it contains an illegal sequence.
	attemptsMax = 100
)

// characterKind is one of the four kinds of characters that a Policy counts.
type characterKind struct {
	name     string
	least    [2]int
	alphabet string // the characters used in generated passwords
	has      func(rune) bool
}

func (p *Policy) kinds() []characterKind {
	return []characterKind{
		{"uppercase", p.Upper, strings.ToUpper(letters), unicode.IsUpper},
		{"lowercase", p.Lower, letters, unicode.IsLower},
		{"digit", p.Digits, digits, func(r rune) bool { return strings.ContainsRune(digits, r) }},
		{"special", p.Special, specials, func(r rune) bool { return strings.ContainsRune(specials, r) }},
	}
}

// Check returns an error if the password violates a fail threshold, or a warning if it violates only warn thresholds.
// The messages are Cassandra's and never quote the password. The policy also applies to superusers.
func (p *Policy) Check(password string, superuser bool) (warning string, err error) {
	if !p.ChecksPasswords {
		return "", nil
	}
	const head, advice = "Password was ", " You may also use 'GENERATED PASSWORD' upon role creation or alteration."
	details := func(kind string, faults []string) string {
		if !p.Detailed && !superuser {
			return ""
		}
		return " To fix this " + kind + ", the following has to be resolved: " + strings.Join(faults, " ")
	}
	if faults := p.violations(password, refuses); faults != nil {
		return "", helenus.Invalid("%s",
			head+"not set as it violated configured password strength policy."+details("error", faults)+advice)
	}
	if faults := p.violations(password, warns); faults != nil {
		warning = "Guardrail password_policy violated: " + head + "set, however it might not be strong enough " +
			"according to the configured password strength policy."
		if more := details("warning", faults); more != "" {
			warning += more + advice
		}
	}
	return warning, nil
}

// violations lists the rules that a password violates. place is an index into each {warn, fail} pair of thresholds, and
// must be one of the constants warns and refuses.
func (p *Policy) violations(password string, place int) (out []string) {
	switch n := utf8.RuneCountInString(password); {
	case n < p.Length[place]:
		out = append(out, fmt.Sprintf("Password must be %d or more characters in length.", p.Length[place]))
	case n > p.LengthMax:
		out = append(out, fmt.Sprintf("Password must be no more than %d characters in length.", p.LengthMax))
	}

	var lacking []string
	kinds := p.kinds()
	for _, k := range kinds {
		n := 0
		for _, r := range password {
			if k.has(r) {
				n++
			}
		}
		if n < k.least[place] {
			lacking = append(lacking,
				fmt.Sprintf("Password must contain %d or more %s characters.", k.least[place], k.name))
		}
	}
	if matches := len(kinds) - len(lacking); matches <= p.Characteristics[place] {
		out = append(out, lacking...)
		out = append(out,
			fmt.Sprintf("Password matches %d of %d character rules, but %d are required.", matches, len(kinds),
				p.Characteristics[place]+1))
	}

	if strings.ContainsAny(password, " \t\n\v\f\r") {
		out = append(out, "Password contains a whitespace character.")
	}
	return append(out, p.sequences(strings.ToLower(password))...)
}

// sequences returns the kinds of character sequences that a password contains, forwards or backwards.
func (p *Policy) sequences(password string) (out []string) {
	for _, s := range []struct {
		name string
		rows []string
	}{
		{"alphabetical", []string{letters}},
		{"numerical", []string{digits}},
		{"QWERTY", []string{"`1234567890-=", "~!@#$%^&*()_+", "qwertyuiop[]\\", "asdfghjkl;'", "zxcvbnm,./"}},
	} {
		if slices.ContainsFunc(s.rows, func(row string) bool { return hasPartOf(password, row, p.SequenceLength) }) {
			out = append(out, "Password contains an illegal "+s.name+" sequence.")
		}
	}
	return out
}

// hasPartOf reports whether text contains n consecutive characters of row, forwards or backwards.
func hasPartOf(text, row string, n int) bool {
	for i := 0; i+n <= len(row); i++ {
		part := []byte(row[i : i+n])
		slices.Reverse(part)
		if strings.Contains(text, row[i:i+n]) || strings.Contains(text, string(part)) {
			return true
		}
	}
	return false
}

// Password generates a password that passes Check without a warning.
func (p *Policy) Password(rand func([]byte)) (string, error) {
	if !p.MakesPasswords {
		return "", helenus.Invalid("You have to enable password_policy and its generator_class_name property in " +
			"cassandra.yaml to be able to generate passwords.")
	}

	below := func(n int) int { // modulo bias is negligible with 64 bits
		var b [8]byte
		rand(b[:])
		return int(binary.BigEndian.Uint64(b[:]) % uint64(n))
	}

	for range attemptsMax {
		var password []byte
		all := ""
		for _, k := range p.kinds() {
			all += k.alphabet
			for range k.least[warns] {
				password = append(password, k.alphabet[below(len(k.alphabet))])
			}
		}
		for len(password) < p.Length[warns] {
			password = append(password, all[below(len(all))])
		}

		for i := range password {
			j := below(i + 1)
			password[i], password[j] = password[j], password[i]
		}
		if len(password) > 0 && p.violations(string(password), warns) == nil {
			return string(password), nil
		}
	}

	return "", helenus.Errorf(helenus.CodeConfig,
		"It was not possible to generate a valid password in %d attempts. Check your configuration and try again.",
		attemptsMax)
}

// RoleName generates the name of a role. The options are name_prefix, name_suffix and name_size.
func (p *Policy) RoleName(options map[string]string, rand func([]byte)) (string, error) {
	if !p.MakesNames {
		return "", helenus.Invalid("You have to enable role_name_policy and its generator_class_name property in " +
			"cassandra.yaml to be able to generate role names.")
	}
	size := nameLengthMax
	if text, given := options["name_size"]; given {
		var err error
		switch size, err = strconv.Atoi(text); {
		case err != nil:
			return "", helenus.Invalid("Value '%s' can't be converted to integer.", text)
		case size < p.NameLengthMin:
			return "", helenus.Invalid("Value of name_size parameter has to be at least %d.", p.NameLengthMin)
		case size > nameLengthMax:
			return "", helenus.Invalid("Generator generates names of maximum length %d. You want to generate "+
				"with length %d.", nameLengthMax, size)
		}
	}
	var chance [1 + nameLengthMax/2]byte
	rand(chance[:])
	first := string(letters[chance[0]%6]) // a name that begins with a letter needs no quotes
	return options["name_prefix"] + (first + hex.EncodeToString(chance[1:]))[:size] + options["name_suffix"], nil
}

// Validate rejects an inconsistent policy, whose generator would produce passwords that it does not accept.
func (p *Policy) Validate() error {
	for _, pair := range [][2]int{p.Length, p.Upper, p.Lower, p.Digits, p.Special, p.Characteristics} {
		if pair[warns] < pair[refuses] {
			return fmt.Errorf("warn threshold %d is less than fail threshold %d", pair[warns], pair[refuses])
		}
	}
	least := max(p.Length[warns], p.Upper[warns]+p.Lower[warns]+p.Digits[warns]+p.Special[warns])
	if least > p.LengthMax {
		return fmt.Errorf("max_length is less than the %d characters that the other keys require", least)
	}
	return nil
}
