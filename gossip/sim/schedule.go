package sim

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
)

// A Schedule describes a randomized test run: a fleet configuration and a mix of writes
// and faults. Each seed picks its own mix and omits some kinds of fault, because one
// fault can mask the bugs that another would expose (swarm testing, Groce et al. 2012).
type Schedule struct {
	Config
	Names, Paths int           // number of distinct keys, and of fields per key
	Steps        int           // number of random actions
	Pause        time.Duration // average time between actions
	// The relative frequency of each kind of action.
	Put, Batch, Delete, Collect, Break, End, Begin, Wipe, Join, Partition, OneWay, Heal, Restart, Kill, Storm, Away, Backup, Slow, Skip int
	Origins                                                                                                                             []Origin // states from which a Restart action chooses
}

func pickWith(rng *rand.Rand) func(of ...int) int {
	return func(of ...int) int { return of[rng.IntN(len(of))] }
}

// Random derives a schedule from seed for a small, fully connected fleet, with broken
// connections, restarts and clock skew.
func Random(seed uint64) Schedule {
	rng := rand.New(rand.NewPCG(seed, 0x706c616e))
	pick := pickWith(rng)
	ms := func(of ...int) time.Duration { return time.Duration(pick(of...)) * time.Millisecond }
	s := Schedule{
		Config: Config{
			Seed: seed, Nodes: pick(2, 3, 3, 4, 5), ValueBytes: 8,
			LAN:  LAN{Latency: ms(0, 1, 10, 100), Jitter: ms(0, 1, 30), Bandwidth: pick(0, 0, 2_000, 50_000)},
			Skew: ms(0, 0, 100, 3_000, 60_000), Cables: &Cables{Redial: ms(10, 300, 2_000), Ghosts: float64(pick(0, 0, 1)) / 2},
			Persist: ms(50, 500, 5_000), Frame: pick(64<<10, 64<<10, 512, 1),
		},
		Names: pick(1, 3, 20, 200), Paths: pick(1, 1, 3), Steps: pick(50, 200, 400), Pause: ms(1, 20, 200),
		Put: pick(5, 20), Delete: pick(0, 3, 10), Collect: pick(0, 0, 2), Break: pick(0, 0, 1, 3),
		Partition: pick(0, 0, 1), Heal: pick(1, 2), Restart: pick(0, 0, 1), Backup: 1,
		Origins: [][]Origin{{Current}, {Current, Disk}, {Nothing}, {Current, Disk, Older, Nothing}}[rng.IntN(4)],
	}
	s.Batch = pick(0, 2, 10)
	if s.LAN.Bandwidth == 2_000 { // otherwise sending one frame would exceed the anti-entropy timeout
		s.Frame = min(s.Frame, 4<<10)
	}
	if rng.IntN(3) == 0 { // use limits small enough to be reached
		s.Limits = gossip.Limits{
			QueueRefs: pick(2, 20), RingOps: pick(1, 5, 50), AnnounceSpans: pick(1, 4), WantEntries: pick(1, 3),
			InboundSessions: 1, OutboundSessions: 1,
		}
	}
	s.Kill, s.Storm, s.Away = pick(0, 0, 1), pick(0, 0, 1), pick(0, 0, 0, 1)
	return s
}

// RandomSwarm derives a schedule from seed for a fleet of up to maxNodes nodes that
// uses the topology and the membership model.
func RandomSwarm(seed uint64, maxNodes int) Schedule {
	rng := rand.New(rand.NewPCG(seed, 0x737761726d))
	pick := pickWith(rng)
	maxNodes = max(maxNodes>>rng.IntN(6), 2) // prefer small fleets, which find most bugs and run faster
	s := Schedule{
		Config: Config{
			Seed: seed, Nodes: 2 + rng.IntN(maxNodes-1), Zones: pick(1, 1, 2, 3, 7), Keys: pick(0, 10, 200), ValueBytes: pick(8, 100, 5_000), LAN: DefaultLAN,
		},
		Steps: pick(50, 200, 500), Pause: time.Duration(pick(1, 20, 200, 1_000)) * time.Millisecond,
		Put: pick(10, 30), Delete: pick(0, 3, 10), End: pick(0, 0, 2), Join: pick(0, 0, 1), Partition: pick(0, 0, 1), OneWay: pick(0, 0, 2),
		Heal: pick(1, 2), Slow: pick(0, 0, 1), Skip: pick(0, 0, 1),
	}
	s.Names = max(s.Keys, 5)
	if s.Nodes > 50 { // keep large runs short, because updating membership views is quadratic
		s.Steps, s.Pause = min(s.Steps, 200), min(s.Pause, 100*time.Millisecond)
	}
	if s.End > 0 {
		s.Begin, s.Wipe = pick(1, 3), pick(0, 0, 1)
	}
	s.LAN.Loss = []float64{0, 0, .01, .1}[rng.IntN(4)]
	s.LAN.Latency *= time.Duration(pick(1, 1, 10, 250)) // up to 50 ms, as between continents
	s.LAN.Jitter *= time.Duration(pick(1, 1, 100))
	if rng.IntN(3) == 0 { // use limits small enough to be reached
		s.Limits = gossip.Limits{QueueRefs: pick(20, 200), RingOps: pick(5, 50), AnnounceSpans: pick(4, 64), WantEntries: pick(3, 64)}
	}
	return s
}

