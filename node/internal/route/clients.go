package route

import (
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/node/holdings"
)

// MayLackClients reports whether the cluster may have clients that this node has not received yet,
// so that it must not deny an unknown credential. Package api calls it. The argument hasSome is
// true if the node has the record of any client.
//
// A node that is cut off answers from its stored records, provided that they came from its cluster.
func (r *Router) MayLackClients(hasSome bool) bool {
	set := r.cfg.Replicas
	status := set.Status(holdings.Members)
	if status.Verified {
		return false
	}
	neverSynced := set.Seeking() && status.Evidence == knowledge.None
	return !hasSome || neverSynced || set.MemberList() == knowledge.NotSynced
}
