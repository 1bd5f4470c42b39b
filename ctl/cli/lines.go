package cli

import (
	"context"
	"reflect"
	"strings"

	"helenus/internal/adminapi/operation"
)

// textNode is a node whose responses will be printed as text. Context.Out escapes all control characters but line
// breaks, because it cannot tell a line break that a command prints from a line break inside a name. So textNode
// escapes line breaks as they arrive: in errors, and in every string of a response except for the fields that have the
// tag multiline:"true".
type textNode struct{ node operation.Node }

// Do implements operation.Node.
func (n textNode) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	response, err := n.node.Do(ctx, s, request)
	if err != nil && strings.Contains(err.Error(), "\n") {
		err = singleLineError{err}
	}
	if response != nil {
		response = withSingleLines(reflect.ValueOf(response)).Interface()
	}
	return response, err
}

// To implements operation.Gateway.
func (n textNode) To(member string) operation.Node { return textNode{Member(n.node, member)} }

type singleLineError struct{ error }

func (e singleLineError) Error() string { return SingleLine(e.error.Error()) }
func (e singleLineError) Unwrap() error { return e.error }

// SingleLine escapes line breaks as escape.Line does. It leaves the other characters to Context.Out, so that a name
// which a command sends back to the node stays the same.
func SingleLine(s string) string { return strings.ReplaceAll(s, "\n", `\u000a`) }

// withSingleLines returns a copy of v with SingleLine applied. The node may still be using v.
func withSingleLines(v reflect.Value) reflect.Value {
	if v.IsZero() {
		return v
	}

	out := reflect.New(v.Type()).Elem()
	out.Set(v)
	switch v.Kind() {
	case reflect.String:
		out.SetString(SingleLine(v.String()))
	case reflect.Interface:
		out.Set(withSingleLines(v.Elem()))
	case reflect.Pointer:
		out.Set(reflect.New(v.Type().Elem()))
		out.Elem().Set(withSingleLines(v.Elem()))
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() && f.Tag.Get("multiline") != "true" {
				out.Field(i).Set(withSingleLines(v.Field(i)))
			}
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			break
		}
		out.Set(reflect.MakeSlice(v.Type(), v.Len(), v.Len()))
		for i := range v.Len() {
			out.Index(i).Set(withSingleLines(v.Index(i)))
		}
	case reflect.Map:
		out.Set(reflect.MakeMap(v.Type()))
		for key, value := range v.Seq2() {
			out.SetMapIndex(withSingleLines(key), withSingleLines(value))
		}
	}
	return out
}
