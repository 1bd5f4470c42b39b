package cql

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/ctl/cql/cqlshell"
	"helenus/internal/textfile"
)

// cqlshrc holds the settings of cqlsh's configuration file that say where and how to connect.
type cqlshrc struct {
	path, home string
	sections   iniFile
	login      cqlshell.Login
}

// iniFile has the values of a file by section and key. Keys are in lower case.
type iniFile map[string]map[string]string

// defaultSection has values that every other section of a file inherits, as in Python's configparser.
const defaultSection = "DEFAULT"

func readINI(path string) (iniFile, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}

	file := iniFile{}
	var section map[string]string
	for _, p := range textfile.Properties(text) {
		switch {
		case strings.HasPrefix(p.Key, "["):
			name, _, _ := strings.Cut(cmp.Or(p.Key[1:], p.Value), "]")
			if file[name] == nil {
				file[name] = map[string]string{}
			}
			section = file[name]
		case section == nil:
			return nil, fmt.Errorf("%s:%d: expected a section, such as [connection]", path, p.Line)
		default:
			section[strings.ToLower(p.Key)] = p.Value
		}
	}

	for _, section := range file {
		for key, value := range file[defaultSection] {
			if _, ok := section[key]; !ok {
				section[key] = value
			}
		}
	}
	return file, nil
}

// readCqlshrc reads the files that the flags name, or else cqlsh's default files. It returns nil if they have
// no host, login or TLS setting.
func readCqlshrc(c *cli.Context, o *cqlOptions) (*cqlshrc, error) {
	rc := &cqlshrc{home: c.Getenv("HOME")}
	read := func(given, name string) (string, iniFile, error) {
		if given == "" && rc.home == "" {
			return "", nil, nil
		}
		path := cmp.Or(cqlshell.ExpandHome(given, rc.home), filepath.Join(rc.home, ".cassandra", name))
		file, err := readINI(path)
		if given == "" && errors.Is(err, fs.ErrNotExist) {
			return path, nil, nil
		}
		return path, file, err
	}

	var err error
	rc.path, rc.sections, err = read(o.cqlshrc, "cqlshrc")
	if err != nil {
		return nil, err
	}
	path, credentials, err := read(cmp.Or(o.credentials, rc.sections["authentication"]["credentials"]), "credentials")
	if err != nil {
		return nil, err
	}
	if info, err := os.Stat(path); err == nil && info.Mode().Perm()&0o077 != 0 {
		fmt.Fprintf(c.Err, "Warning: %s is ignored, because other users can access it; run chmod 600 on it.\n", path)
		credentials = nil
	}

	for _, section := range []map[string]string{credentials["PlainTextAuthProvider"], credentials["plain_text_auth"],
		rc.sections["auth_provider"], rc.sections["authentication"]} {
		rc.login.Username = cmp.Or(rc.login.Username, section["username"])
		rc.login.Password = cmp.Or(rc.login.Password, section["password"])
	}

	hasSettings := slices.ContainsFunc([]string{"connection", "authentication", "auth_provider", "ssl", "certfiles"},
		func(name string) bool { return len(rc.sections[name]) > 0 })
	if !hasSettings && rc.login == (cqlshell.Login{}) {
		return nil, nil
	}
	return rc, nil
}

// configure sets what the command line leaves open. The settings of cqlshrc replace those of ctl.yaml as a whole, so
// that neither a stored login goes to the host of cqlshrc, nor its password to a cluster of ctl.yaml.
func configure(c *cli.Context, cmd *cobra.Command, args []string, o *cqlOptions) (err error) {
	if IsCqlsh(c.Name) && !c.NamesCluster() {
		o.rc, err = readCqlshrc(c, o)
		if err != nil {
			return cli.Usagef("%v", err)
		}
	}
	if o.rc == nil {
		return cmd.Root().PersistentPreRunE(cmd, args)
	}

	return c.ApplySettings(cmd, o.rc.path, func(given map[string]bool) (map[string]string, error) {
		host, _ := hostAndPort(c, args, o.rc)
		return o.rc.flags(c, host, given)
	})
}

// get returns a value, or "". rc may be nil.
func (rc *cqlshrc) get(section, key string) string {
	if rc == nil {
		return ""
	}
	return rc.sections[section][key]
}

// flags returns the values that the file has for flags. given has those that the command line or a variable has set.
func (rc *cqlshrc) flags(c *cli.Context, host string, given map[string]bool) (map[string]string, error) {
	if class := rc.get("auth_provider", "classname"); class != "" && class != "PlainTextAuthProvider" {
		return nil, fmt.Errorf("[auth_provider] classname = %s is not supported; use a username and password", class)
	}
	values := map[string]string{
		"keyspace":        rc.get("authentication", "keyspace"),
		"connect-timeout": rc.get("connection", "timeout"),
		"request-timeout": rc.get("connection", "request_timeout"),
		"username":        rc.login.Username,
	}
	isOtherUser := given["username"] && rc.login.Username != "" && c.Access.Username != rc.login.Username
	if !isOtherUser && !given["password-file"] {
		values["password"] = rc.login.Password
	}

	usesTLS, err := rc.usesTLS(c.Access.TLS, given["ssl"])
	if err != nil || !usesTLS {
		return values, err
	}
	values["ssl"] = "true"
	if c.Getenv("SSL_CERTFILE") == "" {
		file := cmp.Or(rc.get("certfiles", strings.ToLower(host)), rc.get("ssl", "certfile"))
		values["certfile"] = cqlshell.ExpandHome(file, rc.home)
	}
	if !given["usercert"] && !given["userkey"] {
		values["usercert"] = cqlshell.ExpandHome(rc.get("ssl", "usercert"), rc.home)
		values["userkey"] = cqlshell.ExpandHome(rc.get("ssl", "userkey"), rc.home)
	}
	c.Access.TLS.SkipVerify = strings.EqualFold(rc.get("ssl", "validate"), "false") && !given["certfile"]
	return values, rc.checkTLS()
}

// sslFactory is how the files of older versions of cqlsh turn TLS on.
const sslFactory = "cqlshlib.ssl.ssl_transport_factory"

// usesTLS reports whether the connection has TLS, given the flags and whether --ssl is among them.
func (rc *cqlshrc) usesTLS(flags cli.TLSOptions, isGiven bool) (bool, error) {
	if isGiven {
		return flags.Enabled, nil
	}
	hasFiles := flags.CAFile+flags.CertFile+flags.KeyFile != ""
	switch value := rc.get("connection", "ssl"); strings.ToLower(value) {
	case "true", "yes", "on", "1":
		return true, nil
	case "false", "no", "off", "0":
		return hasFiles, nil
	case "":
		return hasFiles || rc.get("connection", "factory") == sslFactory, nil
	default:
		return false, fmt.Errorf("[connection] ssl is %q, expected true or false", value)
	}
}

// checkTLS returns an error for a TLS setting that would have no effect.
func (rc *cqlshrc) checkTLS() error {
	for _, key := range slices.Sorted(maps.Keys(rc.sections["ssl"])) {
		_, isInherited := rc.sections[defaultSection][key]
		if !isInherited && !slices.Contains([]string{"certfile", "usercert", "userkey", "validate", "version"}, key) {
			return fmt.Errorf("[ssl] %s is not supported; remove it", key)
		}
	}
	if v := rc.get("ssl", "version"); !slices.Contains([]string{"", "TLS", "SSLv23", "TLSv1_2", "TLSv1.2"}, v) {
		return fmt.Errorf("[ssl] version = %s is not supported; remove it, and TLS 1.2 or 1.3 is negotiated", v)
	}
	return nil
}
