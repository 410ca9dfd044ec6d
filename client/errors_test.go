package client

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client/wire"
)

// A limitError is an error caused by a keyspace's settings.
type limitError struct{ error }

func (b limitError) Unwrap() error { return b.error }
func (limitError) BySettings()     {}

// An error caused by a keyspace's settings stays distinguishable from others with the
// same code after it crosses the network, because some callers retry only those others.
func TestErrorBySettings(t *testing.T) {
	for _, err := range []error{ErrOverloaded, limitError{ErrOverloaded}} {
		got := remoteError(&wire.Failure{Code: "overloaded", Message: err.Error(), Detail: Detail(err)})
		marked, want := errors.As(got, new(interface{ BySettings() })), errors.As(err, new(interface{ BySettings() }))
		if !errors.Is(got, ErrOverloaded) || got.Error() != err.Error() || marked != want {
			t.Errorf("%#v arrives as %#v", err, got)
		}
	}
}

// A detail that describes a rejected retry must not replace the unknown outcome of the first attempt.
func TestUnknownOutcomeIgnoresDetail(t *testing.T) {
	for _, rejection := range []error{ErrNoKeyspace, ErrNotUpgraded, &ConflictError{Version{Seq: 1}}} {
		got := remoteError(&wire.Failure{Code: "unknown_outcome", Detail: Detail(rejection)})
		if !errors.Is(got, ErrUnknownOutcome) || isDefinitive(got) {
			t.Errorf("an unknown outcome with the detail of %q arrives as %#v", rejection, got)
		}
	}
}
