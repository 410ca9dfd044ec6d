package main

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

// programs lists the Kubernetes binaries that the test needs.
var programs = []string{"kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl"}

// errMissing means that a required binary is not installed.
var errMissing = errors.New("program is missing")

// find looks for a program in the directory bin, or else in the PATH.
func find(bin, name string) (string, error) {
	if path := filepath.Join(bin, name); bin != "" {
		if _, err := os.Stat(path); err == nil {
			return path, nil
		}
	}
	path, err := exec.LookPath(name)
	if err != nil {
		return "", fmt.Errorf("%w: %s", errMissing, name)
	}
	return path, nil
}

// A cluster is a Kubernetes control plane, without kubelets, backed by meshkv or etcd.
type cluster struct {
	dir     string
	store   []*agents.Daemon // the meshkv or etcd processes; one at a time may be killed
	plane   []*agents.Daemon
	api     *api
	kubectl string
}

// members is the number of meshkv agents or etcd members.
const members = 3

// startTimeout bounds the start of each program.
const startTimeout = 3 * time.Minute

// daemon returns a program that logs to a file in the cluster's directory.
func (c *cluster) daemon(name, binary string, args ...string) *agents.Daemon {
	return &agents.Daemon{Name: name, Binary: binary, Args: args, Log: filepath.Join(c.dir, name+".log")}
}

// startStore starts a meshkv or etcd cluster, depending on binary, and returns its etcd
// client URLs. It waits until every member is healthy, so that its startup does not count
// toward the measured latencies.
func (c *cluster) startStore(ctx context.Context, binary string) (urls []string, err error) {
	start := c.startAgents
	if filepath.Base(binary) == "etcd" {
		start = c.startEtcd
	}
	clients, err := freeport.Addrs(members)
	if err != nil {
		return nil, err
	}
	if err := start(ctx, binary, clients); err != nil {
		return nil, err
	}
	for i, d := range c.store {
		store := newAPI("http://"+clients[i], "")
		if err := d.Await(ctx, startTimeout, "health", func(ctx context.Context) error { return store.do(ctx, "GET", "/health", nil, nil) }); err != nil {
			return nil, err
		}
		urls = append(urls, store.url)
	}
	return urls, nil
}

// startAgents starts meshkv agents that serve etcd clients at the given addresses.
func (c *cluster) startAgents(ctx context.Context, binary string, clients []string) error {
	mesh, err := agents.New(ctx, agents.Options{Binary: binary, Agents: members, Servers: members, Parent: c.dir})
	if err != nil {
		return err
	}
	for i, a := range mesh.Agents {
		a.Flags = append(a.Flags, "--etcd", clients[i])
		c.store = append(c.store, &a.Daemon)
	}
	return mesh.Start(ctx)
}

// startEtcd starts etcd members that serve clients at the given addresses.
func (c *cluster) startEtcd(_ context.Context, binary string, clients []string) error {
	peers, err := freeport.Addrs(members)
	if err != nil {
		return err
	}
	name := func(i int) string { return fmt.Sprintf("n%d", i+1) }
	var initial []string
	for i, addr := range peers {
		initial = append(initial, name(i)+"=http://"+addr)
	}
	for i := range members {
		client, peer := "http://"+clients[i], "http://"+peers[i]
		d := c.daemon(name(i), binary, "--name", name(i), "--data-dir", filepath.Join(c.dir, name(i)), "--listen-client-urls", client, "--advertise-client-urls", client,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", strings.Join(initial, ","))
		c.store = append(c.store, d)
		if err := d.Start(); err != nil {
			return err
		}
	}
	return nil
}

// startCluster starts the store and the control plane, and waits until the API server
// is ready. The map flags overrides flags of the "apiserver", the "controllers" or the "scheduler".
func startCluster(ctx context.Context, dir, bin, program string, flags map[string][]string) (_ *cluster, err error) {
	paths := make(map[string]string)
	for _, name := range programs {
		path, err := find(bin, name)
		if err != nil {
			return nil, err
		}
		paths[name] = path
	}
	c := &cluster{dir: dir, kubectl: paths["kubectl"]}
	defer func() {
		if err != nil {
			c.stop()
		}
	}()
	urls, err := c.startStore(ctx, program)
	if err != nil {
		return nil, err
	}
	addrs, err := freeport.Addrs(3)
	if err != nil {
		return nil, err
	}
	token, key, config := rand.Text(), filepath.Join(dir, "accounts.key"), filepath.Join(dir, "kubeconfig")
	for path, text := range map[string]string{
		filepath.Join(dir, "tokens"): token + ",admin,admin,system:masters\n", config: kubeconfig(addrs[0], token),
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			return nil, err
		}
	}
	if err := writeKey(key); err != nil {
		return nil, err
	}
	c.api = newAPI("https://"+addrs[0], token)
	c.plane = []*agents.Daemon{
		c.daemon("apiserver", paths["kube-apiserver"], "--etcd-servers", strings.Join(urls, ","), "--bind-address", "127.0.0.1", "--secure-port", port(addrs[0]),
			"--cert-dir", filepath.Join(dir, "certificates"), "--token-auth-file", filepath.Join(dir, "tokens"), "--authorization-mode", "RBAC",
			"--service-cluster-ip-range", "10.0.0.0/24", "--endpoint-reconciler-type", "none", "--advertise-address", "127.0.0.1",
			"--feature-gates", "PodTopologyLabelsAdmission=true", // the default from Kubernetes 1.35 on; the Helm chart's zones depend on it
			"--service-account-issuer", "https://kubernetes", "--service-account-key-file", key, "--service-account-signing-key-file", key),
		c.daemon("controllers", paths["kube-controller-manager"], "--kubeconfig", config, "--leader-elect=false", "--bind-address", "127.0.0.1",
			"--secure-port", port(addrs[1]), "--service-account-private-key-file", key, "--controllers", "*,-node-lifecycle-controller"),
		c.daemon("scheduler", paths["kube-scheduler"], "--kubeconfig", config, "--leader-elect=false", "--bind-address", "127.0.0.1", "--secure-port", port(addrs[2])),
	}
	for _, d := range c.plane {
		d.Args = append(d.Args, flags[d.Name]...)
	}
	if err := c.plane[0].Start(); err != nil {
		return nil, err
	}
	if err := c.plane[0].Await(ctx, startTimeout, "readiness", func(ctx context.Context) error { return c.api.do(ctx, "GET", "/readyz", nil, nil) }); err != nil {
		return nil, err
	}
	if err := errors.Join(c.plane[1].Start(), c.plane[2].Start()); err != nil {
		return nil, err
	}
	return c, nil
}

func port(addr string) string {
	_, p, _ := net.SplitHostPort(addr)
	return p
}

// stop kills all processes, the control plane first.
func (c *cluster) stop() {
	for _, d := range slices.Concat(c.plane, c.store) {
		d.Kill()
	}
}

// run runs kubectl and returns its output.
func (c *cluster) run(ctx context.Context, stdin string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, c.kubectl, append([]string{"--kubeconfig", filepath.Join(c.dir, "kubeconfig"), "--cache-dir", filepath.Join(c.dir, "cache")}, args...)...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("kubectl %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

func kubeconfig(addr, token string) string {
	return `apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: "https://` + addr + `", insecure-skip-tls-verify: true}}]
users: [{name: u, user: {token: "` + token + `"}}]
contexts: [{name: x, context: {cluster: c, user: u}}]
current-context: x
`
}

// writeKey generates the key that signs service account tokens.
func writeKey(path string) error {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return err
	}
	return os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}), 0o600)
}
