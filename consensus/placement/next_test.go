package placement

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// replica parses "a" (server a with disk 1) or "a/2" (server a with disk 2).
func replica(s string) Replica {
	name, disk, ok := strings.Cut(s, "/")
	if !ok {
		disk = "1"
	}
	return Server{Name: name, Disk: disk}.Replica()
}

func replicas(list string) (rs []Replica) {
	for _, s := range strings.Fields(list) {
		rs = append(rs, replica(s))
	}
	return rs
}

func ids(list string) (ids []string) {
	for _, r := range replicas(list) {
		ids = append(ids, r.ID)
	}
	return ids
}

// A scenario describes the state of a keyspace and its servers. Its strings are
// space-separated lists, in which a bare server name stands for the replica on disk 1.
type scenario struct {
	wanted  int    // desired voter count; 0 means 3
	voters  string // the first is the leader
	learner string // learners in the group; the suffix "…" marks one that lags
	servers string // the placement table: "a", "a/2", or "a-" if draining; voters are implied
	gone    string // servers that are missing from the placement table
	dead    map[string]time.Duration
	left    string // servers that have left the cluster
	heard   string // members that answer RPCs
	// silent is how long each member has not answered. It defaults to an hour if the
	// member's server has another disk, and otherwise to unknown.
	silent map[string]time.Duration
	change *Change
	settle time.Duration
}

func (s scenario) keyspace() Keyspace {
	k := Keyspace{Name: "ks", Gen: 1, Epoch: 1, Voters: max(s.wanted, 1), Started: true, Index: 7, Change: s.change}
	if s.wanted == 0 {
		k.Voters = 3
	}
	if s.settle != 0 {
		k.Settle = noon.Add(s.settle)
	}
	for _, m := range s.observation().Members {
		k.Members = append(k.Members, Replica{Server: m.Server, ID: m.ID, Learner: !m.Voter})
	}
	k.Members = sortedByID(k.Members)
	return k
}

func (s scenario) observation() Observation {
	o := Observation{Index: 7}
	for _, r := range replicas(s.voters) {
		o.Members = append(o.Members, Member{ID: r.ID, Server: r.Server, Voter: true})
	}
	for name := range strings.FieldsSeq(s.learner) {
		name, behind := strings.CutSuffix(name, "…")
		m := Member{ID: replica(name).ID, Server: replica(name).Server}
		if behind {
			m.Lag = 257
		}
		o.Members = append(o.Members, m)
	}
	for i := range o.Members {
		m := &o.Members[i]
		m.Heard = slices.Contains(ids(s.heard), m.ID)
		silent, known := s.silent[m.Server]
		if m.Silent = silent; !known && !m.Heard && strings.Contains(" "+s.servers, " "+m.Server+"/") {
			m.Silent = time.Hour
		}
	}
	if len(o.Members) > 0 {
		o.Leader = o.Members[0].ID
	}
	return o
}

func (s scenario) registered() (servers []Server) {
	add := func(name string) {
		name, draining := strings.CutSuffix(name, "-")
		name, disk, ok := strings.Cut(name, "/")
		if !ok {
			disk = "1"
		}
		known := slices.ContainsFunc(servers, func(s Server) bool { return s.Name == name })
		if !known && !strings.Contains(s.gone, name) {
			servers = append(servers, Server{Name: name, Disk: disk, Draining: draining})
		}
	}
	for name := range strings.FieldsSeq(s.servers) {
		add(name)
	}
	for name := range strings.FieldsSeq(s.voters) {
		add(name)
	}
	return servers
}

func (s scenario) alive(name string) (bool, time.Time) {
	if slices.Contains(strings.Fields(s.left), name) {
		return false, time.Time{}
	}
	d, dead := s.dead[name]
	return !dead, noon.Add(-d)
}

func (s scenario) next() Action {
	return Policy{}.Next(noon, s.keyspace(), s.observation(), s.registered(), s.alive)
}

