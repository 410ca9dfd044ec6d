package mesh

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
)

var epoch = time.Unix(1_700_000_000, 0)

// testRoster returns the roster of a node that has received a member list at epoch.
func testRoster(name string, inc uint64, seeds ...string) *roster {
	var t Timings
	t.setDefaults()
	r := newRoster(hello{cluster: "c", name: name, inc: inc, addr: name + ":1"}, seeds, t, rand.New(rand.NewPCG(1, 2)))
	r.noteList(epoch, nil)
	return r
}

func member(name string, inc uint64, s Status) Member {
	return Member{Name: name, Addr: name + ":1", Inc: inc, Status: s}
}

func peer(name string, inc uint64) hello {
	return hello{cluster: "c", name: name, inc: inc, addr: name + ":1"}
}

func drain(r *roster) (out []string) {
	for {
		e, ok := r.takeEvent()
		if !ok {
			return out
		}
		out = append(out, fmt.Sprintf("%s %v %d", e.Member.Name, e.Member.Status, e.Member.Inc))
	}
}

func kinds(acts []action) (out []string) {
	names := map[actionKind]string{actDial: "dial", actProbe: "probe", actSeed: "seed", actFormer: "former", actJoin: "join", actDrop: "drop", actSurplus: "surplus", actSuspect: "suspect"}
	for _, a := range acts {
		text := names[a.kind] + " " + a.addr
		if a.verify {
			text += " if verified"
		}
		out = append(out, text)
	}
	return out
}

