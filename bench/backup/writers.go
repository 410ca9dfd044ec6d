package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/client"
)

// writers overwrites registers at a fixed rate. Latency is measured from each write's
// scheduled time, so a slow write also counts against those that it delays.
type writers struct {
	ks         client.Keyspace
	keys, rate int
	probe      bool // delete a missing key instead, which waits like any write but changes nothing

	mu     sync.Mutex // protects the fields below
	times  []time.Duration
	failed int
}

func (w *writers) start(ctx context.Context) (stop func()) {
	const goroutines = 50
	ctx, cancel := context.WithCancel(ctx)
	var working sync.WaitGroup
	for g := range goroutines {
		working.Go(func() {
			every := time.Second * goroutines / time.Duration(w.rate)
			for due := time.Now().Add(every * time.Duration(g) / goroutines); ctx.Err() == nil; due = due.Add(every) {
				time.Sleep(time.Until(due))
				err := w.write(ctx)
				w.mu.Lock()
				if w.times = append(w.times, time.Since(due)); err != nil && ctx.Err() == nil {
					w.failed++
				}
				w.mu.Unlock()
			}
		})
	}
	return func() { cancel(); working.Wait() }
}

func (w *writers) write(ctx context.Context) (err error) {
	if w.probe {
		_, err = w.ks.Delete(ctx, "missing", nil)
		return err
	}
	i := rand.IntN(w.keys/1000)*1000 + 5
	_, err = w.ks.Put(ctx, keyOf(i), value(i+1), nil)
	return err
}

// take returns a summary of the writes since the last call.
func (w *writers) take() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	at := func(p int) float64 { return measure.Millis(measure.Percentile(w.times, p)) }
	text := fmt.Sprintf("%d, p50 %.2f ms, p99 %.2f ms, %d failed", len(w.times), at(50), at(99), w.failed)
	w.times, w.failed = nil, 0
	return text
}
