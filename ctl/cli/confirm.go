package cli

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"strings"
)

// Confirm reads the response to a question that the caller has printed. Unless it is yes, Confirm returns an error
// that begins with otherwise.
func (c *Context) Confirm(ctx context.Context, otherwise string) error {
	word, err := Interruptible(ctx, func() (string, error) {
		line, _ := bufio.NewReader(cmp.Or[io.Reader](c.In, strings.NewReader(""))).ReadString('\n')
		return strings.ToLower(strings.TrimSpace(line)), nil
	})
	if err == nil && word != "y" && word != "yes" {
		return Errorf("%s; answer y, or use --yes", otherwise)
	}
	return err
}
