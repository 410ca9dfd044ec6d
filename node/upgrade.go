package node

import (
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/upgrade"
)

// loadUpgradeMark returns the highest protocol level that all members have had.
func (n *Node) loadUpgradeMark() *upgrade.Mark {
	return upgrade.Load(upgrade.Config{
		Path:      n.inDir(upgrade.File),
		Known:     n.directory.ClusterLevel,
		Confirmed: func() int { return n.directory.KeyspaceLevel(holdings.Members) },
		Logger:    n.log,
	})
}
