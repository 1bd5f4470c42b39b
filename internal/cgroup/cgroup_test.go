package cgroup

import (
	"testing"
	"testing/fstest"
)

func TestMemoryBytes(t *testing.T) {
	const (
		v2 = "30 1 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n"
		v1 = "31 1 0:27 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n32 1 0:28 / /sys/fs/cgroup/memory rw - " +
			"cgroup cgroup rw,memory\n"
		docker  = "32 1 0:28 /docker/abc /sys/fs/cgroup/memory ro master:9 - cgroup cgroup rw,memory\n"
		unit    = "0::/system.slice/helenus.service\n"
		machine = 1000
	)
	for _, tt := range []struct {
		name, own, mounts string
		limits            map[string]string
		want              int64
	}{
		{"no cgroups", "", "", nil, machine},
		{"systemd unit", unit, v2, map[string]string{"system.slice/helenus.service/memory.max": "500",
			"system.slice/memory.max": "max", "system.slice/other.service/memory.max": "1"}, 500},
		{"its slice", unit, v2, map[string]string{"system.slice/helenus.service/memory.max": "500",
			"system.slice/memory.max": "400"}, 400},
		{"MemoryHigh", unit, v2, map[string]string{"system.slice/helenus.service/memory.max": "500",
			"system.slice/helenus.service/memory.high": "450", "system.slice/memory.high": "max"}, 450},
		{"above the machine", unit, v2, map[string]string{"system.slice/memory.max": "2000"}, machine},
		{"v2 container", "0::/\n", v2, map[string]string{"memory.max": "300"}, 300},
		{"outside the namespace", "0::/../other\n", v2, map[string]string{"memory.max": "300"}, 300},
		{"v1", "4:memory:/a/b\n1:cpu:/c\n0::/\n", v1, map[string]string{"memory/a/memory.limit_in_bytes": "200",
			"memory/a/b/memory.limit_in_bytes": "9223372036854771712", "memory/c/memory.limit_in_bytes": "1"}, 200},
		{"v1 container", "4:memory:/docker/abc/in\n", docker, map[string]string{"memory/memory.limit_in_bytes": "200",
			"memory/in/memory.limit_in_bytes": "100"}, 100},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(tt.own)},
			"proc/self/mountinfo": {Data: []byte(tt.mounts)}}
		for name, text := range tt.limits {
			root["sys/fs/cgroup/"+name] = &fstest.MapFile{Data: []byte(text + "\n")}
		}
		if got := MemoryBytes(root, machine); got != tt.want {
			t.Errorf("%s: %d bytes, want %d", tt.name, got, tt.want)
		}
	}
}
