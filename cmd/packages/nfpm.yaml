# make packages: deb, rpm and apk of both binaries.
name: helenus
arch: ${ARCH}
platform: linux
version: ${VERSION}
section: database
priority: optional
maintainer: The Helenus developers <helenus@localhost>
description: |
  Cassandra-compatible distributed database.
  Contains the server (helenus-agent) and the command-line tool (ctl).
license: Apache-2.0
# The configuration is not part of the package. init and join write it, so an upgrade has nothing to ask about.
contents:
  - {src: "${STAGED}/helenus-agent", dst: /usr/bin/helenus-agent, expand: true}
  - {src: "${STAGED}/ctl", dst: /usr/bin/ctl, expand: true}
  - {dst: /etc/helenus, type: dir, file_info: {mode: 0755}}
  - {src: cmd/packages/helenus.service, dst: /usr/lib/systemd/system/helenus.service}
  - {src: "${STAGED}/share/man/man1/*", dst: /usr/share/man/man1/, expand: true}
  - {src: "${STAGED}/share/bash-completion/completions/*", dst: /usr/share/bash-completion/completions/, expand: true}
  - {src: "${STAGED}/share/zsh/site-functions/*", dst: /usr/share/zsh/vendor-completions/, expand: true}
  - {src: "${STAGED}/share/fish/vendor_completions.d/*", dst: /usr/share/fish/vendor_completions.d/, expand: true}
  - {src: README.md, dst: /usr/share/doc/helenus/README.md}
  - {src: CHANGELOG.md, dst: /usr/share/doc/helenus/CHANGELOG.md}
  - {src: LICENSE, dst: /usr/share/doc/helenus/LICENSE}
  - {src: docs, dst: /usr/share/doc/helenus/docs, type: tree}
scripts:
  postinstall: cmd/packages/installed.sh
  preremove: cmd/packages/removing.sh
  postremove: cmd/packages/removed.sh