// away is the duration of a long absence. It exceeds Limits.RingAge, so the node has to
// catch up through anti-entropy.
const away = 70 * time.Second

// Run executes the schedule, heals all faults, waits for convergence, and checks the
// replicas against the ledger.
func (s Schedule) Run() (*Fleet, error) {
	f := New(s.Config)
	if err := s.run(f); err != nil {
		return f, fmt.Errorf("seed %d, %d nodes: %w", s.Seed, s.Nodes, err)
	}
	return f, nil
}

func (s Schedule) run(f *Fleet) error {
	rng := rand.New(rand.NewPCG(s.Seed, 0x7374657073))
	total := s.Put + s.Batch + s.Delete + s.Collect + s.Break + s.End + s.Begin + s.Wipe + s.Join + s.Partition + s.OneWay + s.Heal + s.Restart +
		s.Kill + s.Storm + s.Away + s.Backup + s.Slow + s.Skip
	trouble := 4 // budget for Kill, Storm and Away actions, which are expensive to simulate
	key := func() string { return Key(rng.IntN(s.Names)) }
	side := func() []int { return rng.Perm(f.Len())[:rng.IntN(f.Len())] }
	for step := range s.Steps {
		if err := f.RunFor(time.Duration(rng.Int64N(2*int64(s.Pause) + 1))); err != nil {
			return err
		}
		i, n := rng.IntN(f.Len()), rng.IntN(total)
		chosen := func(share int) bool {
			n -= share
			return n < 0
		}
		value := binary.LittleEndian.AppendUint64(nil, uint64(step))
		value = append(value, make([]byte, s.ValueBytes-len(value))...)
		up := f.nodes[i].rep != nil
		switch {
		case chosen(s.Put):
			path := ""
			if s.Paths > 1 {
				path = []string{"", "a", "b"}[rng.IntN(s.Paths)]
			}
			if up {
				f.PutField(i, key(), path, value)
			}
		case chosen(s.Batch):
			var keys []string
			for range 1 + rng.IntN(5) {
				keys = append(keys, key())
			}
			f.Batch(i, keys, value)
		case chosen(s.Delete):
			if up {
				f.Delete(i, key())
			}
		case chosen(s.Collect):
			var dots []dot
			for range 3 {
				dots = append(dots, f.nodes[i].dots(key(), all)...)
			}
			f.Collect(i, slices.Collect(crdt.DotsOf(dots...).All()))
		case chosen(s.Break):
			f.Break(i, rng.IntN(f.Len()))
		case chosen(s.End):
			if f.Up() > 1 {
				f.Stop(i, End(rng.IntN(3)))
			}
		case chosen(s.Begin):
			if !up {
				f.Start(i, Current)
			}
		case chosen(s.Wipe):
			if !up {
				f.Start(i, Nothing)
			}
		case chosen(s.Join):
			if f.Len() < 2*s.Nodes {
				f.Join()
			}
		case chosen(s.Partition):
			f.Partition(side())
		case chosen(s.OneWay):
			if j := rng.IntN(f.Len()); j != i {
				f.CutOneWay(i, j)
			}
		case chosen(s.Heal):
			f.Heal()
		case chosen(s.Restart):
			f.Restart(i, s.Origins[rng.IntN(len(s.Origins))])
		case n < s.Kill+s.Storm+s.Away && trouble == 0:
		case chosen(s.Kill): // crash several nodes at once, losing their unsaved state
			trouble--
			for _, j := range rng.Perm(s.Nodes)[:1+rng.IntN(s.Nodes-1)] {
				f.Restart(j, Disk)
			}
		case chosen(s.Storm): // repeatedly break the connections between two groups, also during anti-entropy
			trouble--
			half := side()
			for range 12 {
				if err := f.RunFor(time.Duration(rng.Int64N(int64(s.LAN.Latency + s.Cables.Redial)))); err != nil {
					return err
				}
				f.Put(rng.IntN(s.Nodes), key(), value)
				for j := range s.Nodes {
					if k := rng.IntN(s.Nodes); slices.Contains(half, j) != slices.Contains(half, k) {
						f.Break(j, k)
					}
				}
			}
		case chosen(s.Away): // isolate a node until its peers have evicted the ops that it missed
			trouble--
			f.Partition([]int{i})
			for range 5 {
				f.Put(rng.IntN(s.Nodes), key(), value)
				if err := f.RunFor(away / 5); err != nil {
					return err
				}
			}
			f.Heal()
		case chosen(s.Backup):
			f.Backup(i)
		case chosen(s.Slow):
			f.Slow(i, int64(1+rng.IntN(1000)))
		default:
			f.Skip(time.Duration(rng.Int64N(int64(24 * time.Hour))))
		}
	}
	f.Heal()
	for i := range f.Len() {
		f.Slow(i, 1)
		if f.nodes[i].rep == nil {
			f.Start(i, Current)
		}
	}
	_, err := f.Settle(10 * time.Minute)
	return err
}
