package placement

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/coldsort"
)

// MaxVoters is the largest voter count that a keyspace can be configured with.
const MaxVoters = 5

// A Server is the placement table's record of a node that may hold replicas. Its key is
// "servers/" followed by its name.
type Server struct {
	Name string `json:"name"`
	// Disk is the disk ID, a random value that is created with the data directory. A
	// server that loses its disk returns with a new ID.
	Disk string `json:"disk"`
	Zone string `json:"zone,omitempty"` // the empty string counts as a zone
	// Draining means that the server gets no new replicas, and its existing ones are
	// moved away.
	Draining bool `json:"draining,omitempty"`
	// FormerDisks lists the disk IDs that this name had before, separated by spaces, which
	// keeps Server comparable. Versions before 0.4 do not record them.
	FormerDisks string `json:"former_disks,omitempty"`
}

// Replica returns the identity that the server has, or would have, as a member of a
// Raft group.
func (s Server) Replica() Replica {
	return Replica{Server: s.Name, ID: s.Name + "/" + s.Disk}
}

// NodeOf returns the server name in a replica ID.
func NodeOf(id string) string {
	server, _, _ := strings.CutLast(id, "/")
	return server
}

// A Replica is a member of a Raft group, as recorded in the placement table.
type Replica struct {
	Server string `json:"server"`
	// ID is the Raft server ID: the server's name, a slash and its disk ID. A server
	// that lost its disk never reuses the ID, so it cannot vote twice in a term.
	ID      string `json:"id"`
	Learner bool   `json:"learner,omitempty"` // receives the log but does not vote
}

// A Keyspace is the placement table's entry for a strong keyspace, or for a shared log
// (a Raft group that several keyspaces use). Its key is "keyspaces/" followed by its
// name. The table has such an entry for itself too.
//
// The entry of a removed keyspace is retained, so that the next keyspace of that name
// gets a higher Gen and no Raft group is bootstrapped twice.
type Keyspace struct {
	Name  string `json:"name"`
	Gen   uint64 `json:"gen"`   // generation; increases each time the name is reused
	Epoch uint64 `json:"epoch"` // increases with each recovery or re-creation
	// Voters is the desired number of voters: 1, 3 or 5. The group has fewer while
	// there are not enough servers.
	Voters int    `json:"voters"`
	Quota  uint64 `json:"quota,omitempty"` // in bytes; 0 selects the default
	// Initial is the configuration with which the Raft group is bootstrapped.
	Initial []Replica `json:"initial"`
	// Started is set once the group has been seen with a leader. From then on no server
	// bootstraps it. Otherwise removed replicas that return with empty logs could form
	// a second group.
	Started bool `json:"started,omitempty"`
	// Members is the Raft configuration at log index Index, as last recorded, sorted by
	// ID. It equals Initial until the group has started.
	Members []Replica `json:"members"`
	Index   uint64    `json:"index,omitempty"`
	Removed bool      `json:"removed,omitempty"`
	// Change is the membership change in progress, or nil.
	Change *Change `json:"change,omitempty"`
	// Settle is the time until which the actual number of voters may differ from
	// Voters. It is set after an operator adds or removes a voter, to leave time for
	// the next command.
	Settle time.Time `json:"settle,omitzero"`
	// Log names the Raft group that the keyspace shares with others (a shared log), or
	// is empty if the keyspace has its own group. In the placement table, only the
	// shared log's entry has the members. When the keyspace's entry is published,
	// [Keyspace.WithLog] copies them in and sets LogGroup to the group's ID.
	Log      string `json:"log,omitempty"`
	LogGroup string `json:"log_group,omitempty"`
	// LogEpoch is the Epoch (count of recoveries) of the Raft group that the keyspace
	// shares with others. This entry's Epoch includes it, because recovering the group
	// also recovers each keyspace in it.
	LogEpoch uint64 `json:"log_epoch,omitempty"`
	// Floor is the value above which revisions, fencing tokens and lease IDs continue
	// after the last restore or recovery. LogFloor is the Floor of the shared log. See
	// CurrentFloor.
	Floor    Floor `json:"floor,omitzero"`
	LogFloor Floor `json:"log_floor,omitzero"`
	// Shared is set if the entry describes a Raft group that several keyspaces share,
	// rather than a keyspace.
	Shared bool `json:"shared,omitempty"`
	// Pinned is set only on the placement table's own entry. It means that an operator has
	// chosen Voters, so CatalogVoters does not raise the number.
	Pinned bool `json:"pinned,omitempty"`
	// Avoid lists the servers that an operator removed from the voters. They are chosen
	// last for a new voter. Only the newest maxAvoid are kept.
	Avoid []string `json:"avoid,omitempty"`
}

// maxAvoid is the maximum length of Keyspace.Avoid.
const maxAvoid = 8

// A Change is a planned transition from one set of voters to another, executed one
// member at a time. All replicas in Add join as learners and catch up, then each is
// promoted, and then those in Remove are removed.
type Change struct {
	Why    string    `json:"why"` // the reason, shown to operators
	Add    []Replica `json:"add,omitempty"`
	Remove []string  `json:"remove,omitempty"` // replica IDs
	// Command is set if an operator requested the change. The resulting number of
	// voters is then not corrected for the duration Policy.Settle.
	Command bool `json:"command,omitempty"`
}

