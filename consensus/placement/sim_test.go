package placement

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// fatal is the subset of methods that rapid.T and testing.T share.
type fatal interface {
	Helper()
	Fatalf(format string, args ...any)
}

// A machine is the true state of a simulated server.
type machine struct {
	Server // with its current disk ID
	up     bool
	since  time.Time // when up last changed
	listed bool      // registered in the placement table
}

// A cluster is a minimal simulation of one Raft group (only its configuration), the
// group's placement entry, and the servers.
type cluster struct {
	t          fatal
	now        time.Time
	machines   []*machine
	registered []Server // the servers as they last registered
	entry      Keyspace
	group      Observation
	older      []Observation        // earlier configurations
	minVoters  int                  // minimum number of voters during the current change
	quiet      map[string]time.Time // when each replica stopped answering, by ID
}

func newCluster(t fatal, zones []string, initial, voters int) *cluster {
	c := &cluster{t: t, now: time.Unix(1_000_000, 0), quiet: make(map[string]time.Time)}
	for range initial {
		c.join(zones[len(c.machines)%len(zones)])
	}
	entry, err := Place(Keyspace{Name: "ks", Gen: 1, Epoch: 1, Voters: voters}, c.registered)
	if err != nil {
		t.Fatalf("%v", err)
	}
	c.entry = entry
	for _, r := range entry.Initial {
		c.group.Members = append(c.group.Members, Member{ID: r.ID, Server: r.Server, Voter: true})
	}
	c.group.Index = 1
	c.elect(0)
	return c
}

func (c *cluster) join(zone string) {
	m := &machine{Server: Server{Name: fmt.Sprintf("m%d", len(c.machines)), Disk: "1", Zone: zone}, since: c.now}
	c.machines = append(c.machines, m)
	c.start(m)
}

// start boots a machine and registers it in the placement table.
func (c *cluster) start(m *machine) {
	m.up, m.since, m.listed = true, c.now, true
	c.registered = slices.DeleteFunc(c.registered, func(s Server) bool { return s.Name == m.Name })
	c.registered = append(c.registered, m.Server)
}

func (c *cluster) stop(m *machine) {
	m.up, m.since = false, c.now
	c.quiet[m.Replica().ID] = c.now
}

func (c *cluster) machine(name string) *machine {
	i := slices.IndexFunc(c.machines, func(m *machine) bool { return m.Name == name })
	return c.machines[i]
}

func (c *cluster) available(m Member) bool {
	at := c.machine(m.Server)
	return at.up && at.Replica().ID == m.ID
}

func (c *cluster) voters() []Member {
	return slices.DeleteFunc(slices.Clone(c.group.Members), func(m Member) bool { return !m.Voter })
}

// quorum reports whether a majority of the voters is available.
func (c *cluster) quorum() bool {
	working := 0
	for _, m := range c.voters() {
		if c.available(m) {
			working++
		}
	}
	return 2*working > len(c.voters())
}

// elect makes an available voter the leader, if there is a quorum.
func (c *cluster) elect(n int) {
	working := slices.DeleteFunc(c.voters(), func(m Member) bool { return !c.available(m) })
	c.group.Leader = ""
	if c.quorum() {
		c.group.Leader = working[n%len(working)].ID
	}
}

// advance moves the clock forward and lets available learners catch up.
func (c *cluster) advance(d time.Duration) {
	c.now = c.now.Add(d)
	if i := slices.IndexFunc(c.group.Members, func(m Member) bool { return m.ID == c.group.Leader }); i < 0 || !c.available(c.group.Members[i]) {
		c.elect(int(c.now.Unix()))
	}
	if c.group.Leader == "" {
		return
	}
	for i := range c.group.Members {
		m := &c.group.Members[i]
		if c.available(*m) {
			m.Lag = min(m.Lag, 3000) - min(m.Lag, 3000, 1000)
		}
	}
}

func (c *cluster) alive(name string) (bool, time.Time) {
	m := c.machine(name)
	return m.up, m.since
}