func expect(t *testing.T, what string, got, want []string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func TestRosterEventsAreLatestStates(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.updateMember(epoch, member("b", 1, StatusAlive))
	r.updateMember(epoch, member("a", 1, StatusFailed))
	expect(t, "coalesced", drain(r), []string{"a failed 1", "b alive 1"})
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.updateMember(epoch, member("a", 1, StatusFailed))
	expect(t, "reverted before delivery", drain(r), nil)
	r.updateMember(epoch, member("a", 1, StatusReaped))
	expect(t, "reaped", drain(r), []string{"a reaped 1"})
	if r.records["a"] != nil {
		t.Error("a reaped member is kept")
	}
	r.updateMember(epoch, member("m", 4, StatusFailed))
	expect(t, "about this node", drain(r), nil)
}

func TestRosterSuspects(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.updateMember(epoch, member("stock", 0, StatusAlive))
	drain(r)
	r.tick(epoch.Add(900*time.Millisecond), 9)
	expect(t, "before a second", drain(r), nil)
	r.tick(epoch.Add(1100*time.Millisecond), 9)
	expect(t, "the first dial is still in progress", drain(r), nil)
	r.dialed(epoch.Add(900*time.Millisecond), "a", false)
	r.tick(epoch.Add(1150*time.Millisecond), 9)
	expect(t, "no link for a second, and a failed dial", drain(r), []string{"a suspect 1"})
	r.linkUp(epoch.Add(1200*time.Millisecond), peer("a", 1), true)
	expect(t, "link", drain(r), []string{"a alive 1"})
	r.linkDown(epoch.Add(2*time.Second), "a")
	r.tick(epoch.Add(3100*time.Millisecond), 9)
	r.updateMember(epoch.Add(4*time.Second), member("a", 1, StatusFailed))
	expect(t, "SWIM decides", drain(r), []string{"a failed 1"})
}

func TestRosterSupersedes(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.linkUp(epoch, peer("a", 1), false)
	drain(r)
	if v := r.offer(epoch, peer("a", 2), false); v != accepted {
		t.Fatalf("newer process: %v", v)
	}
	p := peer("a", 2)
	p.addr = "elsewhere:1"
	r.linkUp(epoch, p, false)
	expect(t, "reported immediately", drain(r), []string{"a alive 2"})
	if v := r.offer(epoch, peer("a", 1), false); v != refusedSuperseded {
		t.Errorf("older process: %v", v)
	}
	now := epoch.Add(time.Second)
	expect(t, "memberlist would ignore the new address", kinds(r.tick(now, 9)), []string{"suspect "})
	expect(t, "retry is delayed", kinds(r.tick(now.Add(joinBackoff/2), 9)), nil)
	r.updateMember(now, member("a", 1, StatusFailed))
	expect(t, "the old process's failure is not reported", drain(r), nil)
	expect(t, "push/pull with the new process", kinds(r.tick(now, 9)), []string{"join elsewhere:1"})
	r.updateMember(now, member("a", 2, StatusAlive))
	r.linkDown(now, "a")
	if v := r.offer(now, peer("a", 1), false); v != accepted {
		t.Errorf("older process without a newer link: %v", v)
	}
	r.linkUp(now, peer("a", 1), false)
	expect(t, "a link to a superseded process", kinds(r.tick(now, 9)), []string{"drop "})
}

func TestRosterRefusesFutureIncarnation(t *testing.T) {
	born := func(d time.Duration) uint64 { return uint64(crdt.NewInc(epoch.Add(d).UnixMilli(), 1<<22-1)) }
	for name, c := range map[string]struct {
		inc  uint64
		want refusal
	}{
		"long ago":      {1, accepted},
		"now":           {born(0), accepted},
		"a clock ahead": {born(maxAhead), accepted},
		"too far ahead": {born(maxAhead + time.Millisecond), refusedFuture},
		"maximum value": {math.MaxUint64, refusedFuture},
		"a day ahead":   {born(24 * time.Hour), refusedFuture},
	} {
		r := testRoster("m", 5)
		r.updateMember(epoch, member("a", 1, StatusAlive))
		r.linkUp(epoch, peer("a", 1), false)
		for _, dialed := range []bool{false, true} {
			if got := r.offer(epoch, peer("a", c.inc), dialed); got != c.want && c.inc != 1 {
				t.Errorf("%s, dialed %v: got %v, want %v", name, dialed, got, c.want)
			}
		}
		if got := r.offer(epoch, peer("b", c.inc), false); got != c.want {
			t.Errorf("%s, unknown: got %v, want %v", name, got, c.want)
		}
		// The incarnation is accepted once the clock has caught up.
		if got := r.offer(epoch.Add(25*time.Hour), peer("b", c.inc), false); got != accepted && c.inc != math.MaxUint64 {
			t.Errorf("%s, later: got %v", name, got)
		}
	}
}

func TestRosterDials(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("z", 1, StatusAlive))
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.updateMember(epoch, member("stock", 0, StatusAlive))
	expect(t, "the lower name dials", kinds(r.tick(epoch, 9)), []string{"dial z:1"})
	expect(t, "one dial at a time", kinds(r.tick(epoch, 9)), nil)
	now := epoch.Add(higherNameDelay)
	expect(t, "the higher name after a while", kinds(r.tick(now, 9)), []string{"dial a:1"})
	r.dialed(epoch, "z", false)
	r.dialed(now, "a", false)
	expect(t, "again soon", kinds(r.tick(now.Add(dialBackoff), 9)), []string{"dial a:1", "dial z:1"})
	r.updateMember(now, member("stock", 0, StatusFailed))
	r.updateMember(now, member("z", 1, StatusLeft))
	expect(t, "a failed stock member is probed", kinds(r.tick(now.Add(time.Second), 9)), []string{"probe stock:1"})
	expect(t, "budget", kinds(r.tick(now.Add(time.Hour), 0)), nil)
	r.left = true
	expect(t, "after leaving", kinds(r.tick(now.Add(time.Hour), 9)), nil)
}

// However often it fails, a failed member is dialed at least every Redial.
func TestRosterRedialsFailed(t *testing.T) {
	r := testRoster("m", 5, "seed:1")
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.updateMember(epoch, member("a", 1, StatusFailed))
	last := map[string]time.Time{"dial a:1": epoch, "seed seed:1": epoch}
	for now := epoch; now.Before(epoch.Add(10 * time.Minute)); now = now.Add(controlTick) {
		for _, a := range r.tick(now, 9) {
			k := kinds([]action{a})[0]
			if d := now.Sub(last[k]); d > r.timing.Redial+controlTick {
				t.Fatalf("%s after %v", k, d)
			}
			last[k] = now
			if a.kind == actSeed {
				r.seedDialed(now, a.seed, nil, nil)
			} else {
				r.dialed(now, a.name, false)
			}
		}
	}
	for k, at := range last {
		if epoch.Add(10*time.Minute).Sub(at) > 3*time.Second {
			t.Errorf("%s: last at %v", k, at.Sub(epoch))
		}
	}
}

