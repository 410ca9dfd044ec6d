package containernet

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
)

const (
	stateFile = "state.json"
	// A host writes the oldest format that is safe. Version 0.3 would send the traffic of a host
	// with WireGuard in clear text, and version 0.4 would not isolate named networks, or use IPv6.
	// Version 0.5 would open internal networks.
	vxlanFormat, wireGuardFormat, namedFormat, stateFormat = 1, 2, 3, 4
	// keyFile holds the host's private WireGuard key.
	keyFile = "wireguard.key"
	// leavingFile exists from the start to the end of Leave. It makes the daemon exit.
	leavingFile = "leaving"
)

// ErrNotJoined means that a state directory holds no subnet. It matches
// client.ErrNotFound.
var ErrNotJoined = fmt.Errorf("%w: this host is not part of the container network", client.ErrNotFound)

// State is what a host stores on disk, so that it can restart without a quorum.
type State struct {
	Format  int         `json:"format"`
	Host    Host        `json:"host"`
	Runtime RuntimeSpec `json:"runtime"`
	Evicted string      `json:"evicted,omitempty"` // how the host lost its subnet, if it did
	Policy  Policy      `json:"policy,omitzero"`   // the stored copy of Host.Policy

	BlockHistory BlockHistory `json:"block_history,omitzero"` // the stored copy of Host.BlockHistory
}

// A Policy says which packets of a host's containers may leave outside the tunnel. Its slices are never modified.
type Policy struct {
	// Internal lists the named networks whose containers may not connect to the outside.
	Internal []string `json:"internal,omitempty"`
	// AllowedRoutes are the parts of the ranges that containers may reach by the routes of other programs.
	AllowedRoutes []netip.Prefix `json:"allowed_routes,omitempty"`
}

// LoadState reads the state in dir, or returns ErrNotJoined.
func LoadState(dir string) (State, error) {
	var s State
	path := filepath.Join(dir, stateFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return s, ErrNotJoined
	} else if err != nil {
		return s, err
	}
	err = json.Unmarshal(text, &s)
	switch {
	case s.Format > stateFormat:
		return State{}, fmt.Errorf("%s has format %d, which a newer version of meshkv wrote; upgrade meshkv", path, s.Format)
	case err != nil || !s.Host.valid():
		return State{}, fmt.Errorf("%s is damaged; delete it, and 'meshkv net run' recovers the subnet from the servers", path)
	}
	s.Host.Policy, s.Host.BlockHistory = s.Policy, s.BlockHistory
	return s, nil
}

// StoredHost returns the record in dir, with the peers that the daemon last knew, or ErrNotJoined.
func StoredHost(dir string) (Host, error) {
	s, err := LoadState(dir)
	if err != nil {
		return Host{}, err
	}
	r, _ := loadRoster(dir) // without peers, the host's networks stay closed until the daemon runs
	s.Host.admitted = r.stored(s.Host)
	return s.Host, nil
}

// save replaces the state in dir atomically.
func (s State) save(dir string) error {
	s.Host.Problems, s.Host.Reach = nil, Reach{}
	s.Policy, s.BlockHistory = s.Host.Policy, s.Host.BlockHistory
	switch {
	case len(s.Policy.Internal) > 0:
		s.Format = stateFormat
	case s.Host.Underlay.Is6() || len(s.Host.Named.Networks) > 0:
		s.Format = namedFormat
	case s.Host.WireGuard != nil:
		s.Format = wireGuardFormat
	default:
		s.Format = vxlanFormat
	}
	text, err := json.MarshalIndent(s, "", "\t")
	if err == nil {
		err = durable.ReplaceFile(filepath.Join(dir, stateFile), append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("save the subnet: %w", err)
	}
	return nil
}

// loadKey returns the host's WireGuard key pair, which it creates on first use.
func loadKey(dir string) (private, public wireguard.Key, err error) {
	path := filepath.Join(dir, keyFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		rand.Read(private[:])
		text, _ = private.MarshalText()
		err = durable.ReplaceFile(path, text)
	}
	if err != nil {
		return private, public, fmt.Errorf("load the WireGuard key: %w", err)
	}
	if private.UnmarshalText(text) != nil {
		return private, public, fmt.Errorf("%s is damaged; delete it, and 'meshkv net run' creates a new key", path)
	}
	return private, private.Public(), nil
}

// leaving reports whether Leave has started and not finished.
func leaving(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, leavingFile))
	return err == nil
}

// ErrEvicted means that the host's subnet was freed and given to another host. It
// matches client.ErrConflict.
var ErrEvicted = fmt.Errorf("%w: this host has lost its subnet", client.ErrConflict)

const evictedAction = "remove the containers on the network, run 'meshkv net leave', and start 'meshkv net run' again to get a new subnet"

// An evictedError is an ErrEvicted with its reason.
type evictedError struct{ reason string }

func evictedBy(self, successor Host) *evictedError {
	if successor.Name == self.Name {
		return &evictedError{fmt.Sprintf("another machine has joined as %s since, with the subnet %v", self.Name, successor.Subnet)}
	}
	return &evictedError{fmt.Sprintf("%v was freed while this host was away, and now belongs to %s", self.Subnet, successor.Name)}
}

func (e *evictedError) Error() string {
	return fmt.Sprintf("%v: %s; %s", ErrEvicted, e.reason, evictedAction)
}

func (e *evictedError) Unwrap() error { return ErrEvicted }

// readJSON decodes a file whose field "format" must be the given number. It leaves v alone if there is no such file.
func readJSON(path string, format int, v any) error {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	var header struct{ Format int }
	if json.Unmarshal(text, &header) != nil || header.Format != format {
		return fmt.Errorf("%s is damaged, or a newer version of meshkv wrote it", path)
	}
	return json.Unmarshal(text, v)
}

func writeJSON(path string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return durable.ReplaceFile(path, text)
}