// Group returns the ID of the keyspace's Raft group. If the group is shared, the
// keyspace's own ID is appended. An ID is never reused: it changes when the keyspace is
// re-created or recovered, and differs between recoveries from different servers.
func (k *Keyspace) Group() string {
	if k.Log != "" {
		return InLog(k.LogGroup, k.ID())
	}
	id := k.Name + "#" + strconv.FormatUint(k.Gen, 10) + "." + strconv.FormatUint(k.Epoch, 10)
	if k.Epoch > 0 && len(k.Initial) == 1 {
		// Two servers may each have recovered the keyspace independently. Append the
		// recovering server's disk ID, so that their groups have different IDs.
		_, disk, _ := strings.Cut(k.Initial[0].ID, "/")
		id += "-" + disk
	}
	return id
}

// ID returns the keyspace's name and generation, which identify it in a shared log and
// name its data on disk. An ID is never reused.
func (k *Keyspace) ID() string { return k.Name + "#" + strconv.FormatUint(k.Gen, 10) }

// InLog returns the name by which servers address a keyspace within a shared log. The
// arguments are the log's Raft group ID and the keyspace's ID.
func InLog(group, id string) string { return group + ":" + id }

// WithLog returns k with the members, group ID and starting revision (Floor) of the
// Raft group that it shares with other keyspaces. The argument log is that group's
// entry.
//
// It also adds the group's epoch (its count of recoveries) to k's epoch. Fencing tokens
// start higher in each epoch, so a recovered group never reissues a token, even if k is
// stale.
func (k Keyspace) WithLog(log *Keyspace) Keyspace {
	k.Epoch, k.LogEpoch = k.Epoch-k.LogEpoch+log.Epoch, log.Epoch
	k.LogGroup, k.Voters, k.LogFloor = log.Group(), log.Voters, log.Floor
	k.Initial, k.Started, k.Members, k.Index, k.Change = log.Initial, log.Started, log.Members, log.Index, log.Change
	return k
}

// WithoutLog undoes [Keyspace.WithLog]: it returns k as the placement table stores it,
// without the fields that were copied from its shared Raft group.
func (k Keyspace) WithoutLog() Keyspace {
	if k.Log != "" {
		k.Epoch, k.LogEpoch, k.LogFloor = k.Epoch-k.LogEpoch, 0, Floor{}
		k.LogGroup, k.Initial, k.Started, k.Members, k.Index, k.Change = "", nil, false, nil, 0, nil
	}
	return k
}

// A Duty says whether a server must run a replica of a keyspace, and how it starts that
// replica.
type Duty uint8

// The values of Duty.
const (
	Absent Duty = iota // run no replica; an existing one may be deleted
	Join               // run a replica, and wait for the leader to send the log
	Begin              // run a replica, and bootstrap the group with Initial if the log is empty
)

// String returns the name of the duty.
func (d Duty) String() string { return enumName([]string{"absent", "join", "begin"}, int(d), "duty") }

func enumName(names []string, i int, of string) string {
	if i < len(names) {
		return names[i]
	}
	return of + " " + strconv.Itoa(i)
}

// Duty returns whether and how the given server must run a replica of k. For a server
// that has lost its disk, the result is Absent until the group adds the server under
// its new disk ID. Such a server therefore never bootstraps the group a second time.
//
// k must not be older than any entry of the keyspace that the server has already acted
// on. With an older entry, a server could bootstrap a group from which it has since
// been removed.
func (k *Keyspace) Duty(self Server) Duty {
	is := func(r Replica) bool { return r.ID == self.Replica().ID }
	switch {
	case k.Removed:
		return Absent
	case !k.Started && slices.ContainsFunc(k.Initial, is):
		return Begin
	case slices.ContainsFunc(k.Members, is), k.Change != nil && slices.ContainsFunc(k.Change.Add, is):
		return Join
	}
	return Absent
}

// Place chooses the initial voters of a new keyspace k, and returns the updated entry.
// If fewer than k.Voters servers are eligible, it uses the largest possible odd number.
// The caller must pass only live servers. The error matches ErrVoters or ErrNoServer.
func Place(k Keyspace, servers []Server) (Keyspace, error) {
	if err := checkVoters(k.Voters); err != nil {
		return Keyspace{}, err
	}
	chosen := Choose(k.Name, servers, k.Voters)
	if len(chosen) == 0 {
		return Keyspace{}, ErrNoServer
	}
	chosen = chosen[:roundDownToOdd(len(chosen))]
	k.Initial = make([]Replica, len(chosen))
	for i, s := range chosen {
		k.Initial[i] = s.Replica()
	}
	return k.withInitialMembers(k.Initial), nil
}

// Recover returns the entry of k after a permanent loss of quorum: a new epoch, with
// survivor as the only voter. The lost voters are not members of the new group, even if
// they return with their data. Policy.Next adds new voters.
//
// The survivor's Duty is Join, not Begin, because the recovery itself writes the new
// configuration to its replica.
func Recover(k Keyspace, survivor Replica) Keyspace {
	k.Epoch++
	survivor.Learner = false
	k.Initial = []Replica{survivor}
	k = k.withInitialMembers(k.Initial)
	k.Started = true
	return k
}

// withInitialMembers returns k as a group that has not started yet, with the given
// members and no change in progress.
func (k Keyspace) withInitialMembers(members []Replica) Keyspace {
	k.Members = sortedByID(members)
	k.Started, k.Index, k.Change, k.Settle = false, 0, nil, time.Time{}
	return k
}

func sortedByID(replicas []Replica) []Replica {
	return coldsort.SortedFunc(slices.Values(replicas), func(a, b Replica) int { return strings.Compare(a.ID, b.ID) })
}

// roundDownToOdd returns the largest odd number that is at most n. n must be positive.
func roundDownToOdd(n int) int { return n - 1 + n%2 }
