package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/containernet"
)

const (
	cniFile = "10-meshkv.conflist"
	// cniDataDir holds the reservations of the host-local plugin. It is on a tmpfs, so
	// that a reboot frees the addresses of the containers that it ended.
	cniDataDir      = "/run/meshkv-net"
	cniPollInterval = 500 * time.Millisecond
)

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
      "dns": {"nameservers": ["%[6]v"]}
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

func (c *cni) file() string { return filepath.Join(c.spec.Path, cniFile) }

func (c *cni) reservations() string { return filepath.Join(c.dataDir, containernet.NetworkName) }

func (c *cni) config(h containernet.Host) []byte {
	return fmt.Appendf(nil, cniTemplate, containernet.NetworkName, containernet.BridgeName, h.MTU, c.dataDir, h.Subnet, h.Gateway())
}

// Inspect reports a file with other contents as missing, so that it is replaced.
func (c *cni) Inspect(_ context.Context, h containernet.Host) (exists bool, err error) {
	text, err := os.ReadFile(c.file())
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return bytes.Equal(text, c.config(h)), err
}

func (c *cni) Create(_ context.Context, h containernet.Host) error {
	if err := os.MkdirAll(c.spec.Path, 0o755); err != nil {
		return err
	}
	return durable.ReplaceFile(c.file(), c.config(h))
}

func (c *cni) Remove(context.Context) error {
	return errors.Join(os.RemoveAll(c.file()), os.RemoveAll(c.reservations()))
}

// Containers reads the reservations: files that are named by an address and start with
// a container ID.
func (c *cni) Containers(context.Context) (containers []containernet.Container, err error) {
	files, err := os.ReadDir(c.reservations())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	for _, f := range files {
		addr, err := netip.ParseAddr(f.Name())
		if err != nil {
			continue // the plugin's lock or cursor
		}
		text, err := os.ReadFile(filepath.Join(c.reservations(), f.Name()))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if fields := strings.Fields(string(text)); len(fields) > 0 {
			containers = append(containers, containernet.Container{Name: fields[0], Addr: addr})
		}
	}
	return containers, nil
}

func (c *cni) Watch(ctx context.Context, changed func()) error {
	var last []containernet.Container
	for first := true; ; first = false {
		containers, err := c.Containers(ctx)
		if err != nil {
			return err
		}
		if first || !reflect.DeepEqual(containers, last) {
			last = containers
			changed()
		}
		if err := wait.Sleep(ctx, cniPollInterval); err != nil {
			return err
		}
	}
}