func TestNext(t *testing.T) {
	dead := func(names string) map[string]time.Duration {
		m := map[string]time.Duration{}
		for name := range strings.FieldsSeq(names) {
			m[name] = 5 * time.Minute
		}
		return m
	}
	replace := &Change{Add: replicas("d"), Remove: ids("c")}
	drain := &Change{Add: replicas("d"), Remove: ids("a")}
	grow := &Change{Add: replicas("b c")}
	for _, c := range []struct {
		name string
		scenario
		do   Step
		of   string  // the replica that the step affects
		to   *Change // the recorded change; Why is not compared
		why  Reason
		wait time.Duration
	}{
		{name: "healthy", scenario: scenario{voters: "a b c", servers: "d"}},
		{name: "no leader", scenario: scenario{}, why: NoLeader, wait: time.Second},

		{name: "dead for a short time", scenario: scenario{voters: "a b c", servers: "d", dead: map[string]time.Duration{"c": time.Minute}}, why: Dead, wait: 4 * time.Minute},
		{name: "dead for long", scenario: scenario{voters: "a b c", servers: "d", dead: dead("c")}, do: Record, to: replace},
		{name: "dead, and no other server", scenario: scenario{voters: "a b c", dead: dead("c")}, why: NoSpare},
		{name: "dead, and the other server too", scenario: scenario{voters: "a b c", servers: "d", dead: dead("c d")}, why: NoSpare},
		{name: "dead, and the other server draining", scenario: scenario{voters: "a b c", servers: "d-", dead: dead("c")}, why: NoSpare},
		{name: "a majority is dead", scenario: scenario{voters: "a b c", servers: "d e", dead: dead("b c")}, why: NoQuorum, wait: time.Second},
		{name: "half is dead", scenario: scenario{wanted: 5, voters: "a b c d", servers: "e", dead: dead("c d")}, why: NoQuorum, wait: time.Second},
		{name: "a majority lost its disks", scenario: scenario{voters: "a b c", servers: "b/2 c/2 d"}, why: NoQuorum, wait: time.Second},
		{name: "draining", scenario: scenario{voters: "a b c", servers: "a- d"}, do: Record, to: drain},
		{name: "draining, and no other server", scenario: scenario{voters: "a b c", servers: "a-"}, do: Record, to: &Change{Remove: ids("a")}},
		{name: "draining, and the spare may return", scenario: scenario{voters: "a b c", servers: "a- d", dead: map[string]time.Duration{"d": time.Minute}}, why: NoSpare, wait: 4 * time.Minute},
		{name: "draining, and the rest would have no majority", scenario: scenario{voters: "a b c", servers: "a-", dead: map[string]time.Duration{"c": time.Minute}}, why: NoSpare, wait: 4 * time.Minute},
		{name: "draining, and a dead voter goes first", scenario: scenario{voters: "a b c", servers: "a-", dead: dead("c")}, do: Record, to: &Change{Remove: ids("c a")}},
		{name: "the last voter is draining", scenario: scenario{voters: "a", servers: "a-"}, why: NoSpare},
		{name: "left: replaced at once", scenario: scenario{voters: "a b c", servers: "d", left: "c"}, do: Record, to: replace},
		{name: "left, but its disk answers", scenario: scenario{voters: "a b c", servers: "d", left: "c", heard: "c"}},
		{name: "one of three left, no spare", scenario: scenario{voters: "a b c", left: "c"}, why: NoSpare},
		{name: "one of five left, no spare", scenario: scenario{wanted: 5, voters: "a b c d e", left: "e"}, do: Record, to: &Change{Remove: ids("e")}},
		{name: "one of five is dead, no spare", scenario: scenario{wanted: 5, voters: "a b c d e", dead: dead("e")}, why: NoSpare},
		{name: "two of five are dead, no spare", scenario: scenario{wanted: 5, voters: "a b c d e", dead: dead("d e")}, do: Record, to: &Change{Remove: ids("d e")}},
		{name: "another disk after 5 s", scenario: scenario{voters: "a b c", servers: "c/2", silent: map[string]time.Duration{"c": 5 * time.Second}}, do: Record, to: &Change{Add: replicas("c/2"), Remove: ids("c")}},
		{name: "another disk, at the same server", scenario: scenario{voters: "a b c", servers: "c/2 d"}, do: Record, to: &Change{Add: replicas("c/2"), Remove: ids("c")}},
		{name: "another disk, server dead", scenario: scenario{voters: "a b c", servers: "c/2 d", dead: map[string]time.Duration{"c": 0}}, do: Record, to: replace},
		{name: "another disk, draining", scenario: scenario{voters: "a b c", servers: "c/2- d"}, do: Record, to: replace},
		{name: "another disk, but the voter answers", scenario: scenario{voters: "a b c", servers: "c/2 d", heard: "c"}},
		{name: "another disk, and the voter is briefly unreachable", scenario: scenario{voters: "a b c", servers: "c/2 d", silent: map[string]time.Duration{"c": 4 * time.Second}}, why: Dead, wait: time.Second},
		{name: "another disk, and the voter's state is unknown", scenario: scenario{voters: "a b c", servers: "c/2 d", silent: map[string]time.Duration{"c": 0}}, why: Dead, wait: time.Second},
		{name: "dead in membership, but the voter answers", scenario: scenario{voters: "a b c", servers: "d", dead: dead("c"), heard: "c"}},
		{name: "not in the placement table", scenario: scenario{voters: "a b c", servers: "d", gone: "c"}, do: Record, to: replace},
		{name: "not registered yet", scenario: scenario{voters: "a b c", servers: "d", gone: "c", heard: "c"}},
		{name: "the dead one before the draining one", scenario: scenario{voters: "a b c", servers: "a- d", dead: dead("c")}, do: Record, to: replace},

		{name: "adds the learner", scenario: scenario{voters: "a b c", servers: "d", dead: dead("c"), change: replace}, do: AddLearner, of: "d"},
		{name: "waits for it", scenario: scenario{voters: "a b c", learner: "d…", servers: "d", dead: dead("c"), change: replace}, why: CatchingUp, wait: time.Second},
		{name: "promotes it", scenario: scenario{voters: "a b c", learner: "d", servers: "d", dead: dead("c"), change: replace}, do: Promote, of: "d"},
		{name: "removes the old one", scenario: scenario{voters: "a b c d", servers: "d", dead: dead("c"), change: replace}, do: Remove, of: "c"},
		{name: "is done", scenario: scenario{voters: "a b d", change: replace}, do: Record},
		{name: "the old voter returns: the change continues", scenario: scenario{voters: "a b c", learner: "d", servers: "d", change: replace}, do: Promote, of: "d"},
		{name: "the learner is dead for a short time", scenario: scenario{voters: "a b c", learner: "d", servers: "d", dead: map[string]time.Duration{"d": time.Second}, change: replace}, why: CatchingUp, wait: time.Second},
		{name: "the learner is dead", scenario: scenario{voters: "a b c", learner: "d…", servers: "d e", dead: dead("c d"), change: replace}, do: Record, to: &Change{Remove: ids("d")}},
		{name: "the learner is given up", scenario: scenario{voters: "a b c", learner: "d", servers: "d e", dead: dead("c d"), change: &Change{Remove: ids("d")}}, do: Remove, of: "d"},
		{name: "the learner lost its disk", scenario: scenario{voters: "a b c", learner: "d", servers: "d/2", dead: dead("c"), change: replace}, do: Record, to: &Change{Remove: ids("d")}},
		{name: "the learner's name is alive, and its disk silent", scenario: scenario{voters: "a b c", learner: "d…", servers: "d", dead: dead("c"), silent: map[string]time.Duration{"d": time.Minute}, change: replace}, do: Record, to: &Change{Remove: ids("d")}},
		{name: "the learner drains", scenario: scenario{voters: "a b c", learner: "d", servers: "d-", dead: dead("c"), change: replace}, do: Record, to: &Change{Remove: ids("d")}},
		{name: "the leader drains", scenario: scenario{voters: "a b c d", servers: "a-", change: drain}, do: TransferLeader, of: "b"},
		{name: "the leader drains, and the first one is dead", scenario: scenario{voters: "a b c d", servers: "a-", dead: dead("b"), change: drain}, do: TransferLeader, of: "c"},
		{name: "quorum lost meanwhile", scenario: scenario{voters: "a b c d", servers: "d", dead: dead("c d"), change: replace}, why: NoQuorum, wait: time.Second},
		{name: "removing a live one would be unsafe", scenario: scenario{wanted: 1, voters: "a b c", dead: map[string]time.Duration{"c": time.Second}, change: &Change{Remove: ids("b"), Command: true}}, why: Unsafe, wait: time.Second},
		{name: "a shrinking group removes the dead voter instead", scenario: scenario{wanted: 1, voters: "a b c", dead: map[string]time.Duration{"c": time.Second}, change: &Change{Remove: ids("b")}}, do: Record, to: &Change{Remove: ids("c b")}},
		{name: "the leader is removed last if it has no successor", scenario: scenario{wanted: 1, voters: "a b c d", dead: map[string]time.Duration{"d": time.Second}, change: &Change{Remove: ids("a b c")}}, do: Remove, of: "b"},
		{name: "an unsafe removal is skipped for a safe one", scenario: scenario{wanted: 1, voters: "a b c", dead: map[string]time.Duration{"c": time.Second}, change: &Change{Remove: ids("b c")}}, do: Remove, of: "c"},
		{name: "an unsafe removal is dropped to replace a dead voter", scenario: scenario{voters: "a b c", servers: "d", dead: dead("c"), change: &Change{Remove: ids("b"), Command: true}}, do: Record},
		{name: "leftover learner", scenario: scenario{voters: "a b c", learner: "d", servers: "d"}, do: Record, to: &Change{Remove: ids("d")}},

		{name: "one voter of two servers stays", scenario: scenario{voters: "a", servers: "b"}, why: NoSpare},
		{name: "one voter grows to three", scenario: scenario{voters: "a", servers: "b c"}, do: Record, to: &Change{Add: replicas("c b")}},
		{name: "both are added before one is promoted", scenario: scenario{voters: "a", learner: "b", servers: "b c", change: grow}, do: AddLearner, of: "c"},
		{name: "both have caught up before one is promoted", scenario: scenario{voters: "a", learner: "b c…", servers: "b c", change: grow}, why: CatchingUp, wait: time.Second},
		{name: "the first is promoted", scenario: scenario{voters: "a", learner: "b c", servers: "b c", change: grow}, do: Promote, of: "b"},
		{name: "the second is promoted", scenario: scenario{voters: "a b", learner: "c", servers: "c", change: grow}, do: Promote, of: "c"},
		{name: "one of two is given up", scenario: scenario{voters: "a", learner: "b c", servers: "b c", dead: dead("c"), change: grow}, do: Record, to: &Change{Add: replicas("b"), Remove: ids("c")}},
		{name: "two voters grow by one", scenario: scenario{voters: "a b", servers: "c"}, do: Record, to: &Change{Add: replicas("c")}},
		{name: "two voters without a server stay", scenario: scenario{voters: "a b"}, why: NoSpare},
		{name: "three of five wanted stay with one server more", scenario: scenario{wanted: 5, voters: "a b c", servers: "d"}, why: NoSpare},
		{name: "too many: the dead voter is removed", scenario: scenario{voters: "a b c d", servers: "e", dead: dead("b")}, do: Record, to: &Change{Remove: ids("b")}},
		{name: "too many: the draining voter is removed", scenario: scenario{voters: "a b c d", servers: "c- e"}, do: Record, to: &Change{Remove: ids("c")}},
		{name: "a command left two", scenario: scenario{voters: "a b", servers: "c", settle: time.Minute}, why: Settling, wait: time.Minute},
		{name: "a command left four", scenario: scenario{voters: "a b c d", settle: time.Minute}, why: Settling, wait: time.Minute},
		{name: "a command left four, and one drains", scenario: scenario{voters: "a b c d", servers: "d-", settle: time.Minute}, do: Record, to: &Change{Remove: ids("d")}},
		{name: "the settling period is over", scenario: scenario{voters: "a b", servers: "c", settle: -time.Second}, do: Record, to: &Change{Add: replicas("c")}},
		{name: "the clock was set back", scenario: scenario{voters: "a b", servers: "c", settle: time.Hour}, do: Record, to: &Change{Add: replicas("c")}},
		{name: "dead one after a command", scenario: scenario{voters: "a b c d", servers: "e", dead: dead("d"), settle: time.Minute}, do: Record, to: &Change{Add: replicas("e"), Remove: ids("d")}},
	} {
		t.Run(c.name, func(t *testing.T) {
			a := c.next()
			want := Action{Do: c.do, Why: c.why}
			switch {
			case c.do == Record:
				want.Keyspace = c.keyspace()
				if got := a.Keyspace.Change; got != nil && got.Why == "" {
					t.Errorf("a change without a reason")
				} else if got != nil {
					changed := *got
					changed.Why = ""
					a.Keyspace.Change = &changed
				}
				want.Keyspace.Change = c.to
			case c.do != None:
				want.Index, want.Replica = 7, replica(c.of)
			case c.wait != 0:
				want.Wait = noon.Add(c.wait)
			}
			if !reflect.DeepEqual(a, want) {
				t.Errorf("got  %+v, change %+v\nwant %+v, change %+v", a, a.Keyspace.Change, want, want.Keyspace.Change)
			}
		})
	}
}

