package host

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
)

// RecoverOptions control RecoverAll and RecoverFrom.
type RecoverOptions struct {
	// Servers are the names of the live servers, in addition to those that the
	// placement table lists.
	Servers []string
	// DryRun returns the plan and changes nothing.
	DryRun bool
	// Force also restarts the groups that have no surviving replica. They restart with
	// an empty log.
	Force bool
	// Floor is the operator's lower bound for the revisions, fencing tokens and lease
	// IDs of recovered keyspaces.
	Floor uint64
	// Upgraded means that all servers run version 0.3 or later. Older servers can
	// neither restart a group with an empty log nor move its revisions to a new
	// starting value (a [placement.Floor]).
	//
	// If Upgraded is false, the options Force and Floor are refused. A recovered group
	// then gets a new starting value only if it already has one.
	Upgraded bool

	// A healer sets these fields. rollCall replaces the first census, and only the groups with
	// an ID in proven are recovered.
	rollCall census
	proven   []string
}

// A LostGroup is a Raft group without a quorum, and the plan or outcome of its recovery.
type LostGroup struct {
	Entry     Entry    // the group's placement entry; if Done is set, the entry after the recovery
	Keyspaces []string // the user keyspaces that the group serves
	Voters    int
	Missing   []string       // IDs of the voters that are gone or have lost their state
	Survivor  string         // server with the most up-to-date replica; empty if none survives
	Last      group.Position // the survivor's last log entry; zero if it runs version 0.2 or earlier
	Done      bool
}

// RecoverAll recovers every Raft group that has lost its quorum, starting with the
// system group. Each group is recovered from its most up-to-date surviving replica.
// RecoverAll returns the lost groups even if it also returns an error. Repeating the
// call continues an interrupted recovery, and leaves working groups alone.
//
// Without o.Force, a group that has no surviving replica is skipped. If that group is
// the system group, all groups are skipped. The error matches ErrNotReady if a server that
// could change the outcome is alive but does not answer.
func (h *Host) RecoverAll(ctx context.Context, o RecoverOptions) ([]LostGroup, error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	s := o.rollCall
	if s == nil {
		s = h.takeCensus(ctx, o.Servers)
	}
	if _, ok := h.Entry(System); !ok {
		return nil, fmt.Errorf("%w: no server knows of a placement table, which lists the strong keyspaces, so there is nothing to recover; bootstrap the cluster and restore a backup", ErrNotReady)
	}
	lost, err := h.lostGroups(s)
	if err != nil || o.DryRun || len(lost) == 0 {
		return lost, err
	}
	if _, err := (&EpochRequest{Now: h.now(), AtLeast: o.Floor}).floorAbove(); err != nil && o.Upgraded {
		return lost, err // reject an invalid floor or clock before changing anything
	}
	if err := s.checkClock(h.cfg.Name); err != nil && o.Upgraded && o.Floor == 0 {
		return lost, err
	}
	var done []LostGroup
	if system := &lost[0]; system.Entry.Keyspace.Name == System {
		if err := h.recoverGroup(ctx, s, system, o); err != nil || !system.Done {
			return lost, err
		}
		if err := h.awaitRenewed(ctx, system.Entry); err != nil {
			return lost, fmt.Errorf("%w: the recovered placement table is not ready yet: %w", ErrNotReady, err)
		}
		done = []LostGroup{*system}
	}
	// Read the placement table again. It may have entries that were never published to the
	// servers, because it had no leader.
	entries, err := askTable[[]Entry](ctx, h, callEntries, nil)
	if err != nil {
		return lost, err
	}
	for _, e := range entries {
		h.Learn(e)
	}
	s = h.takeCensus(ctx, o.Servers)
	if lost, err = h.lostGroups(s); err != nil {
		return done, err
	}
	lost = slices.DeleteFunc(lost, func(g LostGroup) bool { return g.Entry.Keyspace.Name == System })
	errs := make([]error, len(lost))
	for i := range lost {
		errs[i] = h.recoverGroup(ctx, s, &lost[i], o)
	}
	for i := range lost { // the groups elect their leaders in parallel
		if lost[i].Done {
			errs[i] = h.awaitLeader(ctx, lost[i].Entry)
		}
	}
	return append(done, lost...), errors.Join(errs...)
}

func (o *RecoverOptions) check() error {
	switch {
	case o.Floor > placement.MaxOperatorFloor:
		return fmt.Errorf("%w: floor %d exceeds the limit of %d; choose a lower starting value for revisions and fencing tokens", ErrInvalid, o.Floor, uint64(placement.MaxOperatorFloor))
	case !o.Upgraded && (o.Force || o.Floor > 0):
		return fmt.Errorf("%w: forcing a recovery or setting a floor for revisions requires version 0.3 or later on every server; upgrade the older servers, or remove them with 'meshkv force-leave NAME'", ErrConflict)
	}
	return nil
}

// lostGroups returns the groups that have no quorum according to the servers'
// inventories s. The system group comes first.
func (h *Host) lostGroups(s census) (lost []LostGroup, err error) {
	for _, e := range h.sortedEntries() {
		k := &e.Keyspace
		if k.Removed || k.Log != "" {
			continue
		}
		d := s.diagnose(k)
		if !d.lostQuorum() {
			continue
		}
		if d.uncertain() {
			return nil, fmt.Errorf("%w: %s", ErrNotReady, silentAdvice(k.Name, d.silent))
		}
		g := LostGroup{Entry: e, Voters: d.voters, Missing: d.missing}
		if len(d.survivors) > 0 {
			g.Survivor, g.Last = d.survivors[0].Server, d.survivors[0].Last
		}
		switch {
		case k.Name == System:
			lost = slices.Insert(lost, 0, g)
			continue
		case k.Shared:
			g.Keyspaces = h.keyspacesInLog(k)
		default:
			g.Keyspaces = []string{k.Name}
		}
		lost = append(lost, g)
	}
	return lost, nil
}

