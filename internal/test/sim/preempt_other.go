//go:build !linux

package sim

import "testing"

// extendTimeSlices does nothing, because only Linux has a timer slack.
func extendTimeSlices(testing.TB) {}
