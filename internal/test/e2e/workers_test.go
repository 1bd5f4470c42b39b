//go:build linux

package e2e

import (
	"encoding/base64"
	"encoding/gob"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"helenus/internal/test/systemd"
	"helenus/stress"
)

// TestStressWorkers runs ctl stress --clients through the sshd of three hosts. A fourth has the node and the
// coordinator.
func TestStressWorkers(t *testing.T) {
	hosts := systemd.New(t, 4)
	dir := buildPrograms(t)
	main := hosts[0]
	workers := hosts[1:]
	for _, h := range hosts {
		h.Boot()
	}
	main.AwaitStartup()
	main.Copy(dir+"/ctl", "/usr/bin/ctl")
	main.Copy(dir+"/helenus-agent", "/usr/bin/helenus-agent")
	key := main.Run(
		"chmod +x /usr/bin/ctl /usr/bin/helenus-agent; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; " +
			"echo StrictHostKeyChecking no >.ssh/config; cat .ssh/id_ed25519.pub",
	)
	var clients []string
	for _, h := range workers {
		h.AwaitStartup()
		h.Copy(dir+"/ctl", "/opt/ctl")
		h.Run("chmod +x /opt/ctl; useradd --create-home --password '*' ops")
		h.WriteFile("/home/ops/.ssh/authorized_keys", []byte(key+"\n"), 0o644)
		h.WriteFile("/usr/bin/ctl", []byte("#!/bin/sh\n/opt/ctl \"$@\" | tee replies\n"), 0o755)
		clients = append(clients, "ops@"+h.Net.Address.String())
	}
	node, all := main.Net.Address.String(), " --clients "+strings.Join(clients, ",")
	main.WriteFile(
		"/root/node.yaml",
		fmt.Appendf(nil, "{listen_address: %[1]s, rpc_address: %[1]s, seed_provider: %[1]s, "+
			"data_file_directories: [/root/data], commitlog_directory: /root/log, memory_limit: 256MiB}", node),
		0o644,
	)
	main.Run("systemd-run helenus-agent --config /root/node.yaml")
	main.Await("ctl stress builtin write -n 3001 --table one --node " + node)

	var merged stress.Result
	text := main.Run("ctl -o json stress builtin write -n 3001 --table three --node " + node + all +
		" 2>out || cat out")
	if err := json.Unmarshal([]byte(text), &merged); err != nil {
		t.Fatalf("decoding the merged result: %v\n%s", err, text)
	}
	var parts []*stress.Result
	for _, h := range workers {
		replies := gob.NewDecoder(base64.NewDecoder(base64.StdEncoding,
			strings.NewReader(h.Run("tail -n +2 /home/ops/replies | base64"))))
		var reply struct{ Result *stress.Result }
		for reply.Result == nil {
			if err := replies.Decode(&reply); err != nil {
				t.Fatal(err)
			}
		}
		parts = append(parts, reply.Result)
	}
	if sum := stress.Sum(
		parts,
	); merged.Operations != 3001 || parts[2].Operations != 1000 ||
		merged.Latency != sum.Latency {
		t.Errorf("%d operations with %+v, but the workers have %+v", merged.Operations, merged.Latency, sum.Latency)
	}
	rows := func(table string) string {
		return main.Run("ctl cql "+node+" -e 'PAGING OFF; SELECT * FROM stress."+table+"'", "(3001 rows)")
	}
	if rows("one") != rows("three") {
		t.Error("three workers wrote other rows than one")
	}
	rotated := " --clients " + strings.Join([]string{clients[1], clients[2], clients[0]}, ",")
	main.Run("ctl stress builtin read -n 3001 --order sequential --table three --node "+node+rotated, "[select: 3,001]")

	profile := "ctl stress user profile=p.yaml n=600 %s -pop seq=1..600 -rate threads=9 -node " + node
	main.Run("ctl stress example orders >p.yaml; " + fmt.Sprintf(profile, "'ops(insert=1)'") + all)
	main.Run(fmt.Sprintf(profile, "'ops(validate=1)'")+rotated, "[validate: 600]")

	workers[1].WriteFile("/usr/bin/ctl", []byte("#!/bin/sh\nexec timeout -s KILL 8 /opt/ctl \"$@\"\n"), 0o755)
	main.Fail("ctl stress capacity --slo 'p99<9s' --trial 60s write no-warmup -node "+node+all,
		"lost the worker on "+clients[1])
	main.Fail("ctl stress builtin write -n 9 --node "+node+" --clients nobody@"+node, "start a worker on nobody@")
}
