package engine

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/containernet"
)

const cniPollInterval = 500 * time.Millisecond

// cniTemplate uses version 1.0.0, because widely installed plugins reject later ones.
const cniTemplate = `{
  "cniVersion": "1.0.0",
  "name": %q,
  "plugins": [
    {
      "type": "bridge",
      "bridge": %q,
      "mtu": %d,
      "isDefaultGateway": true,
      "hairpinMode": true,
      "ipMasq": false,
      "ipam": {"type": "host-local", "dataDir": %q, "ranges": [[{"subnet": "%v", "gateway": "%v"}]]},
      "dns": {"nameservers": ["%v"]}
    },
    {"type": "portmap", "capabilities": {"portMappings": true}}
  ]
}
`

// A cni is a runtime that uses the stock CNI plugins. CNI has no events and no container
// names, so cni polls the address reservations and uses container IDs as names.
type cni struct {
	spec    containernet.RuntimeSpec
	dataDir string
}

func (c *cni) Spec() containernet.RuntimeSpec { return c.spec }

// file returns the configuration of a network. That of the shared network sorts first, because
// some clients use only the first.
func (c *cni) file(network string) string {
	if network == containernet.NetworkName {
		return filepath.Join(c.spec.Path, "10-meshkv.conflist")
	}
	return filepath.Join(c.spec.Path, "90-meshkv-"+network+".conflist")
}

func (c *cni) config(h containernet.Host, s containernet.Segment) []byte {
	resolver := containernet.DNSAddr
	if s.Shared() {
		resolver = s.Gateway()
	}
	return fmt.Appendf(nil, cniTemplate, s.Name, s.Bridge, h.MTU, c.dataDir, s.Subnet, s.Gateway(), resolver)
}

// Inspect reports a file with other contents as missing, so that it is replaced.
func (c *cni) Inspect(_ context.Context, h containernet.Host, s containernet.Segment) (exists bool, err error) {
	if other := c.otherConfig(s.Name); other != "" && !s.Shared() {
		return true, fmt.Errorf("%s already defines a CNI network %s; remove that file, or use another name", other, s.Name)
	}
	text, err := os.ReadFile(c.file(s.Name))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return bytes.Equal(text, c.config(h, s)), err
}

// otherConfig returns the path of another program's configuration for that network, or "".
func (c *cni) otherConfig(network string) string {
	files, _ := os.ReadDir(c.spec.Path) // Create reports a directory that cannot be used
	for _, f := range files {
		path := filepath.Join(c.spec.Path, f.Name())
		if path == c.file(network) || !slices.Contains([]string{".conf", ".conflist", ".json"}, filepath.Ext(path)) {
			continue
		}
		var config struct{ Name string }
		if text, err := os.ReadFile(path); err == nil && json.Unmarshal(text, &config) == nil && config.Name == network {
			return path
		}
	}
	return ""
}

func (c *cni) Create(_ context.Context, h containernet.Host, s containernet.Segment) error {
	if err := os.MkdirAll(c.spec.Path, 0o755); err != nil {
		return err
	}
	return durable.ReplaceFile(c.file(s.Name), c.config(h, s))
}

func (c *cni) Remove(_ context.Context, name string) error {
	return errors.Join(os.RemoveAll(c.file(name)), os.RemoveAll(filepath.Join(c.dataDir, name)))
}

// Containers reads the reservations: files that are named by an address and start with
// a container ID.
func (c *cni) Containers(_ context.Context, h containernet.Host) (containers []containernet.Container, err error) {
	for _, s := range h.Segments() {
		dir := filepath.Join(c.dataDir, s.Name)
		files, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, f := range files {
			addr, _ := netip.ParseAddr(f.Name())
			if !s.Subnet.Contains(addr) {
				continue // the plugin's lock or cursor
			}
			text, err := os.ReadFile(filepath.Join(dir, f.Name()))
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
			if fields := strings.Fields(string(text)); len(fields) > 0 {
				containers = append(containers, containernet.Container{Name: fields[0], Network: networkOf(s), Addr: addr})
			}
		}
	}
	return containers, nil
}

// Watch also counts the host's interfaces, because a container that ends without a DEL loses only its interface.
func (c *cni) Watch(ctx context.Context, changed func()) error {
	for last := ""; ; {
		interfaces, err := net.Interfaces()
		if err != nil {
			return err
		}
		state := fmt.Sprint(len(interfaces))
		reservations, _ := filepath.Glob(filepath.Join(c.dataDir, "*", "[0-9]*")) // the pattern is valid
		for _, path := range reservations {
			id, _ := os.ReadFile(path) // Containers reports an error
			state += path + string(id)
		}
		if state != last {
			last = state
			changed()
		}
		if err := wait.Sleep(ctx, cniPollInterval); err != nil {
			return err
		}
	}
}

// Inventory is empty, because CNI keeps no record of a stopped container.
func (c *cni) Inventory(context.Context) (containernet.Inventory, error) {
	return containernet.Inventory{}, nil
}

func (c *cni) SwarmRole(context.Context) (containernet.SwarmRole, error) { return "", nil }

func (c *cni) Reconnect(context.Context, containernet.StoppedContainer) error {
	return errors.ErrUnsupported
}
