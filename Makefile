# Every target needs only Go unless its comment says otherwise. docs/contributing/testing.md describes the tests.

BIN         := bin
export CGO_ENABLED ?= 0
# All targets compile with the same flags, so that make test reuses the packages that make up has compiled; so does
# .ci/common.sh. The linker drops the debug information anyway. Stack traces and profiles do not need it.
BUILDFLAGS  := -trimpath -gcflags=all=-dwarf=false
export GOFLAGS := $(BUILDFLAGS) $(filter-out $(BUILDFLAGS),$(shell go env GOFLAGS 2>/dev/null))
VERSION     ?= $(shell sed -n 's/^const Version = "\(.*\)"/\1/p' helenus.go)
BUILD       ?= $(shell git describe --tags --always --dirty 2>/dev/null)
LDFLAGS     := -s -w -X main.version=$(BUILD)
GOLANGCI    := github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.16.0
GORELEASER  := github.com/goreleaser/goreleaser/v2@v2.20.7
ACTIONLINT  := github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
GOVULNCHECK := golang.org/x/vuln/cmd/govulncheck@v1.11.0
# The simulation takes longest, so it starts first.
SIM         := ./internal/test/sim/...
PKG         ?= $(SIM) ./...
FUZZTIME    ?= 30s

.PHONY: help up down demo site build install uninstall test test-changed test-long test-hosts test-image test-memory test-real-size test-overwrites test-year test-steady test-concurrency soak fmt vet check lint vuln bench bench-all bench-store bench-peer bench-backup charts clients sim fuzz freeze pgo dist packages image

# With its default GOGC, the compiler spends a fifth of its time collecting garbage.
build fmt vet lint: export GOGC ?= 400

# Print this list.
help:
	@echo 'Usage: make TARGET. The comments in the Makefile describe the options.'
	@awk -f .ci/help.awk Makefile

# Start a three-node cluster on this machine, in the background. Running it again is harmless.
up: build
	@$(BIN)/ctl up $(if $(wildcard .lab),,--nodes 3)

# Stop the cluster of make up, and keep its data.
down:
	@$(BIN)/ctl down

# Kill and replace nodes of a temporary cluster under load, and check every acknowledged write.
demo: build
	@.ci/demo $(BIN)/ctl

# Build the documentation into bin/site, with search and a sidebar; needs Python 3 and npm.
site:
	@.ci/site/build

# Build helenus-agent and ctl into bin/.
build:
	@mkdir -p $(BIN)
	go build -ldflags '$(LDFLAGS)' -o $(BIN)/ ./cmd/helenus-agent ./cmd/ctl

# Install both programs with their man pages and shell completions. PREFIX= is /usr/local, or ~/.local if you may not
# write there. DESTDIR= precedes it. Without go on the PATH, as under sudo, this installs the result of make build.
install: $(if $(shell command -v go),build)
	@cmd/packages/install $(BIN)

# Remove the files of make install, with the same PREFIX= and DESTDIR=.
uninstall:
	@cmd/packages/install --remove

# Run the everyday tests; CI=true adds the slow ones. The output ends with the skipped tests and the reasons.
test:
	@.ci/test -short $(PKG)

# Run those of the everyday tests that the differences from the upstream branch, or from BASE=, can reach.
test-changed:
	@packages=$$(.ci/changed $(BASE)) && if [ -n "$$packages" ]; then .ci/test -short $$packages; else echo 'Nothing has changed.'; fi

# Also run the long tests: more seeds, larger data, and real processes that are killed.
test-long:
	@.ci/test $(PKG)

# Install the packages on hosts with a real systemd; needs root, mmdebstrap and bsdtar, and downloads Debian once.
# It also tests and lints the Ansible role, which needs Python 3.14 or later and ssh.
test-hosts:
	HELENUS_WITH=systemd go test -count=1 -timeout 1h -v -run '^Test(Packages|Ansible|AnsibleLint|UserDataAndReboot)$$' \
		./internal/test/systemd ./internal/test/e2e

# Start the container image with Testcontainers, Spring Boot and Compose; needs root, Debian or Ubuntu, and micromamba.
# It installs Podman and the other Debian packages that are missing.
test-image: export HELENUS_WITH = containers
test-image:
	@bash -c '. .ci/common.sh && install_missing'
	go test -count=1 -timeout 30m -v ./internal/test/image

# Format the code and wrap lines at 120 columns.
fmt:
	go run $(GOLANGCI) fmt

# Run go vet, and check the rules of docs/style.md that a program can check.
vet:
	go vet ./...
	go test ./internal/test/tidy

# Run make vet and make test.
check: vet test

# Run the linters and formatters of .golangci.yml, and actionlint for the GitHub workflows.
lint:
	go run $(GOLANGCI) run ./...
	go run $(ACTIONLINT)

# Check the dependencies and the installed Go's standard library for known vulnerabilities. Needs access to the Go
# vulnerability database, or a copy of it in VULNDB=file:///DIR, such as data/osv of the module golang.org/x/vulndb.
vuln:
	go run $(GOVULNCHECK) $(if $(VULNDB),-db $(VULNDB)) ./...

