package operation

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"reflect"
	"strconv"
	"strings"

	"helenus/internal/adminapi/report"
)

// Prefix is the start of every operation's HTTP path. An incompatible change of the API needs a new one.
const Prefix = "/v1"

// Field describes a field of a request or response type. Name is its name in JSON and in URLs.
type Field struct {
	Name     string
	Index    int // in the Go type
	Optional bool
	InPath   bool
	Secret   bool // tagged secret:"true"; see Spec.Redact
}

// Fields lists the fields of a type.
func Fields(t reflect.Type) []Field {
	var list []Field
	for i := range t.NumField() {
		f := t.Field(i)
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "" || name == "-" {
			continue
		}
		list = append(list, Field{name, i, strings.Contains(options, "omitempty"), f.Tag.Get("in") == "path",
			f.Tag.Get("secret") == "true"})
	}
	return list
}

// The content types of request bodies. Requiring one of them prevents cross-site request forgery, because a web form
// cannot post them.
const (
	JSONContent   = "application/json"
	BinaryContent = "application/octet-stream"
)

// uploadField is the name of the request's field that holds the body of an upload.
const uploadField = "Body"

// ContentType returns the type of the operation's HTTP body, or "" if it has none. Unless that is JSONContent, the
// request's fields are in the URL.
func (s *Spec) ContentType() string {
	switch {
	case s.Upload:
		return BinaryContent
	case s.Changes:
		return JSONContent
	}
	return ""
}

// Encode returns the HTTP path, with its query, and the body of a request. Decode is the inverse.
func (s *Spec) Encode(request any) (path string, body io.Reader, err error) {
	path = Prefix + s.Path
	v := reflect.ValueOf(request)
	query := url.Values{}
	for _, f := range Fields(s.Request) {
		field := v.Field(f.Index)
		switch {
		case f.InPath:
			path = strings.ReplaceAll(path, "{"+f.Name+"}", url.PathEscape(field.String()))
		case s.ContentType() == JSONContent, f.Optional && field.IsZero():
		case field.Kind() == reflect.Slice:
			for i := range field.Len() {
				query.Add(f.Name, fmt.Sprint(field.Index(i)))
			}
		default:
			query.Set(f.Name, fmt.Sprint(field))
		}
	}

	if len(query) > 0 {
		path += "?" + query.Encode()
	}

	switch s.ContentType() {
	case BinaryContent:
		body, _ = reflect.TypeAssert[io.Reader](v.FieldByName(uploadField))
	case JSONContent:
		text, err := json.Marshal(request)
		if err != nil {
			return "", nil, fmt.Errorf("encode the request of %s: %w", s.Name, err)
		}
		body = bytes.NewReader(text)
	}
	return path, body, nil
}

// Decode parses an HTTP request into a value of type s.Request.
func (s *Spec) Decode(r *http.Request) (any, error) {
	request := reflect.New(s.Request)
	kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	switch want := s.ContentType(); {
	case want != "" && r.ContentLength != 0 && (err != nil || kind != want):
		err = report.Errorf(report.Invalid, "want Content-Type: %s", want)
	case want == JSONContent:
		err = decodeBody(request.Interface(), r)
	default:
		err = decodeQuery(request.Elem(), r)
	}
	if err != nil {
		return nil, err
	}
	if s.Upload {
		request.Elem().FieldByName(uploadField).Set(reflect.ValueOf(r.Body))
	}
	for _, f := range Fields(s.Request) {
		if f.InPath {
			request.Elem().Field(f.Index).SetString(r.PathValue(f.Name))
		}
	}
	return request.Elem().Interface(), nil
}

// decodeBody expects one JSON object without unknown fields.
func decodeBody(into any, r *http.Request) error {
	if r.ContentLength == 0 {
		return nil
	}
	d := json.NewDecoder(r.Body)
	d.DisallowUnknownFields()
	err := d.Decode(into)
	if err == nil {
		if _, more := d.Token(); !errors.Is(more, io.EOF) {
			err = errors.New("more than one value")
		}
	}
	if err != nil {
		return report.Errorf(report.Invalid, "body: %v", err)
	}
	return nil
}

// decodeQuery parses strings, integers, booleans and string lists from the URL's query.
func decodeQuery(into reflect.Value, r *http.Request) error {
	known := map[string]int{}
	for _, f := range Fields(into.Type()) {
		if !f.InPath {
			known[f.Name] = f.Index
		}
	}
	for name, values := range r.URL.Query() {
		index, ok := known[name]
		if !ok {
			return report.Errorf(report.Invalid, "unknown parameter %q", name)
		}
		target := into.Field(index)
		if target.Kind() == reflect.Slice {
			target.Set(reflect.ValueOf(values))
			continue
		}
		if len(values) != 1 {
			return report.Errorf(report.Invalid, "parameter %q occurs %d times", name, len(values))
		}
		if err := setScalar(target, values[0]); err != nil {
			return report.Errorf(report.Invalid, "parameter %q: %v", name, err)
		}
	}
	return nil
}

func setScalar(target reflect.Value, text string) error {
	switch target.Kind() {
	case reflect.Bool:
		b, err := strconv.ParseBool(text)
		target.SetBool(b)
		return err
	case reflect.Int, reflect.Int64:
		n, err := strconv.ParseInt(text, 10, 64)
		target.SetInt(n)
		return err
	default:
		target.SetString(text)
		return nil
	}
}
