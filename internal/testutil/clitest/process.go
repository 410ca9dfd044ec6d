package clitest

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/usererr"
)

// WaitTimeout bounds every wait of a test. Only a failing test reaches it.
const WaitTimeout = 2 * time.Minute

// A Process is a command that runs in a goroutine.
type Process struct {
	cancel context.CancelCauseFunc
	done   chan struct{}
	code   int // valid once done is closed
}

// NewProcess returns a process that has not started.
func NewProcess() *Process { return &Process{done: make(chan struct{})} }

// Start calls run in the background, and interrupts it when the test ends. Once run has
// returned the exit code, Start ends the outputs.
func (p *Process) Start(t *testing.T, run func(context.Context) int, outputs ...*Output) {
	var ctx context.Context
	ctx, p.cancel = context.WithCancelCause(context.Background())
	go func() {
		defer close(p.done)
		for _, o := range outputs {
			defer o.End()
		}
		p.code = run(ctx)
	}()
	t.Cleanup(func() {
		p.Interrupt()
		<-p.done
	})
}

// Cancel cancels the context of the command. It does not wait.
func (p *Process) Cancel(cause error) { p.cancel(cause) }

// Interrupt has the effect of SIGINT or SIGTERM. It does not wait.
func (p *Process) Interrupt() { p.cancel(usererr.ErrInterrupted) }

// Done returns a channel that is closed when the command has exited.
func (p *Process) Done() <-chan struct{} { return p.done }

// Code waits until the command has exited, and returns its exit code.
func (p *Process) Code() int {
	<-p.done
	return p.code
}

// An Output collects what a command or process writes, and lets a test wait for
// it. The zero value is ready to use. It is safe for concurrent use.
type Output struct {
	mu      sync.Mutex // protects the fields below
	text    strings.Builder
	closed  bool
	changed chan struct{} // closed by the next Write or End; nil until a test waits
}

func (o *Output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.wake()
	return o.text.Write(b)
}

// End records that the writer has exited.
func (o *Output) End() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.wake()
	o.closed = true
}

func (o *Output) wake() {
	if o.changed != nil {
		close(o.changed)
		o.changed = nil
	}
}

func (o *Output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

// Until waits until cond accepts the text, and calls it with the lock of o held. It
// returns false if the writer exits first, or after WaitTimeout.
func (o *Output) Until(cond func(text string) bool) bool {
	timeout := time.After(WaitTimeout)
	for {
		o.mu.Lock()
		if o.changed == nil {
			o.changed = make(chan struct{})
		}
		ok, closed, changed := cond(o.text.String()), o.closed, o.changed
		o.mu.Unlock()
		if ok || closed {
			return ok
		}
		select {
		case <-changed:
		case <-timeout:
			return false
		}
	}
}

// AwaitLine waits until the text ends with a complete line, as the stdout of an agent does
// once it serves. It returns false in the same cases as [Output.Until].
func (o *Output) AwaitLine() bool {
	return o.Until(func(text string) bool { return strings.HasSuffix(text, "\n") })
}
