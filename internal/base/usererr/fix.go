package usererr

import "errors"

// Fixes that several packages attach to their errors.
const (
	// CopyAccessToken is the fix for an access token that cannot be parsed.
	CopyAccessToken = "copy the whole token, which starts with mkvt_ (a join token does not work here), or pass its file with --token-file; 'meshkv token NAME' on a server issues a new one"
	// SecurePackagedService follows a message that advises the agent's flags --init and --join.
	SecurePackagedService = "for the packaged service, run 'sudo meshkv init' or 'sudo meshkv join TOKEN@HOST' instead of passing --init or --join"
)

type fixError struct {
	error
	fix string
}

func (e *fixError) Unwrap() error { return e.error }

// WithFix attaches advice for the command line to err, without changing its message. The CLI
// prints fix after the message, in place of its general advice for the cause.
func WithFix(err error, fix string) error { return &fixError{err, fix} }

// Advised marks an error whose message already says what to do, so that the CLI adds no general advice.
func Advised(err error) error { return WithFix(err, "") }

// Fix reports whether err has its own advice, and returns the part of it that is not in the message.
// If several errors in the tree have advice, the outermost counts.
func Fix(err error) (fix string, ok bool) {
	if e, ok := errors.AsType[*fixError](err); ok {
		return e.fix, true
	}
	return "", false
}
