package peer

import (
	"os/exec"
	"path/filepath"
	"testing"

	"helenus/internal/test/testenv"
)

// The versions of the tools for Cassandra that tests can run. No connector has been released for Spark 4.
const (
	SparkVersion          = "3.5.10"
	SparkConnectorVersion = "3.5.1"
	DSBulkVersion         = "1.11.0"
	MedusaVersion         = "0.31.0"
)

// ToolsJava returns the JAVA_HOME of Java 17, the latest release on which Spark 3.5 runs. It installs that from
// conda-forge on first use.
func ToolsJava(t testing.TB) string {
	t.Helper()
	testenv.Need(t, testenv.Tools, "micromamba")
	return filepath.Join(conda(t, "openjdk-17", "openjdk=17"), "lib", "jvm")
}

// Spark returns the bin directory of Spark, and the jar of its Cassandra connector. It installs them on first use.
func Spark(t testing.TB) (bin, connector string) {
	t.Helper()
	connector = artifact(t, "com.datastax.spark", "spark-cassandra-connector-assembly_2.12", SparkConnectorVersion)
	return pythonTool(t, "pyspark", SparkVersion), connector
}

// DSBulk returns the executable jar of DSBulk. It downloads that on first use.
func DSBulk(t testing.TB) string {
	t.Helper()
	return artifact(t, "com.datastax.oss", "dsbulk-distribution", DSBulkVersion)
}

// Medusa returns the bin directory of Medusa. It installs that on first use.
func Medusa(t testing.TB) string {
	t.Helper()
	return pythonTool(t, "cassandra-medusa", MedusaVersion)
}

// artifact downloads a jar from Maven Central, without its dependencies, and returns its path.
func artifact(t testing.TB, group, name, version string) string {
	t.Helper()
	testenv.Need(t, testenv.Tools, "mvn")
	dir := cacheDir(t, name+"-"+version)
	once(t, dir, func() {
		download := exec.Command("mvn", "-q", "-B", "dependency:copy", "-DoutputDirectory="+dir,
			"-Dartifact="+group+":"+name+":"+version)
		download.Dir = dir
		output(t, download)
	})
	return filepath.Join(dir, name+"-"+version+".jar")
}

// pythonTool installs a package from PyPI and returns its bin directory. It uses Python 3.12 from conda-forge, because
// Medusa supports no later release.
func pythonTool(t testing.TB, name, version string) string {
	t.Helper()
	testenv.Need(t, testenv.Tools, "micromamba")
	python := filepath.Join(conda(t, "python-3.12", "python=3.12"), "bin", "python")
	p := Python{cacheDir(t, name+"-"+version)}
	once(t, p.dir, func() {
		output(t, exec.Command(python, "-m", "venv", p.dir))
		output(t, exec.Command(p.program("pip"), "install", "-q", "--disable-pip-version-check", name+"=="+version))
	})
	return p.program("")
}
