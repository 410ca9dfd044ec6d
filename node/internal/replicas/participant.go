package replicas

import (
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/model/participation"
	"github.com/meshkv/meshkv/node/holdings"
)

// A Participant drives the node's participation.Machine. It is safe for concurrent use.
type Participant struct {
	cfg     *Config
	view    *view
	changes *broadcast

	mu        sync.Mutex // protects the fields below; acquired after view.mu
	machine   *participation.Machine
	status    participation.Status // the result of the last step
	finishing bool
	failure   bool // see participation.Observation.Failure
}

func newParticipant(cfg *Config, v *view, changes *broadcast) *Participant {
	machine := participation.New(participation.Config{
		Started:    cfg.Started,
		Silence:    participation.SilenceFor(cfg.FailureTimeout),
		ReadyAlone: cfg.ReadyAlone,
	})
	return &Participant{cfg: cfg, view: v, changes: changes, machine: machine}
}

// Step returns the node's current status, and signals [Set.Changed] if that has changed. It waits
// for neither the disk nor the network.
func (p *Participant) Step() participation.Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	status := p.machine.Step(time.Now(), p.observe())
	p.failure = false
	if status != p.status {
		p.status = status
		p.changes.notify()
	}
	return status
}

// NoteFailure records that a member has been declared failed. It may be this node that is cut off.
func (p *Participant) NoteFailure() {
	p.mu.Lock()
	p.failure = true
	p.mu.Unlock()
	p.Step()
}

// Drain records that the application has been asked to stop.
func (p *Participant) Drain() {
	p.mu.Lock()
	p.finishing = true
	p.mu.Unlock()
	p.Step()
}

// observe describes the node. The caller holds p.mu.
func (p *Participant) observe() participation.Observation {
	o := participation.Observation{
		Data:      p.view.node.load(),
		Members:   p.view.members.load(),
		Failure:   p.failure,
		Finishing: p.finishing,
		Stopping:  p.cfg.Lifecycle.Draining(),
	}
	o.Answered, o.Linked = p.cfg.Links.LastPong()
	o.EverLinked = o.Linked || p.cfg.Links.EverLinked()
	if o.Linked {
		return o
	}
	names, complete := p.cfg.Directory.Registered(holdings.Members)
	view := p.cfg.Directory.View()
	mayRun := func(name string) bool { return name != p.cfg.Name && !view.Member(name).Stopped }
	o.HasSeeds = !p.cfg.Seeds.None()
	o.Sole, o.Pair = complete && len(names) == 1, complete && len(names) == 2
	o.OthersStopped = complete && !slices.ContainsFunc(names, mayRun)
	if p.cfg.SeedsListAll && o.EverLinked && !o.Sole {
		o.OnlySeedAt = p.cfg.Seeds.PollOnlySelf()
	}
	return o
}
