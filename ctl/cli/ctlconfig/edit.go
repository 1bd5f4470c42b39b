package ctlconfig

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"helenus/internal/yaml"
)

// Own returns the path of the user's ctl.yaml, which need not exist. Unlike Find, it never returns the one in /etc.
func Own(getenv func(string) string) (string, error) {
	switch {
	case getenv("CTL_CONFIG") != "":
		return filepath.Abs(getenv("CTL_CONFIG"))
	case getenv("XDG_CONFIG_HOME") != "":
		return filepath.Join(getenv("XDG_CONFIG_HOME"), "helenus", "ctl.yaml"), nil
	case getenv("HOME") != "":
		return filepath.Join(getenv("HOME"), ".config", "helenus", "ctl.yaml"), nil
	}
	return "", errors.New("cannot locate ctl.yaml: set HOME or CTL_CONFIG")
}

// Login is what ctl login stores about a cluster.
type Login struct {
	Address, Username, ServerName string
	Password                      string // empty if it is not stored
	TLS                           bool
	CA                            []byte // PEM; empty if the system's CAs are trusted
	CertFile, KeyFile             string // absolute paths
}

// Save stores a login under a cluster's name in the ctl.yaml at path, and makes the cluster the default if there is
// none. The cluster's other keys and the file's comments stay.
//
// The password and the CA go into files in a directory that only the user can read, so that ctl.yaml holds no secret
// and can be shared.
func Save(path, name string, l Login) (isDefault bool, err error) {
	f, text, err := readOwn(path, name)
	if err != nil {
		return false, err
	}
	files := map[string]string{}
	for file, content := range map[string][]byte{"password": []byte(l.Password), "ca.pem": l.CA} {
		at := filepath.Join(loginDir(path, name), file)
		if len(content) > 0 {
			files[file], err = at, writePrivate(at, content)
		} else if err = os.Remove(at); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
		if err != nil {
			return false, err
		}
	}
	var edits []yaml.Edit
	current := f.v.GetString("cluster")
	if current == "" {
		edits = append(edits, yaml.Edit{Path: []string{"cluster"}, Value: name})
	}
	for _, key := range []struct {
		name  string
		value any
	}{
		{keyAddress, l.Address}, {keySSH, ""}, {"username", l.Username}, {"password", ""},
		{"password-file", files["password"]}, {"ssl", l.TLS}, {"certfile", files["ca.pem"]},
		{"server-name", l.ServerName}, {"usercert", l.CertFile}, {"userkey", l.KeyFile},
	} {
		if key.value == "" || key.value == false {
			key.value = nil
		}
		edits = append(edits, yaml.Edit{Path: []string{"clusters", name, key.name}, Value: key.value})
	}
	return current == "" || strings.EqualFold(current, name), rewrite(path, text, edits)
}

// Remove deletes a cluster from the ctl.yaml at path, with the files that Save wrote.
func Remove(path, name string) error {
	f, text, err := readOwn(path, name)
	if err != nil {
		return err
	}
	c, err := f.Cluster(name)
	if err != nil {
		return err
	}
	edits := []yaml.Edit{{Path: []string{"clusters", name}}}
	if c.Default {
		edits = append(edits, yaml.Edit{Path: []string{"cluster"}})
	}
	return errors.Join(os.RemoveAll(loginDir(path, name)), rewrite(path, text, edits))
}

// CheckName returns an error unless name can be both a key of ctl.yaml and the name of a directory.
func CheckName(name string) error {
	const allowed = "abcdefghijklmnopqrstuvwxyz0123456789._-"
	if name == "" || name[0] == '.' || strings.Trim(strings.ToLower(name), allowed) != "" {
		return fmt.Errorf("invalid cluster name %q; use letters, digits, dots, hyphens and underscores", name)
	}
	return nil
}

func loginDir(path, name string) string {
	return filepath.Join(filepath.Dir(path), "logins", strings.ToLower(name))
}

// readOwn reads a file that is about to be edited, and may not exist yet.
func readOwn(path, name string) (*File, []byte, error) {
	if err := CheckName(name); err != nil {
		return nil, nil, err
	}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		path = ""
	} else if err != nil {
		return nil, nil, err
	}
	f, err := Read(path, "")
	return f, text, err
}

func rewrite(path string, text []byte, edits []yaml.Edit) error {
	text, err := yaml.Apply(text, edits)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target // keep a link into the user's dotfiles
	}
	return writePrivate(path, text)
}

// writePrivate atomically replaces a file with one that only the user can read.
func writePrivate(path string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".new-*")
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // the first error is the one to report
	}
	return err
}
