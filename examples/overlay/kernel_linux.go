package overlay

import (
	"github.com/vishvananda/netlink"

	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

// A Device is a VXLAN device, programmed over netlink. It implements [Kernel].
type Device = vxlan.Device

// OpenDevice returns the VXLAN device with the given name. The caller remains
// responsible for closing nl.
func OpenDevice(nl *netlink.Handle, name string) (*Device, error) { return vxlan.OpenDevice(nl, name) }
