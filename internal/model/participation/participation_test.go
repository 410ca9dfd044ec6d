package participation

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/model/knowledge"
)

var start = time.Unix(1e9, 0)

// The timing of a node's surroundings with the default settings.
const (
	tick         = 100 * time.Millisecond
	pingInterval = 2400 * time.Millisecond
	verdictAfter = 3600 * time.Millisecond
	linkSilence  = 5 * time.Second
)

// A situation is what has happened to a node's peers.
type situation int

const (
	connected   situation = iota
	partitioned           // the peers run, and the seeds list them or do not answer
	deleted               // the peers have crashed, and the seeds no longer list them
	situations
)

// A world runs a Machine beside a knowledge.Node, as the driver does.
type world struct {
	machine *Machine
	node    knowledge.Node
	o       Observation
	status  Status

	now       time.Time
	situation situation
	since     time.Time // when the situation began
	reachable time.Time // when the peers last were
	hiddenAt  time.Time // when the failure detector last could have blamed a live peer
}

func (w *world) step() {
	w.now, w.o.Failure = w.now.Add(tick), false
	switch w.situation {
	case connected:
		w.reachable = w.now
		if !w.o.Linked || w.now.Sub(w.o.Answered) >= pingInterval {
			w.o.Answered = w.now
		}
	case partitioned:
		if w.now.Sub(w.reachable) >= verdictAfter {
			w.hiddenAt, w.o.Failure = w.now, true
		}
	case deleted:
		w.o.OnlySeedAt = w.now
	}
	w.o.Linked = w.now.Sub(w.o.Answered) < linkSilence
	inContact := w.o.Linked || w.status.LastReplica
	w.node.Step(w.now, inContact)
	if inContact {
		w.node.CaughtUp()
	}
	w.o.Data, w.o.Members = w.node.State(), w.node.State()
	w.status = w.machine.Step(w.now, w.o)
}

func TestAgainstAModel(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		w := &world{machine: New(Config{Started: start, Silence: MinSilence}), now: start}
		w.o = Observation{EverLinked: true, HasSeeds: true, OnlySeedAt: start} // it was the first replica
		w.step()
		for range 20 {
			// After a deletion, only new replicas can change the situation.
			if w.situation == connected {
				w.situation = situation(rng.IntN(int(situations)))
			} else {
				w.situation = connected
			}
			w.since = w.now
			for range rng.IntN(1 << rng.IntN(11)) {
				w.step()
				if problem := w.check(); problem != "" {
					t.Fatalf("seed %d, %v into situation %d: %s: %+v", seed, w.now.Sub(w.since), w.situation, problem, w.status)
				}
			}
			for w.situation == connected && !w.o.Answered.Equal(w.now) { // until the peers have answered
				w.step()
			}
		}
	}
}

// check returns the promise that the status breaks, if any.
func (w *world) check() string {
	s, lasted := w.status, w.now.Sub(w.since)
	takesPart, ready := s.State == TakingPart, s.Obstacle == None
	mayHideKeys := w.situation != deleted && w.now.Sub(w.hiddenAt) < SettleTime && w.hiddenAt.After(w.o.OnlySeedAt)
	switch {
	case takesPart != s.StaleSince.IsZero(), !takesPart && s.Members == knowledge.Synced:
		return "the fields disagree"
	case w.now.Sub(w.o.Answered) >= verdictAfter && s.Members == knowledge.Synced:
		return "the node trusts verdicts that no peer could contradict"
	case mayHideKeys && takesPart:
		return "the node takes part, but may hide the keys of live members"
	case w.situation == connected && lasted > SettleTime+2*pingInterval+2*tick && !takesPart:
		return "a connected node does not take part"
	case w.situation == deleted && lasted > SettleTime+linkSilence && !(takesPart && ready):
		return "the last replica does not take part"
	case w.situation == partitioned && lasted > linkSilence+knowledge.MaxIsolation+2*tick && ready:
		return "a node that is cut off is ready"
	case w.now.Sub(w.o.Answered) <= knowledge.MaxIsolation && !ready:
		return "a short partition has made the node unready"
	}
	return ""
}

