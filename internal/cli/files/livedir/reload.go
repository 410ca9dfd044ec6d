package livedir

const (
	// needsReloadPath is an empty file in the store, which exists while a reload is due.
	needsReloadPath = "needs_reload"
	// refusedPath is a file in the store with the ID of the last complete push that the service has refused.
	refusedPath = "refused"
)

// NeedsReload reports whether files have changed since MarkReloaded, even by an earlier process.
// The repairs of the layout of links do not count.
func (s *store) NeedsReload() bool {
	_, err := s.root.Lstat(needsReloadPath)
	return err == nil
}

// MarkReloaded records that the service has loaded the files in the directory.
func (s *store) MarkReloaded() error { return s.root.RemoveAll(needsReloadPath) }

// RequireReload records that a reload is due. It must precede a restoration, so that a crash cannot drop the reload.
func (s *store) RequireReload() error { return s.replaceFile(needsReloadPath, nil) }

// MarkRefused records that the service has failed to reload a push, although it reloads the previous files.
func (s *store) MarkRefused(id string) error { return s.replaceFile(refusedPath, []byte(id)) }

// ClearRefused undoes MarkRefused.
func (s *store) ClearRefused() error { return s.root.RemoveAll(refusedPath) }

// Refused returns the ID that MarkRefused has recorded, even in an earlier process, or "".
func (s *store) Refused() string {
	data, _ := s.root.ReadFile(refusedPath) // the file is usually absent
	return string(data)
}
