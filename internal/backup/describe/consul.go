package describe

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/consulmount"
)

// A Mount says that the eventual keyspace Keyspace has the Consul keys under Prefix of the keyspace
// Strong.
type Mount struct {
	Keyspace string `json:"keyspace"`
	Strong   string `json:"strong,omitempty"` // empty if the reader was not allowed to find out
	Prefix   string `json:"prefix"`
}

// Moved returns the mounts that the fences of a strong keyspace record.
func Moved(strong string, fences bulk.Fences) (mounts []Mount) {
	for _, f := range fences {
		if f.Keyspace != "" && f.Phase != consulmount.InStrong {
			mounts = append(mounts, Mount{Keyspace: f.Keyspace, Strong: strong, Prefix: f.Prefix})
		}
	}
	return mounts
}

// served returns the mount of an eventual keyspace, if it has one. Only the registry can name the
// strong keyspace without a server, and only administrators may read the registry.
func served(ctx context.Context, c *bulk.Conn, info *client.KeyspaceInfo) ([]Mount, error) {
	if info.ConsulPrefix == "" {
		return nil, nil
	}
	mount := Mount{Keyspace: info.Name, Prefix: info.ConsulPrefix}
	for e, err := range client.NewKeyspace(c, consulmount.Registry).List(ctx, consulmount.MountKey+info.Name, nil) {
		if errors.Is(err, client.ErrDenied) {
			break
		}
		var m consulmount.Mount
		if err == nil {
			err = json.Unmarshal(e.Value, &m)
		}
		if err != nil {
			return nil, fmt.Errorf("read the Consul prefix: %w", err)
		}
		if m.Keyspace == info.Name && m.Routes() {
			mount.Strong = m.Strong
		}
	}
	return []Mount{mount}, nil
}

// CheckUnmoved fails if a Consul prefix has moved to an eventual keyspace since the node listed the
// keyspaces before. A file that was written meanwhile may have that prefix's keys in neither keyspace.
func CheckUnmoved(ctx context.Context, c *bulk.Conn, before []client.KeyspaceInfo) error {
	if !slices.ContainsFunc(before, func(info client.KeyspaceInfo) bool { return info.Mode == client.StrongMode }) {
		return nil
	}
	now, err := c.Keyspaces(ctx)
	for _, info := range now {
		i := slices.IndexFunc(before, func(old client.KeyspaceInfo) bool { return old.Name == info.Name })
		if info.ConsulPrefix != "" && i >= 0 && before[i].ConsulPrefix != info.ConsulPrefix {
			return fmt.Errorf("%w: the Consul prefix %q has moved to keyspace %s meanwhile, so its keys may be missing; repeat the command", client.ErrConflict, info.ConsulPrefix, info.Name)
		}
	}
	return err
}
