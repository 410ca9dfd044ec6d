//go:build !meshkv_lean && !meshkv_noserver

package features

// Server reports whether this build has the Raft server.
const Server = true
