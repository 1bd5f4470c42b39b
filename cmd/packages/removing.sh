#!/bin/sh
# Stops the node when the package is removed, but not on upgrade. dpkg passes a word, and rpm the number of versions that
# remain. apk passes a version, and runs this script only on removal.
set -e
case "$1" in
  remove | 0 | *.*) [ ! -d /run/systemd/system ] || systemctl disable --now helenus || true ;;
esac