func TestNextRecordsObservedConfiguration(t *testing.T) {
	s := scenario{voters: "a b", learner: "c", servers: "c d"}
	k := s.keyspace()
	o := s.observation()
	t.Run("a group that started", func(t *testing.T) {
		fresh := k
		fresh.Started, fresh.Index, fresh.Members = false, 0, nil
		if a := (Policy{}).Next(noon, fresh, o, s.registered(), s.alive); a.Do != Record || !reflect.DeepEqual(a.Keyspace, k) {
			t.Errorf("got %+v, want %+v", a, k)
		}
	})
	t.Run("another configuration", func(t *testing.T) {
		later := o
		later.Index = 9
		later.Members = append(slices.Clone(o.Members), Member{ID: "d/1", Server: "d"})
		a := Policy{}.Next(noon, k, later, s.registered(), s.alive)
		if a.Do != Record || a.Keyspace.Index != 9 || len(a.Keyspace.Members) != 4 || !a.Keyspace.Members[3].Learner {
			t.Errorf("got %+v", a)
		}
	})
	t.Run("an older configuration", func(t *testing.T) {
		older := o
		older.Index = 6
		if a := (Policy{}).Next(noon, k, older, s.registered(), s.alive); a.Do != None || a.Why != Outdated {
			t.Errorf("got %+v", a)
		}
	})
	t.Run("removed", func(t *testing.T) {
		removed := k
		removed.Removed = true
		if a := (Policy{}).Next(noon, removed, o, s.registered(), s.alive); a.Do != None || a.Why != Gone {
			t.Errorf("got %+v", a)
		}
	})
	t.Run("a command is complete", func(t *testing.T) {
		s := scenario{voters: "a b c d", change: &Change{Add: replicas("d"), Command: true}}
		if a := s.next(); a.Do != Record || a.Keyspace.Change != nil || !a.Keyspace.Settle.Equal(noon.Add(10*time.Minute)) {
			t.Errorf("got %+v", a)
		}
		s = scenario{voters: "a b d", change: &Change{Add: replicas("d"), Command: true}, settle: time.Minute}
		if a := s.next(); a.Do != Record || a.Keyspace.Change != nil || !a.Keyspace.Settle.IsZero() {
			t.Errorf("got %+v", a)
		}
	})
}

