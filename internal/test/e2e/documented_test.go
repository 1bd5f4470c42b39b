package e2e

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/pki"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

var (
	codeSpan   = regexp.MustCompile("`([^`]+)`")
	settingKey = regexp.MustCompile(`^[a-z][a-z_0-9]+$`)
	plainValue = regexp.MustCompile(`^[-\w./]+$`)
	// inlineSetting is "`key: value`" in the text; a single letter is a placeholder.
	inlineSetting = regexp.MustCompile("`([a-z_]+): ([\\w.]{2,})`")
)

func spans(text string) (out []string) {
	for _, m := range codeSpan.FindAllStringSubmatch(text, -1) {
		out = append(out, m[1])
	}
	return out
}

// documentedInTables returns "key=value" for the values in a page's tables: defaults, both values of a boolean, the
// alternatives in the description of a choice, and the rows of a table whose header is a key.
func documentedInTables(page string) (out []string) {
	var header []string
	for line := range strings.Lines(page) {
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		switch {
		case !strings.HasPrefix(line, "|"):
			header = nil
		case header == nil:
			header = cells
		case len(cells) < 2:
		case len(spans(header[0])) == 1:
			out = append(out, spans(header[0])[0]+"="+spans(cells[0])[0])
		case header[1] == "default":
			out = append(out, documentedInRow(spans(cells[0]), strings.Split(cells[1], ", "), cells[2])...)
		case header[0] == "key":
			out = append(out, documentedInRow(spans(cells[0]), []string{"true"}, "")...)
		}
	}
	return out
}

func documentedInRow(keys, defaults []string, description string) (out []string) {
	for i, key := range keys {
		if strings.HasPrefix(key, "_") {
			key = keys[0] + key
		}
		value := defaults[min(i, len(defaults)-1)]
		switch {
		case !plainValue.MatchString(value) || value == "none":
		case value == "true" || value == "false":
			out = append(out, key+"=true", key+"=false")
		case settingKey.MatchString(value) && value != "auto":
			for _, choice := range append(spans(description), value) {
				if settingKey.MatchString(choice) {
					out = append(out, key+"="+choice)
				}
			}
		default:
			out = append(out, key+"="+value)
		}
	}
	return out
}

// documentedInText returns "key=value" for the values that the pages mention in prose.
func documentedInText(page string) (out []string) {
	const stores = "keystore: node.pem, truststore: trusted.pem"
	nested := []string{"require_endpoint_verification", "internode_encryption", "optional", "require_client_auth"}
	parents := map[string]string{"block": "audit_logging_options", "detailed_messages": "password_policy"}
	for _, m := range inlineSetting.FindAllStringSubmatch(page, -1) {
		if slices.Contains(nested, m[1]) {
			m[1], m[2] = "server_encryption_options", fmt.Sprintf("{%s: %s, %s}", m[1], m[2], stores)
		}
		if parent := parents[m[1]]; parent != "" {
			m[1], m[2] = parent, fmt.Sprintf("{%s: %s}", m[1], m[2])
		}
		if m[2] != "managed" { // needs server_encryption_options too; TestInit covers it
			out = append(out, m[1]+"="+m[2])
		}
	}
	for format, values := range map[string]string{
		"expiration_date_overflow_policy=%s": "reject cap cap_nowarn",
		"min_free_space_per_drive=%s":        "50MiB 5GiB",
		"server_encryption_options={internode_encryption: %s, " + stores +
			"}": "none dc rack all",
		"client_encryption_options={enabled: true, optional: %s, " + stores + "}": "true false",
		"client_encryption_options={enabled: true, require_client_auth: %s, " + stores +
			"}": "true false optional",
		"client_encryption_options={enabled: true, accepted_protocols: %s, " + stores +
			"}": "TLSv1.2 TLSv1.3",
		"server_encryption_options={internode_encryption: all, require_client_auth: %s, " + stores + "}": "true false",
		"%s_warn_threshold=3": "keyspaces tables columns_per_table secondary_indexes_per_table " +
			"materialized_views_per_table fields_per_udt maximum_replication_factor minimum_replication_factor " +
			"vector_dimensions page_size partition_keys_in_select in_select_cartesian_product items_per_collection " +
			"partition_tombstones data_disk_usage_percentage",
		"%s_fail_threshold=1MiB": "column_value_size collection_size sai_string_term_size sai_frozen_term_size " +
			"sai_vector_term_size partition_size",
		"%s_fail_threshold=1d":    "maximum_timestamp minimum_timestamp",
		"table_properties_%s=cdc": "warned ignored disallowed",
		"%s=ALL":                  "read_consistency_levels_warned write_consistency_levels_disallowed",
		"%s_enabled=true":         "user_defined_functions dynamic_data_masking drop_compact_storage",
		"%s_enabled=false":        "materialized_views sasi_indexes use_statements",
	} {
		for value := range strings.FieldsSeq(values) {
			out = append(out, fmt.Sprintf(format, value))
		}
	}
	return out
}