# Run the Go benchmarks of PKG, COUNT= times each.
bench:
	go test -run '^$$' -bench . -benchmem -count $(or $(COUNT),10) $(PKG)

# Compare the storage engine with Pebble, in about five minutes; see docs/contributing/benchmarking.md. It is a
# separate module, so that Helenus does not depend on Pebble. With a C compiler, Pebble keeps its cache off the Go heap.
bench-store:
	CGO_ENABLED=$(if $(shell command -v cc),1,0) go -C internal/test/benchstore run . $(FLAGS)

# Compare Helenus with a real Cassandra and write the ratios to bin/bench-peer.md; needs Maven and micromamba. It takes
# about ten minutes, or 45 with SIZE=full. LOADS=insert,mixed selects loads, NODES=3 compares three nodes with
# three, and SHAPES=1x64,256x1 sets the concurrency. WHAT=Shapes, Indexes, Join, Replace, Repair, BulkLoad, Latency,
# Overload, Distant, ColdNeighbors, Cold, Space or Sustained (the last three with ROWS=) measures those instead.
# FLAGS: see internal/test/e2e/bench_test.go.
bench-peer:
	@mkdir -p $(BIN)
	HELENUS_WITH=cassandra,clients go test ./internal/test/e2e -count=1 -timeout 3h -v -run '^TestBench$(or $(WHAT),Peer)$$' \
		-measure -size=$(or $(SIZE),smoke) -loads=$(LOADS) -nodes=$(or $(NODES),1) \
		$(SHAPES:%=-shapes=%) $(ROWS:%=-disk-rows=%) \
		-out=$(abspath $(BIN)/bench-peer$(WHAT:%=-%)$(NODES:%=-%).md) $(FLAGS)

# Measure all of docs/benchmarks.md and rewrite it. It takes about 70 minutes, on a machine where nothing else runs.
# Needs Linux, root, Maven and micromamba.
bench-all:
	@.ci/bench