// A dead voter is replaced by a server in the zone that would otherwise have no
// replica.
func TestReplacementKeepsZonesApart(t *testing.T) {
	s := scenario{voters: "a b c", dead: map[string]time.Duration{"c": time.Hour}}
	zones := map[string]string{"a": "x", "b": "y", "c": "z", "d": "x", "e": "y", "f": "z"}
	var servers []Server
	for name, zone := range zones {
		servers = append(servers, Server{Name: name, Disk: "1", Zone: zone})
	}
	a := Policy{}.Next(noon, s.keyspace(), s.observation(), servers, s.alive)
	if a.Do != Record || !reflect.DeepEqual(a.Keyspace.Change.Add, replicas("f")) {
		t.Errorf("got %+v, %+v", a, a.Keyspace.Change)
	}
}

func TestCommands(t *testing.T) {
	busy := &Change{Remove: ids("c")}
	for _, c := range []struct {
		name string
		scenario
		command string // "+a" adds the voter a, "-a" removes it
		wanted  int    // desired voter count after the command
		change  *Change
		err     error
	}{
		{name: "a fourth", scenario: scenario{voters: "a b c", servers: "d"}, command: "+d", wanted: 3, change: &Change{Add: replicas("d")}},
		{name: "a fifth", scenario: scenario{voters: "a b c d", servers: "e"}, command: "+e", wanted: 5, change: &Change{Add: replicas("e")}},
		{name: "a sixth, for an exchange", scenario: scenario{wanted: 5, voters: "a b c d e", servers: "f"}, command: "+f", wanted: 5, change: &Change{Add: replicas("f")}},
		{name: "a seventh", scenario: scenario{wanted: 5, voters: "a b c d e f", servers: "g"}, command: "+g", err: ErrTooManyVoters},
		{name: "a second, with a spare for a third", scenario: scenario{voters: "a", servers: "b c"}, command: "+b", wanted: 3, change: &Change{Add: replicas("b")}},
		{name: "a second, and no third", scenario: scenario{voters: "a", servers: "b"}, command: "+b", err: ErrEvenVoters},
		{name: "a second, and the third drains", scenario: scenario{voters: "a", servers: "b c-"}, command: "+b", err: ErrEvenVoters},
		{name: "a second, of one wanted", scenario: scenario{wanted: 1, voters: "a", servers: "b"}, command: "+b", wanted: 1, change: &Change{Add: replicas("b")}},
		{name: "an existing voter", scenario: scenario{voters: "a b c", change: busy}, command: "+c", wanted: 3, change: busy},
		{name: "an unknown one", scenario: scenario{voters: "a b c"}, command: "+d", err: ErrUnknownServer},
		{name: "a draining one", scenario: scenario{voters: "a b c", servers: "d-"}, command: "+d", err: ErrDraining},
		{name: "one that lost its disk", scenario: scenario{voters: "a b c", servers: "c/2"}, command: "+c", err: ErrBusy},
		{name: "a change is under way", scenario: scenario{voters: "a b c", servers: "d", change: busy}, command: "+d", err: ErrBusy},

		{name: "removes one of four", scenario: scenario{voters: "a b c d"}, command: "-d", wanted: 3, change: &Change{Remove: ids("d")}},
		{name: "removes one of three", scenario: scenario{voters: "a b c", servers: "d"}, command: "-a", wanted: 3, change: &Change{Remove: ids("a")}},
		{name: "removes one of three, and there is no other", scenario: scenario{voters: "a b c"}, command: "-a", err: ErrEvenVoters},
		{name: "removes one of five, and there is no other", scenario: scenario{wanted: 5, voters: "a b c d e"}, command: "-e", wanted: 3, change: &Change{Remove: ids("e")}},
		{name: "removes one of five, for an exchange", scenario: scenario{wanted: 5, voters: "a b c d e", servers: "f"}, command: "-e", wanted: 5, change: &Change{Remove: ids("e")}},
		{name: "a third does not lower the count", scenario: scenario{wanted: 5, voters: "a b", servers: "c"}, command: "+c", wanted: 5, change: &Change{Add: replicas("c")}},
		{name: "removes one of two", scenario: scenario{voters: "a b"}, command: "-a", wanted: 1, change: &Change{Remove: ids("a")}},
		{name: "removes the last", scenario: scenario{wanted: 1, voters: "a", servers: "b"}, command: "-a", err: ErrLastVoter},
		{name: "removes none", scenario: scenario{voters: "a b c", change: busy}, command: "-d", wanted: 3, change: busy},
		{name: "removes while a change is under way", scenario: scenario{voters: "a b c", servers: "d", change: busy}, command: "-a", err: ErrBusy},
	} {
		t.Run(c.name, func(t *testing.T) {
			command := AddVoter
			if c.command[0] == '-' {
				command = RemoveVoter
			}
			k, err := command(c.keyspace(), c.command[1:], c.registered())
			if !errors.Is(err, c.err) || (err == nil) != (c.err == nil) {
				t.Fatalf("error %v, want %v", err, c.err)
			}
			if err != nil {
				return
			}
			want := c.keyspace()
			want.Voters = c.wanted
			if c.change != c.scenario.change {
				changed := *c.change
				changed.Command = true
				want.Change = &changed
				if c.command[0] == '-' {
					want.Avoid = []string{c.command[1:]}
				}
				k.Change.Why = ""
			}
			if !reflect.DeepEqual(k, want) {
				t.Errorf("got  %+v, %+v\nwant %+v, %+v", k, k.Change, want, want.Change)
			}
		})
	}
}

