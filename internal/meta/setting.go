package meta

import (
	"maps"

	"helenus"
)

// Setting is a value that an operator has set for all nodes. The metadata does not interpret it: each node validates
// it, and ignores it if it is invalid for that node's release.
type Setting struct {
	Value string // in the syntax of the configuration file
	Epoch Epoch  // when it was set, so that nodes also notice when it is set to the same value again
}

// SetSetting changes an entry of State.Settings.
type SetSetting struct {
	Name  string
	Value *string // nil removes the entry
}

// Limits on State.Settings.
const (
	settingsMax     = 1024
	settingBytesMax = 4096 // of a name and its value
)

// Kind implements Change.
func (SetSetting) Kind() string { return "set_setting" }

func (ss SetSetting) apply(s *State) (*State, error) {
	_, exists := s.Settings[ss.Name]
	tooLarge := ss.Value != nil && len(ss.Name)+len(*ss.Value) > settingBytesMax
	tooMany := !exists && len(s.Settings) >= settingsMax
	switch {
	case ss.Value == nil && !exists:
		return s, nil
	case tooLarge || tooMany:
		return nil, helenus.Invalid("the cluster stores at most %d settings of %d bytes each", settingsMax,
			settingBytesMax)
	}
	n := s.clone()
	n.Settings = map[string]Setting{}
	maps.Copy(n.Settings, s.Settings)
	if ss.Value != nil {
		n.Settings[ss.Name] = Setting{*ss.Value, s.Epoch + 1}
	} else {
		delete(n.Settings, ss.Name)
		if len(n.Settings) == 0 {
			n.Settings = nil
		}
	}
	return n, nil
}
