//go:build integration

package model

import (
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var mutants = flag.Int("mutants", 2, "rule mutants to try, drawn at random; -1 tries all")

// Random schedules catch each rule that a patch in mutants/ breaks.
func TestMutantRules(t *testing.T) {
	patches := patchFiles(t)
	if n := *mutants; n >= 0 && n < len(patches) {
		tier.Rand(t).Shuffle(len(patches), func(i, j int) { patches[i], patches[j] = patches[j], patches[i] })
		patches = patches[:n]
	}
	first := mutantSeed()
	found := regexp.MustCompile(`schedule (\d+), step (\d+): .*`)
	for _, p := range patches {
		t.Run(strings.TrimSuffix(filepath.Base(p), ".patch"), func(t *testing.T) {
			t.Parallel()
			what, sources, err := applyPatch(p)
			if err != nil {
				t.Fatal(err)
			}
			binary := compileMutant(t, sources)
			test := "^TestSchedules$"
			if strings.HasPrefix(filepath.Base(p), "expiry-") {
				test = "^TestExpirySchedules$"
			}
			run := exec.CommandContext(t.Context(), binary, "-test.run", test,
				"-schedules", strconv.Itoa(mutantSchedules), "-steps", strconv.Itoa(*steps), "-seed", strconv.FormatUint(first, 10))
			run.Dir = t.TempDir()
			out, err := run.CombinedOutput()
			how := found.Find(out)
			if err == nil || how == nil {
				t.Fatalf("%s\nnot found by %d schedules from seed %d: %v\n%s", what, mutantSchedules, first, err, out)
			}
			t.Logf("%s\nfound by %s", what, how)
		})
	}
}

// compileMutant builds this package's test binary against patched sources of package
// crdt.
func compileMutant(t *testing.T, sources map[string]string) (binary string) {
	dir := t.TempDir()
	replace := map[string]string{}
	for file, source := range sources {
		original, err := filepath.Abs(filepath.Join("..", file))
		if err != nil {
			t.Fatal(err)
		}
		replace[original] = filepath.Join(dir, file)
		if err := os.WriteFile(replace[original], []byte(source), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	overlayFile := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(overlayFile, overlay, 0o644); err != nil {
		t.Fatal(err)
	}
	binary = filepath.Join(dir, "mutant.test")
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-ldflags", "-s -w", "-overlay", overlayFile, "-o", binary, ".")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("compile: %v\n%s", err, out)
	}
	return binary
}
