package strong

import "time"

// contactTimeout exceeds the time that an election normally takes.
const contactTimeout = 3 * time.Second

// OutOfContact reports whether the replica has not heard from a leader for several seconds.
func (s *Space) OutOfContact() bool { return time.Since(s.r.Group().LastContact()) > contactTimeout }
