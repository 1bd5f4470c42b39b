package daemon

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"helenus/agent/cluster/ec2"
	"helenus/agent/cluster/metalog"
	"helenus/agent/config"
	"helenus/agent/platform"
	"helenus/agent/security/ca"
	"helenus/cloud"
	"helenus/internal/vfs"
)

// This file implements --volume; agent/cluster/ec2/doc.go explains the order of its steps.

const (
	// volumeDir is where the node's EBS volume is mounted.
	volumeDir = serviceHome + "/ebs"
	// pendingDir has the host ID and the key of a new node until it has a volume.
	pendingDir = serviceHome + "/pending"
)

func parseVolume(text string) (*cloud.VolumeSpec, error) {
	var spec cloud.VolumeSpec
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&spec); err != nil {
		return nil, err
	}
	if spec.SizeGiB <= 0 {
		return nil, errors.New("size_gib must be positive")
	}
	return &spec, nil
}

// enterWithVolume mounts a volume with a node of the cluster at volumeDir, either an existing node or a new one.
func (s *setup) enterWithVolume(
	ctx context.Context, newcomer ec2.Newcomer, c *config.Config,
) (entered ec2.Entered, err error) {
	for _, dir := range directories(c) {
		if !strings.HasPrefix(dir, volumeDir+"/") {
			return entered, fmt.Errorf("%s would be lost with the instance; --volume needs all directories below %s",
				dir, volumeDir)
		}
	}
	if s.existing != nil {
		return entered, nil // the configuration is written last
	}

	pending := node{store: ca.Store{FS: vfs.NewReal(), DataDir: pendingDir}}
	if err := asServiceUser(s.file, nil, func() (err error) {
		pending.host, err = metalog.HostID(pending.store.FS, platform.MetadataDir(pendingDir), rand.Reader)
		if err == nil {
			entered, err = s.enter(ctx, newcomer, pending, c)
		}
		return err
	}); err != nil {
		return entered, err
	}

	store := ca.Store{FS: pending.store.FS, DataDir: c.DataDirectories[0]}
	if v := entered.Inherited; v.ID == "" {
		err = s.fillVolume(ctx, newcomer, pending, store)
	} else if err = s.openVolume(ctx, v, store); err != nil {
		err = fmt.Errorf("cannot use volume %s: %w; repair it, or have its node replaced: set the volume's tag %s "+
			"to none, and terminate this instance", v.ID, err, cloud.HostTag)
	}
	if err != nil {
		return entered, err
	}

	return entered, os.RemoveAll(pendingDir)
}

// fillVolume creates the volume of a node that has not started yet, and moves the node to store, which is on it.
func (s *setup) fillVolume(ctx context.Context, newcomer ec2.Newcomer, pending node, store ca.Store) error {
	v, err := newcomer.NewVolume(ctx, pending.host)
	if err != nil {
		return err
	}
	if err := s.mountVolume(ctx, v, true); err != nil {
		return err
	}
	return asServiceUser(s.file, nil, func() error {
		id := bytes.NewReader(pending.host[:]) // instead of a random one
		if _, err := metalog.HostID(store.FS, platform.MetadataDir(store.DataDir), id); err != nil {
			return err
		}
		if err := store.FS.SyncDir(volumeDir); err != nil {
			return err
		}
		return pending.store.MoveTo(store)
	})
}

// openVolume mounts an inherited volume, and checks that store, which is on it, has the node that its tag names.
func (s *setup) openVolume(ctx context.Context, v cloud.Volume, store ca.Store) error {
	if err := s.mountVolume(ctx, v, false); err != nil {
		return err
	}
	return asServiceUser(s.file, nil, func() error {
		host := metalog.StoredHostID(store.FS, platform.MetadataDir(store.DataDir))
		if host.String() != v.Host || !store.Belongs(host) {
			return fmt.Errorf("%s does not have the key of node %s", store.DataDir, v.Host)
		}
		s.shared = store.Settings()
		return nil
	})
}

// mountVolume mounts a volume and gives its files to the owner of serviceHome, whose user ID differs between images.
func (s *setup) mountVolume(ctx context.Context, v cloud.Volume, isNew bool) error {
	disks := cloud.HostDisks()
	if err := disks.MountVolume(ctx, v.ID, volumeDir, isNew); err != nil {
		return err
	}
	fmt.Fprintf(s.out, "Volume %s is mounted at %s.\n", v.ID, volumeDir)
	_, err := disks.Run(ctx, "chown", "--recursive", "--no-dereference", "--reference", serviceHome, volumeDir)
	return err
}
