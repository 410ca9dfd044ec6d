package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/node"
)

// A server is an embedded node that forms a cluster of its own, and its endpoints.
type server struct {
	*node.Node
	dir      string
	cleanups []func()
	serving  sync.WaitGroup
}

func startServer(ctx context.Context) (*server, error) {
	dir, err := os.MkdirTemp("", "meshkv-growth-")
	if err != nil {
		return nil, fmt.Errorf("create a temporary directory: %w", err)
	}
	n, err := node.Start(ctx, node.Config{Name: "growth", Bind: "127.0.0.1:0", HTTP: "127.0.0.1:0", DataDir: dir, Server: true, BootstrapServers: []string{"growth"}})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start a node: %w", err), os.RemoveAll(dir))
	}
	return &server{Node: n, dir: dir}, nil
}

func (s *server) close(ctx context.Context) error {
	for _, cleanup := range s.cleanups {
		cleanup()
	}
	s.serving.Wait()
	return errors.Join(s.Stop(ctx), os.RemoveAll(s.dir))
}

// An endpoint serves the protocol of another system.
type endpoint interface {
	Serve(net.Listener) error
	Stop(context.Context)
}

// serve starts e on a loopback port, and returns the address.
func (s *server) serve(ctx context.Context, e endpoint) (string, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	s.serving.Go(func() { _ = e.Serve(ln) }) // if it fails, so do the operations
	s.cleanups = append(s.cleanups, func() {
		ctx, cancel := context.WithCancel(ctx)
		cancel() // do not wait for the clients
		e.Stop(ctx)
	})
	return ln.Addr().String(), nil
}

// strongKeyspace creates a strong keyspace with n items.
func (s *server) strongKeyspace(ctx context.Context, name string, n int) (client.Strong, error) {
	err := agents.Await(ctx, agents.Timeout, "keyspace "+name, func(ctx context.Context) error { // the cluster may not have formed yet
		return s.CreateKeyspace(ctx, client.KeyspaceSpec{Name: name, Mode: "strong", Voters: 1})
	})
	if err != nil {
		return nil, err
	}
	ks, err := s.Strong(ctx, name)
	for i := 0; i < n && err == nil; {
		var txn client.Txn
		for ; i < n && len(txn.Then) < 100; i++ {
			txn.Then = append(txn.Then, client.TxnOp{Put: &client.TxnPut{Key: item(i), Value: value}})
		}
		_, err = ks.Txn(ctx, &txn)
	}
	return ks, err
}

// inParallel calls do for the numbers below n. The goroutines share their disk syncs.
func inParallel(n int, do func(i int) error) error {
	errs := make([]error, 32)
	var wg sync.WaitGroup
	for w := range errs {
		wg.Go(func() {
			for i := w; i < n && errs[w] == nil; i += len(errs) {
				errs[w] = do(i)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
