package daemon

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"helenus/agent/config"
)

// What the OS packages install.
const (
	serviceName = "helenus" // also the name of its user
	serviceHome = "/var/lib/helenus"
	unitFile    = "/usr/lib/systemd/system/helenus.service"
	dropInFile  = "/etc/systemd/system/helenus.service.d/data.conf"
)

// hasService reports whether systemd is running and has a unit that reads the configuration file.
func (s *setup) hasService() bool {
	_, noSystemd := os.Stat("/run/systemd/system")
	_, noUnit := os.Stat(unitFile)
	return s.file == defaultConfigPath && noSystemd == nil && noUnit == nil
}

// startService enables the service and returns once the node serves clients. restart also restarts a running node.
func startService(ctx context.Context, c *config.Config, restart bool) error {
	// The unit makes everything but serviceHome read-only. The hints are kept next to the commit log.
	var outside []string
	for _, dir := range append(slices.Clone(c.DataDirectories), filepath.Dir(c.CommitLogDirectory)) {
		if !strings.HasPrefix(dir+"/", serviceHome+"/") {
			outside = append(outside, strconv.Quote(dir))
		}
	}
	if len(outside) > 0 {
		if err := writePublic(dropInFile, "[Service]\nReadWritePaths="+strings.Join(outside, " ")+"\n"); err != nil {
			return err
		}
	}
	start := "start"
	if restart {
		start = "restart"
	}
	for _, args := range [][]string{{"daemon-reload"}, {"enable", "--quiet", serviceName}, {start, serviceName}} {
		if out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput(); err != nil {
			return fmt.Errorf("the node is configured, but `systemctl %s` failed: %w: %s\nSee `journalctl -u %s -e`, "+
				"then run this command again", strings.Join(args, " "), err, bytes.TrimSpace(out), serviceName)
		}
	}
	return nil
}

// asServiceUser creates the node's directories and calls work. If this process is root and sets up the packaged
// service, the directories are given to the service's user, and work runs as that user. Its files then have the right
// owner, and a symbolic link that the user has planted cannot redirect root's writes.
func (s *setup) asServiceUser(dirs []string, work func() error) (err error) {
	u, noUser := user.Lookup(serviceName)
	if os.Geteuid() != 0 || s.file != defaultConfigPath || noUser != nil {
		return work()
	}
	uid, err1 := strconv.Atoi(u.Uid)
	gid, err2 := strconv.Atoi(u.Gid)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	for _, dir := range dirs {
		// The agent creates dir and its siblings, such as the hints directory, so it needs to own the parent. A parent
		// that has other content, such as /mnt, is left alone; the error of work then says what is missing.
		parent := filepath.Dir(dir)
		if err := os.MkdirAll(parent, 0o755); err != nil {
			return err
		}
		if isUnused(parent) {
			if err := os.Lchown(parent, uid, gid); err != nil {
				return err
			}
		}
	}
	defer func() { err = errors.Join(err, syscall.Seteuid(0), syscall.Setegid(0)) }()
	if err := errors.Join(syscall.Setegid(gid), syscall.Seteuid(uid)); err != nil {
		return err
	}
	if err = work(); errors.Is(err, os.ErrPermission) {
		err = fmt.Errorf("%w. The service runs as user %s, who must own the directory", err, serviceName)
	}
	return err
}

// isUnused reports whether a directory is empty, or is the root of a new file system.
func isUnused(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err == nil && (len(entries) == 0 || len(entries) == 1 && entries[0].Name() == "lost+found")
}
