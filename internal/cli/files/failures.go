package files

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// A Failure lists the hosts that failed to apply one push of a directory.
type Failure struct {
	Directory Address
	Push      string
	Hosts     []string // sorted
}

// DescribeFailure names the hosts that still report a push as failed, with the reason of the first, or returns "".
func (snap Snapshot) DescribeFailure(id string) string {
	var names []string
	var reason string
	for _, h := range snap.Hosts {
		if h.Failed && h.Skipped == id {
			names, reason = append(names, h.Name), cmp.Or(reason, h.Reason)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "failed on " + plan.ListNames(names) + ": " + reason
}

// hostAhead returns a reachable host that runs a push which the node lacks, as after the restore of a backup.
func (snap Snapshot) hostAhead() (plan.Host, bool) {
	for _, h := range snap.Hosts {
		if _, known := snap.Pushes.Find(h.Live); h.Online && !h.Failed && h.Live != "" && !known {
			return h, true
		}
	}
	return plan.Host{}, false
}

// Failures returns the failures that running hosts report, for all directories of an eventual
// keyspace. timeout limits each call to the node.
func Failures(ctx context.Context, c client.Cluster, keyspace string, timeout time.Duration) (all []Failure, _ error) {
	ks, err := c.Keyspace(ctx, keyspace)
	if err != nil {
		return nil, err
	}
	s := &Store{addr: Address{Keyspace: keyspace}, ks: ks, timeout: timeout}
	for after := ""; ; {
		next, err := s.list(ctx, root, &client.ListOptions{After: after, Limit: 1, KeysOnly: true})
		if err != nil || len(next) == 0 {
			return all, err
		}
		s.addr.Name, _, _ = strings.Cut(strings.TrimPrefix(next[0].Key, root), "/")
		after = next[0].Key
		if end := s.addr.prefix() + "~"; strings.HasPrefix(after, s.addr.prefix()) && after < end {
			after = end // skip the other keys of the directory
		}
		entries, err := s.list(ctx, s.addr.hostsPrefix(), nil)
		if err != nil {
			return all, err
		}
		for _, h := range s.decodeHosts(slices.Values(entries)) {
			if !h.Online || !h.Failed {
				continue
			}
			i := slices.IndexFunc(all, func(f Failure) bool { return f.Directory == s.addr && f.Push == h.Skipped })
			if i < 0 {
				i, all = len(all), append(all, Failure{Directory: s.addr, Push: h.Skipped})
			}
			if !slices.Contains(all[i].Hosts, h.Name) { // a stray key can cause a second visit
				all[i].Hosts = append(all[i].Hosts, h.Name)
			}
		}
	}
}
