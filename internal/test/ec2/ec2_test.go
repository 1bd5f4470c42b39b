//go:build linux

package ec2

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
)

// lab is what the instances of a test share.
type lab struct {
	t                       *testing.T
	binary, api, password   string
	storagePort, nativePort int
	outage                  atomic.Bool // all API requests fail; otherwise only some are throttled
}

// instance runs what cloud-init and systemd run on a machine: init, and then the agent.
type instance struct {
	machine
	*lab
	dir, metadata string
	adminPort     int
	spot          atomic.Bool
	kill          func()
}

func (l *lab) boot(m machine) *instance {
	i := &instance{machine: m, lab: l, dir: l.t.TempDir()}
	i.metadata = startMetadata(l.t, m, &i.spot)
	testagent.Ports(l.t, &i.adminPort)
	i.start()
	l.t.Cleanup(func() {
		i.kill()
		if l.t.Failed() {
			l.t.Logf("%s at %s:\n%s", i.ID, i.Address, i.log())
		}
	})
	return i
}

func (i *instance) start() {
	args := []string{"init", "--ec2", "--cluster", cluster, "--bucket", bucket, "--data", i.dir,
		"--set", fmt.Sprint("storage_port=", i.storagePort), "--set",
		fmt.Sprint("native_transport_port=", i.nativePort),
		"--set", fmt.Sprint("admin_port=", i.adminPort), "--set", "admin_socket=none", "--set", "num_tokens=4"}
	for setting := range strings.Lines(testagent.LongTimeouts) {
		args = append(args, "--set", strings.Replace(strings.TrimSpace(setting), ": ", "=", 1))
	}
	log, err := os.OpenFile(filepath.Join(i.dir, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		i.t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command("sh", append([]string{"-c", `"$0" "$@" helenus.yaml && exec "$0" --config helenus.yaml`,
		i.binary}, args...)...)
	cmd.Env = []string{"AWS_ENDPOINT_URL=" + i.api, "AWS_EC2_METADATA_SERVICE_ENDPOINT=" + i.metadata}
	cmd.Dir = i.dir
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		i.t.Fatal(err)
	}
	i.kill = sync.OnceFunc(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // it may have exited
		_ = cmd.Wait()
	})
}

func (i *instance) log() string {
	text, _ := os.ReadFile(filepath.Join(i.dir, "log"))
	return string(text)
}

// awaitLog waits until the instance's output has contained a text the given number of times.
func (i *instance) awaitLog(words string, count int) {
	i.t.Helper()
	testagent.Eventually(i.t, i.ID+" to log "+words, func() string {
		log := i.log()
		if strings.Contains(log, "helenus-agent: ") {
			i.t.Fatalf("%s has failed", i.ID)
		} else if strings.Count(log, words) < count {
			return "not yet"
		}
		return ""
	})
}

const serving = "Startup complete"

func (i *instance) connect() *client.Conn {
	i.t.Helper()
	dialer := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}}
	c, err := client.Connect(i.t.Context(), net.JoinHostPort(i.Address, strconv.Itoa(i.nativePort)), client.Config{
		Username: "cassandra", Password: i.password, Consistency: helenus.Quorum,
		Dial: func(ctx context.Context, to string) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", to) }})
	if err != nil {
		i.t.Fatal(err)
	}
	i.t.Cleanup(func() { c.Close() })
	return c
}

func (l *lab) query(c *client.Conn, text string) [][][]byte {
	l.t.Helper()
	result, err := c.Query(l.t.Context(), text)
	if err != nil {
		l.t.Fatalf("%s: %v", text, err)
	}
	rows, _ := result.All() // statements other than SELECT have none
	return rows
}

// awaitPeers waits until a node's peers are exactly the given instances.
func (l *lab) awaitPeers(c *client.Conn, peers ...*instance) {
	l.t.Helper()
	testagent.Eventually(l.t, "the ring", func() string {
		var got, want []string
		for _, row := range l.query(c, "SELECT peer, rack FROM system.peers_v2") {
			got = append(got, net.IP(row[0]).String()+" "+string(row[1]))
		}
		for _, p := range peers {
			want = append(want, p.Address+" "+p.Zone)
		}
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			return fmt.Sprintf("the peers are %v, want %v", got, want)
		}
		return ""
	})
}

// write inserts rows until stop is called, which returns the keys of those that were acknowledged.
func write(c *client.Conn) (stop func() []string) {
	done, result := make(chan struct{}), make(chan []string, 1)
	go func() {
		var keys []string
		tick := time.NewTicker(25 * time.Millisecond)
		defer tick.Stop()
		for n := 0; ; n++ {
			if _, err := c.Query(context.Background(),
				fmt.Sprintf("INSERT INTO ks.t (k) VALUES ('%d')", n)); err == nil {
				keys = append(keys, strconv.Itoa(n))
			}
			select {
			case <-done:
				result <- keys
				return
			case <-tick.C:
			}
		}
	}()
	return sync.OnceValue(func() []string { close(done); return <-result })
}

