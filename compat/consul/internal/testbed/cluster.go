//go:build linux

package testbed

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/consul/api"
)

// A Product is the software that a cluster runs. It is also the name of its binary,
// which must be in PATH.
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
}

// A Cluster is a set of running nodes, servers first.
type Cluster struct {
	Product Product
	Nodes   []*Node
	dir     string
}

// A Node is one agent process.
type Node struct {
	Name   string
	IP     string
	Group  int // the process's group ID, if Shape.OwnGroups is set
	Client *api.Client

	cmd *exec.Cmd
	log string // path of the log file
}

// HTTP returns the address of the node's Consul API.
func (n *Node) HTTP() string { return n.IP + ":8500" }

// DNS returns the address of the node's DNS server.
func (n *Node) DNS() string { return n.IP + ":8600" }

// PID returns the node's process ID.
func (n *Node) PID() int { return n.cmd.Process.Pid }

// Kill ends the node with SIGKILL. It may be called more than once.
func (n *Node) Kill() {
	_ = n.cmd.Process.Kill() // fails only if the process has already exited
	_ = n.cmd.Wait()
}

// subnets numbers the clusters of this process. Cluster K uses the addresses 127.0.K.*.
var subnets atomic.Int32

// Start starts a cluster, and waits until every node serves the catalog and the KV store.
func Start(p Product, shape Shape) (*Cluster, error) {
	dir, err := os.MkdirTemp("", "meshkv-compat")
	if err != nil {
		return nil, err
	}
	c, subnet := &Cluster{Product: p, dir: dir}, int(subnets.Add(1))
	for i := range shape.Servers + shape.Agents {
		n := &Node{Name: fmt.Sprintf("n%d", i+1), IP: fmt.Sprintf("127.0.%d.%d", subnet, i+1)}
		if shape.OwnGroups {
			n.Group = 40_000 + 100*subnet + i
		}
		if err := c.launch(n, shape.Servers, i < shape.Servers); err != nil {
			c.Stop()
			return nil, err
		}
	}
	for _, n := range c.Nodes {
		if err := n.awaitReady(len(c.Nodes)); err != nil {
			err = fmt.Errorf("%s node %s did not become ready: %w\n%s", p, n.Name, err, c.Logs())
			c.Stop()
			return nil, err
		}
	}
	return c, nil
}

// launch starts the process of n, and adds n to the cluster.
func (c *Cluster) launch(n *Node, servers int, server bool) (err error) {
	seed, data := n.IP, filepath.Join(c.dir, n.Name)
	if len(c.Nodes) > 0 {
		seed = c.Nodes[0].IP
	}
	args := meshkvArgs(n, data, seed, servers, server)
	if c.Product == Consul {
		if args, err = consulArgs(n, data, seed, servers, server); err != nil {
			return err
		}
	}
	if n.Client, err = api.NewClient(&api.Config{Address: n.HTTP()}); err != nil {
		return err
	}
	n.log = data + ".log"
	log, err := os.Create(n.log)
	if err != nil {
		return err
	}
	defer log.Close()
	n.cmd = exec.Command(string(c.Product), args...)
	n.cmd.Stdout, n.cmd.Stderr = log, log
	n.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if n.Group != 0 {
		n.cmd.SysProcAttr.Credential = &syscall.Credential{Gid: uint32(n.Group)}
	}
	if err := n.cmd.Start(); err != nil {
		return err
	}
	c.Nodes = append(c.Nodes, n)
	return nil
}

func meshkvArgs(n *Node, data, seed string, servers int, server bool) []string {
	args := []string{
		"agent", "--name", n.Name, "--data-dir", data, "--bind", n.IP + ":7950", "--join", seed,
		"--http", n.IP + ":7951", "--consul", n.HTTP(), "--dns", n.DNS(),
	}
	if server {
		var names []string
		for i := range servers {
			names = append(names, fmt.Sprintf("n%d", i+1))
		}
		args = append(args, "--server", "--bootstrap-servers", strings.Join(names, ","))
	}
	return args
}

// consulArgs writes the configuration file of a Consul agent, and returns its command
// line. The settings that differ from the defaults favor Consul.
func consulArgs(n *Node, data, seed string, servers int, server bool) ([]string, error) {
	config := map[string]any{
		"node_name": n.Name, "data_dir": data, "bind_addr": n.IP, "client_addr": n.IP,
		"retry_join": []string{seed}, "retry_interval": "1s", "log_level": "warn",
		"disable_update_check": true,
		"session_ttl_min":      "1s", // valkeyrie's suite needs it
		"performance":          map[string]any{"raft_multiplier": 1},
		"limits":               map[string]any{"http_max_conns_per_client": 10_000, "rpc_max_conns_per_client": 10_000},
	}
	if server {
		config["server"], config["bootstrap_expect"] = true, servers
	}
	text, err := json.Marshal(config)
	if err != nil {
		return nil, err
	}
	return []string{"agent", "-config-file", data + ".json"}, os.WriteFile(data+".json", text, 0o600)
}

// awaitReady waits until the node sees all members in the catalog, and can read the KV store.
func (n *Node) awaitReady(members int) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	q := new(api.QueryOptions).WithContext(ctx)
	for {
		nodes, _, err := n.Client.Catalog().Nodes(q)
		if err == nil && len(nodes) != members {
			err = fmt.Errorf("the catalog has %d of %d nodes", len(nodes), members)
		}
		if err == nil {
			_, _, err = n.Client.KV().Get("ready", q)
		}
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// Logs returns the last part of every node's log.
func (c *Cluster) Logs() string {
	var all strings.Builder
	for _, n := range c.Nodes {
		text, _ := os.ReadFile(n.log) // a missing log shows as an empty one
		fmt.Fprintf(&all, "--- log of %s\n%s", n.Name, text[max(0, len(text)-3000):])
	}
	return all.String()
}

// Stop kills all nodes and deletes their data.
func (c *Cluster) Stop() {
	for _, n := range c.Nodes {
		n.Kill()
	}
	os.RemoveAll(c.dir)
}
