package config

import "helenus/agent/security/auth"

// policyLengthMax is the longest password that Cassandra lets a policy allow.
const policyLengthMax = 1000

// policies defines Cassandra 6's password_policy and role_name_policy.
func policies(p *auth.Policy) []*setting {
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
		return p.Validate()
	}

	return []*setting{passwords, mapping("role_name_policy", "",
		only("validator_class_name", "NoOpValidator"),
		usesClass("generator_class_name", &p.MakesNames, "NoOpGenerator", "UUIDRoleNameGenerator"),
		number("min_generated_name_size", &p.NameLengthMin, "10", 10, 32))}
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
