package ctlconfig

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"helenus/internal/textfile"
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

	// An entry that was renamed or copied keeps its files, and would send the new password to its own address.
	for _, other := range f.othersUsing(name, name) {
		if other.Address != l.Address || f.loginValue(&other, "username") != l.Username {
			return false, fmt.Errorf("cluster %s uses the files in %s; choose another name, or first repeat ctl login "+
				"%[1]s, which moves them", other.Name, loginDir(path, name))
		}
	}

	l.dir = loginDir(path, name)
	files := map[string]string{}
	for file, content := range map[string][]byte{passwordFile: []byte(l.Password), caFile: l.CA} {
		if err := l.writeFile(file, content); err != nil {
			return false, err
		}
		if len(content) > 0 {
			files[file] = filepath.Join(l.dir, file)
		}
	}
	if err := l.writeRoster(); err != nil {
		return false, err
	}

	var edits []yaml.Edit
	current := f.viper.GetString("cluster")
	if current == "" {
		edits = append(edits, yaml.Edit{Path: []string{"cluster"}, Value: name})
	}
	for _, key := range []struct {
		name  string
		value any
	}{
		{keyAddress, l.Address}, {keySSH, ""}, {"username", l.Username}, {"password", ""},
		{"password-file", files[passwordFile]}, {"ssl", l.TLS}, {"certfile", files[caFile]},
		{"server-name", l.ServerName}, {"usercert", l.CertFile}, {"userkey", l.KeyFile},
	} {
		if key.value == "" || key.value == false {
			key.value = nil
		}
		edits = append(edits, yaml.Edit{Path: []string{"clusters", name, key.name}, Value: key.value})
	}
	if err := rewrite(path, text, edits); err != nil {
		return false, err
	}

	isDefault = current == "" || strings.EqualFold(current, name)
	if former, _ := f.Cluster(name); former != nil && f.loginName(former) != strings.ToLower(name) {
		return isDefault, f.removeFiles(former)
	}
	return isDefault, nil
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
	return errors.Join(f.removeFiles(c), rewrite(path, text, edits))
}

// removeFiles deletes the files of a cluster's login, unless another entry uses them too.
func (f *File) removeFiles(c *Cluster) error {
	login := f.loginName(c)
	if len(f.othersUsing(login, c.Name)) > 0 {
		return nil
	}
	return os.RemoveAll(loginDir(f.Path, login))
}

// othersUsing returns the clusters whose files are stored under the name login, apart from the cluster named except.
func (f *File) othersUsing(login, except string) []Cluster {
	return slices.DeleteFunc(f.Clusters(), func(c Cluster) bool {
		return !c.isStored || strings.EqualFold(c.Name, except) || !strings.EqualFold(f.loginName(&c), login)
	})
}

// ClearDefault leaves the ctl.yaml at path without a default cluster, if that is the named one.
func ClearDefault(path, name string) error {
	f, text, err := readOwn(path, name)
	if err != nil || !strings.EqualFold(f.viper.GetString("cluster"), name) {
		return err
	}
	return rewrite(path, text, []yaml.Edit{{Path: []string{"cluster"}}})
}

// CheckName returns an error unless name can be both a key of ctl.yaml and the name of a directory.
func CheckName(name string) error {
	const allowed = "abcdefghijklmnopqrstuvwxyz0123456789._-"
	if name == "" || name[0] == '.' || strings.Trim(strings.ToLower(name), allowed) != "" {
		return fmt.Errorf("invalid cluster name %q; use letters, digits, dots, hyphens and underscores", name)
	}
	return nil
}

// readOwn reads a file that is about to be edited, and may not exist yet.
func readOwn(path, name string) (*File, []byte, error) {
	if err := CheckName(name); err != nil {
		return nil, nil, err
	}
	// Scripts set CTL_CONFIG=/dev/null, which root could replace with a file.
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, nil, fmt.Errorf("%s is not a regular file", path)
	}
	text, err := textfile.Read(path)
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
