//go:build !unix

package packaged

// AsOwner only calls f on systems without Unix users.
func (Service) AsOwner(_ Unit, _ string, f func() error) error { return f() }
