package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// Members implements client.Cluster. To follow the changes, use [client.NewMembership].
func (n *Node) Members(context.Context) ([]client.Member, error) { return n.status.Members(), nil }

// awaitMembers executes a blocking query; see op.MembersWait.
func (n *Node) awaitMembers(ctx context.Context, digest string) ([]client.Member, error) {
	timeout := time.NewTimer(op.MembersWait)
	defer timeout.Stop()
	for !n.stopping() {
		var listChanged <-chan struct{}
		stateChanged := n.replicas.Changed()
		// Until it has synced, the node lists only some members, and would claim the others' keys.
		synced := n.replicas.MemberList() != knowledge.NotSynced
		if synced {
			view := n.directory.View()
			listChanged = view.Outdated()
			state := n.replicas.Participant.Step().State // after the view, whose failures it may explain
			listed := slices.DeleteFunc(slices.Clone(view.Monitored), awaitsRecord)
			members := n.status.Describe(listed)
			for i, m := range listed {
				members[i].Stopped = m.Stopped || m.Alive() && announcedStop(m)
				if m.Self {
					members[i].Participation = string(state)
				}
			}
			if op.MembersDigest(members, memberState) != digest && op.MembersDigest(members, memberStateOf05) != digest {
				return members, nil
			}
		}
		select {
		case <-stateChanged:
		case <-listChanged:
		case <-n.end.stopC:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-timeout.C:
			if synced {
				return nil, nil
			}
			return nil, fmt.Errorf("%w: this node does not have its cluster's member list yet", client.ErrJoining)
		}
	}
	return nil, client.ErrDraining
}

// awaitsRecord reports whether the failure detector has announced a process whose directory record
// has yet to arrive. A Membership would report it without metadata, or with that of its previous run.
func awaitsRecord(m *peers.Member) bool {
	if m.Self || !m.Alive() {
		return false
	}
	return m.Record == nil || m.Record.Incarnation() < m.Inc && m.Record.Next != m.Inc
}

// memberState must agree with its counterpart in package client, or else blocking queries never block.
func memberState(m *client.Member) op.MemberState {
	return op.MemberState{Name: m.Name, Addr: m.Addr, APIAddr: m.APIAddr, Zone: m.Zone, Inc: m.Inc, Status: string(m.Status),
		Roles: m.Roles, Meta: m.Meta, Self: m.Self, Stopped: m.Stopped, Participation: m.Participation}
}

// memberStateOf05 is memberState for a client of version 0.5, which knows no participation.
func memberStateOf05(m *client.Member) op.MemberState {
	s := memberState(m)
	s.Participation = ""
	return s
}

// UpdateMeta changes [Config.Meta] until the node stops. It sets the given keys, removes those
// with an empty value, and keeps all others. Every [client.Membership] reports the change.
func (n *Node) UpdateMeta(ctx context.Context, changes map[string]string) error {
	call := &client.ServiceCall{Kind: client.ServiceUpdateMeta, Meta: changes}
	_, err := n.callServices(ctx, &client.Call{Op: client.OpChangeServices, Service: call})
	return n.router.ForApplication(err)
}

// callServices executes a call on the service catalog, which also stores the node's metadata.
func (n *Node) callServices(ctx context.Context, c *client.Call) (client.Reply, error) {
	r, err := n.services.Call(ctx, c)
	if err == nil && c.Service.Kind == client.ServiceUpdateMeta {
		err = n.directory.Register(ctx)
	}
	return r, err
}
