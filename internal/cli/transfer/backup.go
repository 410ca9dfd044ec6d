package transfer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// BackupOptions configure [Client.Backup].
type BackupOptions struct {
	// Keyspaces selects the keyspaces to save. If it is empty, all keyspaces are saved,
	// along with client permissions and node revocations.
	Keyspaces []string
	// DryRun only reports what would be saved, and does not touch the output.
	DryRun bool
	// AllowStale lets the backup read a strong keyspace from a single replica if the
	// keyspace has no quorum. That replica may lack recent writes.
	AllowStale bool
}

// Backup saves a point-in-time snapshot of each keyspace to out. If out is a file, it
// is replaced atomically.
//
// If only some keyspaces are unavailable, Backup saves the others and returns both a
// report and an error. Such an incomplete backup does not replace an existing file; it
// is written to the same path with [IncompleteSuffix] appended. After any other error
// the report is nil.
func (t *Client) Backup(ctx context.Context, out Output, o BackupOptions) (*Report, error) {
	if err := checkKeyspaces(o.Keyspaces); err != nil {
		return nil, err
	}
	r := &Report{File: out.Path, DryRun: o.DryRun}
	job := backupJob{client: t, stale: o.AllowStale, security: len(o.Keyspaces) == 0, report: r}
	err := t.withKeyspacesToSave(ctx, o.Keyspaces, func(ctx context.Context, c remote.Node, all []client.KeyspaceInfo) error {
		if o.DryRun {
			for _, info := range all {
				r.add(KeyspaceReport{Name: info.Name, Mode: info.Mode, Keys: info.Keys})
			}
			return nil
		}
		job.node = c
		if out.Writer != nil {
			return job.write(ctx, out.Writer, all)
		}
		diverted, err := writeAtomically(out.Path, func(w io.Writer) (complete bool, err error) {
			err = job.write(ctx, w, all)
			return len(r.Missing) == 0, err
		})
		r.File = cmp.Or(diverted, r.File)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	if len(r.Missing) > 0 {
		return r, fmt.Errorf("backup: %w", job.incompleteError("the other keyspaces were saved to "+r.File))
	}
	return r, nil
}

// withKeyspacesToSave calls fn with a connection and the keyspaces to back up, sorted
// by name. The parameter only restricts the backup to the named keyspaces; if it is
// empty, all are included.
func (t *Client) withKeyspacesToSave(ctx context.Context, only []string, fn func(ctx context.Context, c remote.Node, all []client.KeyspaceInfo) error) error {
	c, err := t.Dialer.Connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	all, err := c.Keyspaces(ctx)
	if err != nil {
		return err
	}
	missing := func() int {
		return slices.IndexFunc(only, func(name string) bool {
			return !slices.ContainsFunc(all, func(i client.KeyspaceInfo) bool { return i.Name == name })
		})
	}
	if len(only) == 0 || missing() >= 0 {
		st, err := c.Status(ctx)
		if err != nil {
			return err
		}
		var unreachable []string
		if all, unreachable, err = t.discoverKeyspaces(ctx, c, st.Name, all); errors.Is(err, client.ErrDenied) {
			return fmt.Errorf("%w; a full backup requires read permission on all keyspaces; grant it (meshkv token NAME --read '*'), or select keyspaces with --keyspaces", err)
		} else if err != nil {
			return err
		}
		incomplete := len(all) == 0 || missing() >= 0
		if reasons := strings.Join(st.NotReady, ", "); !st.Ready && incomplete {
			return &usererr.Error{Text: "the node is not ready, and does not know the cluster's keyspaces yet: " + reasons, Cause: client.ErrJoining}
		} else if !st.Ready && len(only) == 0 {
			fmt.Fprintf(t.messages(), "the node is not ready, so the backup may lack keyspaces that only other nodes know: %s\n", display.Printable(reasons))
		}
		if len(unreachable) > 0 && (incomplete || len(only) == 0) {
			fmt.Fprintf(t.messages(), "unreachable members: %s. Keyspaces that only they replicate are left out\n", display.Printable(strings.Join(unreachable, ", ")))
		}
	}
	if i := missing(); i >= 0 {
		return fmt.Errorf("keyspace %s: %w", only[i], client.ErrNotFound)
	}
	if len(only) > 0 {
		all = slices.DeleteFunc(all, func(i client.KeyspaceInfo) bool { return !slices.Contains(only, i.Name) })
	}
	return fn(ctx, c, all)
}

// A subscription is a member's entry in the _members keyspace. It lists the keyspaces
// that the member replicates.
type subscription struct {
	Keyspaces []string `json:"keyspaces"` // "*" means all, except those in Without
	Without   []string `json:"without"`
}

func (w subscription) all() bool { return slices.Contains(w.Keyspaces, "*") }

func (w subscription) includes(name string) bool {
	return !slices.Contains(w.Without, name) && (w.all() || slices.Contains(w.Keyspaces, name))
}

func (w subscription) equal(o subscription) bool {
	return slices.Equal(w.Keyspaces, o.Keyspaces) && slices.Equal(w.Without, o.Without)
}

// coverAllKeyspaces reports whether the subscriptions together include every possible
// keyspace.
func coverAllKeyspaces(subscriptions []subscription) bool {
	return slices.ContainsFunc(subscriptions, func(w subscription) bool {
		return w.all() && !slices.ContainsFunc(w.Without, func(name string) bool {
			return !slices.ContainsFunc(subscriptions, func(o subscription) bool { return o.includes(name) })
		})
	})
}

// discoverKeyspaces finds the keyspaces of the whole cluster, sorted by name. The
// parameter self is the name of the connected node, and all holds that node's
// keyspaces. discoverKeyspaces adds the keyspaces that only other members replicate.
//
// The result unreachable lists the members that may have further keyspaces, but could
// not be queried because they are not alive or have no entry in _members.
func (t *Client) discoverKeyspaces(ctx context.Context, c remote.Node, self string, all []client.KeyspaceInfo) (_ []client.KeyspaceInfo, unreachable []string, err error) {
	members, err := c.Members(ctx)
	if err != nil {
		return nil, nil, err
	}
	directory, err := c.Keyspace(ctx, "_members")
	if err != nil {
		return nil, nil, err
	}
	subscriptions := make(map[string]subscription)
	for e, err := range directory.List(ctx, "", nil) {
		var w subscription
		if err == nil {
			err = json.Unmarshal(e.Value, &w)
		}
		if err != nil {
			return nil, nil, fmt.Errorf("find out which keyspaces the other members store: %w", err)
		}
		subscriptions[e.Key] = w
	}
	queried := []subscription{subscriptions[self]}
	for _, m := range members {
		w, known := subscriptions[m.Name]
		switch {
		case m.Name == self, m.Status == client.MemberLeft, strings.Trim(m.Inc, "0") == "": // a zero incarnation ID marks a gossip member that is not a meshkv node
			continue
		case m.Status != client.MemberAlive || !known:
			unreachable = append(unreachable, m.Name)
			continue
		case slices.ContainsFunc(queried, w.equal):
			continue
		}
		queried = append(queried, w)
		others, err := t.keyspacesOf(ctx, m)
		if err != nil {
			return nil, nil, fmt.Errorf("list the keyspaces of member %s: %w", m.Name, err)
		}
		for _, info := range others {
			if !slices.ContainsFunc(all, func(i client.KeyspaceInfo) bool { return i.Name == info.Name }) {
				all = append(all, info)
			}
		}
	}
	slices.SortFunc(all, func(a, b client.KeyspaceInfo) int { return strings.Compare(a.Name, b.Name) })
	if coverAllKeyspaces(queried) {
		unreachable = nil
	}
	return all, unreachable, nil
}

func (t *Client) keyspacesOf(ctx context.Context, m client.Member) ([]client.KeyspaceInfo, error) {
	c, err := t.Dialer.ConnectMember(ctx, m)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.Keyspaces(ctx)
}
