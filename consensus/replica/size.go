package replica

import "github.com/meshkv/meshkv/consensus/group"

var _, _ group.Sizer = (*state)(nil), (*sharedFSM)(nil)

// Size implements group.Sizer.
func (s *state) Size() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machine.Status().Bytes
}

// Size implements group.Sizer.
func (s *sharedFSM) Size() (bytes uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, st := range s.all {
		bytes += st.Size()
	}
	return bytes
}