func (c *cluster) next(seen Observation) Action {
	seen.Members = slices.Clone(seen.Members)
	for i := range seen.Members {
		m := &seen.Members[i]
		if m.Heard = c.available(*m); !m.Heard {
			m.Silent = c.now.Sub(c.quiet[m.ID])
		}
	}
	var entry Keyspace // round-tripped through its stored form
	encoded, err := json.Marshal(c.entry)
	if err != nil {
		c.t.Fatalf("%v", err)
	}
	if err := json.Unmarshal(encoded, &entry); err != nil {
		c.t.Fatalf("%v", err)
	}
	return Policy{}.Next(c.now, entry, seen, c.registered, c.alive)
}

// apply executes an action and checks the safety invariants.
func (c *cluster) apply(a Action) {
	c.t.Helper()
	before := c.quorum()
	if a.Do == Record {
		c.record(a.Keyspace)
		return
	}
	if a.Do == None || a.Index != c.group.Index {
		return // the leader rejects steps meant for another configuration
	}
	change := c.entry.Change
	if change == nil {
		c.t.Fatalf("%v %v without a change in the placement table", a.Do, a.Replica)
	}
	members := slices.Clone(c.group.Members)
	at := slices.IndexFunc(members, func(m Member) bool { return m.ID == a.Replica.ID })
	switch a.Do {
	case AddLearner:
		if at >= 0 || !slices.Contains(change.Add, a.Replica) {
			c.t.Fatalf("adds %v to %v by %+v", a.Replica, members, change)
		}
		members = append(members, Member{ID: a.Replica.ID, Server: a.Replica.Server, Lag: UnknownLag})
	case Promote:
		if at < 0 || members[at].Voter || !slices.Contains(change.Add, a.Replica) || members[at].Lag > 256 {
			c.t.Fatalf("promotes %v in %v by %+v", a.Replica, members, change)
		}
		members[at].Voter = true
	case Remove:
		if at < 0 || !slices.Contains(change.Remove, a.Replica.ID) || a.Replica.ID == c.group.Leader {
			c.t.Fatalf("removes %v from %v by %+v", a.Replica, members, change)
		}
		members = slices.Delete(members, at, at+1)
	case TransferLeader:
		if at < 0 || !members[at].Voter {
			c.t.Fatalf("transfers to %v in %v", a.Replica, members)
		}
		if c.available(members[at]) { // otherwise the transfer fails
			c.group.Leader = a.Replica.ID
		}
		return
	}
	c.older = append(c.older, c.group)
	c.group.Members = members
	c.group.Index += 3
	if before && !c.quorum() {
		c.t.Fatalf("%v %v left no quorum: %v", a.Do, a.Replica, members)
	}
	if n := len(c.voters()); n < c.minVoters || n > MaxVoters+2 {
		c.t.Fatalf("%v %v left %d voters, at least %d: %v", a.Do, a.Replica, n, c.minVoters, members)
	}
}

// record stores k as the placement entry.
func (c *cluster) record(k Keyspace) {
	c.t.Helper()
	if c.entry.Change == nil && k.Change != nil {
		c.minVoters = min(k.Voters, len(c.voters()))
		if k.Change.Command {
			c.minVoters = 1
		}
		if len(k.Change.Add) == 0 {
			c.minVoters = min(c.minVoters, c.irremovable())
			if len(k.Change.Remove) == 1 && c.gainsZoneWithout(k.Change.Remove[0]) {
				c.minVoters = min(c.minVoters, len(c.voters())-1)
			}
		}
	}
	c.entry = k
	// A server deletes a replica whose duty is Absent, so no voter may have that duty.
	for _, m := range c.voters() {
		s := Server{Name: m.Server, Disk: m.ID[len(m.Server)+1:]}
		if d := k.Duty(s); d == Absent || d == Begin && k.Started {
			c.t.Fatalf("voter %v has duty %v by %+v", m, d, k)
		}
	}
}

// irremovable counts the voters that a group must keep when no server can replace
// the others: those that are not draining and have not been down for long.
func (c *cluster) irremovable() (n int) {
	for _, m := range c.voters() {
		at := c.machine(m.Server)
		if !at.Draining && at.listed && at.Replica().ID == m.ID && (at.up || c.now.Sub(at.since) < 5*time.Minute) {
			n++
		}
	}
	return max(n, 1)
}

