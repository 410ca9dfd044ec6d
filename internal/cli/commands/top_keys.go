package commands

import (
	"context"
	"errors"
	"io"
	"os"

	"golang.org/x/term"
)

// errQuit is the cause with which "top" is canceled when the user presses q.
var errQuit = errors.New("quit")

// watchKeyboard puts the terminal in raw mode and calls cancel when the user presses q
// or Ctrl-C. The caller must call restore. It does nothing unless stdin is a terminal.
func (a *app) watchKeyboard(cancel context.CancelCauseFunc) (restore func()) {
	f, ok := a.stdin.(*os.File)
	if !ok {
		return func() {}
	}
	state, err := term.MakeRaw(int(f.Fd()))
	if err != nil {
		return func() {} // not a terminal; signals still stop the command
	}
	go func() { // a terminal read cannot be canceled, so this goroutine may live until the process exits
		if cause := awaitQuitKey(f); cause != nil {
			cancel(cause)
		}
	}()
	return func() { _ = term.Restore(int(f.Fd()), state) } // fails only if the terminal is gone
}

// awaitQuitKey reads keys until one of them stops "top", and returns the cause. It
// returns nil if the input ends first.
func awaitQuitKey(keys io.Reader) error {
	const ctrlC, ctrlD = 3, 4 // raw mode delivers Ctrl-C as a byte instead of a signal
	var key [1]byte
	for {
		if _, err := io.ReadFull(keys, key[:]); err != nil {
			return nil
		}
		switch key[0] {
		case 'q', 'Q', ctrlD:
			return errQuit
		case ctrlC:
			return errInterrupted
		}
	}
}
