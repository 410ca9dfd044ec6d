//go:build linux && integration

package failpoints

import (
	"flag"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var (
	pointsFlag = flag.String("points", tier.Size("", "all"), "comma-separated points at which nodes are killed, or all (empty: a handful chosen by the seed)")
	seedFlag   = flag.Uint64("failpoints-seed", 0, "seed for the choice of failpoints (0: the test tier's seed)")
	mutantFlag = flag.String("mutant", "", "patch file that injects a bug; the test should then fail")
)

// No acknowledged write is lost when a node crashes at a failpoint.
func TestNothingIsLostAtPoints(t *testing.T) {
	seed := *seedFlag
	if seed == 0 {
		seed = tier.Seed(t)
	}
	random := rand.New(rand.NewPCG(seed, 1))
	singlePoints, serverPoints := pointNames(singleNodeScenarios), pointNames(serverScenarios)
	repeatArgs := "-args -points " + *pointsFlag
	switch *pointsFlag {
	case "all":
	case "":
		// Sample only the fast scenarios. A first-start scenario, for example, needs
		// its own cluster.
		quick := func(scenarios []scenario) (points []string) {
			for _, p := range scenarios {
				if p.trigger == byWrites || p.trigger == atRestart || p.trigger == byRemoval || p.trigger == byLeaving {
					points = append(points, p.point)
				}
			}
			random.Shuffle(len(points), func(i, j int) { points[i], points[j] = points[j], points[i] })
			return points
		}
		singlePoints, serverPoints = quick(singleNodeScenarios)[:3], quick(serverScenarios)[:2]
		repeatArgs = "-args"
	default:
		chosen := strings.Split(*pointsFlag, ",")
		for _, point := range chosen {
			if !slices.Contains(slices.Concat(singlePoints, serverPoints), point) {
				t.Fatalf("failpoint %s has no scenario", point)
			}
		}
		other := func(point string) bool { return !slices.Contains(chosen, point) }
		singlePoints, serverPoints = slices.DeleteFunc(singlePoints, other), slices.DeleteFunc(serverPoints, other)
	}
	t.Logf("to repeat: go test -tags integration ./jepsen/failpoints -run %s %s -failpoints-seed %d", t.Name(), repeatArgs, seed)
	dir, err := os.MkdirTemp("", "fpdata")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	binary, err := Build(t.Context(), dir, *mutantFlag)
	if err != nil {
		t.Fatal(err)
	}
	o := Options{Binary: binary, Dir: dir, Seed: seed, Out: t.Output()}
	violations, err := Alone(t.Context(), o, singlePoints...)
	if err == nil {
		var more []string
		more, err = Servers(t.Context(), o, serverPoints...)
		violations = append(violations, more...)
	}
	for _, w := range violations[:min(len(violations), 20)] {
		t.Error(w)
	}
	if err != nil {
		t.Error(err)
	}
}
