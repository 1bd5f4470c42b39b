package cqlshell

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/peterh/liner"
)

// Terminal implements Lines for interactive input, with line editing, completion and a persistent history.
type Terminal struct {
	state   *liner.State
	history string          // history file, or "" for none
	ended   <-chan struct{} // closed when the shell must exit
	secret  bool            // the current statement may contain a password
}

// historyMode keeps the history private to the user.
const historyMode = 0o600

// NewTerminal takes control of the process's terminal until Close. history is the path of the history file, which need
// not exist, or "" for none. Once ended is closed, Line returns io.EOF.
func NewTerminal(history string, ended <-chan struct{}) *Terminal {
	t := &Terminal{state: liner.NewLiner(), history: history, ended: ended}
	t.state.SetCtrlCAborts(true)
	t.state.SetMultiLineMode(true)
	t.state.SetTabCompletionStyle(liner.TabPrints)
	if f, err := os.Open(history); err == nil {
		_, _ = t.state.ReadHistory(f) // an unreadable history is not fatal
		_ = f.Close()
	}
	return t
}

// Complete sets the tab completion function; see Shell.Complete.
func (t *Terminal) Complete(f func(line string, pos int) (head string, words []string, tail string)) {
	t.state.SetWordCompleter(f)
}

// Line implements Lines.
func (t *Terminal) Line(prompt string) (string, error) {
	var line string
	var err error
	typed := make(chan struct{})
	go func() { // Prompt cannot be cancelled, so this goroutine may run until the process exits
		defer close(typed)
		line, err = t.state.Prompt(prompt)
	}()
	select {
	case <-typed:
	case <-t.ended:
		return "", io.EOF
	}
	if errors.Is(err, liner.ErrPromptAborted) {
		t.secret = false
		return "", ErrInterrupted
	}
	if err == nil && strings.TrimSpace(line) != "" && !t.hides(line) {
		t.state.AppendHistory(line)
	}
	return line, err
}

// hides reports whether a line must be kept out of the history because it may contain a password. This applies to a
// LOGIN command, to a line with the word PASSWORD, and to the remaining lines of that statement.
func (t *Terminal) hides(line string) bool {
	upper := strings.ToUpper(line)
	hides := t.secret || strings.Contains(upper, "PASSWORD")
	t.secret = hides && !strings.Contains(line, ";")
	return hides || strings.HasPrefix(strings.TrimSpace(upper), "LOGIN")
}

// Password prompts for a password without echoing it.
func (t *Terminal) Password(prompt string) (string, error) { return t.state.PasswordPrompt(prompt) }

// Close restores the terminal and saves the history.
func (t *Terminal) Close() error {
	err := t.state.Close()
	if t.history == "" {
		return err
	}
	if mkdirErr := os.MkdirAll(filepath.Dir(t.history), 0o700); mkdirErr != nil {
		return errors.Join(err, mkdirErr)
	}
	f, openErr := os.OpenFile(t.history, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, historyMode)
	if openErr != nil {
		return errors.Join(err, openErr)
	}
	_, writeErr := t.state.WriteHistory(f)
	return errors.Join(err, writeErr, f.Close())
}
