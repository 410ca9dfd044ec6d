package strong

import (
	"context"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/model/sessionlabel"
)

// addOrigins fills in where the session of each lock holder and waiter was created (its
// client.SessionOrigin), as far as that is known.
func (s *Space) addOrigins(ctx context.Context, view *machine.View, lists ...[]client.LockHolder) {
	var ids []machine.LeaseID
	for _, list := range lists {
		for i := range list {
			ids = append(ids, machine.LeaseID(list[i].Session))
		}
	}
	labels := s.r.LeaseLabels(ctx, ids)
	for _, list := range lists {
		for i := range list {
			h, id := &list[i], machine.LeaseID(list[i].Session)
			h.Host, h.Process = sessionlabel.Split(labels[id])
			h.Since = s.r.LockGranted(machine.Token(h.Token))
			if lease := view.Lease(id); lease != nil { // nil if the session has ended and the lock is waiting out its lock delay
				h.Client = lease.Owner
			}
		}
	}
}

// sessionOrigin returns where a lease session was created, as far as that is known.
func (s *Space) sessionOrigin(ctx context.Context, lease *machine.Lease) client.SessionOrigin {
	o := client.SessionOrigin{Client: lease.Owner, Since: s.r.LeaseGranted(lease.ID)}
	o.Host, o.Process = sessionlabel.Split(s.r.LeaseLabels(ctx, []machine.LeaseID{lease.ID})[lease.ID])
	return o
}