// A server that an operator removed is chosen last until it is added again. The list of
// such servers is bounded.
func TestAvoid(t *testing.T) {
	s := scenario{voters: "a b c", servers: "d e f"}
	k, err := RemoveVoter(s.keyspace(), "a", s.registered())
	if err != nil {
		t.Fatal(err)
	}
	after := scenario{voters: "b c", servers: "a d"}
	k.Change = nil
	k.Members = after.keyspace().Members
	a := Policy{}.Next(noon, k, after.observation(), after.registered(), after.alive)
	if a.Do != Record || !reflect.DeepEqual(a.Keyspace.Change.Add, replicas("d")) {
		t.Errorf("got %+v, %+v", a, a.Keyspace.Change)
	}
	if k, err := AddVoter(k, "a", after.registered()); err != nil || len(k.Avoid) != 0 {
		t.Errorf("added again: %+v, %v", k, err)
	}
	k.Avoid = append(k.Avoid, strings.Fields("g h i j k l m n")...)
	k.Members = s.keyspace().Members
	if k, err := RemoveVoter(k, "b", s.registered()); err != nil || !slices.Equal(k.Avoid, strings.Fields("h i j k l m n b")) {
		t.Errorf("avoids %v, %v", k.Avoid, err)
	}
}

func TestPlace(t *testing.T) {
	all := scenario{servers: "a b c d e f-"}.registered()
	for _, c := range []struct {
		servers, voters, want int
		err                   error
	}{
		{0, 3, 0, ErrNoServer}, {1, 3, 1, nil}, {2, 3, 1, nil}, {3, 3, 3, nil}, {4, 5, 3, nil}, {5, 5, 5, nil}, {5, 1, 1, nil}, {3, 2, 0, ErrVoters}, {3, 0, 0, ErrVoters},
	} {
		k, err := Place(Keyspace{Name: "ks", Gen: 2, Epoch: 1, Voters: c.voters}, append(slices.Clone(all[:c.servers]), all[5]))
		if !errors.Is(err, c.err) || len(k.Initial) != c.want || !reflect.DeepEqual(k.Members, sortedByID(k.Initial)) {
			t.Errorf("%d voters of %d servers: %+v, %v", c.voters, c.servers, k, err)
		}
		if err != nil {
			continue
		}
		if !strings.HasPrefix(k.Group(), "ks#2.1") || k.Started {
			t.Errorf("group %q, %+v", k.Group(), k)
		}
	}
}

