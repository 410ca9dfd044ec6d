# 'goreleaser release' makes everything that a release has; with --snapshot it publishes nothing.
version: 2

before:
  hooks:
    - go run -tags manpages ./cmd/meshkv dist-docs

builds:
  - id: meshkv
    main: ./cmd/meshkv
    binary: meshkv
    env: [CGO_ENABLED=0]
    flags: [-trimpath]
    tags: [grpcnotrace]
    goos: [linux, darwin, windows]
    goarch: [amd64, arm64]
    ldflags: ["-s -w -X github.com/meshkv/meshkv/node.release={{ .Version }}"]
    mod_timestamp: "{{ .CommitTimestamp }}"

archives:
  - formats: [tar.gz]
    format_overrides:
      - goos: windows
        formats: [zip]
    files: [LICENSE, README.md, CHANGELOG.md, dist-docs/**/*, packaging/systemd/*]

nfpms:
  - package_name: meshkv
    vendor: meshkv
    homepage: https://github.com/meshkv/meshkv
    maintainer: The meshkv authors <https://github.com/meshkv/meshkv>
    description: |
      Metadata store that every machine of a mesh serves.
      Every node answers reads and writes by itself, also in a partition; what must be unique is replicated by Raft.
    license: Apache-2.0
    formats: [deb, rpm]
    bindir: /usr/bin
    section: database
    contents:
      - src: packaging/meshkv.toml
        dst: /etc/meshkv.toml
        type: config|noreplace
        file_info: {mode: 0640} # it may contain a join token; postinstall.sh sets the group
      - src: packaging/systemd/meshkv.service
        dst: /usr/lib/systemd/system/meshkv.service
      - src: packaging/systemd/meshkv-net.service
        dst: /usr/lib/systemd/system/meshkv-net.service
      - src: packaging/systemd/meshkv-backup.service
        dst: /usr/lib/systemd/system/meshkv-backup.service
      - src: packaging/systemd/meshkv-backup.timer
        dst: /usr/lib/systemd/system/meshkv-backup.timer
      - src: dist-docs/man/*.1.gz
        dst: /usr/share/man/man1/
      - src: dist-docs/completions/meshkv.bash
        dst: /usr/share/bash-completion/completions/meshkv
      - src: dist-docs/completions/_meshkv
        dst: /usr/share/zsh/vendor-completions/_meshkv
      - src: dist-docs/completions/meshkv.fish
        dst: /usr/share/fish/vendor_completions.d/meshkv.fish
    scripts:
      postinstall: packaging/scripts/postinstall.sh
      preremove: packaging/scripts/preremove.sh
      postremove: packaging/scripts/postremove.sh

sboms:
  - artifacts: archive

checksum:
  name_template: checksums.txt

changelog:
  disable: true
