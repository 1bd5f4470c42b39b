package migrate

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"helenus/internal/test/machine"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/internal/test/testlog"
)

// TestThroughProxy follows the guide with the real zdm-proxy and the Python driver. Cassandra, Helenus, the proxy and
// the operator each have a host, and both clusters need TLS and passwords. At the end, Helenus is killed under
// load, and Cassandra must have every acknowledged write.
func TestThroughProxy(t *testing.T) {
	program := testenv.ZDMProxy(t)
	testenv.Need(t, testenv.Cassandra, "keytool")
	python := peer.Clients(t).Run(t, "-c", "import sys; print(sys.executable, end='')")
	script, err := filepath.Abs("testdata/application.py")
	if err != nil {
		t.Fatal(err)
	}
	application := python + " " + script
	hosts, source := machine.New(t, 3)
	// The hosts are 10.0.0.1 to 3; the source is 10.0.0.4.
	target := hosts[0]
	proxy := hosts[1]
	operator := hosts[2]

	startSource(t, source, operator.Path("source.pem"))
	target.Run("helenus-agent init --address 10.0.0.1 --set materialized_views_enabled=true " +
		"--set dynamic_data_masking_enabled=true --set write_request_timeout=20s")
	target.StartAgent()
	operator.Write("target.pem", target.Run("ctl cert ca"))
	operator.Write("target", target.Password())
	operator.Write("source", "cassandra")
	operator.Write("jmx", peer.JMXPassword)
	operator.Run("mkdir mounts; ln -s / mounts/10.0.0.4")
	const migrate = "ctl migrate --source 10.0.0.4 --source-ssl --source-certfile source.pem --source-username " +
		"cassandra --source-password-file source --source-jmx-username " + peer.JMXUser +
		" --source-jmx-password-file jmx -h 10.0.0.1 --certfile target.pem -u cassandra --password-file target "
	const load = migrate + "load --snapshot-dir mounts --dual-writers 10.0.0.2"
	testagent.Eventually(t, "Cassandra's superuser", func() string {
		if out, err := operator.Try(application + " login 10.0.0.4 source.pem"); err != nil {
			return out
		}
		return ""
	})
	operator.Run(application + " create 10.0.0.4 source.pem")
	operator.Run(migrate+"load --schema", "SET l[i] = ?")

	stop := startProxy(t, program, proxy, operator, "ORIGIN")
	operator.Run(application + " connect 10.0.0.2")
	operator.Run("trap 'touch pause' EXIT; "+application+" write 10.0.0.2 & "+load+"; touch pause; wait $!",
		"1 table(s) are complete")
	operator.Run(load+" --final", "2 table(s) are complete")
	target.Run("ctl viewbuildstatus shop.log_by_v") // which fails during the build
	t.Log(operator.Run(migrate+"verify", "schema: equal", "roles: equal"))

	stop()
	startProxy(t, program, proxy, operator, "TARGET")
	operator.Run(application + " resume 10.0.0.2")
	operator.Run(application + " check 10.0.0.1 target.pem")
	t.Log(operator.Run(migrate + "verify"))

	// The way back: with Helenus down, writes fail at the proxy, and the clients connect to Cassandra directly.
	killUnderLoad(t, target, operator, application+" outage 10.0.0.2")
	t.Log(operator.Run(application+" back 10.0.0.4 source.pem", "Cassandra has all"))
}

// killUnderLoad kills the agent of target while the application writes, and waits until all of its writers have failed.
func killUnderLoad(t *testing.T, target, operator *machine.Machine, application string) {
	ended := make(chan error, 1)
	go func() {
		out, err := operator.Try(application)
		if err != nil {
			err = fmt.Errorf("%w\n%s", err, out)
		}
		ended <- err
	}()
	testagent.Eventually(t, "acknowledged writes", func() string {
		if len(ended) > 0 {
			t.Fatalf("the application has stopped before the outage: %v", <-ended)
		}
		if _, err := os.Stat(operator.Path("loaded")); err != nil {
			return err.Error()
		}
		return ""
	})

	operator.Write("killing", "")
	target.Kill()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
}

// startSource runs Cassandra with TLS and passwords, and writes its certificate to a file.
func startSource(t *testing.T, host *machine.Machine, certificate string) {
	const keytool = "keytool -keystore keystore -storetype JKS -storepass secret "
	host.Run(keytool + "-genkeypair -keyalg EC -keypass secret -dname CN=source -ext san=ip:10.0.0.4; " +
		keytool + "-exportcert -rfc -file " + certificate)
	peer.Start(t, peer.Options{Address: host.Address.String(), Launch: host.Start, JMX: peer.JMX{Password: true},
		UnsyncedSchema: true, YAML: withRoles + "materialized_views_enabled: true\n" +
			"dynamic_data_masking_enabled: true\nwrite_request_timeout: 10s\ncounter_write_request_timeout: 10s\n" +
			"cas_contention_timeout: 1s\nclient_encryption_options: {enabled: true, keystore_password: secret, " +
			"keystore: " + host.Path("keystore") + "}\n"})
}

func startProxy(t *testing.T, program string, host, operator *machine.Machine, primary string) (stop func()) {
	var log testlog.Buffer
	cmd := exec.Command(program)
	cmd.Stdout, cmd.Stderr = &log, &log
	cmd.Env = append(os.Environ(), "ZDM_PRIMARY_CLUSTER="+primary, "ZDM_BLOCKED_PROTOCOL_VERSIONS=v5",
		"ZDM_PROXY_LISTEN_ADDRESS=10.0.0.2", "ZDM_PROXY_LISTEN_PORT=9042", "ZDM_METRICS_ADDRESS=127.0.0.1",
		"ZDM_ORIGIN_CONTACT_POINTS=10.0.0.4", "ZDM_ORIGIN_USERNAME=app", "ZDM_ORIGIN_PASSWORD=secret",
		"ZDM_ORIGIN_TLS_SERVER_CA_PATH="+operator.Path("source.pem"),
		"ZDM_TARGET_CONTACT_POINTS=10.0.0.1", "ZDM_TARGET_USERNAME=app", "ZDM_TARGET_PASSWORD=secret",
		"ZDM_TARGET_TLS_SERVER_CA_PATH="+operator.Path("target.pem"))
	if err := host.Start(cmd); err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		_ = cmd.Process.Kill() // it may have exited
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("zdm-proxy:\n%s", &log)
		}
	})
	t.Cleanup(stop)
	testagent.Eventually(t, "the proxy", func() string {
		conn, err := operator.Dial(t.Context(), "tcp", net.JoinHostPort("10.0.0.2", "9042"))
		if err != nil {
			return err.Error()
		}
		_ = conn.Close()
		return ""
	})
	return stop
}
