package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// selectKeyspaces returns the keyspaces to save, sorted by name.
func (j *saveJob) selectKeyspaces(ctx context.Context) ([]client.KeyspaceInfo, error) {
	c, only := j.conn, j.opts.Keyspaces
	all, err := c.Keyspaces(ctx)
	if err != nil {
		return nil, err
	}
	missing := func() int {
		return slices.IndexFunc(only, func(name string) bool {
			return !slices.ContainsFunc(all, func(i client.KeyspaceInfo) bool { return i.Name == name })
		})
	}
	if len(only) == 0 || missing() >= 0 {
		st, err := c.Status(ctx)
		if err != nil {
			return nil, err
		}
		var unreachable []string
		if all, unreachable, err = j.discoverKeyspaces(ctx, st.Name, all); errors.Is(err, client.ErrDenied) {
			// Omit the node's text, in which versions up to 0.3 advise admin permission.
			return nil, &usererr.Error{Cause: err, Text: `denied: a full backup requires read permission on all keyspaces; grant it with "meshkv token NAME --read '*'", or select keyspaces with ` + j.opts.Names.Keyspaces}
		} else if err != nil {
			return nil, err
		}
		incomplete := len(all) == 0 || missing() >= 0
		reasons := problem.WhyNotReady(st.NotReady)
		if !st.Ready && incomplete {
			return nil, &usererr.Error{Text: "the node is not ready, and does not know the cluster's keyspaces yet: " + reasons, Cause: client.ErrJoining}
		} else if !st.Ready && len(only) == 0 {
			c.Notef("the node is not ready, so the backup may lack keyspaces that only other nodes know: %s", display.Printable(reasons))
		}
		problems := st.Problems()
		if i := slices.IndexFunc(problems, func(p client.Problem) bool { return p.Code == problem.StoreDamaged }); i >= 0 {
			if len(all) == 0 { // an empty backup must not replace the last good one
				return nil, &usererr.Error{Text: "there is nothing to save, and " + problems[i].String(), Cause: client.ErrUnavailable}
			}
			c.Notef("warning: %s", display.Printable(problems[i].String()))
		}
		if len(unreachable) > 0 && (incomplete || len(only) == 0) {
			c.Notef("unreachable members: %s. Keyspaces that only they replicate are left out", display.Printable(strings.Join(unreachable, ", ")))
		}
	} else if err := warnIfNotReady(ctx, c); err != nil {
		return nil, err
	}
	if i := missing(); i >= 0 {
		return nil, fmt.Errorf("keyspace %s: %w", only[i], client.ErrNotFound)
	}
	j.listed = slices.Clone(all)
	if len(only) > 0 {
		all = slices.DeleteFunc(all, func(i client.KeyspaceInfo) bool { return !slices.Contains(only, i.Name) })
	}
	return all, nil
}

// warnIfNotReady warns if the node may not have caught up with the cluster.
func warnIfNotReady(ctx context.Context, c *bulk.Conn) error {
	st, err := c.Status(ctx)
	if err == nil && !st.Ready {
		c.Notef("warning: the node is not ready, so the backup may lack recent writes: %s", display.Printable(problem.WhyNotReady(st.NotReady)))
	}
	return err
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
func (j *saveJob) discoverKeyspaces(ctx context.Context, self string, all []client.KeyspaceInfo) (_ []client.KeyspaceInfo, unreachable []string, err error) {
	members, err := j.conn.Members(ctx)
	if err != nil {
		return nil, nil, err
	}
	subscriptions := make(map[string]subscription)
	for e, err := range client.NewKeyspace(j.conn, "_members").List(ctx, "", nil) {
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
		others, err := j.keyspacesOf(ctx, m)
		if err != nil {
			return nil, nil, fmt.Errorf("list the keyspaces of member %s: %w", m.Name, err)
		}
		for _, info := range others {
			if !slices.ContainsFunc(all, func(i client.KeyspaceInfo) bool { return i.Name == info.Name }) {
				all = append(all, info)
			}
		}
	}
	coldsort.SortFunc(all, func(a, b client.KeyspaceInfo) int { return strings.Compare(a.Name, b.Name) })
	if coverAllKeyspaces(queried) {
		unreachable = nil
	}
	return all, unreachable, nil
}

func (j *saveJob) keyspacesOf(ctx context.Context, m client.Member) ([]client.KeyspaceInfo, error) {
	if j.opts.KeyspacesOf != nil {
		return j.opts.KeyspacesOf(ctx, m)
	}
	return reply.Document[[]client.KeyspaceInfo](j.conn.Call(ctx, &client.Call{Op: client.OpKeyspaces, Member: m.Name}))
}
