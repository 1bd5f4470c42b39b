name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  gate:
    uses: ./.github/workflows/gate.yml

  release:
    needs: gate
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          check-latest: true # with its security patches; go.mod names only the minimum
      - run: |
          make dist RELEASE=1
          make packages ARCH=amd64
          make packages ARCH=arm64
      # A draft, which a maintainer reviews and publishes.
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes-file CHANGELOG.md dist/*.tar.gz dist/*.deb dist/*.rpm dist/*.apk dist/checksums.txt
        env:
          GH_TOKEN: ${{ github.token }}
