package failpoint

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// ErrInjected is wrapped by the errors that the "error" action injects.
var ErrInjected = errors.New("injected fault")

// errSetting is wrapped by the errors for an invalid action or an unknown failpoint.
var errSetting = errors.New("failpoint")

// An action is the fault that a failpoint is armed with. It is protected by the mutex
// of its point.
type action struct {
	fails bool   // return an error instead of killing the process
	at    uint64 // 1-based number of the hit on which the fault is injected; 0 injects it on every hit
	hits  uint64 // hits since it was armed
}

// parseAction parses an action such as "kill" or "error@2". See the package comment.
func parseAction(text string) (*action, error) {
	what, when, counted := strings.Cut(text, "@")
	if what != "kill" && what != "error" {
		return nil, fmt.Errorf("%w: action %q: the actions are kill and error", errSetting, text)
	}
	a := &action{fails: what == "error"}
	if counted {
		n, err := strconv.ParseUint(when, 10, 64)
		if err != nil || n == 0 {
			return nil, fmt.Errorf("%w: action %q: @ must be followed by a hit number of at least 1", errSetting, text)
		}
		a.at = n
	}
	return a, nil
}

// fires counts a hit and reports whether the fault should be injected on it.
func (a *action) fires() bool {
	a.hits++
	return a.at == 0 || a.at == a.hits
}
