package main

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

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
	store   []*process // the meshkv or etcd processes; one at a time may be killed
	plane   []*process
	api     *api
	kubectl string
}

// members is the number of meshkv agents or etcd members.
const members = 3

// newStore returns the processes of a meshkv or etcd cluster, depending on program, and
// their etcd client URLs.
func newStore(dir, program string) (all []*process, urls []string, err error) {
	arguments := agentArgs
	if filepath.Base(program) == "etcd" {
		arguments = etcdArgs
	}
	addrs, err := freeport.Addrs(3 * members)
	if err != nil {
		return nil, nil, err
	}
	clients, others := addrs[:members], addrs[members:]
	for i, addr := range clients {
		name := memberName(i)
		all = append(all, newProcess(dir, name, program, arguments(i, filepath.Join(dir, name), addr, others)...))
		urls = append(urls, "http://"+addr)
	}
	return all, urls, nil
}

func memberName(i int) string { return fmt.Sprintf("s%d", i+1) }

// agentArgs returns the arguments of the i-th meshkv agent, which serves etcd clients
// at addr. others holds the mesh addresses of all agents, followed by their HTTP
// addresses.
func agentArgs(i int, data, addr string, others []string) []string {
	args := []string{"agent", "--name", memberName(i), "--data-dir", data, "--server", "--bootstrap-servers", "s1,s2,s3",
		"--bind", others[i], "--http", others[members+i], "--etcd", addr}
	for j := range members {
		if j != i {
			args = append(args, "--join", others[j])
		}
	}
	return args
}

// etcdArgs returns the arguments of the i-th etcd member, which serves clients at addr.
func etcdArgs(i int, data, addr string, others []string) []string {
	var cluster []string
	for j := range members {
		cluster = append(cluster, memberName(j)+"=http://"+others[j])
	}
	client, peer := "http://"+addr, "http://"+others[i]
	return []string{"--name", memberName(i), "--data-dir", data, "--listen-client-urls", client, "--advertise-client-urls", client,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", strings.Join(cluster, ",")}
}

// startCluster starts the store and the control plane, and waits until the API server
// is ready.
func startCluster(ctx context.Context, dir, bin, program string) (*cluster, error) {
	paths := make(map[string]string)
	for _, name := range programs {
		path, err := find(bin, name)
		if err != nil {
			return nil, err
		}
		paths[name] = path
	}
	c := &cluster{dir: dir, kubectl: paths["kubectl"]}
	var urls []string
	var err error
	if c.store, urls, err = newStore(dir, program); err != nil {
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
	c.plane = []*process{
		newProcess(dir, "apiserver", paths["kube-apiserver"], "--etcd-servers", strings.Join(urls, ","), "--bind-address", "127.0.0.1", "--secure-port", port(addrs[0]),
			"--cert-dir", filepath.Join(dir, "certificates"), "--token-auth-file", filepath.Join(dir, "tokens"), "--authorization-mode", "RBAC",
			"--service-cluster-ip-range", "10.0.0.0/24", "--endpoint-reconciler-type", "none",
			"--service-account-issuer", "https://kubernetes", "--service-account-key-file", key, "--service-account-signing-key-file", key),
		newProcess(dir, "controllers", paths["kube-controller-manager"], "--kubeconfig", config, "--leader-elect=false", "--bind-address", "127.0.0.1",
			"--secure-port", port(addrs[1]), "--service-account-private-key-file", key, "--controllers", "*,-node-lifecycle-controller"),
		newProcess(dir, "scheduler", paths["kube-scheduler"], "--kubeconfig", config, "--leader-elect=false", "--bind-address", "127.0.0.1", "--secure-port", port(addrs[2])),
	}
	ready, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	if err := c.startStore(ready, urls); err != nil {
		c.stop()
		return nil, err
	}
	if err := c.plane[0].start(); err != nil {
		c.stop()
		return nil, err
	}
	err = until(ready, "API server is not ready", func() error { return c.api.do(ready, "GET", "/readyz", nil, nil) })
	if err == nil {
		err = errors.Join(c.plane[1].start(), c.plane[2].start())
	}
	if err != nil {
		err = fmt.Errorf("%w\n%s", err, c.plane[0].tail())
		c.stop()
		return nil, err
	}
	return c, nil
}

// startStore starts the store and waits until every member is healthy, so that its
// startup does not count toward the measured latencies.
func (c *cluster) startStore(ctx context.Context, urls []string) error {
	for _, p := range c.store {
		if err := p.start(); err != nil {
			return err
		}
	}
	for i, url := range urls {
		store := newAPI(url, "")
		if err := until(ctx, "store is not healthy", func() error { return store.do(ctx, "GET", "/health", nil, nil) }); err != nil {
			return fmt.Errorf("%w\n%s", err, c.store[i].tail())
		}
	}
	return nil
}

// stop kills all processes, the control plane first.
func (c *cluster) stop() {
	for _, all := range [][]*process{c.plane, c.store} {
		for _, p := range all {
			p.kill()
		}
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
