package daemon

import (
	"strings"
	"testing"
)

// Flags that contradict --ec2 are refused before anything is asked of AWS or changed on the host.
func TestEC2RefusesContradictoryFlags(t *testing.T) {
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", "nowhere")
	for line, want := range map[string]string{
		"init --ec2 --cluster shop":                                             "needs --cluster and --bucket",
		"join --ec2 --bucket b":                                                 "needs --cluster and --bucket",
		"init --ec2 --cluster shop --bucket b --rack r":                         "cannot be combined with --ec2",
		"join --cluster shop --bucket b --ec2 --address 10.0.0.1":               "cannot be combined with --ec2",
		"init --ec2 --cluster shop --bucket b --data d --format-instance-store": "--data cannot be combined",
		`init --ec2 --cluster c --bucket b --data d --volume {"size_gib":1}`:    "--volume cannot be combined",
		`init --ec2 --volume {"size":1}`:                                        "unknown field",
		"init --ec2 --cluster shop --bucket b -":                                "needs a FILE",
		"init --ec2 --cluster shop --bucket b":                                  "invalid metadata service URL",
	} {
		if err := testProgram.Run(t.Context(), strings.Fields(line)); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}
