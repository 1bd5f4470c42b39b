name: gate

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          check-latest: true # with its security patches; go.mod names only the minimum
      # Root may create the network namespaces that some tests need. GitHub sets CI=true.
      - run: sudo --preserve-env env "PATH=$PATH" GOFLAGS=-buildvcs=false .ci/run
