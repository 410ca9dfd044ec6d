package placement

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/base/coldsort"
)

// Errors of the bootstrap protocol. Match them with errors.Is; the returned error's
// text has the details.
var (
	// ErrListSize means that the bootstrap list does not have 1, 3 or 5 names, or has a
	// duplicate.
	ErrListSize = errors.New("the bootstrap list must name 1, 3 or 5 distinct servers")
	// ErrNotListed means that this server is not in its own bootstrap list.
	ErrNotListed = errors.New("this server is not in its own bootstrap list")
	// ErrListsDiffer means that another server has a different bootstrap list, or that
	// this server's list was changed in the middle of the bootstrap.
	ErrListsDiffer = errors.New("bootstrap lists differ")
	// ErrDiskLost means that a server's disk ID changed after the bootstrap servers had
	// agreed on it.
	ErrDiskLost = errors.New("a server lost its disk")
	// ErrPromised means that another server has committed to bootstrapping with a
	// different set of disks.
	ErrPromised = errors.New("servers made conflicting bootstrap promises")
	// ErrDamagedPromise means that a promise is invalid, or does not include the server
	// that presents it.
	ErrDamagedPromise = errors.New("invalid bootstrap promise")
)

// listError reports that two servers have different bootstrap lists. If both server
// names are the same, it reports that this server's list differs from the list that it
// promised earlier.
func listError(server string, list []string, other string, otherList []string) error {
	mine, theirs := strings.Join(list, ","), strings.Join(otherList, ",")
	if server == other {
		return fmt.Errorf("%w: server %s is configured with [%s], but promised [%s] before: it saved that list when it began the bootstrap, and cannot change it. Restore the earlier list. If the placement table never started on any server, you can empty this server's data directory instead", ErrListsDiffer, server, mine, theirs)
	}
	return fmt.Errorf("%w: %s has [%s], %s has [%s]; configure all servers with the same list", ErrListsDiffer, server, mine, other, theirs)
}

// diskError reports that a server's disk ID differs from the ID that the bootstrap
// servers agreed on.
func diskError(server, promised, present string) error {
	return fmt.Errorf("%w: its data directory was replaced during the bootstrap: server %s was promised with disk %s but has disk %s. If the placement table is running on any server in the bootstrap list, do nothing: it will add %s again. If it never ran, empty the data directory of every listed server and restart them all",
		ErrDiskLost, server, promised, present, server)
}

// promiseError reports that another server has promised a different set of disks.
func promiseError(mine []Identity, other string, theirs []Identity) error {
	return fmt.Errorf("%w: this server agreed to bootstrap with the servers and disk IDs %v, but server %s agreed to %v, so one of these lists is left over from an earlier start. Empty the data directory of every bootstrap server whose list names a lost disk, and restart those servers. If the placement table is already running, do not empty any of its servers",
		ErrPromised, mine, other, theirs)
}

// An Identity is a server name with its current disk ID.
type Identity struct {
	Name string `json:"name"`
	Disk string `json:"disk"`
}

// String returns the server's replica ID.
func (i Identity) String() string { return i.Name + "/" + i.Disk }

// A Promise is a server's commitment to create the system group with exactly these
// servers and disks, and never with any others. It is persisted before it is sent to
// other servers.
type Promise struct {
	Servers []Identity `json:"servers"` // sorted by name
	Cluster string     `json:"cluster"` // equals ClusterID(Servers)
}

// newPromise returns a promise of the given servers.
func newPromise(servers []Identity) *Promise {
	servers = coldsort.SortedFunc(slices.Values(servers), func(a, b Identity) int { return strings.Compare(a.Name, b.Name) })
	return &Promise{Servers: servers, Cluster: ClusterID(servers)}
}

// ClusterID returns the ID of the cluster whose system group is bootstrapped with
// servers, which must be sorted by name. It is the first 32 hex digits of the SHA-256
// of their length-prefixed names and disk IDs. Clusters with different IDs are
// unrelated.
func ClusterID(servers []Identity) string {
	var b []byte
	for _, s := range servers {
		for _, part := range []string{s.Name, s.Disk} {
			b = binary.AppendUvarint(b, uint64(len(part)))
			b = append(b, part...)
		}
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:16])
}

// names returns the names of the promised servers.
func (p *Promise) names() []string {
	names := make([]string, len(p.Servers))
	for i, s := range p.Servers {
		names[i] = s.Name
	}
	return names
}

// disk returns the disk ID that p records for the named server.
func (p *Promise) disk(name string) (string, bool) {
	for _, s := range p.Servers {
		if s.Name == name {
			return s.Disk, true
		}
	}
	return "", false
}

// valid reports whether p is well formed and includes the given server.
func (p *Promise) valid(of Identity) bool {
	sorted := slices.IsSortedFunc(p.Servers, func(a, b Identity) int { return strings.Compare(a.Name, b.Name) })
	return sorted && slices.Contains(p.Servers, of) && checkList(p.names()) == nil && p.Cluster == ClusterID(p.Servers)
}

// checkList verifies that a sorted bootstrap list has 1, 3 or 5 distinct names.
func checkList(list []string) error {
	if different := len(slices.Compact(slices.Clone(list))); different != len(list) || checkVoters(different) != nil {
		return fmt.Errorf("%w: [%s]", ErrListSize, strings.Join(list, ","))
	}
	return nil
}