func TestDuty(t *testing.T) {
	fresh, err := Place(Keyspace{Name: "ks", Voters: 3}, scenario{servers: "a b c"}.registered())
	if err != nil {
		t.Fatal(err)
	}
	started := scenario{voters: "a b c", learner: "d", change: &Change{Add: replicas("d e"), Remove: ids("c")}}.keyspace()
	started.Initial = fresh.Initial
	moved := scenario{voters: "a b d"}.keyspace() // c was removed
	moved.Initial = fresh.Initial
	removed := started
	removed.Removed = true
	recovered := Recover(started, replica("b"))
	for name, c := range map[string]struct {
		Keyspace
		server string
		want   Duty
	}{
		"begins":                              {fresh, "a", Begin},
		"not an initial voter":                {fresh, "d", Absent},
		"another disk than the initial voter": {fresh, "a/2", Absent},
		"began":                               {started, "c", Join},
		"a learner":                           {started, "d", Join},
		"is to be added":                      {started, "e", Join},
		"another disk than the member's":      {started, "a/2", Absent},
		"removed initial voter does not bootstrap again": {moved, "c", Absent},
		"keyspace removed": {removed, "a", Absent},
		"survivor":         {recovered, "b", Join},
		"no survivor":      {recovered, "a", Absent},
	} {
		if got := c.Duty(replicaServer(c.server)); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
	if recovered.Epoch != started.Epoch+1 || recovered.Group() == started.Group() || recovered.Change != nil || recovered.Voters != 3 {
		t.Errorf("recovered %+v", recovered)
	}
}

// replicaServer returns the server that hosts replica(s).
func replicaServer(s string) Server {
	r := replica(s)
	return Server{Name: r.Server, Disk: r.ID[len(r.Server)+1:]}
}

func TestNames(t *testing.T) {
	for got, want := range map[string]string{
		None.String(): "none", Promote.String(): "promote", TransferLeader.String(): "transfer leader", Step(9).String(): "step 9",
		Absent.String(): "absent", Join.String(): "join", Begin.String(): "begin", Duty(9).String(): "duty 9",
	} {
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
