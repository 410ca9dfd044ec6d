package report

import "errors"

var (
	// ErrConfig indicates an invalid configuration.
	ErrConfig = errors.New("configuration")
	// ErrDataDir indicates that the data directory cannot be used.
	ErrDataDir = errors.New("data directory")
)
