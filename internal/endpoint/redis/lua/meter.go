package lua

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// Limits bound one run of a script. A script cannot catch the error that enforces them.
type Limits struct {
	// Steps limits the instructions: operators, calls and iterations of loops. Library
	// functions count as many steps as their work is worth.
	Steps int
	// Time limits the running time, which includes commands; see Invocation.Idle. It stops
	// scripts whose individual instructions are slow, such as comparisons of long strings.
	Time time.Duration
	// Memory limits the total bytes allocated. Garbage is not credited back.
	Memory int
}

func (l Limits) minus(other Limits) Limits {
	return Limits{Steps: l.Steps - other.Steps, Time: l.Time - other.Time, Memory: l.Memory - other.Memory}
}

// ErrLimit means that a script was stopped because it exceeded its Limits.
var ErrLimit = errors.New("the script was stopped")

// Sizes of objects, in bytes.
const (
	stringCost  = 32 // in addition to the contents
	tableCost   = 64
	slotCost    = 16
	nodeCost    = 40
	closureCost = 48
	upvalueCost = 32
)

// bytesPerStep is the number of bytes that can be copied or scanned in about the time of
// one instruction.
const bytesPerStep = 32

// A stop is the value of the panic that ends a run. A script cannot catch it.
type stop struct{ err error }

// A meter enforces the Limits of one run. Except for interrupted, its fields belong to the
// goroutine that runs the script.
type meter struct {
	limits      Limits
	left        Limits
	canceled    func() error     // returns the cause once the run's context is done
	clock       func() time.Time // stands still while the run is idle
	deadline    time.Time        // by clock
	timer       *time.Timer
	interrupted atomic.Bool // the time may be up, or the context is done
}

// startMeter returns a meter for a run, and a function to call when the run has ended.
func startMeter(ctx context.Context, in Invocation) (m *meter, finish func()) {
	m = &meter{limits: in.Limits, left: in.Limits, clock: time.Now, canceled: func() error { return context.Cause(ctx) }}
	if in.Used != nil {
		m.left = in.Limits.minus(*in.Used)
	}
	if in.Idle != nil {
		m.clock = func() time.Time { return time.Now().Add(-*in.Idle) }
	}
	interrupt := func() { m.interrupted.Store(true) }
	m.deadline, m.timer = m.clock().Add(m.left.Time), time.AfterFunc(m.left.Time, interrupt)
	unregister := context.AfterFunc(ctx, interrupt)
	return m, func() {
		unregister()
		if m.timer.Stop(); in.Used != nil {
			m.left.Time = m.deadline.Sub(m.clock())
			*in.Used = in.Limits.minus(m.left)
		}
	}
}

// work counts steps, and stops the script if it has exceeded a limit.
func (m *meter) work(steps int) {
	if m.left.Steps -= steps; m.left.Steps < 0 || m.interrupted.Load() {
		m.check()
	}
}

func (m *meter) check() {
	m.interrupted.Store(false)
	left := m.deadline.Sub(m.clock())
	switch err := m.canceled(); {
	case m.left.Steps < 0:
		panic(stop{fmt.Errorf("%w: it executed more than %d instructions", ErrLimit, m.limits.Steps)})
	case err != nil:
		panic(stop{err})
	case left <= 0:
		panic(stop{fmt.Errorf("%w: it ran for longer than %v", ErrLimit, m.limits.Time)})
	}
	m.timer.Reset(left)
}

// scan counts the work of reading n bytes.
func (m *meter) scan(n int) { m.work(n / bytesPerStep) }

// alloc charges for n bytes, and stops the script if they exceed the limit.
func (m *meter) alloc(n int) { m.allocEach(1, n) }

// allocEach charges for count objects of the given size. The product may overflow an int.
func (m *meter) allocEach(count, size int) {
	if int64(count)*int64(size) > int64(m.left.Memory) {
		panic(stop{fmt.Errorf("%w: it allocated more than %d MiB", ErrLimit, m.limits.Memory>>20)})
	}
	m.left.Memory -= count * size
	m.scan(count * size)
}

// newString charges for text, which the caller has already allocated.
func (m *meter) newString(text string) value {
	m.alloc(stringCost + len(text))
	return text
}

// A buffer builds a string, and charges for it as it grows.
type buffer struct {
	meter *meter
	bytes []byte
}

func (b *buffer) write(s string) {
	if need := len(b.bytes) + len(s); need > cap(b.bytes) {
		size := max(need, 2*cap(b.bytes), 64)
		b.meter.alloc(size)
		b.bytes = append(make([]byte, 0, size), b.bytes...)
	}
	b.bytes = append(b.bytes, s...)
}

func (b *buffer) value() value {
	b.meter.alloc(stringCost + len(b.bytes))
	return string(b.bytes)
}