// filesOfSettings returns the files that some settings need in the configuration directory.
func filesOfSettings(t *testing.T) map[string]string {
	ec2 := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
		if strings.HasSuffix(r.URL.Path, "ipv4") {
			fmt.Fprint(w, "127.0.0.1")
			return
		}
		fmt.Fprint(w, "us-east-1a")
	}))
	t.Cleanup(ec2.Close)
	authority, err := pki.New("test", time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	key, err := authority.Issue("node", "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	return map[string]string{
		"helenus.yaml": "listen_address: 127.0.0.1\nrpc_address: 127.0.0.1\nauthenticator: " +
			"PasswordAuthenticator\n",
		"cassandra-rackdc.properties":   "dc=a\nrack=b\nec2_metadata_url=" + ec2.URL + "\n",
		"cassandra-topology.properties": "default=a:b\n",
		"node.pem":                      string(key),
		"trusted.pem":                   string(authority.Trusted()),
	}
}

// TestDocumentedSettings checks that the real binary accepts every value that the configuration pages mention.
func TestDocumentedSettings(t *testing.T) {
	testenv.Slow(t)
	var page []byte
	for _, name := range []string{"configuration.md", "security.md", "guardrails.md"} {
		text, err := os.ReadFile("../../../docs/operations/" + name)
		if err != nil {
			t.Fatal(err)
		}
		page = append(page, text...)
	}
	binary, dir := testagent.Build(t), t.TempDir()
	for name, text := range filesOfSettings(t) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	all := map[string]bool{}
	for _, setting := range append(documentedInTables(string(page)), documentedInText(string(page))...) {
		all[setting] = true
	}
	for _, sample := range []string{"endpoint_snitch=RackInferringSnitch", "disk_failure_policy=stop_paranoid",
		"dynamic_snitch_reset_interval=600000ms", "group_by_enabled=false", "authorizer=CassandraAuthorizer"} {
		if !all[sample] {
			t.Errorf("%s was not found in the page; has its layout changed?", sample)
		}
	}
	for _, setting := range slices.Sorted(maps.Keys(all)) {
		out, err := exec.Command(binary, "--config", filepath.Join(dir, "helenus.yaml"), "--check", "--set",
			setting).CombinedOutput()
		if err != nil {
			lines := strings.Split(strings.TrimSpace(string(out)), "\n")
			t.Errorf("%s: %v: %s", setting, err, lines[len(lines)-1])
		}
	}
	t.Logf("%d values", len(all))
}

// TestRackInferringSnitch checks that a node derives its datacenter and rack from its address.
func TestRackInferringSnitch(t *testing.T) {
	p := newProcess(t, testagent.LongTimeouts+"endpoint_snitch: RackInferringSnitch\n")
	p.start()
	if got := p.query(p.session(), "SELECT data_center, rack FROM system.local"); fmt.Sprintf("%s", got) != "[[0 0]]" {
		t.Errorf("127.0.0.1 is in %s", got)
	}
}
