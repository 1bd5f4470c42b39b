package httpapi

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// object is a JSON object.
type object map[string]any

// openAPI renders the table of operations as an OpenAPI 3.1 document.
func openAPI(release string, table operation.Handlers) ([]byte, error) {
	schemas := object{}
	paths := map[string]object{}
	for _, op := range table {
		path := operation.Prefix + op.Path
		if paths[path] == nil {
			paths[path] = object{}
		}
		paths[path][strings.ToLower(op.Method())] = describe(op.Spec, schemas)
	}
	schemaOf(reflect.TypeOf(report.Error{}), schemas)
	text, err := json.MarshalIndent(object{
		"openapi": "3.1.0",
		"info":    object{"title": "Helenus admin API", "version": release},
		"paths":   paths,
		"components": object{"schemas": schemas, "securitySchemes": object{
			"password": object{"type": "http", "scheme": "basic"}, "certificate": object{"type": "mutualTLS"},
		}},
		// The empty alternative is the Unix socket, or a node without an authenticator.
		"security": []object{{"password": []string{}}, {"certificate": []string{}}, {}},
	}, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("admin: render the OpenAPI document: %w", err)
	}
	return append(text, '\n'), nil
}

func describe(op *operation.Spec, schemas object) object {
	code := "200"
	if op.Job {
		code = "202"
	}
	d := object{
		"operationId":    op.Name,
		"summary":        op.Summary,
		"x-access-level": op.Level,
		"responses": object{
			code: object{"description": "Success.", "content": content(op.Response, schemas)},
			"default": object{"description": "Error.", "content": object{"application/json": object{"schema": object{
				"type": "object", "properties": object{"error": object{"$ref": "#/components/schemas/Error"}},
			}}}},
		},
	}

	parameters := []object{{
		"name":     operation.MemberHeader,
		"in":       "header",
		"required": false,
		"schema":   object{"type": "string"},
		"description": "The address or host ID of the member that runs the operation. " +
			"Defaults to the node that receives the request.",
	}}
	body := false
	for _, f := range operation.Fields(op.Request) {
		in := "query"
		if f.InPath {
			in = "path"
		} else if op.ContentType() == operation.JSONContent {
			body = true
			continue
		}
		parameters = append(parameters, object{"name": f.Name, "in": in, "required": !f.Optional,
			"schema": schemaOf(op.Request.Field(f.Index).Type, schemas)})
	}
	d["parameters"] = parameters

	if body {
		d["requestBody"] = object{"content": content(op.Request, schemas)}
	} else if op.Upload {
		d["requestBody"] = object{"content": object{operation.BinaryContent: object{}}}
	}
	return d
}

func content(t reflect.Type, schemas object) object {
	return object{"application/json": object{"schema": schemaOf(t, schemas)}}
}

// schemaOf returns the JSON schema of a type. A struct is added to schemas by name and referenced.
func schemaOf(t reflect.Type, schemas object) object {
	if t == reflect.TypeOf(time.Time{}) {
		return object{"type": "string", "format": "date-time"}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return object{"anyOf": []object{schemaOf(t.Elem(), schemas), {"type": "null"}}}
	case reflect.Bool:
		return object{"type": "boolean"}
	case reflect.Int, reflect.Int64, reflect.Uint64:
		return object{"type": "integer", "format": "int64"}
	case reflect.Float64:
		return object{"type": "number"}
	case reflect.Slice:
		return object{"type": "array", "items": schemaOf(t.Elem(), schemas)}
	case reflect.Map:
		return object{"type": "object", "additionalProperties": schemaOf(t.Elem(), schemas)}
	case reflect.Struct:
		return structSchema(t, schemas)
	}
	return object{"type": "string"}
}

func structSchema(t reflect.Type, schemas object) object {
	ref := object{"$ref": "#/components/schemas/" + t.Name()}
	if _, known := schemas[t.Name()]; known {
		return ref
	}
	properties := object{}
	schema := object{"type": "object", "properties": properties}
	schemas[t.Name()] = schema
	var required []string
	for _, f := range operation.Fields(t) {
		properties[f.Name] = schemaOf(t.Field(f.Index).Type, schemas)
		if !f.Optional {
			required = append(required, f.Name)
		}
	}
	if len(required) > 0 {
		schema["required"] = required
	}
	return ref
}
