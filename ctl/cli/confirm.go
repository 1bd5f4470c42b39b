package cli

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"os"
	"strings"
)

// Confirm reads the response to a question that the caller has printed. Unless it is yes, Confirm returns an error
// that begins with otherwise.
func (c *Context) Confirm(ctx context.Context, otherwise string) error {
	answer, err := c.ReadAnswer(ctx)
	word := strings.ToLower(answer)
	if err == nil && word != "y" && word != "yes" {
		return Errorf("%s; answer y, or use --yes", otherwise)
	}
	return err
}

// ReadAnswer reads one line, without the space around it. It is empty at the end of the input.
func (c *Context) ReadAnswer(ctx context.Context) (string, error) {
	return Interruptible(ctx, func() (string, error) {
		line, _ := bufio.NewReader(cmp.Or[io.Reader](c.In, strings.NewReader(""))).ReadString('\n')
		return strings.TrimSpace(line), nil
	})
}

// IsAttended reports whether a person can answer a question, because the input is a terminal.
func (c *Context) IsAttended() bool {
	if _, isFile := c.In.(*os.File); isFile {
		return isTerminal(c.In)
	}
	return c.Terminal && c.In != nil
}
