# 'goreleaser release' makes everything that a release has; with --snapshot it publishes nothing.
version: 2

before:
  hooks:
    - >-
      sh -c 'v=$(cat node/VERSION); case {{ .Version }} in "$v" | "$v"-*) ;;
      *) echo "node/VERSION has $v, but the tag or snapshot.version_template has {{ .Version }}"; exit 1 ;; esac'
    - env CGO_ENABLED=0 go run -trimpath -tags manpages,grpcnotrace ./cmd/meshkv dist-docs

# Packages of snapshots sort by the time of their commit, after every earlier release and before their own. In a
# repository without a remote, GoReleaser ignores the commit, and the time of the build stands in.
snapshot:
  version_template: '0.6.0-{{ if eq .ShortCommit "none" }}{{ .Timestamp }}{{ else }}{{ .CommitTimestamp }}.g{{ .ShortCommit }}{{ end }}'

builds:
  - id: meshkv
    main: ./cmd/meshkv
    binary: meshkv
    env: [CGO_ENABLED=0]
    flags: [-trimpath]
    tags: [grpcnotrace]
    goos: [linux, darwin, windows]
    goarch: [amd64, arm64]
    ldflags: [-s -w]
    mod_timestamp: "{{ .CommitTimestamp }}"

archives:
  - formats: [tar.gz]
    format_overrides:
      - goos: windows
        formats: [zip]
    files:
      - {src: dist-docs/manual, dst: .} # README.md, LICENSE, docs/ and more; see internal/cli/userdocs
      - dist-docs/man/*
      - dist-docs/completions/*
      - packaging/meshkv.toml
      - packaging/script-checks.conf
      - packaging/systemd/*
      - packaging/scripts/*
      - packaging/monitoring/*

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
    overrides: # postinstall.sh runs useradd
      deb:
        dependencies: [passwd]
      rpm:
        dependencies: [/usr/sbin/useradd]
    contents:
      # postinstall.sh copies this file to /etc, so that an upgrade never changes a setting or asks about one.
      - src: packaging/meshkv.toml
        dst: /usr/share/meshkv/meshkv.toml
      - dst: /etc/meshkv.toml # earlier packages owned it, and rpm would delete it with them
        type: ghost
        packager: rpm
        file_info: {mode: 0640}
      - src: packaging/script-checks.conf
        dst: /usr/share/meshkv/script-checks.conf
      - src: packaging/monitoring/*
        dst: /usr/share/meshkv/monitoring/
      - src: dist-docs/manual
        dst: /usr/share/doc/meshkv
        type: tree
      - src: LICENSE
        dst: /usr/share/doc/meshkv/copyright
        packager: deb
      - src: LICENSE
        dst: /usr/share/licenses/meshkv/LICENSE
        type: license
        packager: rpm
      - src: packaging/systemd/meshkv.service
        dst: /usr/lib/systemd/system/meshkv.service
      - src: packaging/systemd/meshkv-net.service
        dst: /usr/lib/systemd/system/meshkv-net.service
      - src: packaging/systemd/meshkv-net-guard.service
        dst: /usr/lib/systemd/system/meshkv-net-guard.service
      - src: packaging/systemd/meshkv-files@.service
        dst: /usr/lib/systemd/system/meshkv-files@.service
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
    disable: "{{ .IsSnapshot }}" # requires syft

checksum:
  name_template: checksums.txt

changelog:
  disable: true
