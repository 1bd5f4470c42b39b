package mirror

import (
	"errors"
	"fmt"
	"testing"
)

func TestExpiry(t *testing.T) {
	row := Row{
		Written: []byte(
			`{"k":1,"v":2,"l":"[1, 2, 3]","m":"{\"a,\": null, \"b\": 2}","p":"{\"a\": null, \"b\": null, \"c\": 3}"}`,
		),
		Expires: `{"row":40,"columns":{"v":10,"l":[10,40,20],"m":[20,30],"p":[30,20]},"fields":{"p":[1,2]}}`,
	}
	for _, c := range []struct {
		second, next int64
		want         string
	}{
		{9, 10, `{"k": 1, "v": 2, "l": "[1, 2, 3]", "m": "{\"a,\": null, \"b\": 2}", "p": "{\"a\": null, \"b\": null, \"c\": 3}"}`},
		{20, 30, `{"k": 1, "v": null, "l": "[2]", "m": "{\"b\": 2}", "p": "{\"a\": null, \"b\": null, \"c\": null}"}`},
		{30, 40, `{"k": 1, "v": null, "l": "[2]", "m": null, "p": null}`},
		{40, 0, ""},
	} {
		if got, err := row.At(c.second); err != nil || string(got.After) != c.want || got.NextExpiry != c.next {
			t.Errorf(
				"at %d: %s until %d, %v; want %s until %d",
				c.second,
				got.After,
				got.NextExpiry,
				err,
				c.want,
				c.next,
			)
		}
	}
}

func rowEvent(version int, expires string) string {
	return fmt.Sprintf(`{"schema":{},"payload":{"op":"u","after":{"k":1},"source":{"keyspace":"ks","table":"t",`+
		`"version":"%d","expires":%q}}}`, version, expires)
}

// The consumer reads the control topic first, and restarts before each record.
func TestControlEventsWaitForRows(t *testing.T) {
	progress, rows := NewProgress("p"), Memory{}
	control := []Record{
		{Topic: "p.control", Offset: 0, Value: []byte(`{"op":"resolved","resolved":5,"offsets":{"p.t":[1]}}`)},
		{Topic: "p.control", Offset: 1, Value: []byte(`{"op":"scan_end","below":"2","slots":{"first":0,"last":63},` +
			`"source":{"keyspace":"ks","table":"t"},"offsets":{"p.t":[3]}}`)},
		{Topic: "p.control", Offset: 2, Value: []byte(`{"op":"resolved","resolved":15,"offsets":{"p.t":[4]}}`)},
		{Topic: "p.control", Offset: 3, Value: []byte(`{"op":"resolved","resolved":20,"offsets":{"p.t":[5]}}`)},
	}
	for offset, step := range []struct {
		value    []byte
		resolved int64
		rows     int
	}{
		{[]byte(rowEvent(1, `{"row":10}`)), 5, 1},
		{[]byte(rowEvent(3, `{"row":10}`)), 5, 1},
		{nil, 5, 1},
		{[]byte(rowEvent(4, `{"row":20}`)), 15, 1},
		{[]byte(rowEvent(2, "")), 20, 0},
	} {
		m, before := Mirror{Progress: progress}, len(rows)
		if err := m.Apply(
			t.Context(),
			rows,
			control[progress.Next["p.control"][0]:],
		); err != nil ||
			len(rows) != before {
			t.Fatalf("before offset %d: %d rows, want %d: %v", offset, len(rows), before, err)
		}
		err := m.Apply(t.Context(), rows,
			[]Record{{Topic: "p.t", Offset: int64(offset), Key: []byte(`{"payload":{"k":1}}`), Value: step.value}})
		progress = m.Progress
		if err != nil || len(rows) != step.rows || progress.Resolved != step.resolved {
			t.Fatalf(
				"after offset %d: %d rows at %d, want %d at %d: %v",
				offset,
				len(rows),
				progress.Resolved,
				step.rows,
				step.resolved,
				err,
			)
		}
	}
}

func TestTombstones(t *testing.T) {
	const key = `{"payload":1}`
	for _, c := range []struct{ topic, part, key string }{
		{"a.b.ks.t", "", key},
		{"a.b.ks.t.static", "static", `{"schema":{},"payload":` + key + `}`},
	} {
		m, rows := Mirror{Progress: NewProgress("a.b")}, Memory{}
		m.Progress.Next[c.topic] = []int64{0}
		rows.Put(Row{ID: RowID{"ks.t", c.part, key}, Version: "1"})
		err := m.Apply(t.Context(), rows, []Record{{Topic: c.topic, Key: []byte(c.key), TombstoneVersion: "2"}})
		if err != nil || len(rows) > 0 {
			t.Errorf("a tombstone in %s leaves %v: %v", c.topic, rows, err)
		}
	}
}

func TestLostRecords(t *testing.T) {
	for _, skip := range []bool{false, true} {
		m := Mirror{Progress: NewProgress("p"), SkipLost: skip}
		if err := m.StartAt("p.control", 0, 7); errors.Is(err, ErrLost) == skip {
			t.Errorf("with SkipLost %t, a truncated topic gives %v", skip, err)
		}
	}
}

func FuzzApply(f *testing.F) {
	f.Add([]byte(`{"op":"u","key":{},"after":{"l":"[1]"},"source":{"expires":"{\"columns\":{\"l\":[1]}}"}}`),
		[]byte(`{"op":"resolved","resolved":5,"offsets":{"p.t":[1]}}`))
	f.Fuzz(func(t *testing.T, row, control []byte) {
		m := Mirror{Progress: NewProgress("p")}
		m.Progress.Next["p.t"] = []int64{0}
		_ = m.Apply(
			t.Context(),
			Memory{},
			[]Record{{Topic: "p.t", Key: row, Value: row}, {Topic: "p.control", Value: control}},
		)
	})
}
