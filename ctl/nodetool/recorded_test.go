package nodetool

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"helenus/ctl/adminclient"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
)

// TestRecordedCluster compares the output, byte for byte, with nodetool's on a three-node Cassandra 5.0.9 cluster.
// testdata/three has nodetool's text for each command, and the same data as admin API responses, named by path.
//
// The third node was down for status, ring, describecluster, failuredetector and listpendinghints. nodetool prints
// ranges in hash order; the recorded ones have been sorted.
func TestRecordedCluster(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		file := strings.ReplaceAll(strings.TrimPrefix(r.URL.Path, "/v1/"), "/", "-")
		text, err := os.ReadFile("testdata/three/" + file + ".json")
		if err != nil {
			t.Error(err)
		}
		_, _ = w.Write(text)
	}))
	defer server.Close()
	dial := func(string) operation.Node { return adminclient.New(strings.TrimPrefix(server.URL, "http://")) }
	for file, line := range map[string]string{
		"status": "status tour", "ring": "ring tour", "describecluster": "describecluster",
		"describering": "describering tour", "describering-pp": "-pp describering tour",
		"gossipinfo": "gossipinfo", "failuredetector": "failuredetector",
		"getseeds": "getseeds", "reloadseeds": "reloadseeds", "statusgossip": "statusgossip",
		"statusbinary":  "statusbinary",
		"statushandoff": "statushandoff", "getmaxhintwindow": "getmaxhintwindow",
		"listpendinghints": "listpendinghints",
		"listsnapshots":    "listsnapshots", "listsnapshots-nt": "listsnapshots -nt",
	} {
		want, err := os.ReadFile("testdata/three/" + file + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		code := cli.Run(context.Background(), cli.Env{Args: strings.Fields(line), Out: &out, Err: &out, Dial: dial},
			Module())
		if code != 0 || out.String() != string(want) {
			t.Errorf("%s: code %d\n%s\nwant\n%s", line, code, out.String(), want)
		}
	}
}
