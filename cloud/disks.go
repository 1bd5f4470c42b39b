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
	"time"

	"helenus/internal/pause"
)

// instanceStoreModel distinguishes instance-store disks from EBS volumes, which are NVMe devices too.
const instanceStoreModel = "Amazon EC2 NVMe Instance Storage"

// labelPrefix starts the label of the file systems that Disks creates.
const labelPrefix = "helenus"

// Disks formats and mounts the instance-store disks and EBS volumes of this instance.
type Disks struct {
	Root string // the directory that has dev, sys and etc; "/" except in tests
	// Run runs a program and returns its standard output.
	Run func(ctx context.Context, program string, args ...string) (string, error)
}

// HostDisks returns the Disks of this host.
func HostDisks() Disks {
	return Disks{"/", func(ctx context.Context, program string, args ...string) (string, error) {
		out, err := exec.CommandContext(ctx, program, args...).Output()
		if failed, ok := errors.AsType[*exec.ExitError](err); ok {
			err = fmt.Errorf("%s: %w: %s", program, err, strings.TrimSpace(string(failed.Stderr)))
		}
		return strings.TrimSpace(string(out)), err
	}}
}

// InstanceStore returns the paths of the local disks, such as /dev/nvme1n1.
func (d Disks) InstanceStore() (out []string) {
	models, _ := filepath.Glob(filepath.Join(d.Root, "sys/block/nvme*/device/model")) // the pattern is valid
	for _, file := range models {
		if model, _ := os.ReadFile(file); strings.TrimSpace(string(model)) == instanceStoreModel {
			out = append(out, "/dev/"+filepath.Base(filepath.Dir(filepath.Dir(file))))
		}
	}
	return out
}

// MountInstanceStore formats the blank local disks, mounts all of them below parent, and adds them to /etc/fstab. It
// returns the mount points. It keeps the file systems of an earlier call, and changes nothing if a disk has any other
// content.
func (d Disks) MountInstanceStore(ctx context.Context, parent string) (dirs []string, err error) {
	devices := d.InstanceStore()
	if len(devices) == 0 {
		return nil, errors.New("this instance has no instance-store NVMe disk; choose an instance type that has " +
			"one, or use --data")
	}

	// Inspect every disk before formatting any, so that nothing is changed if one of them has other content.
	var blank []string
	labeled := map[string]bool{}
	for _, device := range devices {
		label, err := d.label(ctx, device)
		if err != nil {
			return nil, err
		}
		labeled[label] = true
		if label == "" {
			blank = append(blank, device)
		}
	}

	// The kernel may number the devices differently after a reboot, so the labels decide the mount points.
	for i := range devices {
		label := fmt.Sprint(labelPrefix, i)
		dir := filepath.Join(parent, fmt.Sprint("nvme", i))
		if !labeled[label] && len(blank) > 0 {
			if err := d.format(ctx, blank[0], label); err != nil {
				return nil, err
			}
			blank = blank[1:]
		}
		if err := d.mount(ctx, "LABEL="+label, dir); err != nil {
			return nil, err
		}
		dirs = append(dirs, dir)
	}
	return dirs, nil
}

// MountVolume waits for the device of an attached EBS volume, mounts it at dir, and adds it to /etc/fstab. It formats
// the volume only if that is blank and isNew is set, because a corrupt file system can look blank too.
func (d Disks) MountVolume(ctx context.Context, id, dir string, isNew bool) error {
	device := "/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_" + strings.ReplaceAll(id, "-", "")
	if err := d.await(ctx, device); err != nil {
		return err
	}
	if isNew {
		label, err := d.label(ctx, device)
		if err == nil && label == "" {
			err = d.format(ctx, device, labelPrefix)
		}
		if err != nil {
			return err
		}
	}
	return d.mount(ctx, device, dir)
}

// await returns when a device exists.
func (d Disks) await(ctx context.Context, device string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for {
		if _, err := os.Stat(filepath.Join(d.Root, device)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if !pause.For(ctx, time.Second) {
			return fmt.Errorf("%s has not appeared; it needs udev and an instance type with NVMe volumes", device)
		}
	}
}

func (d Disks) format(ctx context.Context, device, label string) error {
	// New disks arrive trimmed, and discarding them again takes minutes.
	_, err := d.Run(ctx, "mkfs.ext4", "-q", "-m", "0", "-E", "nodiscard", "-L", label, device)
	return err
}

// label returns the label that Disks has given to a disk, or "" if the disk is blank.
func (d Disks) label(ctx context.Context, device string) (string, error) {
	const nothingFound = 2 // blkid's exit status
	found, err := d.Run(ctx, "blkid", "--probe", "--output", "export", device)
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

func (d Disks) mount(ctx context.Context, source, dir string) error {
	fstab := filepath.Join(d.Root, "etc/fstab")
	text, err := os.ReadFile(fstab)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// With nofail the instance still boots after a stop has erased the disk. That also removes the ordering that makes
	// services wait for the mount, so it is added back. A volume that is taken over may come from anyone who can tag
	// one, so its devices and setuid programs must have no effect.
	start := fmt.Sprintf("\n%s %s ext4 ", source, dir)
	entry := start + "noatime,nosuid,nodev,nofail,x-systemd.before=helenus.service 0 2\n"
	if !strings.Contains(string(text), start) {
		f, err := os.OpenFile(fstab, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
		if err != nil {
			return err
		}
		_, err = f.WriteString(entry)
		if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	if _, notMounted := d.Run(ctx, "mountpoint", "-q", dir); notMounted != nil {
		if err = os.MkdirAll(filepath.Join(d.Root, dir), 0o755); err == nil {
			_, err = d.Run(ctx, "mount", dir)
		}
		return err
	}
	return nil
}
