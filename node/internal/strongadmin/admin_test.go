package strongadmin

import (
	"errors"
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/host"
)

func TestErrorNamesItsClassOnce(t *testing.T) {
	err := toClientError(fmt.Errorf("%w: %w", group.ErrUnknownOutcome, host.ErrNotFound))
	if want := "outcome unknown: unknown name"; err.Error() != want || !errors.Is(err, client.ErrUnknownOutcome) || !errors.Is(err, host.ErrNotFound) {
		t.Errorf("got %q, want %q, which matches both the class and the cause", err, want)
	}
}
