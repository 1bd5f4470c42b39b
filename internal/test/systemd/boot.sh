# boot.sh IMAGE DIR NAME: runs as process 1 of new namespaces, mounts the host's file systems and becomes systemd.
set -eu
image=$1 dir=$2 name=$3
mount -t overlay overlay -o "lowerdir=$image,upperdir=$dir/upper,workdir=$dir/work" "$dir/root"
cd "$dir/root"

# The kernel is shared with the machine, so the host must not be able to change its settings.
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs run
# The kernel's boot ID would stay the same when the host reboots.
cat /proc/sys/kernel/random/uuid >run/boot_id
mount --bind -o ro run/boot_id proc/sys/kernel/random/boot_id
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom tty; do cp -a "/dev/$device" dev/; done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx

# These units need hardware, or only cost time.
for unit in systemd-sysctl.service systemd-binfmt.service proc-sys-fs-binfmt_misc.automount getty.target \
  systemd-logind.service systemd-random-seed.service systemd-modules-load.service networking.service timers.target \
  dev-hugepages.mount sys-kernel-debug.mount sys-kernel-tracing.mount sys-kernel-config.mount e2scrub_reap.service \
  sys-fs-fuse-connections.mount; do
  ln -sf /dev/null "etc/systemd/system/$unit"
done
[ -d var/lib/cloud/seed ] || touch etc/cloud/cloud-init.disabled
echo '{network: {config: disabled}, locale: false, ssh_genkeytypes: [ed25519], ssh: {emit_keys_to_console: false}}' \
  >etc/cloud/cloud.cfg.d/50-test.cfg
echo "$name" >etc/hostname
echo "127.0.0.1 localhost $name" >etc/hosts
: >etc/resolv.conf

pivot_root . mnt
umount -l /mnt
mount --make-rshared /
exec setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio env -i container=other /lib/systemd/systemd