# Refresh the CPU profile that optimizes release builds. Other builds do without it, because it slows down the compiler.
pgo:
	rm -rf $(BIN)/pgo
	go test ./internal/test/e2e -count=1 -v -run '^TestBenchProfile$$' -measure -profiles $(abspath $(BIN)/pgo)
	go tool pprof -proto -output cmd/helenus-agent/release.pgo $(BIN)/pgo/*.cpu.pprof

# Redraw the charts of docs/benchmarks.md from the figures in docs/benchmarks.txt.
charts:
	go test ./internal/test/chart -count=1 -rewrite

# Measure what backup costs and how fast a restore is, against SeaweedFS; needs micromamba. NODES=3 uses three nodes.
bench-backup:
	HELENUS_WITH=cloud go test ./internal/test/e2e -count=1 -timeout 1h -v -run '^TestBenchBackup$$' \
		-measure -nodes=$(or $(NODES),1) $(FLAGS)

# Run cqlsh and the drivers for Python, Go, Node, Java and Rust against real nodes. Needs Python; a driver is
# skipped if its language is not installed.
clients:
	HELENUS_WITH=clients go test -count=1 -timeout 40m -v ./internal/test/clients

# Check that a node stays within memory_limit: 512MiB with PARTITIONS= small partitions (default 20 million) and with
# large responses. Linux only; as root, the node runs in a cgroup. Needs 100 bytes per partition in TMPDIR.
test-memory:
	HELENUS_SOAK=1 go test ./internal/test/e2e -count=1 -timeout 6h -v -run '^TestBounded' $(PARTITIONS:%=-partitions=%)

# Run five nodes under a checked load with repairs, backups and restarts. Their resources are plotted in bin/soak.svg.
# LENGTH= is the duration and RATE= the requests per second. Linux only.
soak:
	@mkdir -p $(BIN)
	go test ./internal/test/e2e -count=1 -timeout 0 -v -run '^TestSoak$$' -soak=$(or $(LENGTH),45m) \
		$(RATE:%=-soak-rate=%) -out=$(abspath $(BIN)/soak.svg)

# Test with gigabytes of data. It fills four disks of MIB= (default 2048) with 70% live rows, and takes their nodes
# through a kill, a bad block, a replacement, a lost disk, a repair, a view build, a join and balancing, under a checked
# load of overwrites. It then restores their backup into an empty cluster. Their resources are plotted in
# bin/real-size.svg. Needs Linux and root.
test-real-size:
	@mkdir -p $(BIN)
	go test ./internal/test/e2e -count=1 -timeout 3h -v -run '^TestRealSize$$' -real-size=$(or $(MIB),2048) \
		-real-size-fill=70 $(RATE:%=-soak-rate=%) -out=$(abspath $(BIN)/real-size.svg)

# Overwrite the rows of three nodes whose ext4 volumes of MIB= (default 512) are 70% needed data, for LENGTH= (default
# 2m) at RATE= requests per second (default 500), and print the p99 latencies with and without reclaiming. Needs Linux
# and root.
test-overwrites:
	go test ./internal/test/e2e -count=1 -timeout 3h -v -run '^TestRealOverwrites$$' -real-size=$(or $(MIB),512) \
		-overwrites=$(or $(LENGTH),2m) -soak-rate=$(or $(RATE),500)

# Simulate the failures of a year on twelve nodes whose disks are 70% needed data, and print a report for each
# of SEEDS= seeds (default 3), starting with SEED=. A seed takes up to 13 GiB of memory, so PARALLEL= of them run at
# once (default 1).
test-year:
	dir=$$(.ci/select '^TestYear$$' $(SIM)) && HELENUS_SOAK=1 HELENUS_SEED=$(SEED) HELENUS_SEEDS=$(SEEDS) \
		go -C $$dir test -vet=off -timeout 24h -parallel $(or $(PARALLEL),1) -run '^TestYear$$'

# Simulate 40 days of overwrites, deletions and expiry on disks that are 70% needed data, and print a report for each of
# SEEDS= seeds (default 1), starting with SEED=. A seed takes several GiB of memory, so PARALLEL= of them run at once
# (default 1).
test-steady:
	dir=$$(.ci/select '^TestSteadyState$$' $(SIM)) && HELENUS_SEED=$(SEED) HELENUS_SEEDS=$(SEEDS) \
		go -C $$dir test -vet=off -timeout 24h -parallel $(or $(PARALLEL),1) -v -run '^TestSteadyState$$'

# Look for races between real threads: run a checked load for LENGTH= without the race detector, and again with it.
# COVER=1 prints how much of the request path it has reached. Linux only. In CI the output is not verbose, so that
# the cause of a failure follows its FAIL line, and is not buried before the nodes' logs.
test-concurrency:
	$(if $(COVER),rm -rf $(BIN)/cover && mkdir -p $(BIN)/cover)
	go test ./internal/test/e2e -vet=off -count=1 -timeout 3h $(if $(CI),,-v) \
		-run '^Test(Concurrency|PipelinedWrites)$$' -concurrency=$(or $(LENGTH),30s) \
		$(if $(COVER),-concurrency-cover=$(abspath $(BIN)/cover))
	$(if $(COVER),go tool covdata percent -i $(BIN)/cover)

# Simulate whole clusters. SEED= is the first seed, SEEDS= their number, HOURS= the simulated time under faults, and
# RUN= one test. SHORT=1 uses the sizes of make test.
sim: PKG = $(SIM)
sim:
	packages=$$(.ci/select '$(if $(RUN),^$(RUN)$$)' $(PKG)) && \
		HELENUS_SEED=$(SEED) HELENUS_SEEDS=$(or $(SEEDS),$(HELENUS_SEEDS)) HELENUS_SOAK=$(HOURS) CI=true \
		go test -vet=off -count=1 -timeout 24h -v $(if $(SHORT),-short) $(if $(RUN),-run '^$(RUN)$$') $$packages

# Run every fuzz target of PKG for FUZZTIME.
fuzz:
	@.ci/fuzz $(FUZZTIME) $(PKG)

# Save the formats of this version, and a cluster that it has written, for the tests of all later versions; see
# docs/format/README.md. AGAIN=1 replaces the files, which is allowed only until the version is released.
FROZEN := ./internal/test/tidy ./internal/test/sim/durability
freeze:
	@for package in $(FROZEN); do \
		.ci/select '^TestFreeze$$' $$package && .ci/select '^TestReleased' $$package || exit; \
	done >/dev/null
	$(if $(AGAIN),rm -f $(foreach type,txt json tgz,$(FROZEN:%=%/testdata/releases/$(VERSION).$(type))))
	HELENUS_FREEZE=1 go test -count=1 -run '^TestFreeze$$' $(FROZEN)
	go test -count=1 -run '^TestReleased' $(FROZEN)

# Build archives of both binaries for Linux and macOS, amd64 and arm64, in dist/. RELEASE=1 also requires a clean tree
# whose tag matches the version, and no known vulnerability.
dist: $(if $(RELEASE),vuln)
	$(if $(RELEASE),test "$(BUILD)" = "v$(VERSION)" || { echo "the build $(BUILD) is not release v$(VERSION)"; exit 1; })
	VERSION=$(VERSION) BUILD=$(BUILD) go run $(GORELEASER) release $(if $(RELEASE),,--snapshot) --clean

# Build deb, rpm and apk packages for this machine's architecture, or for ARCH=arm64, in dist/.
packages:
	@cmd/packages/build $(ARCH)

# Build the container image helenus for this machine's architecture; needs Debian or Ubuntu, and Docker or Podman.
# ENGINE= selects one of them. Podman keeps the health check only in Docker's format.
ENGINE ?= $(if $(shell docker info >/dev/null 2>&1 && echo running),docker,podman)
image:
	@FORMATS= cmd/packages/build
	rm -rf dist/image
	cmd/packages/image/stage dist/package dist/image
	BUILDAH_FORMAT=docker $(ENGINE) build --file dist/image/Containerfile --tag helenus dist/image