// gainsZoneWithout reports whether removing the voter with the given ID makes the group
// survive the loss of any zone, at no cost in the server failures that it tolerates.
func (c *cluster) gainsZoneWithout(id string) bool {
	survives := func(voters []Member) bool {
		perZone := map[string]int{}
		for _, m := range voters {
			perZone[c.machine(m.Server).Zone]++
		}
		return 2*slices.Max(slices.Collect(maps.Values(perZone))) < len(voters)
	}
	rest := slices.DeleteFunc(slices.Clone(c.voters()), func(m Member) bool { return m.ID == id })
	return len(rest)%2 == 1 && !survives(c.voters()) && survives(rest)
}

// checkZones fails if moving a voter to one of the able servers would spread a
// healthy group more evenly, or if dropping one would let it survive the loss of a zone.
func (c *cluster) checkZones(able map[string]Server) {
	c.t.Helper()
	perZone, most := map[string]int{}, 0
	spares := maps.Clone(able)
	for _, m := range c.voters() {
		s, ok := able[m.Server]
		if !ok || !c.available(m) {
			return
		}
		perZone[s.Zone]++
		most = max(most, perZone[s.Zone])
		delete(spares, s.Name)
	}
	for _, s := range spares {
		if perZone[s.Zone]+2 <= most && !slices.Contains(c.entry.Avoid, s.Name) {
			c.t.Fatalf("voters per zone are %v, although %v is a spare", perZone, s)
		}
	}
	for _, m := range c.voters() {
		if c.gainsZoneWithout(m.ID) {
			c.t.Fatalf("voters per zone are %v, although the group would survive a zone without %v", perZone, m)
		}
	}
}

// converge runs the policy without further faults until it has nothing to do, and
// checks the final state.
func (c *cluster) converge() {
	c.t.Helper()
	var last Action
	for range 1000 {
		last = c.next(c.group)
		if last.Do == None && last.Wait.IsZero() {
			break
		}
		c.apply(last)
		if last.Do == None {
			c.advance(max(time.Second, last.Wait.Sub(c.now)))
		}
	}
	if last.Do != None || !last.Wait.IsZero() || c.entry.Change != nil {
		c.t.Fatalf("did not converge: %+v, %+v, %+v", last, c.entry, c.group)
	}
	if len(c.group.Members) != len(c.voters()) {
		c.t.Fatalf("a learner is left: %v", c.group.Members)
	}
	able := map[string]Server{}
	for _, s := range c.registered {
		if !s.Draining && c.machine(s.Name).up {
			able[s.Name] = s
		}
	}
	good := 0
	for _, m := range c.voters() {
		if s, ok := able[m.Server]; ok && s.Replica().ID == m.ID {
			good++
		}
	}
	c.checkZones(able)
	if good > 0 && slices.ContainsFunc(c.voters(), func(m Member) bool { return c.machine(m.Server).listed && c.machine(m.Server).Draining }) {
		c.t.Fatalf("a draining server still votes: %v, %v", c.voters(), c.registered)
	}
	if len(able) >= c.entry.Voters && (good != c.entry.Voters || len(c.voters()) != c.entry.Voters) || good < min(c.entry.Voters, len(able))-1 {
		c.t.Fatalf("%d of the voters %v are on servers that may have some, want %d on %v: %+v", good, c.voters(), c.entry.Voters, able, last)
	}
}

