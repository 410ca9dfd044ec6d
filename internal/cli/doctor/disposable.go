package doctor

import (
	"errors"
	"slices"

	"github.com/meshkv/meshkv/internal/model/role"
)

// dropVanished sets aside the disposable members that did not answer, because the cluster is about
// to remove them. Without a permanent member, it may never do so, and they remain findings.
func (e *Survey) dropVanished() {
	if !slices.ContainsFunc(e.responding(), func(n *Node) bool { return !role.IsDisposable(n.Roles) }) {
		return
	}
	e.Nodes = slices.DeleteFunc(e.Nodes, func(n Node) bool {
		vanished := role.IsDisposable(n.Roles) && n.Err != nil && !errors.Is(n.Err, errOutOfTime)
		if vanished {
			e.vanished = append(e.vanished, n.Name)
		}
		return vanished
	})
}
