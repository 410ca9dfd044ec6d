package strongspace

// MayBeCutOff reports whether the keyspace may have a leader that only other servers reach.
// That is so if the local replica is out of contact and cannot reach one replica that the
// cluster considers alive, but reaches another. The members' status alone does not show that,
// because in a sparse topology two servers need not have a link.
func (m *Manager) MayBeCutOff(name string) bool {
	space, ok := m.Local(name)
	if !ok {
		return false
	}
	var reached, missed bool
	for _, member := range m.cfg.Directory.View().RaftHolders(name) {
		if member.Healthy() && !space.CannotReach(member.Name) {
			reached = true
		} else if member.Alive() {
			missed = true
		}
	}
	return reached && missed
}
