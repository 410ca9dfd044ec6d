//go:build linux

// Package testbed runs clusters of meshkv or Consul processes for the tests and the
// benchmark of this module. Every node has its own loopback address, and uses the
// default ports.
package testbed

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/compat/internal/suite"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// A Product is the software that a cluster runs.
type Product string

// The products.
const (
	Meshkv Product = "meshkv"
	Consul Product = "consul"
)

// PeerPorts returns the ports on which the product's nodes talk to each other.
func (p Product) PeerPorts() []string {
	if p == Consul {
		return []string{"8300", "8301", "8302"}
	}
	return []string{"7950"}
}

// A Shape describes the cluster that Start creates.
type Shape struct {
	Servers, Agents int
	// OwnGroups runs each node under its own group ID, by which a packet filter can
	// recognize its outgoing connections. It requires root.
	OwnGroups bool
	// DNSCache lets Consul's agents answer DNS queries from their caches (dns_config.use_cache).
	DNSCache bool
	// Secured starts a secured cluster of meshkv, and sets Cluster.Token.
	Secured bool
	// Binary is the path of another version of meshkv to run.
	Binary string
}

// A Cluster is a set of running nodes, servers first.
type Cluster struct {
	Product Product
	Nodes   []*Node
	Token   string // an access token with all permissions, if the cluster is secured
}

// A Node is one agent process.
type Node struct {
	*agents.Daemon
	Agent  *agents.Agent // nil for Consul
	Name   string        // the node name, which is unique only in its cluster
	IP     string
	Group  int // the process's group ID, if Shape.OwnGroups is set
	Client *api.Client
}

// HTTP returns the address of the node's Consul API.
func (n *Node) HTTP() string { return n.IP + ":8500" }

// DNS returns the address of the node's DNS server.
func (n *Node) DNS() string { return n.IP + ":8600" }

// subnets numbers the clusters of this process. Cluster K uses the addresses 127.0.K.*.
var subnets atomic.Int32

// Start starts a cluster, and waits until every node serves the catalog and the KV store.
// The nodes run at most until [suite.Main] exits.
func Start(p Product, shape Shape) (_ *Cluster, err error) {
	c, subnet := &Cluster{Product: p}, int(subnets.Add(1))
	for i := range shape.Servers + shape.Agents {
		n := &Node{Name: fmt.Sprintf("n%d", i+1), IP: fmt.Sprintf("127.0.%d.%d", subnet, i+1)}
		if shape.OwnGroups {
			n.Group = 40_000 + 100*subnet + i
		}
		c.Nodes = append(c.Nodes, n)
	}
	start := c.startMeshkv
	if p == Consul {
		start = c.startConsul
	}
	if err := start(shape); err != nil {
		return nil, err
	}
	for _, n := range c.Nodes {
		if n.Client, err = api.NewClient(&api.Config{Address: n.HTTP(), Token: c.Token}); err != nil {
			return nil, err
		}
		if err := n.awaitReady(len(c.Nodes)); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func (c *Cluster) startMeshkv(shape Shape) error {
	mesh, err := suite.NewCluster(agents.Options{Binary: shape.Binary, Agents: len(c.Nodes), Servers: shape.Servers, Secured: shape.Secured})
	if err != nil {
		return err
	}
	for i, a := range mesh.Agents {
		n := c.Nodes[i]
		n.Daemon, n.Agent = &a.Daemon, a
		a.Mesh, a.API, a.Attr = n.IP+":7950", n.IP+":7951", n.attr()
		a.Flags = append(a.Flags, "--consul", n.HTTP(), "--dns", n.DNS(), "--node-meta", "rack="+n.Name)
	}
	if err := mesh.Start(context.Background()); err != nil {
		return err
	}
	c.Token, err = mesh.AccessToken(context.Background(), "tests")
	return err
}

// startConsul starts real Consul agents. The settings that differ from the defaults favor
// Consul.
func (c *Cluster) startConsul(shape Shape) error {
	for i, n := range c.Nodes {
		name := "consul-" + n.IP
		data := filepath.Join(suite.Dir(), name)
		config := map[string]any{
			"node_name": n.Name, "data_dir": data, "bind_addr": n.IP, "client_addr": n.IP,
			"retry_join": []string{c.Nodes[0].IP}, "retry_interval": "1s", "log_level": "warn",
			"disable_update_check": true,
			"node_meta":            map[string]string{"rack": n.Name},
			"session_ttl_min":      "1s", // valkeyrie's suite needs it
			"performance":          map[string]any{"raft_multiplier": 1},
			"dns_config":           map[string]any{"use_cache": shape.DNSCache},
			"limits":               map[string]any{"http_max_conns_per_client": 10_000, "rpc_max_conns_per_client": 10_000},
		}
		if i < shape.Servers {
			config["server"], config["bootstrap_expect"] = true, shape.Servers
		}
		text, err := json.Marshal(config)
		if err != nil {
			return err
		}
		if err := os.WriteFile(data+".json", text, 0o600); err != nil {
			return err
		}
		n.Daemon = suite.NewServer(name, "consul", "agent", "-config-file", data+".json")
		n.Attr = n.attr()
		if err := n.Start(); err != nil {
			return err
		}
	}
	return nil
}

// attr returns the process attributes that apply n.Group.
func (n *Node) attr() *syscall.SysProcAttr {
	if n.Group == 0 {
		return nil
	}
	return &syscall.SysProcAttr{Credential: &syscall.Credential{Gid: uint32(n.Group)}}
}

// awaitReady waits until the node sees all members in the catalog, and can read the KV store.
func (n *Node) awaitReady(members int) error {
	return n.Await(context.Background(), agents.Timeout, "the catalog and the KV store", func(ctx context.Context) error {
		q := new(api.QueryOptions).WithContext(ctx)
		nodes, _, err := n.Client.Catalog().Nodes(q)
		if err != nil {
			return err
		}
		if len(nodes) != members {
			return fmt.Errorf("the catalog has %d of %d nodes", len(nodes), members)
		}
		_, _, err = n.Client.KV().Get("ready", q)
		return err
	})
}

// Stop kills all nodes.
func (c *Cluster) Stop() {
	for _, n := range c.Nodes {
		n.Kill()
	}
}
