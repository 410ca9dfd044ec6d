package packaged

import (
	"os"
	"strings"

	"github.com/meshkv/meshkv/internal/base/durable"
)

// enrolledText is only for people. Programs check that the file exists.
const enrolledText = `"meshkv init" or "meshkv join" has made this host a member of a secured cluster.
While this file exists, the service does not start as an unsecured node if its data directory is lost.
`

// EnrolledFile returns the path of the file that [Service.MarkEnrolled] creates. It is beside the
// configuration file, so that it outlives the data directory.
func (s Service) EnrolledFile() string { return strings.TrimSuffix(s.Config, ".toml") + ".enrolled" }

// Enrolled reports whether the service's node has been a member of a secured cluster.
func (s Service) Enrolled() bool {
	_, err := os.Stat(s.EnrolledFile())
	return err == nil
}

// MarkEnrolled records that the service's node is a member of a secured cluster.
func (s Service) MarkEnrolled() error {
	if s.Enrolled() {
		return nil
	}
	return durable.ReplaceFile(s.EnrolledFile(), []byte(enrolledText))
}
