package node

import (
	_ "embed"
	"regexp"
	"runtime/debug"
	"strings"
	"sync"
)

// sourceVersion is the release that this source is, or will become. It is in a file of its own, against which GoReleaser
// checks the version of the packages.
//
//go:embed VERSION
var sourceVersion string

// Version returns the version of meshkv, such as "0.5.0". A build from a commit without a release tag adds the commit if the
// go command recorded it, as in "0.5.0+137307f1c0de". In an application that embeds a node, it is still the version of meshkv.
func Version() string { return buildVersion() }

var buildVersion = sync.OnceValue(func() string {
	info, _ := debug.ReadBuildInfo()
	return strings.TrimSpace(sourceVersion) + buildMetadata(info)
})

// buildMetadata returns "+COMMIT" if info, which may be nil, has a pseudo-version of meshkv's module, and otherwise "".
func buildMetadata(info *debug.BuildInfo) string {
	if info == nil {
		return ""
	}
	for _, m := range append([]*debug.Module{&info.Main}, info.Deps...) {
		if m.Path != "github.com/meshkv/meshkv" {
			continue
		}
		if m.Replace != nil {
			m = m.Replace
		}
		if match := pseudoVersion.FindStringSubmatch(m.Version); match != nil {
			return "+" + strings.Replace(match[1], "+", ".", 1)
		}
	}
	return ""
}

// pseudoVersion matches the end of a version such as v0.0.0-20261227093700-137307f1c0de+dirty.
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{12}(\+dirty)?)$`)
