package system

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/node/holdings"
)

func mountKey(id holdings.ID) string { return consulmount.MountKey + id.String() }

// Mount returns the Consul prefix that a keyspace serves or has served, or the zero value.
func (r *Registry) Mount(ctx context.Context, id holdings.ID) (m consulmount.Mount, err error) {
	e, err := r.ks.Get(ctx, mountKey(id), nil)
	if errors.Is(err, client.ErrNotFound) {
		return m, nil
	} else if err == nil {
		err = json.Unmarshal(e.Value, &m)
	}
	return m, err
}

// SetMount replaces the mount of a keyspace.
func (r *Registry) SetMount(ctx context.Context, id holdings.ID, m consulmount.Mount, o *client.PutOptions) error {
	return PutJSON(ctx, r.ks, mountKey(id), m, o)
}

// prepareThaw keeps a keyspace frozen while its keys move back to Consul's strong keyspace. A
// thaw after that move makes the keyspace more than a copy, so no later move may replace its keys.
func (r *Registry) prepareThaw(ctx context.Context, id holdings.ID) error {
	m, err := r.Mount(ctx, id)
	switch m.State {
	case consulmount.Returning:
		return fmt.Errorf("%w: the keys are moving back to the strong keyspace %s; finish that with '%s', or cancel it with '--consul-prefix %s'",
			client.ErrConflict, m.Strong, consulmount.MoveCommand(id.Name, m.Strong, "none"), m.Prefix)
	case consulmount.Returned:
		err = r.DeleteMount(ctx, id)
	}
	return err
}

// DeleteMount replaces the mount of a keyspace with a link, because both keyspaces keep the copied values.
func (r *Registry) DeleteMount(ctx context.Context, id holdings.ID) error {
	var m consulmount.Mount
	e, err := r.ks.Get(ctx, mountKey(id), nil)
	if err == nil && json.Unmarshal(e.Value, &m) == nil { // a malformed mount names no keyspace
		link := LinkOf(m)
		link.At = e.Modified
		if err := r.PutLink(ctx, link); err != nil {
			return err
		}
	}
	_, err = r.ks.Delete(ctx, mountKey(id), nil)
	return err
}
