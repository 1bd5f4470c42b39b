package report

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"errors"
	"io"
)

//go:embed page.html
var page string

// The JSON data goes between these markers in the page.
const (
	dataBegin = `<script type="application/json" id="runs">`
	dataEnd   = `</script>`
)

// HTML writes a self-contained page that overlays the runs.
func HTML(w io.Writer, runs []*Series) error {
	data, err := json.Marshal(runs) // escapes < as \u003c, so the data cannot close the script
	if err != nil {
		return err
	}
	before, after, _ := bytes.Cut([]byte(page), []byte(dataBegin))
	for _, part := range [][]byte{before, []byte(dataBegin), data, after} {
		if _, err := w.Write(part); err != nil {
			return err
		}
	}
	return nil
}

var errNoPage = errors.New("the file exists and is not a ctl stress report; choose another name")

// Runs extracts the runs from a page that HTML wrote, so that more can be added. An empty page has no runs.
func Runs(html []byte) ([]*Series, error) {
	if len(bytes.TrimSpace(html)) == 0 {
		return nil, nil
	}
	_, rest, ok := bytes.Cut(html, []byte(dataBegin))
	data, _, ended := bytes.Cut(rest, []byte(dataEnd))
	var runs []*Series
	if !ok || !ended || json.Unmarshal(data, &runs) != nil {
		return nil, errNoPage
	}
	return runs, nil
}