func TestRosterSeeds(t *testing.T) {
	r := testRoster("m", 5, "127.0.0.1:9", "m.example:1", "b.example:1")
	acts := r.tick(epoch, 9)
	expect(t, "all at first", kinds(acts), []string{"seed 127.0.0.1:9", "seed m.example:1", "seed b.example:1"})
	answer := func(i int, addr, name string) {
		seed := r.seeds[i]
		r.nextSeedAddrs(seed, []string{addr})
		r.seedDialed(epoch, seed, []seedAnswer{{addr: addr, name: name}}, nil)
	}
	answer(0, "127.0.0.1:9", "a")
	answer(1, "m:1", "m")
	answer(2, "b:1", "")
	a := member("a", 1, StatusAlive)
	a.Addr = "127.0.0.1:9"
	r.updateMember(epoch, a)
	r.updateMember(epoch, member("b", 0, StatusAlive))
	r.linkUp(epoch, peer("a", 1), true)
	now := epoch.Add(3 * time.Second)
	expect(t, "all are there", kinds(r.tick(now, 9)), nil)
	r.linkDown(now, "a")
	a.Status = StatusFailed
	r.updateMember(now, a)
	r.updateMember(now, member("b", 0, StatusLeft))
	expect(t, "gone", kinds(r.tick(now.Add(3*time.Second), 9)), []string{"seed 127.0.0.1:9", "seed b.example:1", "dial 127.0.0.1:9"})
}

func TestRosterFormer(t *testing.T) {
	r := testRoster("m", 5)
	for i := range maxFormer + 3 {
		name := fmt.Sprintf("n%03d", i)
		r.updateMember(epoch, member(name, 1, StatusAlive))
		r.updateMember(epoch, member(name, 1, StatusFailed))
		r.updateMember(epoch, member(name, 1, StatusReaped))
	}
	r.updateMember(epoch, member("left", 1, StatusLeft))
	r.updateMember(epoch, member("left", 1, StatusReaped))
	drain(r)
	if len(r.former) != maxFormer || r.former[0].name != "n003" || len(r.records) != 0 {
		t.Fatalf("former %d from %s, records %d", len(r.former), r.former[0].name, len(r.records))
	}
	if n := len(r.tick(epoch.Add(maxFormerBackoff), 1000)); n != maxFormer {
		t.Errorf("%d dials, want %d", n, maxFormer)
	}
	r.updateMember(epoch, member("n010", 2, StatusAlive))
	if len(r.former) != maxFormer-1 {
		t.Error("a current member is still listed as former")
	}
	r.formerDialed(epoch, "n011", "n011:1", "n010")
	if len(r.former) != maxFormer-2 {
		t.Error("a former member is still dialed although another node has its address")
	}
}

func TestRosterRemembers(t *testing.T) {
	r := testRoster("m", 5)
	r.addFormer([]formerMember{{name: "m", addr: "m:9"}, {name: "a", addr: "a:1"}, {name: "old", addr: "m:1"}})
	expect(t, "at once", kinds(r.tick(epoch, 9)), []string{"former a:1"})
	last, longest := epoch, time.Duration(0)
	r.formerDialed(epoch, "a", "a:1", "")
	for now := epoch; now.Before(epoch.Add(10 * time.Minute)); now = now.Add(controlTick) {
		for range r.tick(now, 9) {
			longest = max(longest, now.Sub(last))
			last = now
			r.formerDialed(now, "a", "a:1", "")
		}
	}
	if longest > maxFormerBackoff+controlTick || longest < maxFormerBackoff/2 {
		t.Errorf("longest pause %v", longest)
	}
}

