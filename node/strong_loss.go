package node

// A StrongLoss reports that acknowledged writes to strong keyspaces may be gone; see [Config.OnStrongLoss].
type StrongLoss struct {
	// Keyspaces names the affected keyspaces. It is nil if all are affected.
	Keyspaces []string
	// Cause describes what has happened, for a log. Its text may change.
	Cause string
}

func (c *Config) reportLoss(keyspaces []string, cause string) {
	if c.OnStrongLoss != nil {
		c.OnStrongLoss(StrongLoss{Keyspaces: keyspaces, Cause: cause})
	}
}
