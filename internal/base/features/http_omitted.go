//go:build meshkv_lean || meshkv_nohttp

package features

// HTTP reports whether this build has the HTTP API and the web UI.
const HTTP = false