func TestRosterOffers(t *testing.T) {
	r := testRoster("m", 5)
	foreign := peer("a", 1)
	foreign.cluster = "x"
	for _, c := range []struct {
		name string
		peer hello
		want refusal
	}{
		{"cluster", foreign, refusedCluster},
		{"self", peer("m", 5), refusedSelf},
		{"twin", peer("m", 6), refusedName},
		{"unknown", peer("u", 1), accepted},
	} {
		if got := r.offer(epoch, c.peer, false); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
	for i := range maxUnknown {
		r.linkUp(epoch, peer(fmt.Sprint("u", i), 1), false)
	}
	if got := r.offer(epoch, peer("v", 1), false); got != refusedClosing {
		t.Errorf("unknown peer over the limit: got %v", got)
	}
	if got := r.offer(epoch, peer("u1", 2), false); got != accepted {
		t.Errorf("unknown peer that already has a record: got %v", got)
	}
}

// When both sides dial, the lower name's dial wins, unless the new dial is so late that
// the peer must have lost the link.
func TestRosterDuplicates(t *testing.T) {
	const soon, late = simultaneousDialWindow / 2, simultaneousDialWindow * 2
	for _, c := range []struct {
		peer         string // the local node is named "m"
		have, dialed bool   // whether m dialed the existing link, and the new connection
		after        time.Duration
		want         refusal
	}{
		{"z", true, false, soon, refusedDuplicate},
		{"z", true, false, late, accepted},
		{"z", false, true, soon, accepted},
		{"z", true, true, soon, accepted},
		{"z", false, false, soon, accepted},
		{"a", false, true, soon, refusedDuplicate},
		{"a", false, true, late, accepted},
		{"a", true, false, soon, accepted},
		{"a", false, false, soon, accepted},
	} {
		r := testRoster("m", 5)
		r.linkUp(epoch, peer(c.peer, 1), c.have)
		if got := r.offer(epoch.Add(c.after), peer(c.peer, 1), c.dialed); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestRosterJoinsReturnedStockMember(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("stock", 0, StatusAlive))
	expect(t, "first", kinds(r.tick(epoch, 9)), nil)
	r.updateMember(epoch, member("stock", 0, StatusFailed))
	r.updateMember(epoch, member("stock", 0, StatusAlive))
	expect(t, "returned", kinds(r.tick(epoch, 9)), []string{"join stock:1"})
	expect(t, "once", kinds(r.tick(epoch, 9)), nil)
}

// wire is a simple model of two nodes and the connections between them. Each end learns
// of the other's actions after a delay.
type wire struct {
	now    time.Time
	nodes  [2]*roster
	link   [2]int // the connection that each node considers its link; 0 if none
	made   [2]int // total number of links established by each node
	dead   map[int]bool
	next   int
	events []wireEvent
	delay  func() time.Duration
}

type wireEvent struct {
	at time.Time
	do func()
}

func (w *wire) later(do func()) {
	w.events = append(w.events, wireEvent{w.now.Add(w.delay()), do})
}

// lost notifies node i that conn is closed.
func (w *wire) lost(i, conn int) {
	if w.link[i] == conn {
		w.link[i] = 0
		w.nodes[i].linkDown(w.now, w.nodes[1-i].self.name)
	}
}

func (w *wire) kill(conn int) {
	if conn == 0 || w.dead[conn] {
		return
	}
	w.dead[conn] = true
	for i := range 2 {
		w.later(func() { w.lost(i, conn) })
	}
}

func (w *wire) up(i, conn int, dialed bool) {
	old := w.link[i]
	w.link[i] = conn
	w.made[i]++
	w.nodes[i].linkUp(w.now, w.nodes[1-i].self, dialed)
	w.kill(old)
}

func (w *wire) dial(i int) {
	w.next++
	conn, start, other := w.next, w.now, 1-i
	me, they := w.nodes[i].self, w.nodes[other].self
	fail := func() { w.nodes[i].dialed(start, they.name, false) }
	w.later(func() { // the hello arrives
		if w.nodes[other].offer(w.now, me, false) != accepted {
			w.later(fail)
			return
		}
		w.up(other, conn, false)
		w.later(func() { // the answer arrives
			if w.dead[conn] || w.nodes[i].offer(w.now, they, true) != accepted {
				w.kill(conn)
				fail()
				return
			}
			w.up(i, conn, true)
			w.nodes[i].dialed(start, they.name, true)
		})
	})
}

func (w *wire) run(until time.Time) {
	for ; w.now.Before(until); w.now = w.now.Add(10 * time.Millisecond) {
		for len(w.events) > 0 {
			k := -1
			for i, e := range w.events {
				if !e.at.After(w.now) && (k < 0 || e.at.Before(w.events[k].at)) {
					k = i
				}
			}
			if k < 0 {
				break
			}
			do := w.events[k].do
			w.events = slices.Delete(w.events, k, k+1)
			do()
		}
		for i, n := range w.nodes {
			for _, a := range n.tick(w.now, 9) {
				if a.kind == actDial {
					w.dial(i)
				}
			}
		}
	}
}

// Despite simultaneous dials, broken connections and late detection, both nodes
// eventually settle on the same connection.
func TestRosterAgreesOnOneLink(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := &wire{now: epoch, dead: make(map[int]bool)}
		w.delay = func() time.Duration {
			return time.Duration(rapid.IntRange(0, 40).Draw(t, "delay")) * 10 * time.Millisecond
		}
		seed := rapid.Uint64().Draw(t, "seed")
		for i, name := range []string{"a", "b"} {
			w.nodes[i] = testRoster(name, 7)
			w.nodes[i].rand = rand.New(rand.NewPCG(seed, uint64(i)))
		}
		w.nodes[0].updateMember(w.now, member("b", 7, StatusAlive))
		w.run(w.now.Add(time.Duration(rapid.IntRange(0, 150).Draw(t, "apart")) * 10 * time.Millisecond))
		w.nodes[1].updateMember(w.now, member("a", 7, StatusAlive))
		for range rapid.IntRange(0, 4).Draw(t, "breaks") {
			w.run(w.now.Add(time.Duration(rapid.IntRange(0, 300).Draw(t, "pause")) * 10 * time.Millisecond))
			i := rapid.IntRange(0, 1).Draw(t, "side")
			if rapid.Bool().Draw(t, "half open") && w.link[i] != 0 { // only one end notices for now
				conn := w.link[i]
				w.dead[conn] = true
				w.lost(i, conn)
				w.events = append(w.events, wireEvent{w.now.Add(5 * time.Second), func() { w.lost(1-i, conn) }})
			} else {
				w.kill(w.link[i])
			}
		}
		w.run(w.now.Add(12 * time.Second))
		made := w.made
		if w.link[0] == 0 || w.link[0] != w.link[1] || w.dead[w.link[0]] {
			t.Fatalf("links %v, dead %v", w.link, w.dead[w.link[0]])
		}
		w.run(w.now.Add(5 * time.Second))
		if w.made != made {
			t.Fatalf("links are still being replaced: %v, then %v", made, w.made)
		}
	})
}