func TestClusterFormsAndHeals(t *testing.T) {
	moto := peer.StartMoto(t, "127.0.0.1")
	l := &lab{t: t, binary: testagent.Build(t)}
	testagent.Ports(t, &l.storagePort, &l.nativePort)
	var requests atomic.Int64
	l.api = proxy(t, moto.URL, func(w http.ResponseWriter, _ *http.Request) bool {
		fails := l.outage.Load() || requests.Add(1)%7 == 0
		if fails {
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = io.WriteString(w,
				"<Response><Errors><Error><Code>RequestLimitExceeded</Code></Error></Errors></Response>")
		}
		return fails
	})
	aws := newAccount(t, moto, "123456789012") // the account of any credentials in moto
	aws.send("s3", http.MethodPut, "/"+bucket, "")
	for _, zone := range []string{"a", "b", "c"} {
		aws.createGroup(zone, zone, cluster)
	}

	t.Log("three instances boot at once")
	a := l.boot(aws.running("a")[0])
	b := l.boot(aws.running("b")[0])
	c := l.boot(aws.running("c")[0])
	founders := 0
	for _, i := range []*instance{a, b, c} {
		i.awaitLog(serving, 1)
		i.awaitLog("EC2 has scheduled an event", 1) // the mock always has one, which began before the agent did
		founders += strings.Count(i.log(), "This instance creates cluster")
		if text, err := os.ReadFile(filepath.Join(i.dir, "data", "first-superuser-password")); err == nil {
			l.password = strings.TrimSpace(string(text))
		}
	}
	if founders != 1 {
		t.Fatalf("%d founders", founders)
	}
	session := a.connect()
	l.awaitPeers(session, b, c)
	l.query(session, "CREATE KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy', '"+region+"': 3}")
	l.query(session, "CREATE TABLE ks.t (k text PRIMARY KEY)")
	stop := write(session)
	defer stop()

	t.Log("instances of another account and another group have the token, but cannot join")
	other := newAccount(t, moto, "111111111111")
	other.createGroup("foreign", "a", cluster)
	aws.createGroup("web", "a", "web")
	foreign, web := l.boot(other.running("foreign")[0]), l.boot(aws.running("web")[0])
	aws.call("ec2", "CreateTags", "ResourceId.1", web.ID, "Tag.1.Key", "helenus:cluster", "Tag.1.Value", cluster)
	foreign.awaitLog("refused this node: EC2 does not list instance", 1)
	web.awaitLog("refused this node: instance "+web.ID+" is not in an Auto Scaling group", 1)
	foreign.kill()
	web.kill()

	t.Log("a terminated instance is replaced")
	b.kill()
	aws.call("ec2", "TerminateInstances", "InstanceId.1", b.ID)
	b = l.boot(aws.running("b")[0]) // moto has launched it
	b.awaitLog(serving, 1)
	l.awaitPeers(session, b, c)

	t.Log("a spot notice drains, and an unreachable or stopped instance is not replaced")
	c.spot.Store(true)
	c.awaitLog("drained: the node can be stopped", 1)
	c.kill()
	// The group gets a successor while EC2 still lists the instance as running.
	next := aws.call("ec2", "RunInstances", "ImageId", "ami-12c6146b", "MinCount", "1", "MaxCount", "1",
		"SubnetId", element(aws.call("ec2", "DescribeInstances", "InstanceId.1", c.ID), "subnetId"),
		"TagSpecification.1.ResourceType", "instance", "TagSpecification.1.Tag.1.Key", "helenus:cluster",
		"TagSpecification.1.Tag.1.Value", cluster)
	aws.call("autoscaling", "DetachInstances", "AutoScalingGroupName", "c", "InstanceIds.member.1", c.ID,
		"ShouldDecrementDesiredCapacity", "true")
	aws.call("autoscaling", "AttachInstances", "AutoScalingGroupName", "c",
		"InstanceIds.member.1", element(next, "instanceId"))
	successor := l.boot(aws.running("c")[0])
	successor.awaitLog("EC2 has not confirmed", 1)
	aws.call("ec2", "StopInstances", "InstanceId.1", c.ID)

	t.Log("a node restarts while the API is down")
	l.outage.Store(true)
	b.kill()
	b.start()
	b.awaitLog(serving, 2)
	successor.awaitLog("StatusCode: 503", 1)
	l.outage.Store(false)
	successor.awaitLog("EC2 has not confirmed", 2)
	l.awaitPeers(session, b, c)
	aws.call("ec2", "TerminateInstances", "InstanceId.1", c.ID)
	successor.awaitLog(serving, 1)
	l.awaitPeers(session, b, successor)

	t.Log("the two replacements have every acknowledged write")
	acknowledged := stop()
	a.kill()
	stored := map[string]bool{}
	session = successor.connect()
	testagent.Eventually(t, "a read without the first node", func() string {
		result, err := session.Query(t.Context(), "SELECT k FROM ks.t")
		if err != nil {
			return err.Error()
		}
		rows, _ := result.All() // missing rows fail the test below
		for _, row := range rows {
			stored[string(row[0])] = true
		}
		return ""
	})
	if lost := slices.DeleteFunc(slices.Clone(acknowledged), func(k string) bool { return stored[k] }); len(lost) > 0 ||
		len(acknowledged) == 0 {
		t.Errorf("%d of %d acknowledged writes are lost: %v", len(lost), len(acknowledged), lost)
	}
}
