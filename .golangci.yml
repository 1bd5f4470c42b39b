version: "2"
linters:
  default: none
  enable:
    - bodyclose
    - copyloopvar
    - depguard
    - durationcheck
    - errcheck
    - errorlint
    - govet
    - ineffassign
    - makezero
    - misspell
    - nilerr
    - staticcheck
    - unconvert
    - unused
  settings:
    # An import must pass every rule that applies to its file.
    depguard:
      rules:
        # A new module goes into this list, and gets a rule below unless every package may import it.
        listed:
          list-mode: strict
          allow:
            - $gostd
            - helenus
            - filippo.io/age
            - github.com/anishathalye/porcupine
            - github.com/apache/cassandra-gocql-driver
            - github.com/aws/aws-sdk-go-v2
            - github.com/bits-and-blooms
            - github.com/cespare/xxhash
            - github.com/cockroachdb/datadriven
            - github.com/fxamacker/cbor
            - github.com/goccy/go-yaml
            - github.com/google/uuid
            - github.com/hashicorp/memberlist
            - github.com/jackc/pgx
            - github.com/klauspost/compress
            - github.com/olekukonko/tablewriter
            - github.com/pavlo-v-chernykh/keystore-go
            - github.com/peterh/liner
            - github.com/pierrec/lz4
            - github.com/prometheus/client_golang
            - github.com/shirou/gopsutil
            - github.com/spf13/cast
            - github.com/spf13/cobra
            - github.com/spf13/pflag
            - github.com/spf13/viper
            - github.com/twmb/franz-go
            - github.com/youmark/pkcs8
            - go.etcd.io/raft
            - golang.org/x/crypto
            - golang.org/x/exp
            - golang.org/x/sync
            - golang.org/x/sys
            - golang.org/x/term
            - golang.org/x/text
            - golang.org/x/time
            - gopkg.in/inf.v0
            - software.sslmate.com/src/go-pkcs12

        # These packages stay deterministic, because they have no I/O and no clock.
        no-io:
          files:
            - "${base-path}/{balance,balance/planner,balance/single,balance/vnode,store/row}/*.go"
            - "${base-path}/internal/{cql/proto,meta,ring,token}/*.go"
            - "!$test"
          deny:
            - {pkg: net$, desc: this package does no I/O}
            - {pkg: os$, desc: this package does no I/O}
        no-clock:
          files:
            - "${base-path}/{balance,balance/planner,balance/single,balance/vnode,store/row}/*.go"
            - "${base-path}/internal/{meta,ring,token}/*.go"
            - "!$test"
          deny: [{pkg: time$, desc: this package has no clock}]
        token:
          files: ["${base-path}/internal/token/*.go", "!$test"]
          deny: [{pkg: helenus, desc: this package imports nothing of Helenus}]

        # Each of the other rules denies a module to all files except those that it names.
        aws:
          files: ["!${base-path}/{cloud,cloud/awsapi}/*.go"]
          deny: [{pkg: github.com/aws/aws-sdk-go-v2, desc: use cloud}]
        bucket:
          files: ["!${base-path}/internal/bucket/*.go"]
          deny:
            - {pkg: filippo.io/age, desc: use internal/bucket}
            - {pkg: github.com/cespare/xxhash, desc: use internal/bucket}
        cbor:
          files: ["!${base-path}/internal/codec/*.go"]
          deny: [{pkg: github.com/fxamacker/cbor, desc: use internal/codec}]
        cobra:
          files:
            - "!${base-path}/agent/daemon/*.go"
            - "!${base-path}/internal/manual/*.go"
            - "!${base-path}/ctl/*.go"
            - "!${base-path}/ctl/{backup,balance,cli,cql,diagnose,feed,lab,load,migrate}/*.go"
            - "!${base-path}/ctl/{nodetool,rolling,sstabletool,stress,top}/*.go"
            - "!${base-path}/internal/test/sim/operations/*.go"
          deny: [{pkg: github.com/spf13/cobra, desc: only for the commands of ctl and helenus-agent}]
        compress:
          files: ["!${base-path}/internal/compress/*.go"]
          deny:
            - {pkg: github.com/klauspost/compress, desc: use internal/compress}
            - {pkg: github.com/pierrec/lz4, desc: use internal/compress}
        crypto:
          files: ["!${base-path}/agent/security/auth/*.go"]
          deny: [{pkg: golang.org/x/crypto, desc: use agent/security/auth}]
        datadriven:
          files: ["!$test", "!${base-path}/internal/test/**"]
          deny: [{pkg: github.com/cockroachdb/datadriven, desc: only for tests}]
        decimals:
          files: ["!${base-path}/{agent/query/expr,internal/cql/types,internal/java}/*.go"]
          deny: [{pkg: gopkg.in/inf.v0, desc: use internal/cql/types}]
        filters:
          files: ["!${base-path}/store/sstable/*.go"]
          deny: [{pkg: github.com/bits-and-blooms, desc: use store/sstable}]
        gocql:
          files: ["!${base-path}/stress/gocql/*.go"]
          deny: [{pkg: github.com/apache/cassandra-gocql-driver, desc: use internal/cql/client}]
        gopsutil:
          files: ["!${base-path}/agent/admin/httpapi/host.go"]
          deny: [{pkg: github.com/shirou/gopsutil, desc: only for the metrics of the host}]
        kafka:
          files: ["!${base-path}/{agent/feed/sink,cmd/feed-to-postgres,internal/test/e2e}/*.go"]
          deny: [{pkg: github.com/twmb/franz-go, desc: use agent/feed/sink}]
        keystores:
          files: ["!${base-path}/internal/pki/*.go"]
          deny:
            - {pkg: github.com/pavlo-v-chernykh/keystore-go, desc: use internal/pki}
            - {pkg: github.com/youmark/pkcs8, desc: use internal/pki}
            - {pkg: software.sslmate.com/src/go-pkcs12, desc: use internal/pki}
        liner:
          files: ["!${base-path}/ctl/cql/cqlshell/terminal.go"]
          deny: [{pkg: github.com/peterh/liner, desc: only for the terminal of the shell}]
        memberlist:
          files: ["!${base-path}/agent/cluster/gossip/*.go"]
          deny: [{pkg: github.com/hashicorp/memberlist, desc: use agent/cluster/gossip}]
        pflag:
          files:
            - "!${base-path}/agent/daemon/*.go"
            - "!${base-path}/internal/manual/*.go"
            - "!${base-path}/ctl/*.go"
            - "!${base-path}/ctl/{balance,cli,lab,nodetool,stress}/*.go"
            - "!${base-path}/internal/test/sim/operations/*.go"
          deny: [{pkg: github.com/spf13/pflag, desc: only for the commands of ctl and helenus-agent}]
        porcupine:
          files: ["!${base-path}/internal/test/history/*.go"]
          deny: [{pkg: github.com/anishathalye/porcupine, desc: use internal/test/history}]
        postgres:
          files: ["!${base-path}/cmd/feed-to-postgres/*.go"]
          deny: [{pkg: github.com/jackc/pgx, desc: only for the example of a consumer}]
        prometheus:
          files: ["!${base-path}/internal/metrics/*.go"]
          deny: [{pkg: github.com/prometheus/client_golang, desc: use internal/metrics}]
        raft:
          files: ["!${base-path}/agent/cluster/metalog/*.go"]
          deny: [{pkg: go.etcd.io/raft, desc: use agent/cluster/metalog}]
        tablewriter:
          files: ["!${base-path}/ctl/cli/table.go"]
          deny: [{pkg: github.com/olekukonko/tablewriter, desc: use ctl/cli}]
        term:
          files: ["!${base-path}/ctl/cli/*.go"]
          deny: [{pkg: golang.org/x/term, desc: use ctl/cli}]
        text:
          files: ["!${base-path}/internal/{cql/fold,textfile}/*.go"]
          deny: [{pkg: golang.org/x/text, desc: use internal/cql/fold or internal/textfile}]
        traces:
          files: ["!${base-path}/internal/test/e2e/*.go"]
          deny: [{pkg: golang.org/x/exp, desc: only for reading execution traces in tests}]
        # viper lower-cases every key, so it must not read the server's configuration.
        viper:
          files: ["!${base-path}/ctl/cli/ctlconfig/ctlconfig.go"]
          deny: [{pkg: github.com/spf13/viper, desc: only for ctl's own settings}]
        viper-values:
          files: ["!${base-path}/ctl/cli/ctlconfig/*.go"]
          deny: [{pkg: github.com/spf13/cast, desc: only for the values that viper returns}]
        yaml:
          files: ["!${base-path}/internal/yaml/*.go"]
          deny: [{pkg: github.com/goccy/go-yaml, desc: use internal/yaml}]
    errcheck:
      exclude-functions:
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (io.Closer).Close
        - (*os.File).Close
        - (*os.Root).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (net/http.ResponseWriter).Write
    staticcheck:
      checks: ["all", "-ST1000", "-ST1003", "-ST1005", "-ST1016", "-ST1020", "-ST1021", "-ST1022", "-QF*"]
  exclusions:
    rules:
      - path: _test\.go
        linters: [errcheck]
formatters:
  enable: [gofmt, golines]
  settings:
    golines:
      max-len: 120
      tab-len: 4
      reformat-tags: false
