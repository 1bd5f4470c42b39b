package cloud

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// instanceStoreModel distinguishes instance-store disks from EBS volumes, which are NVMe devices too.
const instanceStoreModel = "Amazon EC2 NVMe Instance Storage"

// labelPrefix starts the label of the file systems that Mount creates.
const labelPrefix = "helenus"

// InstanceStore is the set of local NVMe disks of this instance.
type InstanceStore struct {
	Root string // the directory that has sys and etc; "/" except in tests
	// Run runs a program and returns its standard output.
	Run func(ctx context.Context, program string, args ...string) (string, error)
}

// HostInstanceStore returns the InstanceStore of this host.
func HostInstanceStore() InstanceStore {
	return InstanceStore{"/", func(ctx context.Context, program string, args ...string) (string, error) {
		out, err := exec.CommandContext(ctx, program, args...).Output()
		if failed, ok := errors.AsType[*exec.ExitError](err); ok {
			err = fmt.Errorf("%s: %w: %s", program, err, strings.TrimSpace(string(failed.Stderr)))
		}
		return strings.TrimSpace(string(out)), err
	}}
}

// Devices returns the paths of the disks, such as /dev/nvme1n1.
func (s InstanceStore) Devices() (out []string) {
	models, _ := filepath.Glob(filepath.Join(s.Root, "sys/block/nvme*/device/model")) // the pattern is valid
	for _, file := range models {
		if model, _ := os.ReadFile(file); strings.TrimSpace(string(model)) == instanceStoreModel {
			out = append(out, "/dev/"+filepath.Base(filepath.Dir(filepath.Dir(file))))
		}
	}
	return out
}

// Mount formats the blank disks, mounts all disks below parent, and adds them to /etc/fstab. It returns the mount
// points. It keeps the file systems of an earlier call, and changes nothing if a disk has any other content.
func (s InstanceStore) Mount(ctx context.Context, parent string) (dirs []string, err error) {
	devices := s.Devices()
	if len(devices) == 0 {
		return nil, errors.New("this instance has no instance-store NVMe disk; choose an instance type that has " +
			"one, or use --data")
	}
	var blank []string
	labeled := map[string]bool{}
	for _, device := range devices {
		label, err := s.label(ctx, device)
		if err != nil {
			return nil, err
		}
		if labeled[label] = true; label == "" {
			blank = append(blank, device)
		}
	}
	// The kernel may number the devices differently after a reboot, so the labels decide the mount points.
	for i := range devices {
		label, dir := fmt.Sprint(labelPrefix, i), filepath.Join(parent, fmt.Sprint("nvme", i))
		if !labeled[label] && len(blank) > 0 {
			// Instance-store disks arrive trimmed, and discarding them again takes minutes.
			if _, err := s.Run(ctx, "mkfs.ext4", "-q", "-m", "0", "-E", "nodiscard", "-L", label,
				blank[0]); err != nil {
				return nil, err
			}
			blank = blank[1:]
		}
		if err := s.mount(ctx, label, dir); err != nil {
			return nil, err
		}
		dirs = append(dirs, dir)
	}
	return dirs, nil
}

// label returns the label that Mount has given to a disk, or "" if the disk is blank.
func (s InstanceStore) label(ctx context.Context, device string) (string, error) {
	const nothingFound = 2 // blkid's exit status
	found, err := s.Run(ctx, "blkid", "--probe", "--output", "export", device)
	var exit interface{ ExitCode() int }
	if errors.As(err, &exit) && exit.ExitCode() == nothingFound {
		return "", nil
	} else if err != nil {
		return "", err
	}
	for _, field := range strings.Fields(found) {
		if label, ok := strings.CutPrefix(field, "LABEL="); ok && strings.HasPrefix(label, labelPrefix) {
			return label, nil
		}
	}
	return "", fmt.Errorf("%s is not blank, so no disk was formatted; erase it with wipefs if its content is not "+
		"needed, or mount it and use --data", device)
}

func (s InstanceStore) mount(ctx context.Context, label, dir string) error {
	fstab := filepath.Join(s.Root, "etc/fstab")
	text, err := os.ReadFile(fstab)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// With nofail the instance still boots after a stop has erased the disk. That also removes the ordering that makes
	// services wait for the mount, so it is added back.
	entry := fmt.Sprintf("\nLABEL=%s %s ext4 noatime,nofail,x-systemd.before=helenus.service 0 2\n", label, dir)
	if !strings.Contains(string(text), entry) {
		f, err := os.OpenFile(fstab, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
		if err != nil {
			return err
		}
		_, err = f.WriteString(entry)
		if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	if _, notMounted := s.Run(ctx, "mountpoint", "-q", dir); notMounted != nil {
		if err = os.MkdirAll(filepath.Join(s.Root, dir), 0o755); err == nil {
			_, err = s.Run(ctx, "mount", dir)
		}
		return err
	}
	return nil
}