// TestNextSimulation runs the policy under random events. Servers fail, return, lose
// disks, drain, join and are removed from the placement table; operators issue commands;
// actions are lost or repeated; and observations are stale.
//
// Provided that only a minority of the voters is down at any time, the group must keep
// its quorum, changes must be recorded before they start and run one at a time, and the
// group must end with the desired number of voters.
func TestNextSimulation(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		zones := rapid.SampledFrom([][]string{{""}, {"x", "y", "z"}, {"x", "x", "y"}, {"x", "x", "x", "y", "z"}}).Draw(t, "zones")
		c := newCluster(t, zones, rapid.IntRange(1, 6).Draw(t, "servers"), rapid.SampledFrom([]int{1, 3, 5}).Draw(t, "voters"))
		var repeated Action
		var repeatedEntry Keyspace
		for range rapid.IntRange(0, 120).Draw(t, "steps") {
			m := c.machines[rapid.IntRange(0, len(c.machines)-1).Draw(t, "machine")]
			up, disk := m.up, m.Disk
			switch what := rapid.SampledFrom([]string{
				"act", "act", "act", "act", "act", "act", "lose", "repeat", "late", "pass", "long", "kill", "wipe", "start", "drain", "undrain", "join", "forget", "elect",
				"add", "remove", "voters", "force-leave",
			}).Draw(t, "what"); what {
			case "act":
				repeated, repeatedEntry = c.next(c.group), c.entry
				if r := repeated.Replica; repeated.Do == TransferLeader && !c.available(Member{ID: r.ID, Server: r.Server}) {
					t.Fatalf("transfers leadership to %v, which is unavailable", r)
				}
				c.apply(repeated)
			case "lose":
				c.next(c.group)
			case "repeat": // a deposed placement leader repeats its last action
				if repeated.Do != Record || reflect.DeepEqual(repeatedEntry, c.entry) {
					if repeated.Do != None && repeated.Index == c.group.Index && repeated.Do != TransferLeader && repeated.Do != Record {
						t.Fatalf("%+v is still possible after it was done", repeated)
					}
					c.apply(repeated)
				}
			case "late":
				if len(c.older) > 0 {
					seen := rapid.SampledFrom(c.older).Draw(t, "seen")
					if a := c.next(seen); c.entry.Started && seen.Index < c.entry.Index && a.Do != None {
						t.Fatalf("acts on a stale observation: %+v", a)
					}
				}
			case "pass":
				c.advance(2 * time.Second)
			case "long":
				c.advance(6 * time.Minute)
			case "kill", "wipe":
				c.stop(m)
				if what == "wipe" {
					m.Disk += "1"
				}
				if !c.quorum() { // undo the fault, because it would break the quorum
					m.up, m.Disk = up, disk
				}
			case "start":
				if !m.up {
					c.start(m)
				}
			case "drain", "undrain":
				m.Draining = what == "drain"
				for i := range c.registered {
					if c.registered[i].Name == m.Name {
						c.registered[i].Draining = m.Draining
					}
				}
			case "join":
				if len(c.machines) < 9 {
					c.join(zones[len(c.machines)%len(zones)])
				}
			case "forget":
				if !m.up {
					m.listed = false
					c.registered = slices.DeleteFunc(c.registered, func(s Server) bool { return s.Name == m.Name })
				}
			case "force-leave":
				if !m.up {
					m.since = time.Time{}
				}
			case "elect":
				c.elect(rapid.IntRange(0, 5).Draw(t, "leader"))
			default:
				c.command(what, m, rapid.SampledFrom([]int{1, 3, 5}).Draw(t, "n"))
			}
			if !c.quorum() {
				t.Fatalf("no quorum: %+v", c.group)
			}
		}
		for _, m := range c.machines {
			if m.listed && !m.up && rapid.Bool().Draw(t, "returns") {
				c.start(m)
			}
		}
		c.converge()
	})
}

// command issues an operator command and records the resulting entry.
func (c *cluster) command(what string, m *machine, n int) {
	c.t.Helper()
	k, err := c.entry, error(nil)
	switch what {
	case "add":
		k, err = AddVoter(c.entry, m.Name, c.registered)
	case "remove":
		k, err = RemoveVoter(c.entry, m.Name, c.registered)
	case "voters":
		k, err = SetVoters(c.entry, n, c.registered, c.alive)
		c.minVoters = min(c.minVoters, n)
	}
	if err != nil {
		return
	}
	if checkVoters(k.Voters) != nil || len(k.Avoid) > maxAvoid {
		c.t.Fatalf("%s: %+v", what, k)
	}
	c.record(k)
}
