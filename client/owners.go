package client

import (
	"cmp"
	"slices"
)

// Owners returns the n live members that own key, best first, or all of them if there are fewer.
// It does no I/O.
//
// Owners uses rendezvous hashing: nodes that see the same members compute the same owners, in
// every version of meshkv, and a member that joins or leaves moves only its own share of the keys.
//
// Ownership is not mutual exclusion. Nodes learn of a change at different times, and during a
// partition each side can have an owner for every key. Work that must not run twice needs
// [RunAsLeader] or a lock.
func (m *Membership) Owners(key string, n int) []Member {
	live, _ := m.snapshot()
	scores, ranking := make([]uint64, len(live)), make([]int, len(live))
	for i := range live {
		scores[i], ranking[i] = rendezvousScore(live[i].Name, key), i
	}
	slices.SortFunc(ranking, func(a, b int) int { return cmp.Or(cmp.Compare(scores[b], scores[a]), a-b) })
	owners := make([]Member, min(max(n, 0), len(live)))
	for i := range owners {
		owners[i] = live[ranking[i]]
	}
	return owners
}

// Owns reports whether this node is the first of the key's [Membership.Owners]. It reports false
// while the membership is [Membership.Stale], because the other members take over the keys of a
// node that is down. Set [MembershipOptions.Group], so that it also reports false while the node
// is joining, cut off or draining.
func (m *Membership) Owns(key string) bool {
	live, stale := m.snapshot()
	owns, best := false, uint64(0)
	for i := range live {
		if score := rendezvousScore(live[i].Name, key); i == 0 || score > best {
			owns, best = live[i].Self, score
		}
	}
	return owns && !stale
}

// rendezvousScore returns the weight of a member for a key (Thaler and Ravishankar 1998). It is
// the 64-bit FNV-1a hash of the name, a zero byte and the key, followed by the finalizer of
// SplitMix64, because FNV alone distributes similar keys unevenly.
//
// The result must never change: nodes of different versions have to agree on it.
func rendezvousScore(name, key string) uint64 {
	h := uint64(14695981039346656037)
	for _, s := range [...]string{name, "\x00", key} {
		for i := range len(s) {
			h = (h ^ uint64(s[i])) * 1099511628211
		}
	}
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return h ^ h>>31
}
