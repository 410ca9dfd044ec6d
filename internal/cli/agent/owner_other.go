//go:build !unix

package agent

// switchToDirOwner does nothing on systems without Unix users.
func switchToDirOwner(string) error { return nil }

// fileOwner always returns ok == false on systems without Unix file ownership.
func fileOwner(string) (uid, gid int, ok bool) { return 0, 0, false }
