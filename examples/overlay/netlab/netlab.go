//go:build linux

// Package netlab builds small networks from Linux network namespaces. It requires root.
//
// Deprecated: This package is meshkv's test rig, and no longer a part of the example. It
// forwards to internal/testutil/netlab, which documents these names.
package netlab

import (
	"os"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

type (
	// Dropped counts the traffic that a partition has dropped.
	Dropped = netlab.Dropped
	// A Namespace is a named network namespace.
	Namespace = netlab.Namespace
	// A Port describes a veth link between a bridge and a namespace.
	Port = netlab.Port
	// A Process identifies a process even if its PID is later reused.
	Process = netlab.Process
	// A Switch is a bridge in a namespace of its own.
	Switch = netlab.Switch
)

// ErrUnsupported reports that this machine or user cannot create these networks.
var ErrUnsupported = netlab.ErrUnsupported

// AwaitGo blocks a process started by Namespace.Start until its parent has recorded it.
func AwaitGo(stdin *os.File) error { return netlab.AwaitGo(stdin) }

// Carrier reports whether the named link in namespace at and its peer are both up.
func Carrier(at Namespace, link string) (bool, error) { return netlab.Carrier(at, link) }

// Identify returns the identity of the running process pid.
func Identify(pid int) (Process, error) { return netlab.Identify(pid) }

// Namespaces lists the namespaces whose name begins with prefix.
func Namespaces(prefix string) ([]Namespace, error) { return netlab.Namespaces(prefix) }

// Plug creates a veth pair between the named bridge in namespace at and p.Inside.
func Plug(at Namespace, bridge string, p Port) error { return netlab.Plug(at, bridge, p) }

// Probe checks that network namespaces work, and runs extra, unless it is nil, in one.
func Probe(extra func() error) error { return netlab.Probe(extra) }

// Turn sets the named link in namespace at up or down.
func Turn(at Namespace, link string, up bool) error { return netlab.Turn(at, link, up) }

// Unplug removes the named link from namespace at.
func Unplug(at Namespace, link string) error { return netlab.Unplug(at, link) }
