# Shared by .ci/run and .ci/nightly, which source it at the top of the repository.

has() { command -v "$1" >/dev/null 2>&1; }

# install_missing installs what the tests need beyond Go, if this is Debian or Ubuntu and we are root. Tests
# whose programs are still missing skip themselves and say so.
install_missing() {
  local missing=()
  has cc || missing+=(gcc libc6-dev)
  python3 -c 'import venv, ensurepip' 2>/dev/null || missing+=(python3 python3-venv)
  has javac || missing+=(default-jdk-headless)
  has mvn || missing+=(maven)
  has mmdebstrap || missing+=(mmdebstrap)
  has bsdtar || missing+=(libarchive-tools)
  has promtool || missing+=(prometheus)
  case ",${HELENUS_WITH-}," in
  *,containers,* | *,all,*)
    has podman || missing+=(podman crun netavark aardvark-dns)
    has iptables || missing+=(iptables)
    ;;
  esac
  if [ ${#missing[@]} -gt 0 ] && [ "$(id -u)" = 0 ] && has apt-get; then
    printf '\n== install %s\n' "${missing[*]}"
    { apt-get update -qq &&
      DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends "${missing[@]}"; } >/dev/null ||
      echo 'the installation failed'
  fi
}

# step NAME COMMAND... runs a command. A failure does not stop later steps; finish reports it.
failed=()
step() {
  local name=$1 began=$SECONDS
  shift
  printf '\n== %s\n' "$name"
  "$@" || failed+=("$name")
  echo "($name: $((SECONDS - began)) s)"
}

finish() {
  [ ${#failed[@]} -eq 0 ] || { printf '\nFAILED: %s\n' "${failed[@]}"; exit 1; }
  printf '\n== passed in %d s\n' $SECONDS
}

# run_parts [PART...] calls the script's function part_PART for each argument, or without arguments for each element of
# its array parts, and then finishes.
run_parts() {
  local part
  [ $# -gt 0 ] || set -- "${parts[@]}"
  for part; do
    declare -F "part_$part" >/dev/null || { echo "unknown part $part; the parts are: ${parts[*]}" >&2; exit 2; }
  done
  install_missing
  for part; do "part_$part"; done
  finish
}

# race PACKAGE... runs tests with the race detector; flags go to go test. With the tag invariants, it shares its compiled
# packages with make test-concurrency.
race() {
  has cc || { echo 'skipped: the race detector needs a C compiler'; return; }
  CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 .ci/test -race -tags invariants -short "$@"
}

# All steps use the same flags as the Makefile, so that they share compiled packages.
GOFLAGS="-trimpath -gcflags=all=-dwarf=false $(go env GOFLAGS)"
# The race detector makes bcrypt 30 times slower, and its cipher shares no memory between goroutines.
GOFLAGS+=' -gcflags=golang.org/x/crypto/blowfish=-race=false'
export CGO_ENABLED=0 GOFLAGS GOGC="${GOGC:-400}"
