package node

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// A restarted node must know its strong keyspaces before it accepts the first write. Otherwise
// it would acknowledge the write in a new eventual keyspace, where it is lost.
func TestRestartedNodeKnowsStrongKeyspaces(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		cfg := Config{Name: "s", DataDir: t.TempDir(), Server: true, BootstrapServers: []string{"s"}}
		n := started(t, network, cfg)
		createStrong(t, n, "z")
		e, err := n.strong.ReadPublished("z")
		if err != nil {
			t.Fatal(err)
		}
		for i := range 2000 { // entries that sort before "z" and delay learning it
			n.strong.Publish(host.Entry{Revision: 1, Cluster: e.Cluster, Keyspace: placement.Keyspace{Name: fmt.Sprintf("a%04d", i), Removed: true}})
		}
		if err := n.Stop(ctx); err != nil {
			t.Fatal(err)
		}

		// The client connects as soon as the port is open, while Start is still running.
		machine, api := network.Host("s"), n.APIAddr()
		puts := make(chan error, 1)
		put := func() error {
			cl, err := client.Dial(ctx, api, &client.DialOptions{DialTo: machine.DialTCP})
			if err != nil {
				return err
			}
			defer cl.Close()
			ks, err := cl.Keyspace(ctx, "z")
			if err != nil {
				return err
			}
			for { // until the node is ready
				_, err := ks.Put(ctx, "key", []byte("value"), nil)
				if err == nil || wait.Sleep(ctx, time.Millisecond) != nil {
					return err
				}
			}
		}
		cfg = onNetwork(t, network, cfg)
		cfg.Listen = func(addr string) (net.Listener, error) {
			ln, err := machine.ListenTCP(addr)
			go func() { puts <- put() }()
			return ln, err
		}
		if n, err = Start(ctx, cfg); err != nil {
			t.Fatal(err)
		}
		defer n.Stop(ctx)
		if err := <-puts; err != nil {
			t.Fatal(err)
		}
		if n.replicas.Get("z") != nil {
			t.Fatal("the first write created an eventual keyspace with the name of the strong one")
		}
		ks, err := n.Strong(ctx, "z")
		if err != nil {
			t.Fatal(err)
		}
		if got, err := ks.Get(ctx, "key", nil); err != nil || string(got.Value) != "value" {
			t.Fatalf("the write that was acknowledged first: %q, %v", got.Value, err)
		}
	})
}
