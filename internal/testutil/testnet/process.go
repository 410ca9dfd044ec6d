package testnet

import (
	"context"
	"sync"
)

// A Process is a function that runs on a host and receives signals. It is safe for concurrent use.
type Process struct {
	host     *Host
	cancel   context.CancelFunc
	exit     func() // closes done
	done     chan struct{}
	returned chan struct{}
	err      error // set before returned is closed
}

// Go calls main in a new goroutine. The function must return some time after its context is done.
func (h *Host) Go(main func(ctx context.Context) error) *Process {
	ctx, cancel := context.WithCancel(context.Background())
	p := &Process{host: h, cancel: cancel, done: make(chan struct{}), returned: make(chan struct{})}
	p.exit = sync.OnceFunc(func() { close(p.done) })
	go func() {
		defer close(p.returned)
		defer p.exit()
		defer cancel()
		p.err = main(ctx)
	}()
	return p
}

// Terminate cancels the context of the process, like SIGTERM, and does not wait for the exit.
// A paused process receives the signal when it resumes.
func (p *Process) Terminate() {
	go func() {
		p.host.AwaitCPU()
		p.cancel()
	}()
}

// Kill ends the process like kill -9; see [Host.Kill]. The function shuts down in the background,
// without a network, so start the next process on a [Host.Successor].
func (p *Process) Kill() {
	p.host.Kill()
	p.exit()
	p.cancel()
}

// Done returns a channel that is closed when the function has returned, or the process was killed.
func (p *Process) Done() <-chan struct{} { return p.done }

// Wait waits until the function has returned, even after Kill, and returns its result.
func (p *Process) Wait() error {
	<-p.returned
	return p.err
}
