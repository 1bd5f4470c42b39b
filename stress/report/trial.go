package report

// Trial describes a run's role and outcome in a capacity search.
type Trial struct {
	Rate    float64 `json:"rate"`   // target, in operations per second
	Steady  bool    `json:"steady"` // a longer run to confirm the capacity
	Verdict Verdict `json:"verdict"`
	// Reasons says why the trial failed.
	Reasons []Reason  `json:"reasons,omitempty"`
	Goals   []Outcome `json:"goals"`
}

// Reason is one reason for which a trial failed.
type Reason struct {
	Cause Cause  `json:"cause"`
	Text  string `json:"text"` // with the measured value
}

// Cause classifies a Reason. The chart of a capacity search has a symbol for each.
type Cause string

// The causes.
const (
	Latency Cause = "latency" // a latency goal was missed
	Errors  Cause = "errors"  // too many operations failed
	Backlog Cause = "backlog" // too many operations never started
)

// Fail marks the trial as failed, and adds a reason.
func (t *Trial) Fail(cause Cause, text string) {
	t.Verdict = Failed
	t.Reasons = append(t.Reasons, Reason{cause, text})
}

// String returns the verdict, with the reasons for a failure.
func (t *Trial) String() string {
	text := string(t.Verdict)
	separator := ": "
	for _, r := range t.Reasons {
		text, separator = text+separator+r.Text, "; "
	}
	return text
}

// Verdict is the outcome of a trial.
type Verdict string

// The verdicts.
const (
	Passed     Verdict = "passed"     // all goals were met
	Failed     Verdict = "failed"     // at least one goal was missed
	Unfinished Verdict = "unfinished" // the trial ended early
)

// Outcome is a goal's measured value and limit in one run.
type Outcome struct {
	Goal  string  `json:"goal"`
	Unit  string  `json:"unit"` // ms, or % of the operations
	Value float64 `json:"value"`
	Limit float64 `json:"limit"`
}

// Capacity is the result of a search as of its last trial. Rates are in operations per second.
type Capacity struct {
	Goals []string `json:"goals"`
	Rate  float64  `json:"rate"`
	// Low and High bound the 95% interval. High is 0 until some rate has failed.
	Low    float64 `json:"low"`
	High   float64 `json:"high,omitempty"`
	Trials int     `json:"trials"`
	// Confirmed is the rate that a steady run sustained, or 0.
	Confirmed float64 `json:"confirmed,omitempty"`
	Ended     bool    `json:"ended"` // false if the search was interrupted
	LimitedBy string  `json:"limited_by,omitempty"`
	// Summary is the result in readable form, as pairs of label and text.
	Summary [][2]string `json:"summary"`
}
