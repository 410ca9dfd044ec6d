package plan

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/reference"
)

func TestLimitsReference(t *testing.T) {
	reference.Limit(t, "(../guide/files.md): %s |", reference.Count(MaxFiles))
	reference.Limit(t, "size of a pushed file: %s MiB", reference.Count(MaxFileBytes>>20))
	reference.Limit(t, "size of all files of a push: %s MiB", reference.Count(MaxTotalBytes>>20))
	reference.Limit(t, "path of a pushed file: %s bytes", reference.Count(MaxPathBytes))
	reference.Limit(t, "hosts of a staged push: %s KiB", reference.Count(maxHostListBytes>>10))
}
