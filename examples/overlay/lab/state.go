//go:build linux

package lab

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/meshkv/meshkv/examples/overlay"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"golang.org/x/sys/unix"
)

// Fixed parameters and limits of a lab.
const (
	VNI         = 42
	MeshPort    = 7950
	APIPort     = 7951 // on the host's loopback
	ControlPort = 7952 // on the host's loopback
	MTU         = 1500 // MTU of the underlay
	OverlayMTU  = MTU - 50

	LeaseTTL = 20 * time.Second // how long a dead host keeps its /24

	MaxHosts      = 64
	MaxContainers = 64 // per host, when the lab is created

	bridgeLink = "br0"
	vxlanLink  = "vxlan0"
)

// Errors that the lab returns.
var (
	// ErrNoLab reports that the directory contains no lab.
	ErrNoLab = errors.New("no lab is up")
	// ErrExists reports that a lab with the same directory or prefix is already up.
	ErrExists = errors.New("a lab is up already")
	// ErrDiffers reports that a check found a difference from the expected state.
	ErrDiffers = errors.New("check failed")
)

// State is the content of the lab's state file.
type State struct {
	Prefix     string      `json:"prefix"` // prefix for the names of all namespaces
	Hosts      []Host      `json:"hosts"`
	Containers []Container `json:"containers"`
	Groups     [][]string  `json:"groups,omitempty"` // the sides of the current partition, if any
	Insecure   bool        `json:"insecure,omitempty"`

	dir Dir // the directory that holds this lab
}

// A Host is one namespace on the underlay, with one agent.
type Host struct {
	Name    string         `json:"name"`
	VTEP    netip.Addr     `json:"vtep"`
	Subnet  netip.Prefix   `json:"subnet"` // the /24 that the agent leased; invalid until then
	Token   uint64         `json:"token"`  // fencing token of the first lease
	Agent   netlab.Process `json:"agent"`
	Removed bool           `json:"removed,omitempty"` // Kill also deleted the host's namespace
}

// A Container is one namespace behind a host's bridge.
type Container struct {
	Name  string      `json:"name"`
	Host  string      `json:"host"`
	IP    netip.Addr  `json:"ip"` // invalid until the container's first host has a lease
	MAC   overlay.MAC `json:"mac"`
	Token uint64      `json:"token"` // fencing token of the container's last move; 0 if it never moved
}

// Pool is the overlay's address range.
var Pool = netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 99, 0, 0}), 16)

// Plan returns the state of a new lab without creating anything. Host hi has the
// underlay address 10.250.0.i and the containers ci-1, ci-2 and so on. Containers get
// their IP addresses later, from their host's lease.
func Plan(prefix string, hosts, containers int) (*State, error) {
	if hosts < 1 || hosts > MaxHosts || containers < 0 || containers > MaxContainers {
		return nil, fmt.Errorf("lab: need 1 to %d hosts with at most %d containers each", MaxHosts, MaxContainers)
	}
	if prefix == "" || len(prefix) > 32 || strings.Trim(prefix, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" {
		return nil, errors.New("lab: the prefix must be 1 to 32 characters from a-z, 0-9 and -")
	}
	s := &State{Prefix: prefix}
	for i := 1; i <= hosts; i++ {
		h := Host{
			Name: fmt.Sprintf("h%d", i),
			VTEP: netip.AddrFrom4([4]byte{10, 250, 0, byte(i)}),
		}
		s.Hosts = append(s.Hosts, h)
		for j := 1; j <= containers; j++ {
			name := fmt.Sprintf("c%d-%d", i, j)
			s.Containers = append(s.Containers, Container{
				Name: name,
				Host: h.Name,
				MAC:  overlay.DeriveMAC("container/" + name),
			})
		}
	}
	return s, nil
}

// assignAddresses records a host's lease and gives its containers consecutive
// addresses, starting after the gateway.
func (s *State) assignAddresses(h *Host, lease overlay.Claim) {
	h.Subnet, h.Token = lease.Prefix, lease.Token
	ip := h.Node().Gateway()
	for i := range s.Containers {
		if c := &s.Containers[i]; c.Host == h.Name {
			ip = ip.Next()
			c.IP = ip
		}
	}
}

