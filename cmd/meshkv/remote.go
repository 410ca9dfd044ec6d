package main

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A remoteNode is a connection to a node.
type remoteNode interface {
	client.Cluster
	client.KeyspaceOperator
	Close() error
}

// withNode runs fn with a connection to a node of --addr, within --timeout.
func (a *app) withNode(ctx context.Context, fn func(ctx context.Context, c remoteNode) error) error {
	ctx, cancel := a.deadline(ctx)
	defer cancel()
	c, err := a.connect(ctx, a.addr)
	if err != nil {
		return err
	}
	defer c.Close()
	return fn(ctx, c)
}

// withKeyspace is withNode for a command that uses one keyspace.
func (a *app) withKeyspace(ctx context.Context, name string, fn func(ctx context.Context, ks client.Keyspace) error) error {
	return a.withNode(ctx, func(ctx context.Context, c remoteNode) error {
		ks, err := c.Keyspace(ctx, name)
		if err != nil {
			return fmt.Errorf("open keyspace %s: %w", name, err)
		}
		return fn(ctx, ks)
	})
}

// withStrong is withNode for a command that needs a strong keyspace.
func (a *app) withStrong(ctx context.Context, name string, fn func(ctx context.Context, s client.Strong) error) error {
	return a.withNode(ctx, func(ctx context.Context, c remoteNode) error {
		s, err := c.Strong(ctx, name)
		if err != nil {
			return fmt.Errorf("open keyspace %s: %w", name, err)
		}
		return fn(ctx, s)
	})
}

func (a *app) deadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if a.timeout <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, a.timeout)
}

const (
	// never is the time of a call under --timeout 0.
	never = 100 * 365 * 24 * time.Hour
	// watchTimeout is how long a watch waits for its node to come back.
	watchTimeout = 30 * time.Second
)

// connect opens the API at addr: a URL or host:port, or several with commas between them, of which the first that can be reached is
// taken, and the next one when that is gone.
func (a *app) connect(ctx context.Context, addr string) (remoteNode, error) {
	hosts, err := apiHosts(addr)
	if err != nil {
		return nil, err
	}
	return a.dial(ctx, strings.Join(hosts, ","), a.dialOptions())
}

// connectMember opens a connection whose reads the member answers with what it holds itself. The
// node of --addr passes them on over the mesh; where it cannot, the member's API is asked.
func (a *app) connectMember(ctx context.Context, m client.Member) (remoteNode, error) {
	hosts, err := apiHosts(a.addr)
	if err != nil {
		return nil, err
	}
	o := a.dialOptions()
	o.Member = m.Name
	c, err := a.dial(ctx, strings.Join(hosts, ","), o)
	if err != nil {
		return nil, err
	}
	if err = isMember(ctx, c, m.Name); err == nil {
		return c, nil
	}
	c.Close()
	addr := memberAPI(m)
	if addr == "" {
		return nil, err
	}
	c, derr := a.connect(ctx, addr)
	if derr != nil {
		return nil, err
	}
	if isMember(ctx, c, m.Name) != nil { // the same address may be that of another node here
		c.Close()
		return nil, err
	}
	return c, nil
}

// isMember sees that it is the node called name that answers.
func isMember(ctx context.Context, c client.Cluster, name string) error {
	st, err := c.Status(ctx)
	if err == nil && st.Name != name {
		err = fmt.Errorf("%w: %s answers for %s", client.ErrUnavailable, st.Name, name)
	}
	return err
}

// dialNode connects to the API at host.
func dialNode(ctx context.Context, host string, o *client.DialOptions) (remoteNode, error) {
	c, err := client.Dial(ctx, host, o)
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (a *app) dialOptions() *client.DialOptions {
	o := client.DialOptions{Timeout: a.timeout, GiveUpAfter: watchTimeout, AccessToken: a.accessToken}
	if o.Timeout <= 0 {
		o.Timeout = never // zero would be the client's default
	}
	return &o
}

// apiHosts are the API addresses with commas between them, each as client.Dial takes it.
func apiHosts(addrs string) (hosts []string, err error) {
	for addr := range strings.SplitSeq(addrs, ",") {
		host, err := apiHost(strings.TrimSpace(addr))
		if err != nil {
			return nil, err
		}
		hosts = append(hosts, host)
	}
	return hosts, nil
}

// apiHost is host:port of an API address, but for unix:///path and https://host:port.
func apiHost(addr string) (string, error) {
	wrong := usagef("--addr %q is no API address: give http://HOST:PORT, https://HOST:PORT or unix:///PATH", printable(addr))
	if path, ok := strings.CutPrefix(addr, unixScheme); ok {
		if !strings.HasPrefix(path, "/") {
			return "", wrong
		}
		return addr, nil
	}
	host, secure := withPort(addr, apiPort), ""
	if strings.Contains(addr, "://") {
		u, err := url.Parse(addr)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || strings.Trim(u.Path, "/") != "" {
			return "", wrong
		}
		if host = u.Host; u.Scheme == "https" {
			host, secure = withPort(u.Host, apiPort), "https://"
		}
	}
	if _, port, err := net.SplitHostPort(host); err != nil || port == "" {
		return "", wrong
	}
	return secure + host, nil
}
