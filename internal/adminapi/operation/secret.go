package operation

import (
	"encoding/json"
	"reflect"
	"strings"
)

// hidden replaces a secret.
const hidden = "*******"

// HasSecrets reports whether the operation's request has a secret field.
func (s *Spec) HasSecrets() bool {
	for _, f := range Fields(s.Request) {
		if f.Secret {
			return true
		}
	}
	return false
}

// Redact returns a request as JSON, and the text of the error that it caused, if any, with the values of all secret
// fields hidden in both. It omits fields that have their zero value.
func (s *Spec) Redact(request any, failure error) (arguments, problem string) {
	if failure != nil {
		problem = failure.Error()
	}
	shown := map[string]any{}
	for _, f := range Fields(s.Request) {
		switch v := reflect.ValueOf(request).Field(f.Index); {
		case v.IsZero():
		case f.Secret:
			shown[f.Name] = hidden
			if v.Kind() == reflect.String {
				problem = strings.ReplaceAll(problem, v.String(), hidden)
			}
		case v.Kind() == reflect.String && isJSONObject(v.String()): // as a string, it would be full of escapes
			shown[f.Name] = json.RawMessage(v.String())
		default:
			shown[f.Name] = v.Interface()
		}
	}
	if text, err := json.Marshal(shown); err == nil && len(shown) > 0 {
		arguments = string(text)
	}
	return arguments, problem
}

func isJSONObject(text string) bool { return strings.HasPrefix(text, "{") && json.Valid([]byte(text)) }