// Servers returns the names of the hosts that run Raft servers: the first three, or
// only the first in a smaller lab.
func (s *State) Servers() []string {
	n := 3
	if len(s.Hosts) < n {
		n = 1
	}
	var names []string
	for _, h := range s.Hosts[:n] {
		names = append(names, h.Name)
	}
	return names
}

// Switch returns the underlay switch.
func (s *State) Switch() netlab.Switch { return netlab.Switch{Namespace: s.namespace("switch")} }

func (s *State) namespace(name string) netlab.Namespace {
	return netlab.Namespace{Name: s.Prefix + "-" + name}
}

// Namespaces lists every namespace of the lab.
func (s *State) Namespaces() []netlab.Namespace {
	all := []netlab.Namespace{s.Switch().Namespace}
	for _, h := range s.Hosts {
		all = append(all, s.namespace(h.Name))
	}
	for _, c := range s.Containers {
		all = append(all, s.namespace(c.Name))
	}
	return all
}

// Host finds a host by its name.
func (s *State) Host(name string) (*Host, error) {
	for i := range s.Hosts {
		if s.Hosts[i].Name == name {
			return &s.Hosts[i], nil
		}
	}
	return nil, fmt.Errorf("lab: no host %q", name)
}

// Container finds a container by its name.
func (s *State) Container(name string) (*Container, error) {
	for i := range s.Containers {
		if s.Containers[i].Name == name {
			return &s.Containers[i], nil
		}
	}
	return nil, fmt.Errorf("lab: no container %q", name)
}

// Live returns the hosts whose agent is running.
func (s *State) Live() []Host {
	var live []Host
	for _, h := range s.Hosts {
		if h.Agent.Alive() {
			live = append(live, h)
		}
	}
	return live
}

// Node returns the record that h publishes in the store.
func (h Host) Node() overlay.Node {
	return overlay.Node{Name: h.Name, VTEP: h.VTEP, MAC: overlay.DeriveMAC(h.Name), VNI: VNI, Subnet: h.Subnet, Token: h.Token}
}

// Endpoint returns the record that is published for c, without its token.
func (c Container) Endpoint() overlay.Endpoint {
	return overlay.Endpoint{IP: c.IP, MAC: c.MAC, Node: c.Host, Name: c.Name}
}

// A Dir is the directory that holds a lab's state, logs and data.
type Dir string

func (d Dir) stateFile() string { return filepath.Join(string(d), "state.json") }
func (d Dir) lockFile() string  { return filepath.Join(string(d), "lock") }

// HostDir returns the directory for a host's log and its node's data.
func (d Dir) HostDir(host string) string { return filepath.Join(string(d), host) }

// socket returns the path of the admin socket of a host's node.
func (d Dir) socket(host string) string { return filepath.Join(d.HostDir(host), "meshkv.sock") }

func (d Dir) logFile(host string) string { return filepath.Join(d.HostDir(host), "agent.log") }

// failedDir returns the directory that keeps the logs of the last failed Up.
func (d Dir) failedDir() string { return filepath.Join(string(d), "failed") }

// Lock keeps other processes from changing the lab until unlock is called. It fails at
// once if the lab is already locked.
func (d Dir) Lock() (unlock func(), err error) {
	if err := os.MkdirAll(string(d), 0o755); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(d.lockFile(), os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf("lock lab %s: another command is running: %w", d, err)
	}
	return func() { f.Close() }, nil
}

// Load reads the state file. It returns ErrNoLab if there is none.
func (d Dir) Load() (*State, error) {
	b, err := os.ReadFile(d.stateFile())
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%w in %s", ErrNoLab, d)
	}
	if err != nil {
		return nil, err
	}
	var s State
	if err := json.Unmarshal(b, &s); err != nil {
		return nil, fmt.Errorf("lab state %s: %w", d.stateFile(), err)
	}
	s.dir = d
	return &s, nil
}

// Save atomically replaces the state file.
func (d Dir) Save(s *State) error {
	b, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	next := d.stateFile() + ".new"
	if err := os.WriteFile(next, append(b, '\n'), 0o644); err != nil {
		return err
	}
	return os.Rename(next, d.stateFile())
}
