package lua

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	glua "github.com/yuin/gopher-lua"
)

// Limits bound one run of a script. A script cannot catch the error that enforces them.
type Limits struct {
	// Steps limits the virtual machine's instructions. Library functions count as many
	// steps as their work is worth.
	Steps int
	// Time limits the running time, not counting the time spent in commands. It stops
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

// Estimated sizes of gopher-lua's objects, in bytes, including spare capacity.
const (
	stringCost    = 32 // in addition to the contents
	tableCost     = 160
	arrayCost     = 512 // the initial capacity of a table's array part
	slotCost      = 48
	hashCost      = 2304 // the initial capacity of a table's hash part
	hashEntryCost = 192
	closureCost   = 96
	upvalueCost   = 64
)

// bytesPerStep is the number of bytes that can be copied or scanned in about the time of
// one instruction.
const bytesPerStep = 32

// A meter enforces the Limits of one run. It implements context.Context, because the
// virtual machine calls Done before each instruction, and offers no other hook. Except
// for interrupted, its fields belong to the goroutine that runs the script.
type meter struct {
	context.Context
	limits      Limits
	left        Limits
	timer       *time.Timer
	resumed     time.Time
	interrupted atomic.Bool   // the time is up, or the embedded context is done
	stopped     chan struct{} // nil while the script may run, and closed afterwards
	err         error         // why the script was stopped
}

// resume starts the clock.
func (m *meter) resume() {
	m.resumed = time.Now()
	if m.timer == nil {
		m.timer = time.AfterFunc(m.left.Time, m.interrupt)
		return
	}
	m.timer.Reset(m.left.Time)
}

// pause stops the clock.
func (m *meter) pause() {
	m.timer.Stop()
	m.left.Time -= time.Since(m.resumed)
}

func (m *meter) interrupt() { m.interrupted.Store(true) }

// Done counts one instruction. Once the script has been stopped, it returns a closed
// channel, which makes every further instruction fail.
func (m *meter) Done() <-chan struct{} {
	m.count(1)
	return m.stopped
}

// Err returns the reason why the script was stopped, or nil.
func (m *meter) Err() error { return m.err }

func (m *meter) count(steps int) {
	switch m.left.Steps -= steps; {
	case m.left.Steps < 0:
		m.stop(fmt.Errorf("%w: it executed more than %d instructions", ErrLimit, m.limits.Steps))
	case !m.interrupted.Load():
	case m.Context.Err() != nil:
		m.stop(context.Cause(m.Context))
	default:
		m.stop(fmt.Errorf("%w: it ran for longer than %v", ErrLimit, m.limits.Time))
	}
}

// stop ends the run with err, unless it has already been stopped.
func (m *meter) stop(err error) {
	if m.err == nil {
		m.err, m.stopped = err, make(chan struct{})
		close(m.stopped)
	}
}

// work counts steps for a library function, and unwinds the script if it has been stopped.
func (m *meter) work(L *glua.LState, steps int) {
	if m.count(steps); m.err != nil {
		L.Error(glua.LFalse, 0)
	}
}

// scan counts the work of reading n bytes.
func (m *meter) scan(L *glua.LState, n int) { m.work(L, n/bytesPerStep) }

// alloc charges for n bytes, and unwinds the script if they exceed the limit.
func (m *meter) alloc(L *glua.LState, n int) { m.allocEach(L, 1, n) }

// allocEach charges for count objects of the given size. The product may overflow an int.
func (m *meter) allocEach(L *glua.LState, count, size int) {
	if size > 0 && count > m.left.Memory/size {
		m.stop(fmt.Errorf("%w: it allocated more than %d MiB", ErrLimit, m.limits.Memory>>20))
		m.work(L, 0)
	}
	m.left.Memory -= count * size
	m.scan(L, count*size)
}

// A buffer builds a string, and charges for it as it grows.
type buffer struct {
	meter *meter
	L     *glua.LState
	bytes []byte
}

func (b *buffer) write(s string) {
	if need := len(b.bytes) + len(s); need > cap(b.bytes) {
		size := max(need, 2*cap(b.bytes), 64)
		b.meter.alloc(b.L, size)
		b.bytes = append(make([]byte, 0, size), b.bytes...)
	}
	b.bytes = append(b.bytes, s...)
}

func (b *buffer) value() glua.LString {
	b.meter.alloc(b.L, stringCost+len(b.bytes))
	return glua.LString(b.bytes)
}
