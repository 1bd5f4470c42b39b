# image.sh DIR: builds the root file system that all hosts share, unless DIR exists.
set -eu
exec 9>"$1.lock"
flock 9
[ ! -d "$1" ] || exit 0
rm -rf "$1.new"
mmdebstrap --quiet --mode=root --variant=apt \
  --include=systemd,systemd-sysv,dbus,openssh-server,sudo,iproute2,curl,nftables,cloud-init,e2fsprogs \
  bookworm "$1.new" 'deb http://deb.debian.org/debian bookworm main'
mv "$1.new" "$1"
