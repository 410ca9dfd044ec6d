// Package usererr defines the error types that the meshkv command shares with the packages
// behind it, including package backup, so that they need not know about exit codes. It also
// lets an error carry its own advice.
package usererr

import (
	"errors"
	"fmt"
)

// ErrInterrupted is the cause with which SIGINT or SIGTERM cancels the context of a command.
var ErrInterrupted = errors.New("interrupted")

// A UsageError reports invalid input from the user: a bad flag, argument,
// environment variable or configuration file. The CLI exits with code 2 for it.
type UsageError struct{ err error }

func (e *UsageError) Error() string { return e.err.Error() }
func (e *UsageError) Unwrap() error { return e.err }

// Usagef is like [fmt.Errorf], but returns a [*UsageError]. The exit code is 2 whatever the error wraps.
func Usagef(format string, args ...any) error {
	return &UsageError{fmt.Errorf(format, args...)}
}

// An Error has a message for the user and a separate cause. Unlike an error
// wrapped with %w, the cause does not appear in the message; it only classifies
// the error for [errors.Is], and so selects the CLI's exit code.
type Error struct {
	Text  string
	Cause error // may be nil
}

func (e *Error) Error() string { return e.Text }
func (e *Error) Unwrap() error { return e.Cause }
