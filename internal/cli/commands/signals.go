package commands

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

// A signalRouter handles termination signals. It forwards them to a supervised child if
// one is running, and otherwise cancels the command.
type signalRouter struct {
	in chan os.Signal // nil in tests that run commands in-process

	mu    sync.Mutex // protects child
	child chan<- os.Signal
}

// run handles signals until s.in is closed. The first signal cancels the command
// gracefully, and a second one exits immediately.
func (s *signalRouter) run(cancel context.CancelCauseFunc) {
	first := true
	for sig := range s.in {
		switch {
		case s.forward(sig):
		case first:
			first = false
			cancel(errInterrupted)
		case sig != syscall.SIGHUP: // ignore a repeated SIGHUP, because a closing terminal sends it twice
			os.Exit(codeInterrupted)
		}
	}
}

// handleHangup treats SIGHUP and SIGQUIT like SIGTERM, unless they were ignored at
// startup, as by nohup(1). It also keeps SIGPIPE from killing the process.
func (s *signalRouter) handleHangup() {
	if s.in == nil {
		return
	}
	for _, sig := range []os.Signal{syscall.SIGHUP, syscall.SIGQUIT} {
		if !signal.Ignored(sig) {
			signal.Notify(s.in, sig)
		}
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // not signal.Ignore, which a child would inherit
}

// ignoreSIGPIPE keeps an agent running after the reader of its log has exited.
func (s *signalRouter) ignoreSIGPIPE() {
	if s.in != nil {
		signal.Ignore(syscall.SIGPIPE)
	}
}

// hangups returns a channel that receives SIGHUP, which then no longer terminates the
// process.
func (s *signalRouter) hangups() <-chan os.Signal {
	if s.in == nil {
		return nil
	}
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGHUP)
	return c
}

// forward sends sig to the child, and reports whether there is one. If the child's
// channel is full, sig is dropped, because the pending signals have the same effect.
func (s *signalRouter) forward(sig os.Signal) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.child == nil {
		return false
	}
	select {
	case s.child <- sig:
	default:
	}
	return true
}

// divert forwards all signals to c until restore is called. A signal that arrived
// before the call is not forwarded, because it has already canceled the command's
// context.
func (s *signalRouter) divert(c chan<- os.Signal) (restore func()) {
	s.set(c)
	return func() { s.set(nil) }
}

func (s *signalRouter) set(c chan<- os.Signal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.child = c
}
