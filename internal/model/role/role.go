// Package role names the member roles that meshkv itself sets. Every version passes roles on,
// both in gossip and in the member directory.
package role

import "slices"

const (
	// Server marks a node that can host replicas of strong keyspaces.
	Server = "server"
	// Disposable marks a node that may vanish at any time. The prefix keeps it apart from the
	// roles that users choose.
	Disposable = "meshkv:disposable"
)

// IsDisposable reports whether a member with these roles is disposable.
func IsDisposable(roles []string) bool { return slices.Contains(roles, Disposable) }

// PreferPermanent returns the members that are not disposable, or all if each one is. These decide
// which side of a partition is the larger one. It does not modify members.
func PreferPermanent[M any](members []M, rolesOf func(M) []string) []M {
	permanent := slices.DeleteFunc(slices.Clone(members), func(m M) bool { return IsDisposable(rolesOf(m)) })
	if len(permanent) == 0 {
		return members
	}
	return permanent
}
