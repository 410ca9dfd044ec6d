package livedir

// needsReloadPath is an empty file in the store, which exists while a reload is due.
const needsReloadPath = "needs_reload"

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
