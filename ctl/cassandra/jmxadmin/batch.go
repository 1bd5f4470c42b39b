package jmxadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"

	"helenus/ctl/cassandra/jmx"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// The MBeans that several operations use.
const (
	storageBean    = "org.apache.cassandra.db:type=StorageService"
	proxyBean      = "org.apache.cassandra.db:type=StorageProxy"
	snitchBean     = "org.apache.cassandra.db:type=EndpointSnitchInfo"
	compactionBean = "org.apache.cassandra.db:type=CompactionManager"
	messagingBean  = "org.apache.cassandra.net:type=MessagingService"
	hintsBean      = "org.apache.cassandra.hints:type=HintsService"
	metricsOfType  = "org.apache.cassandra.metrics:type="
)

// batch collects JMX calls, runs them in one round trip, and stores each result in a variable.
type batch struct {
	*Node
	steps []*step
}

type step struct {
	jmx.Call
	into    any                       // a pointer, or nil to discard the result
	handled func(*jmx.Exception) bool // reports whether an exception is not an error
}

func (n *Node) batch() *batch { return &batch{Node: n} }

func (b *batch) add(into any, call jmx.Call) *step {
	s := &step{Call: call, into: into}
	b.steps = append(b.steps, s)
	return s
}

func (b *batch) get(into any, bean, name string) *step {
	return b.add(into, jmx.Call{Kind: jmx.Get, Bean: bean, Name: name})
}

func (b *batch) invoke(into any, bean, name string, args ...any) *step {
	return b.add(into, jmx.Call{Kind: jmx.Invoke, Bean: bean, Name: name, Args: args})
}

// gauge and count read a metric. of is the metric's type, followed by any other keys of its object name.
func (b *batch) gauge(into any, of, name string) *step { return b.get(into, metric(of, name), "Value") }
func (b *batch) count(into any, of, name string) *step { return b.get(into, metric(of, name), "Count") }

func metric(of, name string) string { return metricsOfType + of + ",name=" + name }

// histogram reads a histogram or a timer. Timers are in microseconds.
func (b *batch) histogram(h *report.Histogram, of, name string) *step {
	type attributes struct {
		Count int64   `jmx:"Count"`
		Mean  float64 `jmx:"Mean"`
		P50   float64 `jmx:"50thPercentile"`
		P75   float64 `jmx:"75thPercentile"`
		P95   float64 `jmx:"95thPercentile"`
		P98   float64 `jmx:"98thPercentile"`
		P99   float64 `jmx:"99thPercentile"`
		Min   float64 `jmx:"Min"`
		Max   float64 `jmx:"Max"`
	}
	call := jmx.Call{Kind: jmx.GetAll, Bean: metric(of, name)}
	for f := range reflect.TypeFor[attributes]().Fields() {
		call.Args = append(call.Args, f.Tag.Get("jmx"))
	}
	return b.add((*attributes)(h), call)
}

// ported returns the variant of an attribute or operation whose addresses have ports, if the node has it. name has a
// star where the two differ.
func (n *Node) ported(name string) string {
	if n.version < v4_0 {
		return strings.Replace(name, "*", "", 1)
	}
	return strings.Replace(name, "*", "WithPort", 1)
}

func (s *step) onError(handled func(*jmx.Exception) bool) { s.handled = handled }

// optional leaves the variable unchanged if the node has no such MBean, attribute or operation.
func (s *step) optional() { s.onError(isMissing) }

// orNote is like optional, but also adds name to a list of what is missing.
func (s *step) orNote(missing *report.Unmeasured, name string) {
	s.onError(func(e *jmx.Exception) bool {
		*missing = append(*missing, name)
		return isMissing(e)
	})
}

func isMissing(e *jmx.Exception) bool {
	return e.Has("InstanceNotFoundException", "AttributeNotFoundException", "NoSuchMethodException") ||
		(e.Class == "ReflectionException" && strings.Contains(e.Message, "exists but not with this signature"))
}

// run runs the calls that were added since the last run, and returns the first error.
func (b *batch) run(ctx context.Context) error {
	steps := b.steps
	b.steps = nil
	if len(steps) == 0 {
		return nil
	}
	calls := make([]jmx.Call, len(steps))
	for i, s := range steps {
		calls[i] = s.Call
	}
	results, err := b.server.Do(ctx, calls...)
	if err != nil {
		return b.connectionError(ctx, err)
	}
	for i, s := range steps {
		switch r := results[i]; {
		case r.Thrown != nil && (s.handled == nil || !s.handled(r.Thrown)):
			return b.failure(s.Call, r.Thrown)
		case r.Thrown == nil && s.into != nil:
			if err := assign(reflect.ValueOf(s.into).Elem(), r.Value); err != nil {
				return fmt.Errorf("read %s of %s from %s: %w", s.Name, s.Bean, b.address, err)
			}
		}
	}
	return nil
}

