package client

import (
	"context"
	"fmt"
	"net"
	"strings"

	"github.com/meshkv/meshkv/internal/base/socketfile"
)

const (
	secureScheme = "https://"
	socketScheme = "unix://"

	apiPort = "7951" // default port of an https:// address
)

// parseAddrs splits the addr argument of Dial into node addresses, in the canonical
// form that Client.Addr returns.
func parseAddrs(addr string, o *DialOptions) ([]string, error) {
	custom := o != nil && o.DialTo != nil
	if o != nil && o.Dialer != nil {
		if custom {
			return nil, fmt.Errorf("%w: DialOptions.Dialer and DialOptions.DialTo are both set; set only one of them", ErrBadRequest)
		}
		return []string{addr}, nil
	}
	addrs := strings.Split(addr, ",")
	if len(addrs) > maxAddrs {
		return nil, fmt.Errorf("%w: the address list has %d addresses, but at most %d are allowed", ErrBadRequest, len(addrs), maxAddrs)
	}
	for i, a := range addrs {
		a = strings.TrimSpace(a)
		if !custom {
			var err error
			if a, err = canonicalAddr(a, o != nil && o.AccessToken != ""); err != nil {
				return nil, err
			}
		}
		addrs[i] = a
	}
	return addrs, nil
}

// canonicalAddr returns addr as host:port (plain HTTP), https://host:port (TLS) or
// unix:///path. If the client has an access token, every TCP address uses TLS
// regardless of its scheme.
func canonicalAddr(addr string, hasToken bool) (string, error) {
	scheme, rest, ok := strings.Cut(addr, "://")
	if !ok {
		scheme, rest = "http", addr
	}
	switch scheme {
	case "unix":
		if !strings.HasPrefix(rest, "/") {
			return "", fmt.Errorf("%w: address %q: unix:// requires an absolute socket path", ErrBadRequest, addr)
		}
		return addr, nil
	case "http", "https":
	default:
		return "", fmt.Errorf("%w: address %q: scheme must be http, https or unix", ErrBadRequest, addr)
	}
	rest = strings.TrimSuffix(rest, "/")
	if scheme == "https" {
		if !hasToken {
			return "", fmt.Errorf("%w: address %q: https requires an access token, which the client also uses to verify the node's certificate", ErrBadRequest, addr)
		}
		if strings.LastIndex(rest, ":") <= strings.LastIndex(rest, "]") { // no port (a colon inside [IPv6] does not count)
			rest = net.JoinHostPort(strings.Trim(rest, "[]"), apiPort)
		}
	}
	if host, port, err := net.SplitHostPort(rest); err != nil || port == "" || host == "" {
		return "", fmt.Errorf("%w: address %q is not host:port, such as 127.0.0.1:7951", ErrBadRequest, addr)
	}
	if hasToken {
		return secureScheme + rest, nil
	}
	return rest, nil
}

// hostOf returns the HTTP Host header for addr.
func hostOf(addr string) string {
	if strings.HasPrefix(addr, socketScheme) {
		return "localhost"
	}
	return strings.TrimPrefix(addr, secureScheme)
}

// open connects to a node. If the client has an access token, it also performs the TLS
// handshake, except on Unix sockets.
func (c *Client) open(ctx context.Context, addr string) (net.Conn, error) {
	nc, err := c.dial(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w: %w", addr, ErrUnavailable, netCause(err))
	}
	if c.tls == nil || strings.HasPrefix(addr, socketScheme) {
		return nc, nil
	}
	return handshake(ctx, nc, c.tls, addr)
}

func (c *Client) dial(ctx context.Context, addr string) (net.Conn, error) {
	switch {
	case c.opts.DialTo != nil:
		return c.opts.DialTo(ctx, addr)
	case c.opts.Dialer != nil:
		return c.opts.Dialer(ctx)
	}
	if path, ok := strings.CutPrefix(addr, socketScheme); ok {
		return socketfile.Dial(ctx, new(net.Dialer).DialContext, path)
	}
	return (&net.Dialer{}).DialContext(ctx, "tcp", hostOf(addr))
}

// DialHTTP opens a separate connection for HTTP API requests to the node that
// [Client.Addr] names. The connection already includes TLS where that is needed, so the
// caller always speaks plain HTTP/1.1 on it. The caller must close it.
func (c *Client) DialHTTP(ctx context.Context) (net.Conn, error) { return c.open(ctx, c.Addr()) }
