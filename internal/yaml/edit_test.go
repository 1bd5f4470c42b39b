package yaml

import "testing"

func TestApply(t *testing.T) {
	got, err := Apply([]byte(`# mine
clusters:
  old:
    address: a # gone
  Prod.eu:
    output: json # for scripts
    cql: {keyspace: shop}
    ssh: db1
`), []Edit{{[]string{"clusters", "prod.eu", "username"}, "true"}, {[]string{"clusters", "prod.eu", "ssh"}, nil},
		{[]string{"clusters", "old", "address"}, nil}, {[]string{"no", "such"}, nil}, {[]string{"cluster"}, "prod.eu"}})
	const want = `# mine
clusters:
  Prod.eu:
    output: json # for scripts
    cql:
      keyspace: shop
    username: "true"
cluster: prod.eu
`
	if err != nil || string(got) != want {
		t.Errorf("Apply = %v with the document\n%s\nwant\n%s", err, got, want)
	}
}
