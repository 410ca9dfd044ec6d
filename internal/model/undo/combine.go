package undo

// Combine makes a restore keep what was written to an empty eventual keyspace while it runs. A node that has
// survived the saved cluster may join meanwhile, and the fields tell its cells from those of clients.
type Combine struct {
	LastWriter uint64 `json:"last_writer,omitempty"` // the newest incarnation that the backup has seen; 0 unless it comes from another cluster
	SavedMs    int64  `json:"saved_ms,omitempty"`    // when the backup was taken, in Unix milliseconds
}

// IsOld reports whether the incarnation writer belongs to the saved cluster. The backup may then include its writes.
func (c *Combine) IsOld(writer uint64) bool { return c.LastWriter != 0 && writer <= c.LastWriter }

// Supersedes reports whether the write that writer made at atMs comes from the saved cluster, and precedes the backup.
func (c *Combine) Supersedes(writer uint64, atMs int64) bool {
	return c.IsOld(writer) && atMs <= c.SavedMs
}
