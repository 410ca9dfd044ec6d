package agent

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/node"
)

// An endpoint is a listener on which the agent serves the etcd, Redis or Consul protocol.
type endpoint struct {
	protocol string // such as "etcd"; also the name of the flag that sets the address
	listener net.Listener
	timeout  time.Duration // how long close waits for requests in flight
	server   endpointServer
}

// An endpointServer serves the connections of an endpoint.
type endpointServer interface {
	// Serve accepts connections until Stop is called, and then returns nil.
	Serve(ln net.Listener) error
	// Stop ends long-lived streams immediately, and cancels requests in flight when ctx
	// is done.
	Stop(ctx context.Context)
}

// checkEndpointKeyspace validates the value of the flag --PROTOCOL-keyspace. The name must
// leave space for suffix, the longest one that the endpoint appends.
func checkEndpointKeyspace(protocol, name, suffix string) error {
	if client.CheckKeyspaceName(name+suffix) != nil || strings.HasPrefix(name, "_") {
		return usererr.Usagef("--%s-keyspace %q: use 1 to %d of a-z 0-9 . _ -, starting with a letter or digit", protocol, display.Printable(name), 63-len(suffix))
	}
	return nil
}

// checkHostPorts returns an error for the first address of a flag that is not HOST:PORT.
func checkHostPorts(flag string, addrs ...string) error {
	for _, addr := range addrs {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return usererr.Usagef("--%s %q: use HOST:PORT, such as 127.0.0.1:PORT, in the flag or in the configuration file's key %[1]s", flag, display.Printable(addr))
		}
	}
	return nil
}

// openEndpoint binds an endpoint's address, before the node starts. It rejects a
// non-loopback address unless the node is secured or s.Insecure is set.
func openEndpoint(sys System, protocol, addr string, s *Settings) (*endpoint, error) {
	if err := checkHostPorts(protocol, addr); err != nil {
		return nil, err
	}
	switch {
	case s.HTTP == "off" && !s.secured():
		return nil, usererr.Usagef("--%s requires the node's API; set --http to an address instead of off", protocol)
	case !s.Insecure && !s.secured() && !isLoopback(addr):
		return nil, usererr.WithFix(usererr.Usagef("--%s %q is not loopback, and this node is not secured: create a secured cluster with --init, join one with --join TOKEN@HOST, or pass --insecure if the whole network is trusted", protocol, display.Printable(addr)), usererr.SecurePackagedService)
	}
	ln, err := sys.Listen(addr)
	if oserr.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%w: %s address %s is taken: stop the other process or choose another with --%s", node.ErrAddrInUse, protocol, addr, protocol)
	}
	if err != nil {
		return nil, usererr.Usagef("--%s %q: %w", protocol, display.Printable(addr), err)
	}
	timeout, _ := s.shutdownTimeouts()
	return &endpoint{protocol: protocol, listener: ln, timeout: timeout}, nil
}

// isLoopback reports whether addr is HOST:PORT with a loopback host.
func isLoopback(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}

// serve starts serving the endpoint's clients on a goroutine of wg.
func (e *endpoint) serve(wg *sync.WaitGroup, server endpointServer, log *slog.Logger) {
	e.server = server
	log.Info("serving "+e.protocol+" clients", "addr", e.listener.Addr().String())
	wg.Go(func() {
		if err := server.Serve(e.listener); err != nil {
			log.Error("stopped serving "+e.protocol+" clients", "err", err)
		}
	})
}

// addr returns the endpoint's address, or "" if e is nil.
func (e *endpoint) addr() string {
	if e == nil {
		return ""
	}
	return e.listener.Addr().String()
}

// close stops the endpoint's server, or only closes the listener if serve was never
// called. It does nothing if e is nil.
func (e *endpoint) close() {
	if e == nil {
		return
	}
	if e.server == nil {
		e.listener.Close()
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), e.timeout)
	defer cancel()
	e.server.Stop(ctx)
}
