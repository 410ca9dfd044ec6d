//go:build linux

package lab

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/trust"
)

// minSigners is the least number of nodes in a secured cluster that hold the CA key, so
// that one of them may fail. The other nodes join with a join token.
const minSigners = 2

// workloadTokenArgs are the meshkv arguments that create the access token for all
// workloads, with full permissions.
var workloadTokenArgs = []string{"token", "jepsen", "--read", "*", "--write", "*", "--admin", "*"}

// credentials authenticate the clients of a secured cluster. StartAll sets them.
type credentials struct {
	token string
	tls   *tls.Config // derived from token
}

// AccessToken returns the access token for the node's clients, or "" unless the cluster
// is secured.
func (n *Node) AccessToken() string {
	if n.creds == nil {
		return ""
	}
	return n.creds.token
}

// dialTLS opens a TLS connection that authenticates with the access token.
func (n *Node) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := n.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	secured := tls.Client(conn, n.creds.tls)
	if err := secured.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, fmt.Errorf("%w: %w", errNotConnected, err)
	}
	return secured, nil
}

// joinArgs returns the flags with which the i-th node joins the cluster. The seeds are
// the addresses of the other nodes.
func (c *Cluster) joinArgs(i int, seeds []string) []string {
	if !c.options.Secured {
		return []string{"--join", strings.Join(seeds, ","), "--insecure"}
	}
	signer := i < c.signers()
	if !signer {
		seeds = nil
		for _, n := range c.Signers() {
			seeds = append(seeds, n.Mesh)
		}
	}
	return c.ca.JoinFlags(signer, seeds)
}

// signers returns the number of nodes, counted from the first, that hold the CA key.
func (c *Cluster) signers() int { return min(max(c.options.Servers, minSigners), len(c.Nodes)) }

// Signers returns the nodes that hold the CA key, or nil unless the cluster is secured.
func (c *Cluster) Signers() []*Node {
	if !c.options.Secured {
		return nil
	}
	return c.Nodes[:c.signers()]
}

// adminCommand runs a meshkv command against a node's Unix socket, which grants full
// permissions.
func (c *Cluster) adminCommand(ctx context.Context, n *Node, args ...string) (string, error) {
	socket, err := filepath.Abs(n.socket())
	if err != nil {
		return "", err
	}
	return agents.Output(exec.CommandContext(ctx, c.options.Binary, slices.Concat(args, []string{"--addr", "unix://" + socket, "-o", "raw"})...))
}

func (n *Node) socket() string { return filepath.Join(n.Data(), "meshkv.sock") }

// createAccessToken creates the workloads' access token through the first node's Unix
// socket.
func (c *Cluster) createAccessToken(ctx context.Context) error {
	first := c.Nodes[0]
	if err := c.Await(ctx, c.Nodes[:1], 30*time.Second, "listen on its Unix socket", func(*Node) (bool, error) {
		_, err := os.Stat(first.socket())
		return err == nil, err
	}); err != nil {
		return err
	}
	text, err := c.adminCommand(ctx, first, workloadTokenArgs...)
	if err != nil {
		return err
	}
	token, err := trust.ParseAccessToken(text)
	if err != nil {
		return err
	}
	c.creds.token = text
	c.creds.tls, err = token.Dial(time.Now, "http/1.1")
	return err
}

// Rekey changes the security records of the cluster through the signer at. It
// invalidates all join tokens, rewrites the permissions of the workloads' client with
// the same values, and creates a new client, whose access token it returns. Nodes that
// lose their disks later join with a new join token.
func (c *Cluster) Rekey(ctx context.Context, at *Node) (accessToken string, err error) {
	if err := c.newJoinToken(ctx, at, "--rotate"); err != nil {
		return "", err
	}
	if _, err := c.adminCommand(ctx, at, append(slices.Clone(workloadTokenArgs), "--only")...); err != nil {
		return "", err
	}
	c.rekeyed++
	return c.adminCommand(ctx, at, "token", fmt.Sprintf("new%d", c.rekeyed), "--read", "*", "--admin", "*")
}

// newJoinToken issues the join token that nodes use from their next start.
func (c *Cluster) newJoinToken(ctx context.Context, at *Node, flags ...string) error {
	join, err := c.adminCommand(ctx, at, append([]string{"join-token", "--valid", "0"}, flags...)...)
	if err != nil {
		return err
	}
	c.ca.JoinToken, _, _ = strings.Cut(join, "@")
	for i, n := range c.Nodes {
		n.args = c.arguments(i)
	}
	return nil
}

// MaxRenewals is how many times Renew may be called. After more rotations, node
// certificates no longer chain to the CA that the clients trust.
const MaxRenewals = 5

// Renew rotates the CA through the signer at, and renews the certificates of all nodes,
// which must be running. It returns the number of rotations so far.
func (c *Cluster) Renew(ctx context.Context, at *Node) (times int, err error) {
	if _, err := c.adminCommand(ctx, at, "ca", "rotate", "--renew"); err != nil {
		return c.renewed, err
	}
	c.renewed++
	if err := c.Await(ctx, []*Node{at}, time.Minute, "retire the previous CA", func(*Node) (bool, error) {
		_, err := c.adminCommand(ctx, at, "ca", "rotate", "--finish")
		return err == nil, err
	}); err != nil {
		return c.renewed, err
	}
	text, err := os.ReadFile(filepath.Join(at.Data(), "security", "authority.pem"))
	if err == nil {
		err = os.WriteFile(c.ca.File, text, 0o600)
	}
	return c.renewed, errors.Join(err, c.newJoinToken(ctx, at))
}

// Renewals returns the number of CA rotations so far.
func (c *Cluster) Renewals() int { return c.renewed }

// Revoke revokes a node and waits for it to exit. It issues a new join token, because
// older ones are no longer valid for that name, so the node joins again at its next start.
func (c *Cluster) Revoke(ctx context.Context, at, n *Node) error {
	if _, err := c.adminCommand(ctx, at, "revoke", n.Name); err != nil {
		return err
	}
	if err := n.AwaitEnd(ctx); err != nil {
		return err
	}
	return c.newJoinToken(ctx, at)
}

// RemoveClient removes the client that the latest call to Rekey created.
func (c *Cluster) RemoveClient(ctx context.Context, at *Node) error {
	_, err := c.adminCommand(ctx, at, "token", "rm", fmt.Sprintf("new%d", c.rekeyed))
	return err
}

// Admits reports whether the node serves a client that presents accessToken.
func (n *Node) Admits(ctx context.Context, accessToken string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	c, err := client.Dial(ctx, n.API, &client.DialOptions{
		AccessToken: accessToken,
		Dialer:      func(ctx context.Context) (net.Conn, error) { return n.dial(ctx, "tcp", n.API) },
	})
	if err != nil {
		return false, err
	}
	defer c.Close()
	_, err = c.Members(ctx)
	return err == nil, err
}
