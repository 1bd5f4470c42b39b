package rolling

import (
	"os"
	"testing"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/report"
)

func TestAddressIsNotACommand(t *testing.T) {
	r := &rolling{leaser: leaser{cli: new(cli.Context)}}
	file := t.TempDir() + "/ran"
	for _, address := range []string{"10.0.0.1$(>" + file + ")", "fe80::1%$(>" + file + ")", "-oProxyCommand=x"} {
		err := r.shell(t.Context(), "echo {host}", report.Member{Address: address})
		if _, missing := os.Stat(file); err == nil || missing == nil {
			t.Errorf("%s was passed to the shell", address)
		}
	}
	if err := r.shell(t.Context(), "test {host} = fe80::1%eth0", report.Member{Address: "fe80::1%eth0"}); err != nil {
		t.Error(err)
	}
}
