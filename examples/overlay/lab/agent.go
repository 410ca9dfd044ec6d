//go:build linux

package lab

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/meshkv/meshkv/examples/overlay"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/node"
	"github.com/vishvananda/netlink"
)

// RunAgent is the main function of a host's agent process, which must already be inside
// the host's namespace. It starts a meshkv node on the host's underlay address, runs an
// [overlay.Agent], and serves the control port until ctx is done.
func (d Dir) RunAgent(ctx context.Context, name string) error {
	if err := netlab.AwaitGo(os.Stdin); err != nil {
		return err
	}
	s, err := d.Load()
	if err != nil {
		return err
	}
	h, err := s.Host(name)
	if err != nil {
		return err
	}
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))

	var seeds []string
	for _, peer := range s.Hosts {
		if peer.Name != h.Name {
			seeds = append(seeds, fmt.Sprintf("%s:%d", peer.VTEP, MeshPort))
		}
	}
	config := node.Config{
		Name:    h.Name,
		DataDir: filepath.Join(d.HostDir(h.Name), "data"),
		Bind:    fmt.Sprintf("%s:%d", h.VTEP, MeshPort),
		HTTP:    fmt.Sprintf("127.0.0.1:%d", APIPort),
		Join:    seeds,
		Logger:  log,
	}
	if err := d.configureMembership(s, &config); err != nil {
		return err
	}
	n, err := node.Start(ctx, config)
	if err != nil {
		return err
	}
	defer func() {
		stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
		defer cancel()
		if err := n.Stop(stop); err != nil {
			log.Warn("node did not stop cleanly", "err", err)
		}
	}()

	if err := serveAdminSocket(n, d.socket(h.Name)); err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	nl, err := netlink.NewHandle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer nl.Close()
	dev, err := overlay.OpenDevice(nl, vxlanLink)
	if err != nil {
		return err
	}
	agent := overlay.NewAgent(overlay.AgentConfig{
		Node:    h.Node(),
		Cluster: n,
		Kernel:  dev,
		Pool:    Pool,
		Voters:  len(s.Servers()),
		TTL:     LeaseTTL,
		Logger:  log,
	})

	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", ControlPort))
	if err != nil {
		return fmt.Errorf("control port: %w", err)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	server := &http.Server{Handler: control(agent), ReadHeaderTimeout: 5 * time.Second}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer server.Close()
	defer cancel(nil)
	wg.Go(func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			cancel(fmt.Errorf("control port: %w", err))
		}
	})
	wg.Go(func() {
		select {
		case <-n.Done():
			cancel(fmt.Errorf("node stopped: %w", n.Err()))
		case <-ctx.Done():
		}
	})
	err = agent.Run(ctx)
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// serveAdminSocket serves the node's API on a Unix socket. Anyone who can open the
// socket has all permissions, so only its owner may.
func serveAdminSocket(n *node.Node, path string) error {
	os.Remove(path) // a killed agent may have left its socket behind
	l, err := net.Listen("unix", path)
	if err != nil {
		return err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		l.Close()
		return err
	}
	go n.ServeLocal(l) // the node closes l when it stops
	return nil
}