// A stall just before a ping looks like 3.5 s of silence, but no verdict has hidden any key.
func TestStallEndsWithNextAnswer(t *testing.T) {
	m := New(Config{Started: start, Silence: MinSilence})
	o := Observation{Data: knowledge.Synced, Members: knowledge.Synced, Linked: true, EverLinked: true, Answered: start}
	now := start
	for i, step := range []struct {
		after            time.Duration
		answers, failure bool
		want             State
	}{{0, true, false, TakingPart}, {MinSilence, false, false, CutOff}, {tick, true, false, TakingPart}, {tick, true, true, Joining}} {
		now = now.Add(step.after)
		if step.answers {
			o.Answered = now
		}
		o.Failure = step.failure
		if got := m.Step(now, o).State; got != step.want {
			t.Errorf("step %d: got %s, want %s", i, got, step.want)
		}
	}
}

func TestSteps(t *testing.T) {
	const cut, synced = knowledge.CutOff, knowledge.Synced
	joined := Observation{Data: synced, Members: synced, EverLinked: true}
	with := func(edit func(*Observation)) Observation {
		o := joined
		edit(&o)
		return o
	}
	for name, c := range map[string]struct {
		cfg      Config
		o        Observation // a minute after the start
		state    State
		obstacle Obstacle
		stale    bool
	}{
		"no seed reached":        {Config{}, Observation{Data: cut, Members: cut, HasSeeds: true}, CutOff, NoSeed, true},
		"ready alone":            {Config{ReadyAlone: true}, Observation{Data: cut, Members: cut, HasSeeds: true}, CutOff, None, true},
		"never joined":           {Config{}, Observation{Data: cut, Members: cut, EverLinked: true, OnlySeedAt: start.Add(time.Minute)}, CutOff, Isolated, true},
		"catching up":            {Config{}, Observation{Linked: true, EverLinked: true}, Joining, Syncing, true},
		"peers silent":           {Config{}, joined, CutOff, None, true},
		"old list of seeds":      {Config{}, with(func(o *Observation) { o.OnlySeedAt = start }), CutOff, None, true},
		"new list of seeds":      {Config{}, with(func(o *Observation) { o.OnlySeedAt = start.Add(time.Minute) }), TakingPart, None, false},
		"patient":                {Config{Silence: SilenceFor(2 * time.Minute)}, joined, TakingPart, None, false},
		"peers stopped":          {Config{}, with(func(o *Observation) { o.OthersStopped = true }), TakingPart, None, false},
		"peers stopped long ago": {Config{}, with(func(o *Observation) { o.OthersStopped, o.Data = true, cut }), CutOff, Isolated, true},
		"only peer stopped":      {Config{}, with(func(o *Observation) { o.OthersStopped, o.Pair, o.Data = true, true, cut }), TakingPart, Isolated, false},
		"application stops":      {Config{}, with(func(o *Observation) { o.Sole, o.Finishing = true, true }), Draining, None, false},
		"node stops":             {Config{}, with(func(o *Observation) { o.Sole, o.Stopping = true, true }), Draining, Stopping, false},
		"stops while cut off":    {Config{}, with(func(o *Observation) { o.Finishing = true }), Draining, None, true},
	} {
		c.cfg.Started, c.cfg.Silence = start, max(c.cfg.Silence, MinSilence)
		s := New(c.cfg).Step(start.Add(time.Minute), c.o)
		if s.State != c.state || s.Obstacle != c.obstacle || s.StaleSince.IsZero() == c.stale {
			t.Errorf("%s: got %+v, want %s, obstacle %d, stale = %v", name, s, c.state, c.obstacle, c.stale)
		}
	}
}