// A node that sent frameBye counts as left, even if serf reports it as failed. That
// does not apply to its next process.
func TestRosterBye(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.linkUp(epoch, peer("a", 1), true)
	drain(r)
	r.noteBye("a", 1)
	expect(t, "goodbye", drain(r), []string{"a left 1"})
	r.updateMember(epoch, member("a", 1, StatusFailed))
	r.linkDown(epoch, "a")
	expect(t, "found dead", drain(r), nil)
	if acts := r.tick(epoch.Add(time.Minute), 8); len(acts) != 0 {
		t.Errorf("dialed a node that left: %q", kinds(acts))
	}
	r.linkUp(epoch.Add(time.Minute), peer("a", 2), false)
	expect(t, "next process", drain(r), []string{"a alive 2"})
	expect(t, "join", kinds(r.tick(epoch.Add(time.Minute), 8)), []string{"join a:1"})
	r.updateMember(epoch, member("a", 2, StatusAlive))
	r.updateMember(epoch, member("a", 2, StatusFailed))
	expect(t, "next process failed, but its link is live", drain(r), []string{"a suspect 2"})
	r.linkDown(epoch.Add(time.Minute), "a")
	expect(t, "next process failed", drain(r), []string{"a failed 2"})
}

func TestRosterLevel(t *testing.T) {
	r := testRoster("m", 5)
	r.self.level = 3
	at := func(name string, level int, s Status) {
		m := member(name, 1, s)
		m.Level = level
		r.updateMember(epoch, m)
	}
	check := func(what string, want int) {
		t.Helper()
		if got := r.level(); got != want {
			t.Errorf("%s: got %d, want %d", what, got, want)
		}
	}
	check("alone", 3)
	at("a", 2, StatusAlive)
	check("a member", 2)
	at("b", 0, StatusFailed)
	check("a failed member", 0)
	at("b", 0, StatusLeft)
	check("one that left", 2)
	r.linkUp(epoch, hello{cluster: "c", name: "c", inc: 1, addr: "c:1", helloExt: helloExt{level: 1}}, false)
	check("a link before membership", 1)
	if got := r.level("m", "a", "c"); got != 1 {
		t.Errorf("members that are known: got %d", got)
	}
	if got := r.level("a", "d"); got != 0 {
		t.Errorf("a member that this node has not heard of: got %d", got)
	}
}

