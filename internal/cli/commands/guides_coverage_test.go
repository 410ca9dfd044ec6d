package commands

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// blockRunners has an entry for each sh or console block of the README and the installation page, by section and in order. An
// entry is "DIR TEST" for the test that reads the block from the page and runs it. Text after a semicolon
// names a command of the block that the test leaves out, with the reason.
//
// The tutorial needs no entries: TestTutorial, here and in jepsen/systemd, runs all of its blocks.
var blockRunners = map[string][]string{
	"README.md#": {
		"internal/cli/commands TestMakeDemo; make test is the suite that contains these tests, and .ci/run runs it",
		"packaging TestModule",
	},
	"README.md#Try the outage":            {"internal/cli/demo TestReadme", "compat/consul TestReadmeOutage"},
	"README.md#Run a cluster":             {"internal/cli/commands TestReadme"},
	"docs/install.md#":                    {"jepsen/systemd TestMain", "jepsen/systemd TestDevelopmentNode", "packaging TestModule"},
	"docs/install.md#A development node":  {"jepsen/systemd TestDevelopmentNode", "jepsen/systemd TestDevelopmentNode"},
	"docs/install.md#Packages":            {"jepsen/systemd TestMain", "jepsen/systemd TestTutorial"},
	"docs/install.md#The systemd service": {"jepsen/systemd TestServiceWithoutPackage"},
	"docs/install.md#Start the service":   {"jepsen/systemd TestRebootAndPowerLoss"},
	"docs/install.md#Without systemd":     {"jepsen/systemd TestWithoutSystemd"},
	"docs/install.md#Container image":     {"jepsen/containers TestImage"},
	"docs/install.md#Compose":             {"jepsen/containers TestCompose"},
	"docs/install.md#Kubernetes":          slices.Repeat([]string{"compat/kubernetes TestKubelet"}, 7),
	"docs/install.md#Uninstall":           {"jepsen/systemd TestRetiredServer"},
}

// TestEveryBlockIsRun fails if the first pages that a user reads gain a block of commands that no test is known to run.
func TestEveryBlockIsRun(t *testing.T) {
	const root = "../../.."
	fence := regexp.MustCompile("(?m)^ *```(\\w+)$")
	found := make(map[string]int)
	for _, page := range []string{"README.md", "docs/install.md", "docs/tutorial.md"} {
		for _, section := range strings.Split("\n"+manual.Read(t, filepath.Join(root, page)), "\n## ") {
			heading, _, _ := strings.Cut(section, "\n")
			for _, m := range fence.FindAllStringSubmatch(section, -1) {
				if m[1] != "go" && (page != "docs/tutorial.md" || m[1] != "console") {
					found[page+"#"+heading]++
				}
			}
		}
	}
	for section := range found {
		if blockRunners[section] == nil {
			t.Errorf("%s has commands, but no entry in blockRunners", section)
		}
	}
	for section, runners := range blockRunners {
		if found[section] != len(runners) {
			t.Errorf("%s has %d blocks, but %d entries in blockRunners", section, found[section], len(runners))
		}
		for _, runner := range runners {
			runner, _, _ = strings.Cut(runner, ";")
			dir, test, _ := strings.Cut(runner, " ")
			files, err := filepath.Glob(filepath.Join(root, dir, "*_test.go"))
			if err != nil || !slices.ContainsFunc(files, func(f string) bool { return strings.Contains(manual.Read(t, f), "\nfunc "+test+"(") }) {
				t.Errorf("%s: %s has no %s (%v)", section, dir, test, err)
			}
		}
	}
}
