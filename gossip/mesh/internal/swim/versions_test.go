package swim

import (
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

func TestTestedModulesMatchGoMod(t *testing.T) {
	text, err := os.ReadFile("../../../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	words := strings.Fields(string(text))
	for _, m := range testedModules {
		if i := slices.Index(words, m.Path); i < 0 || words[i+1] != m.Version {
			t.Errorf("go.mod does not require %s %s; update testedModules once the tests of this package pass", m.Path, m.Version)
		}
	}
}

func TestWarnOfUntested(t *testing.T) {
	tested := testedModules[0]
	fork := &debug.Module{Path: "github.com/grafana/memberlist", Version: tested.Version}
	for name, tc := range map[string]struct {
		linked debug.Module
		want   string // the version in the warning, or "" for none
	}{
		"tested":        {tested, ""},
		"other module":  {debug.Module{Path: "example.com/m", Version: "v9.0.0"}, ""},
		"newer":         {debug.Module{Path: tested.Path, Version: "v9.0.0"}, tested.Path + "@v9.0.0"},
		"fork":          {debug.Module{Path: tested.Path, Version: tested.Version, Replace: fork}, fork.Path + "@"},
		"replaced back": {debug.Module{Path: tested.Path, Version: "v9.0.0", Replace: &tested}, ""},
	} {
		var log strings.Builder
		warnOfUntested([]*debug.Module{&tc.linked}, slog.New(slog.NewTextHandler(&log, nil)))
		if got := log.String(); (got == "") != (tc.want == "") || !strings.Contains(got, tc.want) {
			t.Errorf("%s: logged %q, want %q", name, got, tc.want)
		}
	}
}
