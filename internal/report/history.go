package report

import "time"

// HistoryRequest asks for a node's recent rates and latencies.
type HistoryRequest struct {
	Long  bool   `json:"long,omitempty"`  // the last twelve hours instead of fifteen minutes
	Table string `json:"table,omitempty"` // keyspace.table; empty: all requests that the node coordinates
}

// History is a node's recent rates and latencies.
type History struct {
	StepSeconds int64  `json:"step_seconds"`
	Step        int64  `json:"step"` // the time at which the last step ends, in units of StepSeconds since 1970
	Series      Series `json:"series"`
	// Tables has the last minute's activity of each table used since startup, sorted by name.
	Tables []TableActivity `json:"tables"`
}

// End returns the end of the last step.
func (h *History) End() time.Time { return time.Unix(h.Step*h.StepSeconds, 0).UTC() }

// Series are time series of equal length, oldest first. A negative value means unknown.
type Series struct {
	Reads    []float32 `json:"reads"` // per second
	Writes   []float32 `json:"writes"`
	Errors   []float32 `json:"errors"`    // client requests that failed, per second
	ReadP50  []float32 `json:"read_p50"`  // microseconds; 0 if there were no requests
	ReadP99  []float32 `json:"read_p99"`  //
	WriteP50 []float32 `json:"write_p50"` //
	WriteP99 []float32 `json:"write_p99"` //
}

// TableActivity is the current load of one table on one node.
type TableActivity struct {
	Keyspace string  `json:"keyspace"`
	Table    string  `json:"table"`
	Reads    float32 `json:"reads"` // per second
	Writes   float32 `json:"writes"`
	ReadP99  float32 `json:"read_p99"` // microseconds
	WriteP99 float32 `json:"write_p99"`
}

// SlowStatements lists the statements that recently exceeded slow_query_log_timeout, by descending total time.
type SlowStatements struct {
	Statements []SlowStatement `json:"statements"`
}

// SlowStatement aggregates the slow executions of one statement.
type SlowStatement struct {
	Statement     string    `json:"statement"` // with ? for each value
	Keyspace      string    `json:"keyspace"`
	Table         string    `json:"table"`
	Count         int64     `json:"count"` // slow executions
	TotalMicros   int64     `json:"total_micros"`
	LongestMicros int64     `json:"longest_micros"`
	Last          time.Time `json:"last"`
	Client        string    `json:"client"` // the client that ran the latest slow execution
}
