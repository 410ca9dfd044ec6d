package sim

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// spacing is the interval between the puts of a survey. It is long enough that their
// propagation does not overlap.
const spacing = 250 * time.Millisecond

// Survey measures the propagation of isolated puts from a few writers in an otherwise
// idle fleet, after their broadcast trees have formed.
func Survey(cfg Config, puts int) (Outcome, []*Probe, error) {
	s := Scenario{Name: "quiet"}
	var probes []*Probe
	s.Do = func(p *Play) error {
		for range puts {
			p.probes = append(p.probes, p.Watch(p.Fleet.Put(p.writers[p.rng.IntN(len(p.writers))], Key(0), p.value())))
			if err := p.RunFor(spacing); err != nil {
				return err
			}
		}
		probes = p.probes
		return nil
	}
	out, err := s.Run(cfg, time.Minute)
	return out, probes, err
}

// SurveyRules is like Survey, but for another gossip protocol, modeled by rules.
func SurveyRules(rules Rules, cfg Config, puts int) (Outcome, []*Probe) {
	e := NewEpidemic(rules, cfg.Seed, cfg.Nodes, cfg.Keys, len(Key(0))+cfg.ValueBytes, cfg.LAN)
	rng := rand.New(rand.NewPCG(cfg.Seed, 0x707574))
	pause := spacing
	if rules.Gossip == 0 { // without gossip, spread the puts over many sync periods
		pause = 10 * time.Second
	}
	var probes []*Probe
	for range puts {
		probes = append(probes, e.Put(rng.IntN(cfg.Nodes)))
		e.RunFor(pause)
	}
	over := time.Duration(puts) * pause
	bytes, syncs := e.Bytes, e.SyncBytes
	e.RunFor(10 * time.Minute)
	out := Outcome{Scenario: rules.Name, Nodes: cfg.Nodes, Spread: SpreadOf(probes, cfg.Nodes-1), Events: e.Events, Over: over}
	if e.Known > 0 {
		out.Copies = float64(e.Copies) / float64(e.Known)
	}
	out.Traffic.Bytes[kindOp], out.Traffic.Bytes[kindRound] = bytes, syncs
	return out, probes
}

// Learning shows how a broadcast tree forms. For each of a new origin's first ops, it
// returns the average number of copies that a node receives.
func Learning(cfg Config, ops int) (copies []float64, err error) {
	f := New(cfg)
	if err := f.RunFor(3 * time.Second); err != nil {
		return nil, err
	}
	before := f.Stats().OpsReceived
	for range ops {
		f.Put(cfg.Nodes/2, Key(0), make([]byte, 100))
		if err := f.RunFor(spacing); err != nil {
			return nil, err
		}
		now := f.Stats().OpsReceived
		copies = append(copies, float64(now-before)/float64(cfg.Nodes-1))
		before = now
	}
	if n := f.Differing(); n > 0 {
		return copies, fmt.Errorf("%d nodes differ", n)
	}
	return copies, f.Check()
}

// Crossings returns the average number of times that an op crossed between zones, and
// the cross-zone bytes of all messages per op.
func (o Outcome) Crossings() (ops, bytes float64) {
	if o.Written == 0 {
		return 0, 0
	}
	return float64(o.Across.Messages[kindOp]) / float64(o.Written), float64(o.Across.Total()) / float64(o.Written)
}
