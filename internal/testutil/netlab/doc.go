//go:build linux

// Package netlab builds small networks from Linux network namespaces. A [Switch] is a
// bridge in its own namespace. Other namespaces plug into it and run processes, and the
// switch can partition them and count the dropped packets.
//
// The package never reconfigures the caller's own namespace, apart from creating named
// namespaces under /run/netns, as "ip netns" does. Every link is created directly inside the
// namespaces that it connects. It requires root.
package netlab
