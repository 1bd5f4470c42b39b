// Package ctlconfig reads ctl.yaml, which names the user's clusters and sets default values for ctl's flags.
//
// The main types are File and Cluster. ctl/cli reads the file before each command. This is the only package that
// imports viper.
package ctlconfig

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cast"
	"github.com/spf13/viper"

	"helenus/internal/textfile"
	"helenus/internal/yaml"
)

// delimiter separates the parts of a viper key. The default "." would not do, because cluster names may contain dots.
const delimiter = "::"

// The keys of a cluster that are not flags.
const (
	keyAddress = "address"
	keySSH     = "ssh"
)

// File is a parsed ctl.yaml. Its keys are case-insensitive.
type File struct {
	Path  string // empty if there is no file
	home  string
	viper *viper.Viper
}

// Cluster says how to reach a cluster.
type Cluster struct {
	Name    string `json:"name"`
	Address string `json:"address"`       // a node's admin API; empty means 127.0.0.1:7199
	SSH     string `json:"ssh,omitempty"` // ssh destination to tunnel through; empty means connect directly
	Default bool   `json:"usual"`         // used when no cluster is named

	isStored bool
}

// IsStored reports whether ctl login or ctl up has written the cluster's entry; see File.Login.
func (c *Cluster) IsStored() bool { return c.isStored }

// Find returns the path of ctl.yaml: $CTL_CONFIG if it is set, or else the first that exists in the user's
// configuration directory and /etc/helenus. It returns "" if there is none.
func Find(getenv func(string) string) string {
	if named := getenv("CTL_CONFIG"); named != "" {
		return named
	}
	var places []string
	if dir := getenv("XDG_CONFIG_HOME"); dir != "" {
		places = append(places, dir)
	} else if home := getenv("HOME"); home != "" {
		places = append(places, filepath.Join(home, ".config"))
	}
	for _, dir := range append(places, "/etc") {
		path := filepath.Join(dir, "helenus", "ctl.yaml")
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	return ""
}

// Read parses the file at path, or returns an empty File if path is "". home replaces a leading "~" in values.
func Read(path, home string) (*File, error) {
	f := &File{Path: path, home: home, viper: viper.NewWithOptions(viper.KeyDelimiter(delimiter))}
	if path == "" {
		return f, nil
	}
	text, err := textfile.Read(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s does not exist", path)
	}
	if err != nil {
		return nil, err
	}

	if err := yaml.CheckLimits(text); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	f.viper.SetConfigType("yaml")
	if err := f.viper.ReadConfig(bytes.NewReader(text)); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	for key := range f.viper.AllSettings() {
		if key != "cluster" && key != "clusters" && key != "defaults" {
			return nil, fmt.Errorf("%s: unknown key %s; valid keys are cluster, clusters and defaults", path, key)
		}
	}
	return f, nil
}

// Clusters returns the file's clusters, sorted by name.
func (f *File) Clusters() []Cluster {
	out := []Cluster{}
	for _, name := range slices.Sorted(maps.Keys(f.viper.GetStringMap("clusters"))) {
		c := Cluster{
			Name:    name,
			Address: f.text("clusters", name, keyAddress),
			SSH:     f.text("clusters", name, keySSH),
			Default: strings.EqualFold(name, f.viper.GetString("cluster")),
		}
		c.isStored = f.wasStored(&c)
		out = append(out, c)
	}
	return out
}

// Cluster returns the named cluster. If name is "", it returns the default cluster, or nil if there is none.
func (f *File) Cluster(name string) (*Cluster, error) {
	if name == "" {
		name = f.viper.GetString("cluster")
	}
	if name == "" {
		return nil, nil
	}
	var names []string
	for _, c := range f.Clusters() {
		if strings.EqualFold(c.Name, name) {
			return &c, nil
		}
		names = append(names, c.Name)
	}
	switch {
	case f.Path == "":
		return nil, fmt.Errorf("unknown cluster %s: ~/.config/helenus/ctl.yaml does not exist", name)
	case len(names) == 0:
		return nil, fmt.Errorf("unknown cluster %s: %s defines no clusters", name, f.Path)
	}
	return nil, fmt.Errorf("unknown cluster %s: %s has %s", name, f.Path, strings.Join(names, ", "))
}

func (f *File) text(key ...string) string {
	return f.expand(cast.ToString(f.viper.Get(strings.Join(key, delimiter))))
}

func (f *File) expand(text string) string {
	if rest, ok := strings.CutPrefix(text, "~/"); ok && f.home != "" {
		return filepath.Join(f.home, rest)
	}
	return text
}

// Flag returns the configured value of a flag. command is the command path without "ctl", and c may be nil. The
// cluster's section takes precedence over the defaults; within each, the most specific command path wins. The parts
// of a stored login are no flags, but they hide the defaults.
func (f *File) Flag(c *Cluster, command []string, flag string) (string, bool) {
	places := [][]string{{"defaults"}}
	if c != nil {
		places = [][]string{{"clusters", c.Name}, {"defaults"}}
	}
	for _, place := range places {
		for words := len(command); words >= 0; words-- {
			isEntry := words == 0 && place[0] == "clusters"
			if isEntry && c.isStored && f.loginValue(c, flag) != "" {
				return "", false
			}
			key := strings.Join(slices.Concat(place, command[:words], []string{flag}), delimiter)
			switch value := f.viper.Get(key).(type) {
			case nil, map[string]any: // unset, or the section of a subcommand with the flag's name
			case []any:
				return strings.Join(cast.ToStringSlice(value), ","), true
			default:
				return f.expand(cast.ToString(value)), true
			}
		}
	}
	return "", false
}

// Unknown returns the first key in the file for which known returns false, or "" if all keys are valid.
func (f *File) Unknown(known func(command []string, flag string) bool) string {
	for _, key := range slices.Sorted(slices.Values(f.viper.AllKeys())) {
		words := strings.Split(key, delimiter)
		switch {
		case words[0] == "defaults":
			words = words[1:]
		case words[0] == "clusters" && len(words) == 3 && (words[2] == keyAddress || words[2] == keySSH):
			continue
		case words[0] == "clusters" && len(words) > 2:
			words = words[2:]
		default:
			continue
		}
		if last := len(words) - 1; last < 0 || !known(words[:last], words[last]) {
			return strings.ReplaceAll(key, delimiter, ": ")
		}
	}
	return ""
}
