package history

import (
	"cmp"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/node/internal/peers"
)

const (
	// The live nodes that replicate an eventual keyspace and have a disk are ranked by seniority. A
	// node starts to keep the history when it is among the first minKeepers. It continues while it is
	// among the first maxKeepers, so a substitute keeps what it has recorded during an outage.
	minKeepers = 3
	maxKeepers = 6

	seniorityFile = "seniority"
)

// loadSeniority returns the time of the node's first start with dir. The file is not synced: a node
// that loses it merely ranks as a new one.
func loadSeniority(cfg *FilesConfig, dir string) int64 {
	path := filepath.Join(dir, seniorityFile)
	text, _ := os.ReadFile(path)
	seniority, _ := strconv.ParseInt(string(text), 10, 64)
	if seniority <= 0 {
		seniority = max(cfg.Now().UnixMilli(), 1)
		if err := os.WriteFile(path, strconv.AppendInt(nil, seniority, 10), 0o600); err != nil {
			cfg.Logger.Warn("cannot save the time of this node's first start, which decides whether it keeps history", "err", err)
		}
	}
	return seniority
}

// A candidate is a node that can keep history.
type candidate struct {
	seniority int64
	name      string
}

func (c candidate) compare(other candidate) int {
	return cmp.Or(cmp.Compare(c.seniority, other.seniority), strings.Compare(c.name, other.name))
}

// eligible reports whether another node can keep the history of the keyspace.
func eligible(m *peers.Member, keyspace string) bool {
	keeps := m.Record != nil && m.Record.Seniority != 0 && m.Record.Holds(keyspace)
	return keeps && !m.Self && m.Alive()
}

// ranksBelow reports whether fewer than n eligible nodes are senior to this one. On most nodes
// of a large fleet, it returns after a few records.
func (k *Keeper) ranksBelow(keyspace string, n int) bool {
	self := candidate{k.seniority, k.cfg.Name}
	for _, m := range k.cfg.Directory.View().Monitored {
		if eligible(m, keyspace) && (candidate{m.Record.Seniority, m.Name}).compare(self) < 0 {
			if n--; n == 0 {
				return false
			}
		}
	}
	return true
}

// keepers returns the nodes that may keep the history of the keyspace, most senior first.
func (k *Keeper) keepers(keyspace string) []candidate {
	var all []candidate
	if k.seniority != 0 && k.cfg.Replicas.Get(keyspace) != nil {
		all = append(all, candidate{k.seniority, k.cfg.Name})
	}
	for _, m := range k.cfg.Directory.View().Monitored {
		if eligible(m, keyspace) {
			all = append(all, candidate{m.Record.Seniority, m.Name})
		}
	}
	coldsort.SortFunc(all, candidate.compare)
	return all[:min(len(all), maxKeepers)]
}