func TestRosterDialsARememberedSeedOnce(t *testing.T) {
	known := []formerMember{{name: "a", addr: "10.0.0.1:1"}, {name: "b", addr: "10.0.0.2:1"}}
	resolved := []string{"10.0.0.1:1", "10.0.0.3:1"}

	r := testRoster("m", 5, "10.0.0.1:1")
	r.addFormer(known)
	expect(t, "a seed given by address", kinds(r.tick(epoch, 9)), []string{"seed 10.0.0.1:1", "former 10.0.0.2:1"})
	expect(t, "its addresses", r.nextSeedAddrs(r.seeds[0], resolved[:1]), resolved[:1])
	expect(t, "the seed has not answered", kinds(r.tick(epoch.Add(r.timing.Redial), 9)), []string{"former 10.0.0.1:1"})

	r = testRoster("m", 5, "seeds:1")
	r.addFormer(known)
	expect(t, "a seed given by name", kinds(r.tick(epoch, 9)), []string{"seed seeds:1", "former 10.0.0.1:1", "former 10.0.0.2:1"})
	expect(t, "during the member's dial", r.nextSeedAddrs(r.seeds[0], resolved), resolved[1:])
	r.formerDialed(epoch, "a", known[0].addr, "")
	expect(t, "after that dial has failed", r.nextSeedAddrs(r.seeds[0], resolved), resolved)
	r.linkUp(epoch, peer("a", 1), true)
	expect(t, "with a link", r.nextSeedAddrs(r.seeds[0], resolved), resolved[1:])
}

// A member that failed before this node started has the level that other nodes recorded.
func TestRosterLevelOfAbsentMember(t *testing.T) {
	for _, c := range []struct{ recorded, want, wantWithMember int }{{5, 5, 5}, {7, 6, 6}, {0, 6, 0}} {
		r := testRoster("m", 5)
		r.self.level = 6
		m := member("a", 1, StatusAlive)
		m.Level = c.recorded
		r.addFailed(epoch, m, time.Hour)
		if got, with := r.level(), r.level("a"); got != c.want || with != c.wantWithMember {
			t.Errorf("%+v: got %d and %d", c, got, with)
		}
	}
}

// A member that an earlier run has saved is treated like any failed member. One that only the
// directory lists may belong to another cluster, even after it has been reaped.
func TestRosterDialsAbsentMembers(t *testing.T) {
	r := testRoster("m", 5)
	r.reapAfter = time.Minute
	saved, listed := member("a", 1, StatusFailed), member("b", 1, StatusFailed)
	saved.Addr, listed.Addr = "10.0.0.1:1", "10.0.0.2:1"
	former := []formerMember{{name: saved.Name, addr: saved.Addr}}
	r.addFormer(former)
	r.addFailed(epoch, saved, 0)
	r.addFailed(epoch, listed, 0)
	for _, step := range []struct {
		after time.Duration
		want  []string
	}{
		{r.timing.Redial, []string{"dial 10.0.0.1:1", "dial 10.0.0.2:1 if verified"}},
		{r.reapAfter, nil},
		{2 * r.reapAfter, []string{"former 10.0.0.1:1", "former 10.0.0.2:1"}},
	} {
		now := epoch.Add(step.after)
		expect(t, step.after.String(), kinds(r.tick(now, 9)), step.want)
		r.formerDialed(now, saved.Name, saved.Addr, "")
		r.formerDialed(now, listed.Name, listed.Addr, "")
		if step.after == r.reapAfter {
			former = append(former, formerMember{name: listed.Name, addr: listed.Addr})
		}
		if got := r.membersToSave(former); !slices.Equal(got, former) {
			t.Errorf("members to save after %v: got %v, want %v", step.after, got, former)
		}
	}
}

