name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade tests build the previous release
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          check-latest: true # with its security patches; go.mod names only the minimum
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "17"
      # Root may create network namespaces and mount the file system of the power-cut test.
      - run: sudo --preserve-env env "PATH=$PATH" GOFLAGS=-buildvcs=false .ci/nightly
