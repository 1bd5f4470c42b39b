version: 2
project_name: helenus
builds:
  - &build
    id: helenus-agent
    main: ./cmd/helenus-agent
    binary: helenus-agent
    env: [CGO_ENABLED=0]
    flags: [-trimpath, -pgo=cmd/helenus-agent/release.pgo]
    ldflags: ["-s -w -X main.version={{ .Env.BUILD }}"]
    goos: [linux, darwin]
    goarch: [amd64, arm64]
  - <<: *build
    id: ctl
    main: ./cmd/ctl
    binary: ctl
    flags: [-trimpath]
archives:
  - name_template: "helenus_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    files: [LICENSE, README.md, CHANGELOG.md]
checksum:
  name_template: checksums.txt
snapshot:
  version_template: "{{ .Env.VERSION }}"
changelog:
  disable: true
release:
  disable: true
