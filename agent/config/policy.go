package config

import "fmt"

// Policy holds Cassandra 6's password_policy and role_name_policy. Each [2]int field holds two minimums: a password
// below the first causes a warning, and one below the second is rejected.
//
// This package may not import agent/security/auth, so Policy repeats the fields of auth.Policy. The agent converts one
// type to the other, which compiles only while they are identical.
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

// policyLengthMax is the longest password that Cassandra lets a policy allow.
const policyLengthMax = 1000

func policies(p *Policy) []*setting {
	keys := []*setting{
		usesClass("validator_class_name", &p.ChecksPasswords, "NoOpValidator", "CassandraPasswordValidator"),
		usesClass("generator_class_name", &p.MakesPasswords, "NoOpGenerator", "CassandraPasswordGenerator"),
		number("max_length", &p.LengthMax, "1000", 1, policyLengthMax),
		number("illegal_sequence_length", &p.SequenceLength, "5", 3, policyLengthMax),
		boolean("detailed_messages", &p.Detailed, "true"),
		only("dictionary", ""),
		number("characteristic_warn", &p.Characteristics[0], "3", 0, 3),
		number("characteristic_fail", &p.Characteristics[1], "2", 0, 3),
		number("length_warn", &p.Length[0], "12", 0, policyLengthMax),
		number("length_fail", &p.Length[1], "8", 0, policyLengthMax),
	}
	for _, kind := range []struct {
		name  string
		field *[2]int
	}{{"upper_case", &p.Upper}, {"lower_case", &p.Lower}, {"digit", &p.Digits}, {"special", &p.Special}} {
		keys = append(keys, number(kind.name+"_warn", &kind.field[0], "2", 0, policyLengthMax),
			number(kind.name+"_fail", &kind.field[1], "1", 0, policyLengthMax))
	}
	passwords := mapping("password_policy", "", keys...)
	set := passwords.set
	passwords.set = func(v value) error {
		if err := set(v); err != nil {
			return err
		}
		return p.check()
	}
	return []*setting{passwords, mapping("role_name_policy", "",
		only("validator_class_name", "NoOpValidator"),
		usesClass("generator_class_name", &p.MakesNames, "NoOpGenerator", "UUIDRoleNameGenerator"),
		number("min_generated_name_size", &p.NameLengthMin, "10", 10, 32))}
}

// check rejects an inconsistent policy, whose generator would produce passwords that it does not accept.
func (p *Policy) check() error {
	for _, pair := range [][2]int{p.Length, p.Upper, p.Lower, p.Digits, p.Special, p.Characteristics} {
		if pair[0] < pair[1] {
			return fmt.Errorf("warn threshold %d is less than fail threshold %d", pair[0], pair[1])
		}
	}
	if least := max(p.Length[0], p.Upper[0]+p.Lower[0]+p.Digits[0]+p.Special[0]); least > p.LengthMax {
		return fmt.Errorf("max_length is less than the %d characters that the other keys require", least)
	}
	return nil
}

// usesClass defines a setting that names one of two classes. field is set to true for the active class, and to false
// for the no-op class.
func usesClass(name string, field *bool, idle, active string) *setting {
	var named string
	s := class(name, &named, idle, active)
	set := s.set
	s.set = func(v value) error {
		err := set(v)
		*field = named == active
		return err
	}
	return s
}
