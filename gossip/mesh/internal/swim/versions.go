package swim

import (
	"log/slog"
	"runtime/debug"
	"sync"
)

// testedModules are the libraries with which library_test.go has passed. The application that
// embeds a node can select a newer version or a fork, whose packets and log lines may differ.
var testedModules = []debug.Module{
	{Path: "github.com/hashicorp/memberlist", Version: "v0.7.0"},
	{Path: "github.com/hashicorp/serf", Version: "v0.11.0"},
}

// linkedModules returns the dependencies of the running binary, if the go command recorded them.
var linkedModules = sync.OnceValue(func() []*debug.Module {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return nil
	}
	return info.Deps
})

// warnOfUntested logs each library whose linked version is not the tested one.
func warnOfUntested(linked []*debug.Module, log *slog.Logger) {
	for _, m := range linked {
		used := m
		if m.Replace != nil {
			used = m.Replace
		}
		for _, tested := range testedModules {
			same := used.Path == tested.Path && used.Version == tested.Version
			if m.Path == tested.Path && !same {
				log.Warn("meshkv was not tested with this version of a membership library, and relies on its internals, so failure detection may be slower or wrong; select the tested version in go.mod, or upgrade meshkv",
					"linked", used.Path+"@"+used.Version, "tested", tested.Path+"@"+tested.Version)
			}
		}
	}
}