// attribute reads one attribute of the storage service.
func attribute[T any](ctx context.Context, n *Node, name string) (value T, err error) {
	b := n.batch()
	b.get(&value, storageBean, name)
	err = b.run(ctx)
	return value, err
}

// setAttribute writes one attribute of the storage service.
func (n *Node) setAttribute(ctx context.Context, name string, value any) error {
	b := n.batch()
	b.add(nil, jmx.Call{Kind: jmx.Set, Bean: storageBean, Name: name, Args: []any{value}})
	return b.run(ctx)
}

// storage invokes one operation of the storage service.
func (n *Node) storage(ctx context.Context, into any, name string, args ...any) error {
	b := n.batch()
	b.invoke(into, storageBean, name, args...)
	return b.run(ctx)
}

// failure converts an exception to the kind of error for which ctl exits with the same code as nodetool.
func (n *Node) failure(call jmx.Call, e *jmx.Exception) error {
	root := e.Root()
	switch {
	case call.Bean == storageBean && e.Has("InstanceNotFoundException"): // the JMX server starts before the service
		return &operation.Unreachable{Address: n.address, Cause: errors.New("the node is still starting")}
	case isMissing(e):
		return n.lacks(call.Name + " of " + call.Bean)
	case e.Has("SecurityException"):
		return report.Errorf(report.Forbidden, "the JMX user may not use %s: %s", call.Name, root.Message)
	case root.Class == "IllegalArgumentException":
		return report.Errorf(report.Invalid, "%s", root.Message)
	case root.Class == "IllegalStateException":
		return report.Errorf(report.Conflict, "%s", root.Message)
	}
	return report.Errorf(report.Internal, "%s", cmp.Or(root.Message, root.Class))
}

// assign stores a value of package jmx in a variable, much as json.Unmarshal does. A struct's fields are filled from a
// map, with the keys in their jmx tags. It parses numbers from strings, because Cassandra reports many as text. Null
// leaves the variable unchanged, and so do NaN and infinity, which JSON cannot represent.
func assign(to reflect.Value, value any) error {
	float, isFloat := value.(float64)
	notFinite := isFloat && (math.IsNaN(float) || math.IsInf(float, 0))
	if value == nil || notFinite {
		return nil
	}

	from := reflect.ValueOf(value)
	list, isList := value.([]any)
	entries, isMap := value.(map[string]any)
	switch kind := to.Kind(); {
	case kind == reflect.Pointer:
		to.Set(reflect.New(to.Type().Elem()))
		return assign(to.Elem(), value)
	case kind == reflect.Slice && isList:
		to.Set(reflect.MakeSlice(to.Type(), len(list), len(list)))
		for i, element := range list {
			if err := assign(to.Index(i), element); err != nil {
				return err
			}
		}
	case kind == reflect.Map && isMap:
		to.Set(reflect.MakeMap(to.Type()))
		for key, element := range entries {
			one := reflect.New(to.Type().Elem()).Elem()
			if err := assign(one, element); err != nil {
				return err
			}
			to.SetMapIndex(reflect.ValueOf(key), one)
		}
	case kind == reflect.Struct && isMap:
		for i := range to.NumField() {
			if err := assign(to.Field(i), entries[to.Type().Field(i).Tag.Get("jmx")]); err != nil {
				return err
			}
		}
	case isNumber(to) && from.Kind() == reflect.String:
		n, ok := parseNumber(from.String())
		if !ok {
			return fmt.Errorf("%q is not a number", value)
		}
		return assign(to, n)
	case isNumber(to) && isNumber(from), kind == from.Kind() && !isList && !isMap:
		to.Set(from.Convert(to.Type()))
	default:
		return fmt.Errorf("expected a %s, got a %T", to.Type(), value)
	}
	return nil
}

func isNumber(v reflect.Value) bool { return v.CanInt() || v.CanUint() || v.CanFloat() }

// parseNumber parses a number, or a size such as "133.27 KiB", which has a comma in some locales.
func parseNumber(text string) (float64, bool) {
	number, unit, _ := strings.Cut(strings.Replace(text, ",", ".", 1), " ")
	n, err := strconv.ParseFloat(number, 64)
	if unit == "" || unit == "bytes" {
		return n, err == nil
	}
	scale, ok := bytesize.Lookup(unit)
	return math.Round(n * float64(scale)), ok && err == nil
}

// key returns the value of a key in an object name, such as domain:type=Tables,keyspace=shop.
func key(name, key string) string {
	_, keys, _ := strings.Cut(name, ":")
	for pair := range strings.SplitSeq(keys, ",") {
		if value, ok := strings.CutPrefix(pair, key+"="); ok {
			return value
		}
	}
	return ""
}
