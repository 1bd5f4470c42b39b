package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/bucket"
	"helenus/internal/textfile"
)

// The prefixes of age's public and private keys.
const publicPrefix, privatePrefix = "age1", "AGE-SECRET-KEY-"

func keygenCmd(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Long: `Pass the public key to ctl backup enable --encrypt-to. Only restores and drills need the
private key. Keep a copy outside the cluster: without it, the backup cannot be restored.

The file has the format of age-keygen. An existing file is never overwritten.`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cli.Usagef("name the file for the private key, as in ctl backup keygen backup.key")
			}
			return cli.CheckMaxArgs(args, 1)
		},
		RunE: func(_ *cobra.Command, args []string) error {
			private, public, err := bucket.GenerateKey()
			if err == nil {
				err = writeSecret(args[0], fmt.Sprintf("# public key: %s\n%s\n", public, private))
			}
			if errors.Is(err, fs.ErrExist) {
				return cli.Errorf("%s exists, and a backup may depend on it; choose another name", args[0])
			} else if err != nil {
				return cli.Errorf("cannot write the private key: %w", err)
			}
			fmt.Fprintf(c.Err, "Wrote the private key to %s. Keep a copy outside the cluster: restores need it.\n",
				args[0])
			return c.Print(map[string]string{"public_key": public}, func(w io.Writer) { fmt.Fprintln(w, public) })
		},
	}
}

// writeSecret creates a file that only its owner can read. It fails if the file exists.
func writeSecret(name, text string) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	if err = cmp.Or(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(name))
	}
	return nil
}

// readRecipients returns the public keys given with --encrypt-to. It validates them here, so that a private key that is
// given by mistake is neither sent to the node nor included in an error message.
func readRecipients(c *cli.Context, values []string) ([]string, error) {
	keys := []string{}
	if len(values) == 1 && values[0] == none {
		return keys, nil
	}

	for _, value := range values {
		text := value
		if !strings.Contains(value, privatePrefix) {
			if data, err := c.ReadInput(value); err == nil {
				text = string(data)
			} else if !strings.HasPrefix(value, publicPrefix) {
				return nil, cli.Usagef("--encrypt-to needs a public key (age1...) or a file of them: %w", err)
			}
		}
		if strings.Contains(text, privatePrefix) {
			return nil, cli.Usagef("--encrypt-to was given a private key; use the public key, which starts with age1")
		}

		before := len(keys)
		for _, line := range textfile.Lines(text) {
			if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
				keys = append(keys, line)
			}
		}
		if len(keys) == before { // an empty list would switch encryption off
			return nil, cli.Usagef("--encrypt-to: %s has no public key", value)
		}
	}

	if _, err := bucket.ParseRecipients(keys); err != nil {
		return nil, cli.Usagef("--encrypt-to: %w", err)
	}
	return keys, nil
}
