# Runs the gate, .ci/run; see docs/design/testing.md.
name: gate

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the API check and the upgrade tests build the releases
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2 # installs the linters in .ci/tools
        with:
          init-shell: none
      - name: Run the gate
        # It needs root to install its tools, and for the tests that use namespaces.
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          sudo env "PATH=$PATH" "HOME=$HOME" .ci/run
      - name: Return the caches to the runner's user
        if: always()
        run: sudo chown -R "$(id -u)" "$HOME/go" "$HOME/.cache" "$GITHUB_WORKSPACE"