// The directory's address of a member may be older than the saved one.
func TestRosterKeepsSavedAddress(t *testing.T) {
	r := testRoster("m", 5)
	r.reapAfter = 24 * time.Hour
	listed := member("a", 1, StatusFailed)
	listed.Addr = "10.0.0.1:1"
	former := []formerMember{{name: listed.Name, addr: "10.0.0.2:1"}}
	r.addFormer(former)
	r.addFailed(epoch, listed, 0)
	got := kinds(r.tick(epoch.Add(r.timing.Redial), 9))
	slices.Sort(got)
	expect(t, "both addresses", got, []string{"dial 10.0.0.1:1 if verified", "former 10.0.0.2:1"})
	if got := r.membersToSave(former); !slices.Equal(got, former) {
		t.Errorf("members to save: got %v, want %v", got, former)
	}

	r.formerDialed(epoch, listed.Name, former[0].addr, "")
	if _, err := r.forceLeave(listed.Name); err != nil {
		t.Fatal(err)
	}
	expect(t, "after a removal", kinds(r.tickFormer(epoch.Add(time.Hour), 9)), nil)
}

func TestRosterDialsBothAddressesOfReapedMember(t *testing.T) {
	r := testRoster("m", 5)
	listed := member("a", 1, StatusFailed)
	r.addFormer([]formerMember{{name: listed.Name, addr: "saved:1"}})
	r.addFailed(epoch, listed, 0)
	r.reaped(epoch, listed)
	for _, now := range []time.Time{epoch.Add(time.Hour), epoch.Add(2 * time.Hour)} {
		dials := r.tickFormer(now, 9)
		expect(t, "dials", kinds(dials), []string{"former saved:1", "former a:1"})
		for _, a := range dials {
			r.formerDialed(now, a.name, a.addr, "")
		}
	}
	if got := r.membersToSave(nil); len(got) != 1 || got[0].addr != listed.Addr {
		t.Errorf("members to save: got %v, want the address %s", got, listed.Addr)
	}
}

// When both nodes dial at once, one dial is refused. That must not make the peer suspect
// during a slow handshake later.
func TestRosterForgetsDialThatLostToLink(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.linkUp(epoch, peer("a", 1), false)
	r.dialed(epoch, "a", false)
	r.linkDown(epoch, "a")
	r.tick(epoch.Add(2*time.Second), 9)
	if r.records["a"].unlinked {
		t.Error("the peer is suspect, although no dial has failed since its link closed")
	}
}

// The same holds if the refusal arrives after the link that won has closed.
func TestRosterIgnoresLateDuplicateRefusal(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.dialRefused(epoch, "a", refusedDuplicate)
	r.tick(epoch.Add(2*time.Second), 9)
	if rec := r.records["a"]; rec.unlinked || !rec.dialing {
		t.Errorf("suspect: %v, dialed again: %v; want false and true", rec.unlinked, rec.dialing)
	}
}

// A peer's link limit explains a missing link only until a dial fails for another reason.
func TestRosterForgetsLinkLimit(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.dialRefused(epoch, "a", refusedFull)
	lacks := func() bool { return lacksAllLinks(epoch, r.activeRecords(), r.wants) }
	if lacks() {
		t.Error("the node is isolated, although its peer is only at its link limit")
	}
	r.dialed(epoch.Add(time.Minute), "a", false)
	if !lacks() {
		t.Error("the node is not isolated, although it cannot dial its only peer")
	}
}
