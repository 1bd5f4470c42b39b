package peer

import (
	_ "embed"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// The versions of the programs that stand in for AWS or prepare its hosts. That of moto is in cloudRequirements.
const (
	metadataMockVersion = "v1.13.0"
	tofuVersion         = "1.11.5"
	awsProviderVersion  = "6.46.0"
	rcloneVersion       = "1.73.3"
	btrfsVersion        = "5.16.2"
	awsCLIVersion       = "1.45.11"
)

//go:embed requirements-cloud.txt
var cloudRequirements []byte

// MetadataMock returns the path of Amazon's mock of the EC2 instance metadata service, building it on first use.
func MetadataMock(t testing.TB) string {
	t.Helper()
	testenv.Need(t, testenv.Cloud)
	dir := cacheDir(t, "ec2-metadata-mock-"+metadataMockVersion)
	once(t, dir, func() {
		install := exec.Command("go", "install",
			"github.com/aws/amazon-ec2-metadata-mock/cmd/ec2-metadata-mock@"+metadataMockVersion)
		install.Env = append(os.Environ(), "GOBIN="+dir)
		output(t, install)
	})
	return filepath.Join(dir, "ec2-metadata-mock")
}

// StartMetadataMock runs the metadata mock on a local address until the test ends, and returns its URL. The mock
// accepts only IMDSv2. It gets args as further arguments.
func StartMetadataMock(t testing.TB, host string, args ...string) string {
	t.Helper()
	program := MetadataMock(t)
	return serve(t, host, func(port string) *exec.Cmd {
		return exec.Command(program, append([]string{"--imdsv2", "--hostname", host, "--port", port}, args...)...)
	})
}

// Moto is a running emulator of the AWS APIs. It accepts any credentials, and its instances are only records.
type Moto struct {
	URL string
}

// StartMoto runs moto on a local address until the test ends. Each of env is a NAME=value for its environment.
func StartMoto(t testing.TB, host string, env ...string) Moto {
	t.Helper()
	program := cloudPython(t).program("moto_server")
	return Moto{serve(t, host, func(port string) *exec.Cmd {
		cmd := exec.Command(program, "-H", host, "-p", port)
		cmd.Env = append(os.Environ(), env...)
		return cmd
	})}
}

// Environ returns the environment of this process for a program that must use moto.
func (m Moto) Environ() []string { return append(awsEnviron(), "AWS_ENDPOINT_URL="+m.URL) }

// awsEnviron returns the environment of this process with the credentials of the emulators. The developer's own AWS
// settings are removed from it, so that a program cannot reach a real account.
func awsEnviron() []string {
	env := []string{
		"AWS_ACCESS_KEY_ID=testing", "AWS_SECRET_ACCESS_KEY=testing",
		"AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull,
	}
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "AWS_") {
			env = append(env, v)
		}
	}
	return env
}

// Tofu returns the path of OpenTofu, and the directory to pass to "tofu init -plugin-dir" for the AWS provider. It
// installs both from conda-forge on first use.
func Tofu(t testing.TB) (program, pluginDir string) {
	t.Helper()
	testenv.Need(t, testenv.Cloud, "micromamba")
	prefix := conda(t, "tofu-"+tofuVersion+"-aws-"+awsProviderVersion,
		"opentofu="+tofuVersion, "terraform-provider-aws="+awsProviderVersion)
	return filepath.Join(prefix, "bin", "tofu"), filepath.Join(prefix, "plugins")
}

// conda returns the prefix of a named environment with packages from conda-forge, creating it on first use.
func conda(t testing.TB, name string, packages ...string) string {
	t.Helper()
	dir := cacheDir(t, name)
	prefix := filepath.Join(dir, "env")
	once(t, dir, func() {
		args := append([]string{"create", "-q", "-y", "-p", prefix, "-c", "conda-forge"}, packages...)
		output(t, exec.Command("micromamba", args...))
	})
	return prefix
}

// Rclone returns the path of rclone. It installs it from conda-forge on first use.
func Rclone(t testing.TB) string {
	t.Helper()
	testenv.Need(t, testenv.Cloud, "micromamba")
	return filepath.Join(conda(t, "rclone-"+rcloneVersion, "rclone="+rcloneVersion), "bin", "rclone")
}

// MkfsBtrfs returns the path of mkfs.btrfs. It installs it from conda-forge on first use.
func MkfsBtrfs(t testing.TB) string {
	t.Helper()
	testenv.Need(t, testenv.Cloud, "micromamba")
	return filepath.Join(conda(t, "btrfs-progs-"+btrfsVersion, "btrfs-progs="+btrfsVersion), "bin", "mkfs.btrfs")
}

// AWSCLI returns the path of the AWS CLI, and the directory of its Python packages. It installs them on first use.
func AWSCLI(t testing.TB) (program, packages string) {
	t.Helper()
	testenv.Need(t, testenv.Cloud, "python3")
	python := environment(t, []byte("awscli=="+awsCLIVersion))
	packages = python.Run(t, "-c", "import sysconfig; print(sysconfig.get_path('purelib'), end='')")
	return python.program("aws"), packages
}

// CloudInit returns a command that runs cloud-init. On first use it unpacks the distribution's package into the cache,
// because installing the package would make cloud-init reconfigure this machine at its next boot.
func CloudInit(t testing.TB, args ...string) *exec.Cmd {
	t.Helper()
	testenv.Need(t, testenv.Cloud, "apt-get", "dpkg-deb")
	python, dir := cloudPython(t), cacheDir(t, "cloud-init")
	once(t, dir, func() {
		download := exec.Command("sh", "-ec", "rm -f ./*.deb; apt-get download cloud-init; dpkg-deb -x ./*.deb .")
		download.Dir = dir
		output(t, download)
	})
	cmd := exec.Command(python.program("python"), append([]string{"-m", "cloudinit.cmd.main"}, args...)...)
	cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(dir, "usr/lib/python3/dist-packages"))
	return cmd
}

func cloudPython(t testing.TB) Python {
	t.Helper()
	testenv.Need(t, testenv.Cloud, "python3")
	return environment(t, cloudRequirements)
}

// serve runs an HTTP server on a free port until the test ends. It returns the server's URL once that accepts
// connections.
func serve(t testing.TB, host string, command func(port string) *exec.Cmd) string {
	t.Helper()
	var port int
	testagent.PortsAt(t, host, &port)
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := command(strconv.Itoa(port))
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait() // failures show in its log
		close(ended)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have exited already
		<-ended
	})
	address := net.JoinHostPort(host, strconv.Itoa(port))
	ticker := time.NewTicker(pollPeriod)
	defer ticker.Stop()
	for {
		if conn, err := net.Dial("tcp", address); err == nil {
			conn.Close()
			return "http://" + address
		}
		select {
		case <-ticker.C:
		case <-ended:
			text, _ := os.ReadFile(log.Name()) // the log only explains the failure
			t.Fatalf("%s exited during startup:\n%s", filepath.Base(cmd.Path), tail(text))
		}
	}
}
