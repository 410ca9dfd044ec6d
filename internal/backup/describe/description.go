// Package describe reads and applies everything about a keyspace except its keys. Backups, exports
// and removals all carry a [Description], so none of them has its own list of settings.
//
// [Read] reads a description from a cluster, and [Description.Apply] applies it. Pools can be large,
// so they accompany the description as a stream; see [Pools].
package describe

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// A Description holds the configuration of a keyspace. Its JSON is part of the formats of backups
// and exports.
type Description struct {
	Mode string `json:"mode,omitempty"`
	// Settings are those of an eventual keyspace, including its schema.
	Settings client.KeyspaceSettings `json:"settings,omitzero"`

	// These fields describe a strong keyspace. History is not in Settings, because version 0.5
	// fails to import a strong keyspace that has those.
	Voters  int    `json:"voters,omitempty"`
	Quota   uint64 `json:"quota,omitempty"`
	OwnLog  bool   `json:"own_log,omitempty"`
	History string `json:"history,omitempty"`

	// Consul lists the prefixes that have moved out of a strong keyspace, or the one that an
	// eventual keyspace serves. In the export of a whole strong keyspace, it is nil only if
	// version 0.5 or earlier has written the file.
	Consul []Mount `json:"consul,omitzero"`
}

// OfRemoved returns the part of a description that the record of a removal holds.
func OfRemoved(r *client.RemovedKeyspace) Description {
	d := Description{Mode: string(r.Mode), Voters: r.Voters, OwnLog: r.OwnLog}
	d.setSettings(r.Settings)
	return d
}

func (d *Description) setSettings(s client.KeyspaceSettings) {
	if d.Mode == client.StrongMode {
		d.History = s.History
	} else {
		d.Settings = s
	}
}

// Read describes the keyspace that a node has listed as info. For a strong keyspace it needs a
// server, but no quorum. After an error, the result has the fields that were read until then.
//
// Nodes before version 0.6 do not report the history period of a strong keyspace.
func Read(ctx context.Context, c *bulk.Conn, info *client.KeyspaceInfo) (d Description, err error) {
	d.Mode = info.Mode
	if info.Mode != client.StrongMode {
		d.Settings = info.Settings
		d.Consul, err = Served(ctx, c, info)
		return d, err
	}
	group, err := c.StrongInfo(ctx, info.Name)
	if err != nil {
		return d, err
	}
	return ReadStrong(ctx, c, info.Name, &group)
}

// ReadStrong is like [Read], for a strong keyspace whose Raft group the caller has already queried.
func ReadStrong(ctx context.Context, c *bulk.Conn, name string, group *client.StrongInfo) (d Description, err error) {
	d.Mode = client.StrongMode
	voters := slices.DeleteFunc(slices.Clone(group.Voters), func(v client.StrongVoter) bool { return v.Role != "voter" })
	d.Voters = cmp.Or(group.WantedVoters, len(voters))
	d.Quota = group.Quota
	d.OwnLog = !reply.IsSharedLog(group.Group)

	details, err := client.NewKeyspace(c, name).Info(ctx)
	if err != nil {
		return d, fmt.Errorf("read the history period: %w", err)
	}
	d.setSettings(details.Settings)

	fences, err := c.LocalFences(ctx, name)
	d.Consul = Moved(name, fences)
	return d, err
}
