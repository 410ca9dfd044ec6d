package strong

import (
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
)

// contactTimeout exceeds the time that an election normally takes.
const contactTimeout = 3 * time.Second

// OutOfContact reports whether the replica has not heard from a leader for several seconds.
func (s *Space) OutOfContact() bool { return time.Since(s.r.Group().LastContact()) > contactTimeout }

// CannotReach reports whether a replica that is out of contact has failed to reach the voter
// on the named server.
func (s *Space) CannotReach(server string) bool {
	return slices.ContainsFunc(s.r.Group().Unreachable(), func(v group.Server) bool { return strings.HasPrefix(v.Addr, server+"/") })
}
