//go:build linux

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/test/machine"
	"helenus/internal/test/testenv"
)

// newDeveloper returns a machine that has Go but not Helenus, and the clone "helenus" in its home. The clone's only
// commit has the files of this working tree. The scripts of the returned Shell have prefix/bin on their PATH.
func newDeveloper(t *testing.T) (sh machine.Shell, commit string) {
	testenv.NeedLong(t)
	source, err := exec.Command("git", "rev-parse", "--show-toplevel").Output()
	if _, noMake := exec.LookPath("make"); err != nil || noMake != nil {
		t.Skip("needs make, and a git checkout")
	}
	goEnv, err := exec.Command("go", "env", "GOCACHE", "GOMODCACHE", "GOFLAGS", "CGO_ENABLED").Output()
	if err != nil {
		t.Fatal(err)
	}

	_, desk := machine.New(t, 0)
	if err := os.RemoveAll(desk.Programs); err != nil {
		t.Fatal(err)
	}
	v := strings.Split(string(goEnv), "\n")
	environment := fmt.Sprintf("export GOCACHE='%s' GOMODCACHE='%s' GOFLAGS='%s' CGO_ENABLED=%s GOPROXY=off "+
		"PATH=$HOME/prefix/bin:$PATH\n", v[0], v[1], v[2], v[3])
	sh = machine.NewShell(t, "desk", func(script string) (string, error) { return desk.Try(environment + script) })
	t.Cleanup(func() { _, _ = desk.Try(environment + "ctl down") }) // fails unless the test has left nodes running

	sh.Run(fmt.Sprintf(`git init -q --bare origin.git
		export GIT_DIR=$HOME/origin.git GIT_WORK_TREE='%s'
		git add --all && git -c user.name=test -c user.email=test@example.com commit -qm test
		unset GIT_DIR GIT_WORK_TREE
		git clone -q "file://$HOME/origin.git" helenus`, filepath.Clean(strings.TrimSpace(string(source)))))
	return sh, strings.TrimSpace(sh.Run("git -C helenus rev-parse --short=7 HEAD"))
}

// checkInstalled uses the programs on the PATH, once the clone is gone.
func checkInstalled(sh machine.Shell, commit string) {
	sh.Run("mv helenus elsewhere")
	sh.Run("ctl --version", "ctl version "+helenus.Version+" ("+commit)
	sh.Run("helenus-agent --version", "helenus-agent "+helenus.Version, "("+commit)
	sh.Run("ctl up")
	sh.Run("ctl stress write n=1000 no-warmup -rate threads=2", "Total partitions          :      1,000")
	sh.Run("ctl version -v", commit)
	sh.Run("ctl down")
}

func TestMakeInstall(t *testing.T) {
	sh, commit := newDeveloper(t)
	sh.Fail("make -C helenus install PREFIX=relative", "must be an absolute path")
	sh.Run(`make -C helenus install DESTDIR="$HOME/staged dir"`)
	if out := sh.Run(`umask 077; make -C helenus install PREFIX=$HOME/prefix`); strings.Contains(out, "export PATH") {
		t.Error("make install says that the programs are not on the PATH")
	}
	sh.Run(`diff -r prefix "staged dir/usr/local"; test -z "$(find prefix ! -perm -o=r)"`)
	sh.Run("make -C helenus install PREFIX=$HOME/other", "comes first on your PATH")

	for _, name := range []string{"ctl", "helenus-agent"} {
		sh.Run(fmt.Sprintf(`cd prefix/share; cat man/man1/%[1]s.1 zsh/site-functions/_%[1]s \
			fish/vendor_completions.d/%[1]s.fish bash-completion/completions/%[1]s | grep -e ^.TH -e compdef -e 'complete -'`,
			name), `.TH "`+strings.ToUpper(name), "#compdef "+name, "complete -c "+name, "-F __start_"+name)
	}
	checkInstalled(sh, commit)

	sh.Run("echo other > prefix/share/man/man1/ctl-tools.1; make -C elsewhere uninstall PREFIX=$HOME/prefix")
	if left := sh.Run("find prefix -type f"); left != "prefix/share/man/man1/ctl-tools.1\n" {
		t.Errorf("make uninstall must leave only the page of the other program, and has left:\n%s", left)
	}
}

func TestGoInstall(t *testing.T) {
	sh, commit := newDeveloper(t)
	sh.Run("cd helenus; GOBIN=$HOME/prefix/bin go install ./cmd/ctl ./cmd/helenus-agent")
	checkInstalled(sh, commit)
}
