package agent

import (
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
)

// TestOpenAPI compares the OpenAPI document with the one in testdata, and checks that every operation has a handler.
func TestOpenAPI(t *testing.T) {
	w := httptest.NewRecorder()
	start(
		t,
		vfstest.NewMem(),
	).admin.API.ServeHTTP(
		w,
		httptest.NewRequest("GET", "http://127.0.0.1:7199/openapi.json", nil),
	)
	document := w.Body.String()
	const golden = "testdata/openapi.json"
	if testenv.Rewrite() {
		if err := os.WriteFile(golden, []byte(document), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(golden); err != nil || document != string(want) {
		t.Errorf("the admin API changed (%v): a line in CHANGELOG.md, then go test ./agent -run TestOpenAPI -rewrite",
			err)
	}
	table, err := os.ReadFile("../internal/adminapi/operation/table.go")
	if err != nil {
		t.Fatal(err)
	}
	defined := regexp.MustCompile(`= (?:query|change|job)\[.*?\]\(\w+,\s+"([^"]+)"`).
		FindAllStringSubmatch(string(table), -1)
	for _, d := range defined {
		if !strings.Contains(document, `"operationId": "`+d[1]+`"`) {
			t.Errorf("no function carries out the operation %s", d[1])
		}
	}
	if len(defined) < 50 {
		t.Errorf("only %d operations were found in the table", len(defined))
	}
}
