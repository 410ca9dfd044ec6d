package node

import (
	"context"
	"fmt"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/internal/consulmove"
	"github.com/meshkv/meshkv/trust"
)

// moveConsulPrefix executes client.OpMoveConsulPrefix.
func (n *Node) moveConsulPrefix(ctx context.Context, c *client.Call) error {
	strong, prefix, hasPrefix := strings.Cut(c.Key, "/")
	if hasPrefix && prefix == "" {
		return fmt.Errorf("%w: the Consul prefix is empty; use one such as app/", client.ErrBadRequest)
	}
	if err := n.replicas.AwaitDiscovery(ctx, c.Keyspace); err != nil {
		return err
	}
	if n.strong.IsStrong(c.Keyspace) || c.Keyspace == strong {
		return fmt.Errorf("%w: %s is strong; choose an eventual keyspace for the Consul prefix", client.ErrNeedsEventual, c.Keyspace)
	}
	cfg := consulmove.Config{Router: n.dispatcher, Replicas: n.replicas, Directory: n.directory, Registry: n.registry, Level: n.directory.Level(), Durable: n.cfg.DataDir != ""}
	for _, m := range n.status.Members() {
		if m.Status == client.MemberAlive {
			cfg.Members++
		}
	}
	if v := n.credentials.Vault(); v != nil {
		cfg.Clients = make(map[string]trust.Grants)
		v.Trust(func(s *trust.Store) {
			for _, r := range s.Records() {
				if record, ok := s.Client(r.Name); ok {
					cfg.Clients[r.Name] = record.Grants
				}
			}
		})
	}
	return consulmove.Run(ctx, cfg, c.Keyspace, strong, prefix)
}
