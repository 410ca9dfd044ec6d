package doctor

import (
	"errors"
	"slices"

	"github.com/meshkv/meshkv/internal/model/role"
)

// dropVanished removes the disposable members that did not answer, because the cluster is about
// to remove them too. Without a permanent member, it may never do so, and they remain findings.
func (e *Survey) dropVanished() {
	if !slices.ContainsFunc(e.responding(), func(n *Node) bool { return !role.IsDisposable(n.Roles) }) {
		return
	}
	e.Nodes = slices.DeleteFunc(e.Nodes, func(n Node) bool {
		return role.IsDisposable(n.Roles) && n.Err != nil && !errors.Is(n.Err, errOutOfTime)
	})
}
