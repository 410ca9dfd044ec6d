package strong

import (
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
)

// SetRetired sets the source of placement.Floor.Retired. It must be called before s is used.
func (s *Space) SetRetired(token func() uint64) { s.retired = token }

// checkNotRetired rejects the keep-alive of a session that holds a lock with a retired token. The session
// then expires, so the next holder does not overlap with it.
func (s *Space) checkNotRetired(session client.SessionID) error {
	if s.retired == nil {
		return nil
	}
	retired := s.retired()
	if uint64(session) > retired { // lease IDs continue above a floor too
		return nil
	}
	if token, holds := s.r.View().OldestToken(machine.LeaseID(session)); holds && uint64(token) <= retired {
		return fmt.Errorf("%w: its fencing token is below those of a second group of servers that has since rejoined; acquire the lock again", client.ErrSessionLost)
	}
	return nil
}
