// Package textfile reads the text files and pipes that people supply: whole, by lines, as CSV or as properties.
//
// Editors on Windows start a file with a byte order mark, and PowerShell writes UTF-16. Every function that takes a
// file or a reader removes the mark and converts UTF-16 to UTF-8, so parsers see only UTF-8. Other bytes pass through
// unchanged. A comment in Latin-1 therefore does no harm, and neither does reading a binary keystore; a parser of data
// must check that its text is valid.
//
// # Limits
//
// Input that exceeds a limit is refused before it is parsed.
//
//   - Configuration files, profiles, certificates, and anything fetched from a URL may have 4 MiB.
//   - Rings, plans, rate traces and results of ctl stress may have 256 MiB.
//   - Scripts and CSV files have no limit, except 256 MiB for one statement or row.
//   - YAML may have 64 levels of nesting, 5,000 keys in a mapping, 1,024 bytes in a key and the keys above it, and
//     50,000 punctuation marks.
//   - JSON may have 10,000 levels of nesting.
package textfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/text/transform"
)

// Limits on the size of a file that is read whole.
const (
	// SettingsBytesMax is for configuration files, profiles, keys and passwords.
	SettingsBytesMax = 4 << 20
	// DataBytesMax is for files that grow with a cluster or a run, such as rings, plans and results.
	DataBytesMax = 256 << 20
)

// Read returns the text of a file of at most SettingsBytesMax bytes. An error is an *fs.PathError.
func Read(name string) ([]byte, error) { return ReadUpTo(name, SettingsBytesMax) }

// ReadUpTo is like Read, with another limit.
func ReadUpTo(name string, bytesMax int64) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	if info, err := f.Stat(); err == nil && info.Size() > bytesMax {
		return nil, tooLarge(name, bytesMax)
	}
	return ReadAll(f, name, bytesMax)
}

// ReadAll returns the text in r, which must have at most bytesMax bytes. An error is an *fs.PathError for name.
func ReadAll(r io.Reader, name string, bytesMax int64) ([]byte, error) {
	limited := &io.LimitedReader{R: r, N: bytesMax + 1}
	text, err := io.ReadAll(transform.NewReader(limited, Encoding{}.newDecoder()))
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	if err != nil {
		return nil, &fs.PathError{Op: "read", Path: name, Err: err}
	}
	if limited.N == 0 {
		return nil, tooLarge(name, bytesMax)
	}
	return text, nil
}

func tooLarge(name string, bytesMax int64) error {
	err := fmt.Errorf("it is larger than the limit of %d bytes", bytesMax)
	return &fs.PathError{Op: "read", Path: name, Err: err}
}
