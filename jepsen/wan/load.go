//go:build linux

package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// callTimeout limits each call of the load, and the delivery of the last puts.
	callTimeout = 10 * time.Second
	// keysPerWriter is how many keys a writer overwrites in turn. A key must not be
	// overwritten while its previous value is in flight, or watches could skip that value.
	keysPerWriter = 10_000
)

// latencies holds the samples of one load, by the zone of the client.
type latencies struct {
	localPut    []time.Duration             // of eventual puts in all zones; involves no network, so it shows whether the machine is overloaded
	propagation [len(zones)][]time.Duration // from the start of an eventual put until the last agent has delivered it
	strongPut   [len(zones)][]time.Duration
	strongGet   [len(zones)][]time.Duration
}

// A load generates requests and records their latencies.
type load struct {
	fail context.CancelCauseFunc // aborts the load

	mu        sync.Mutex // protects the fields below
	latencies latencies
	inFlight  map[uint64]*put // by the ID in the value
}

// A put is an eventual write that some watches have not delivered yet.
type put struct {
	zone    int
	start   time.Time
	missing map[int]bool // the agents that have not delivered it
}

// applyLoad makes rate eventual puts, strong puts and strong gets per second in each zone,
// for the duration d. It returns their latencies, and the alarms that the cluster raised
// meanwhile. Any failed call or undelivered put is an error. The seed determines the times of
// the calls.
//
// All agents make eventual puts. Strong calls go to an agent that is not a server.
func applyLoad(ctx context.Context, agents []agent, rate float64, d time.Duration, seed uint64) (latencies, alarms, error) {
	before, err := countAlarms(ctx, agents)
	if err != nil {
		return latencies{}, alarms{}, err
	}
	l := &load{inFlight: make(map[uint64]*put)}
	if err := l.run(ctx, agents, rate, d, seed); err != nil {
		return latencies{}, alarms{}, fmt.Errorf("load: %w", err)
	}
	after, err := countAlarms(ctx, agents)
	return l.latencies, after.minus(before), err
}

func (l *load) run(ctx context.Context, agents []agent, rate float64, d time.Duration, seed uint64) error {
	var watchers, callers sync.WaitGroup
	defer watchers.Wait()
	ctx, l.fail = context.WithCancelCause(ctx)
	defer l.fail(nil)

	const prefix = "load/"
	eventual, strong := make([]client.Keyspace, len(agents)), make([]client.Keyspace, len(agents))
	for i, a := range agents {
		var err error
		if eventual[i], err = a.Keyspace(ctx, eventualKeyspace); err != nil {
			return err
		}
		if strong[i], err = a.Strong(ctx, strongKeyspace); err != nil {
			return err
		}
		w, err := eventual[i].Watch(ctx, prefix, &client.WatchOptions{UpdatesOnly: true})
		if err != nil {
			return err
		}
		watchers.Go(func() { l.watch(ctx, i, w) })
	}
	if _, err := strong[0].Put(ctx, "read", make([]byte, valueSize), nil); err != nil {
		return err
	}

	end, streams := time.Now().Add(d), rand.New(rand.NewPCG(seed, 0))
	generate := func(rate float64, call func(ctx context.Context, n int) error) {
		random := rand.New(rand.NewPCG(seed, streams.Uint64()))
		callers.Go(func() { l.generate(ctx, random, rate, end, call) })
	}
	for i := range agents {
		generate(rate*float64(len(zones))/float64(len(agents)), func(ctx context.Context, n int) error {
			defer l.record(&l.latencies.localPut, time.Now())
			_, err := eventual[i].Put(ctx, fmt.Sprint(prefix, i, "/", n%keysPerWriter), l.track(i, len(agents)), nil)
			return err
		})
	}
	for zone := range zones {
		ks := strong[len(zones)+zone]
		generate(rate, func(ctx context.Context, n int) error {
			defer l.record(&l.latencies.strongPut[zone], time.Now())
			_, err := ks.Put(ctx, fmt.Sprint(zone, "/", n%keysPerWriter), make([]byte, valueSize), nil)
			return err
		})
		generate(rate, func(ctx context.Context, _ int) error {
			defer l.record(&l.latencies.strongGet[zone], time.Now())
			_, err := ks.Get(ctx, "read", nil)
			return err
		})
	}
	callers.Wait()
	return l.drain(ctx)
}

// generate starts calls at random times (a Poisson process) until end, and waits for them.
// It does not wait for one call before it starts the next, so a stall shows in the
// latencies of all the calls that it delays.
func (l *load) generate(ctx context.Context, random *rand.Rand, rate float64, end time.Time, call func(ctx context.Context, n int) error) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for n, next := 0, time.Now(); ; n++ {
		next = next.Add(time.Duration(random.ExpFloat64() / rate * float64(time.Second)))
		if next.After(end) || wait.Sleep(ctx, time.Until(next)) != nil {
			return
		}
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			if err := call(ctx, n); err != nil {
				l.fail(err)
			}
		})
	}
}

func (l *load) record(samples *[]time.Duration, start time.Time) {
	took := time.Since(start)
	l.mu.Lock()
	defer l.mu.Unlock()
	*samples = append(*samples, took)
}

// track registers a put that the agent writer is about to make, and returns its value.
func (l *load) track(writer, agents int) []byte {
	p := &put{zone: zoneOf(writer), start: time.Now(), missing: make(map[int]bool)}
	for i := range agents {
		p.missing[i] = true
	}
	id, value := rand.Uint64(), make([]byte, valueSize)
	binary.BigEndian.PutUint64(value, id)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inFlight[id] = p
	return value
}

// watch records the puts that w delivers at an agent, until ctx is done. It closes w.
func (l *load) watch(ctx context.Context, agent int, w client.Watch) {
	defer w.Close()
	for {
		e, err := w.Next(ctx)
		if err != nil {
			l.fail(err)
			return
		}
		if len(e.Entry.Value) == valueSize {
			l.delivered(binary.BigEndian.Uint64(e.Entry.Value), agent, time.Now())
		}
	}
}

func (l *load) delivered(id uint64, agent int, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.inFlight[id]
	if p == nil {
		return
	}
	if delete(p.missing, agent); len(p.missing) == 0 {
		delete(l.inFlight, id)
		l.latencies.propagation[p.zone] = append(l.latencies.propagation[p.zone], now.Sub(p.start))
	}
}

// drain waits until all watches have delivered all puts.
func (l *load) drain(ctx context.Context) error {
	for deadline := time.Now().Add(callTimeout); wait.Sleep(ctx, 50*time.Millisecond) == nil; {
		l.mu.Lock()
		left := len(l.inFlight)
		l.mu.Unlock()
		if left == 0 {
			break
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%d puts did not reach all agents within %v", left, callTimeout)
		}
	}
	return context.Cause(ctx)
}
