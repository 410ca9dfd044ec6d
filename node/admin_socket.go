package node

import (
	"net"
	"path/filepath"
	"slices"

	"github.com/meshkv/meshkv/internal/base/adminsocket"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/socketfile"
)

// adminSocketPath returns the path of the node's admin socket, or "" if it has none.
func (c *Config) adminSocketPath() string {
	_, ownTransport := c.Network.(*hostNetwork)
	simulated := c.Network != nil && !ownTransport && c.ListenLocal == nil
	switch {
	case c.AdminSocket == "off":
		return ""
	case c.namesAdminSocket():
		return c.AdminSocket
	case !c.secured || c.inMemory() || simulated:
		return ""
	case c.AdminSocket == "" && !c.underRun: // the application may listen at the usual path after Start, for ServeLocal
		return filepath.Join(c.DataDir, socketfile.Fallback)
	}
	return filepath.Join(c.DataDir, socketfile.Name)
}

// namesAdminSocket reports whether AdminSocket is a path.
func (c *Config) namesAdminSocket() bool {
	return !slices.Contains([]string{"", "on", "off"}, c.AdminSocket)
}

// listenAdminSocket opens the admin socket. It returns nil if the node has none. The node runs
// without the default socket if that cannot be created, for example because DataDir is too long.
func (n *Node) listenAdminSocket() (l net.Listener, err error) {
	path := n.cfg.adminSocketPath()
	switch {
	case path == "":
		return nil, nil
	case n.cfg.ListenLocal != nil:
		l, err = n.cfg.ListenLocal(path)
	default:
		l, err = adminsocket.Listen(path, n.cfg.SocketGroup, n.inDir(""))
	}
	if err == nil {
		return l, nil
	}
	if n.cfg.namesAdminSocket() {
		return nil, setting.Errorf("%w: %s: %w", ErrConfig, setting.AdminSocket, err)
	}
	n.log.Warn("cannot create the Unix socket; commands on this machine need an access token", "err", setting.ForGo(err))
	return nil, nil
}

// serveAdminSocket serves the API on l until the node stops.
func (n *Node) serveAdminSocket(l net.Listener) {
	defer l.Close()
	if err := n.ServeLocal(l); err != nil && !n.stopping() {
		n.log.Warn("stopped serving the Unix socket", "err", err)
	}
}
