package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A Sync is the result of comparing the replicas of a keyspace.
type Sync struct {
	// Pending says why the live replicas are not known to be equal. It is empty if they are.
	Pending string
	// Skipped lists the members that may have a replica but were not compared, because the target
	// node does not see them as alive.
	Skipped []string
}

// NoAnswer starts a [Sync.Pending] that names a member which has left a query unanswered. Unlike
// other results, it is meaningful even if the deadline has passed.
const NoAnswer = "an answer from "

// silentAfter distinguishes a member that does not answer from one that was queried just before the deadline.
const silentAfter = 500 * time.Millisecond

// CompareReplicas compares the replica of the target node c, whose status is st, with those of the
// other live members.
func (d *Dialer) CompareReplicas(ctx context.Context, c client.Cluster, st client.Status, keyspace string) Sync {
	failed := func(err error) Sync { return Sync{Pending: display.OneLine(err.Error())} }
	var s Sync
	for _, k := range st.Keyspaces { // the status lists neither strong keyspaces nor those of other nodes
		switch {
		case k.Name != keyspace:
		case k.Joining:
			return Sync{Pending: fmt.Sprintf("%s has not completed its initial sync of keyspace %s", st.Name, keyspace)}
		case k.Unequal > 0: // the comparison below may find the peer's name
			s.Pending = fmt.Sprintf("a peer of %s has different contents for this keyspace", st.Name)
		}
	}
	members, err := c.Members(ctx)
	if err != nil {
		return failed(err)
	}
	ks, err := c.Keyspace(ctx, keyspace)
	var info client.KeyspaceInfo
	if err == nil {
		info, err = ks.Info(ctx)
	}
	if errors.Is(err, client.ErrNotFound) {
		return Sync{Pending: fmt.Sprintf("keyspace %s does not exist yet", keyspace)}
	} else if err != nil {
		return failed(err)
	}
	want, err := ks.Digest(ctx)
	if err != nil {
		return failed(err)
	}
	var live []client.Member
	for _, m := range members {
		switch hasReplica := slices.Contains(info.Members, m.Name); {
		case m.Name == st.Name, m.Status == client.MemberLeft:
		case m.Status == client.MemberAlive && hasReplica:
			live = append(live, m)
		case m.Status == client.MemberAlive:
		case hasReplica || info.Mode != "strong": // an eventual keyspace does not list its failed replicas
			s.Skipped = append(s.Skipped, m.Name)
		}
	}
	for batch := range slices.Chunk(live, MaxConcurrentQueries) {
		differences, silent := make([]string, len(batch)), make([]string, len(batch))
		var queries sync.WaitGroup
		for i, m := range batch {
			queries.Go(func() {
				began := time.Now()
				switch got, err := d.digestAt(ctx, m, keyspace); {
				case err != nil && time.Since(began) >= silentAfter:
					silent[i] = fmt.Sprintf("%s%s, which may be cut off from %s ('meshkv doctor' checks that)", NoAnswer, m.Name, st.Name)
				case err != nil:
					differences[i] = fmt.Sprintf("%s: %s", m.Name, display.OneLine(err.Error()))
				case got.Digest != want.Digest || got.Clock != want.Clock:
					differences[i] = fmt.Sprintf("nodes %s and %s differ (%d and %d entries)", st.Name, m.Name, want.Entries, got.Entries)
				}
			})
		}
		queries.Wait()
		if first := cmp.Or(slices.Concat(silent, differences)...); first != "" {
			return Sync{Pending: first}
		}
	}
	return s
}

func (d *Dialer) digestAt(ctx context.Context, m client.Member, keyspace string) (client.Digest, error) {
	c, err := d.ConnectMember(ctx, m)
	if err != nil {
		return client.Digest{}, err
	}
	defer c.Close()
	return Digest(ctx, c, keyspace)
}
