package node

import (
	"regexp"
	"runtime/debug"
	"testing"
)

func TestVersionIsThatOfTheSource(t *testing.T) {
	if got := Version(); !regexp.MustCompile(`^\d+\.\d+\.\d+(-[\w.]+)?(\+[\w.]+)?$`).MatchString(got) {
		t.Errorf("got the version %q, want a semantic version", got)
	}
	const path, pseudo = "github.com/meshkv/meshkv", "v0.3.1-0.20261227093700-137307f1c0de"
	app := debug.Module{Path: "example.com/app", Version: "v0.0.0-20260101000000-aaaaaaaaaaaa"}
	for name, c := range map[string]struct {
		info *debug.BuildInfo
		want string
	}{
		"no information": {nil, ""},
		"archive":        {&debug.BuildInfo{Main: debug.Module{Path: path, Version: "(devel)"}}, ""},
		"tag":            {&debug.BuildInfo{Main: debug.Module{Path: path, Version: "v0.4.0"}}, ""},
		"commit":         {&debug.BuildInfo{Main: debug.Module{Path: path, Version: pseudo}}, "+137307f1c0de"},
		"edited":         {&debug.BuildInfo{Main: debug.Module{Path: path, Version: pseudo + "+dirty"}}, "+137307f1c0de.dirty"},
		"embedded":       {&debug.BuildInfo{Main: app, Deps: []*debug.Module{{Path: path, Version: pseudo}}}, "+137307f1c0de"},
		"replaced":       {&debug.BuildInfo{Main: app, Deps: []*debug.Module{{Path: path, Version: pseudo, Replace: &debug.Module{Path: "../meshkv"}}}}, ""},
	} {
		if got := buildMetadata(c.info); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
