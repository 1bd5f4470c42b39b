// Package systemd gives tests Debian hosts that boot a real systemd. Package e2e tests the OS packages on them.
//
// A Host is a set of Linux namespaces with an overlay of a shared root file system, on a network of package netns. It
// has sshd, sudo, curl, nft and cloud-init, and its files survive a reboot. Hosts need root and HELENUS_WITH=systemd,
// because the root file system is downloaded from Debian on first use and kept in the user's cache directory.
package systemd
