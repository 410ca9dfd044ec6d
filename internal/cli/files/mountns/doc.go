// Package mountns runs a command in a private mount namespace, in which a candidate appears at the path
// of the directory that it is to replace. No other process sees the mounts, and they end with the command.
package mountns