func silentAdvice(name string, servers []string) string {
	return fmt.Sprintf("%s may not need recovery: there is no answer from %s, but the cluster has not declared that server failed. Repair the network, or stop that server and retry once 'meshkv members' shows it as failed",
		name, strings.Join(servers, ", "))
}

// recoverGroup recovers or resets one group, and updates g.
func (h *Host) recoverGroup(ctx context.Context, s census, g *LostGroup, o RecoverOptions) error {
	k := g.Entry.Keyspace
	if o.rollCall != nil && !slices.Contains(o.proven, k.Group()) {
		return nil
	}
	server := g.Survivor
	if server == "" {
		if !o.Force {
			return nil
		}
		// Pick the first usable server by name, so that concurrent recoveries on
		// different servers pick the same server.
		for _, name := range slices.Backward(slices.Sorted(maps.Keys(s))) {
			if !s[name].silent && !s[name].old {
				server = name
			}
		}
		if server == "" {
			return fmt.Errorf("%w: cannot restart the keyspace with an empty log, because no suitable server answers", ErrNoServer)
		}
	}
	// Send this server's cached entries to the server that will lead the recovered
	// placement table. That server adds any entries that its own replica lacks.
	if k.Name == System {
		for _, e := range h.sortedEntries() {
			if _, err := ask[any](ctx, h, server, callLearn, e); err != nil {
				return fmt.Errorf("%w: send the placement table to server %s: %w", ErrNotReady, server, err)
			}
		}
	}
	r := recovery{Entry: g.Entry}
	to := placement.Replica{Server: server, ID: s[server].ID}
	if r.Next = placement.Recover(k, to); g.Survivor == "" {
		r.Next = placement.Reset(k, to)
	}
	if k.Name == System {
		r.Next.Epoch = nextSystemEpoch(g.Entry, to, o.rollCall != nil)
	}
	var got Recovered
	var err error
	if r.Next.Floor, err = h.recoveryFloor(k, o); err != nil {
		return err
	}
	if g.Survivor == "" {
		h.log.Warn("no replica survives: restarting the group with an empty log", "keyspace", k.Name, "server", server)
		got.Entry, err = h.recordRecovery(ctx, r)
	} else {
		got, err = ask[Recovered](ctx, h, server, callRecover, r)
	}
	if errors.Is(err, ErrConflict) && s[server].old {
		return fmt.Errorf("recover keyspace %s: server %s runs an old version of meshkv, which cannot tell a lost voter from a new server with the same name; upgrade it and retry: %w", k.Name, server, err)
	}
	if err != nil {
		return fmt.Errorf("recover keyspace %s on server %s: %w", k.Name, server, err)
	}
	h.Learn(got.Entry)
	h.sendToMembers(ctx, got.Entry)
	g.Entry, g.Done = got.Entry, true
	return nil
}

// healedEpochs is the number of epochs among which a healer chooses.
const healedEpochs = 1024

// nextSystemEpoch returns the epoch of the system group after its recovery on a server. The revisions of that
// epoch exceed that of e, even if version 0.5 has given the group a floor.
//
// If wrong seeds let two sides of a partition heal, their epochs differ, so that all entries of one side
// supersede those of the other.
func nextSystemEpoch(e Entry, server placement.Replica, heals bool) uint64 {
	last := max(e.Keyspace.Epoch, e.Revision/machine.RevisionsPerEpoch)
	if !heals {
		return last + 1
	}
	return last + 1 + uint64(crc32.ChecksumIEEE([]byte(server.ID))%healedEpochs)
}

// recoveryFloor returns the value (floor) above which k's revisions, fencing tokens and
// lease IDs continue after a recovery.
//
// The placement table gets no floor, because clients never see its revisions. While
// some server is too old to support floors, k gets one only if k, or a keyspace that
// shares its Raft group, already has one.
func (h *Host) recoveryFloor(k placement.Keyspace, o RecoverOptions) (placement.Floor, error) {
	if k.Name == System {
		return placement.Floor{}, nil
	}
	earlier := []placement.Keyspace{k}
	for _, e := range h.sortedEntries() {
		if e.Keyspace.Log == k.Name && !e.Keyspace.Removed {
			earlier = append(earlier, e.Keyspace)
		}
	}
	var s Spec
	if o.Upgraded {
		s.Epoch = &EpochRequest{Now: h.now(), AtLeast: o.Floor}
	}
	return h.floorFor(s, earlier...)
}

// awaitRenewed waits until the leader of the recovered placement table has rewritten all
// entries. Their new revisions supersede any versions that servers cached before the
// recovery.
func (h *Host) awaitRenewed(ctx context.Context, system Entry) error {
	return h.awaitEntries(ctx, func(all []Entry) bool {
		for _, e := range all {
			h.Learn(e)
		}
		return len(all) > 0 && !slices.ContainsFunc(h.sortedEntries(), func(e Entry) bool { return !machine.SameEpoch(e.Revision, system.Revision) })
	})
}
