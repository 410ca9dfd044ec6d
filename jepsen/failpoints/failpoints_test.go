//go:build linux && integration

package failpoints

import (
	"flag"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/tier"
)

var (
	pointsFlag = flag.String("points", tier.Size("", "all"), "comma-separated points at which nodes are killed, or all (empty: a handful chosen by the seed)")
	seedFlag   = flag.Uint64("failpoints-seed", 0, "of the choice (0: a new one)")
	mutantFlag = flag.String("mutant", "", "patch that breaks the product: the test must fail")
)

// What was acknowledged is there after a node has killed itself, wherever that was.
func TestNothingIsLostAtPoints(t *testing.T) {
	seed := *seedFlag
	if seed == 0 {
		seed = rand.Uint64()
	}
	random := rand.New(rand.NewPCG(seed, 1))
	ofOne, ofThree := names(alone), names(servers)
	again := "-args -points " + *pointsFlag
	switch *pointsFlag {
	case "all":
	case "":
		// Only what is quick. One that starts for the first time needs a cluster of its own.
		quick := func(places []place) (points []string) {
			for _, p := range places {
				if p.way == byWrites || p.way == atStart || p.way == byRemoval || p.way == byLeaving {
					points = append(points, p.point)
				}
			}
			random.Shuffle(len(points), func(i, j int) { points[i], points[j] = points[j], points[i] })
			return points
		}
		ofOne, ofThree = quick(alone)[:3], quick(servers)[:2]
		again = "-args"
	default:
		chosen := strings.Split(*pointsFlag, ",")
		for _, point := range chosen {
			if !slices.Contains(slices.Concat(ofOne, ofThree), point) {
				t.Fatalf("no run comes to %s", point)
			}
		}
		other := func(point string) bool { return !slices.Contains(chosen, point) }
		ofOne, ofThree = slices.DeleteFunc(ofOne, other), slices.DeleteFunc(ofThree, other)
	}
	t.Logf("again: go test -tags integration ./jepsen/failpoints -run %s %s -failpoints-seed %d", t.Name(), again, seed)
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
	wrong, err := Alone(t.Context(), o, ofOne...)
	if err == nil {
		var more []string
		more, err = Servers(t.Context(), o, ofThree...)
		wrong = append(wrong, more...)
	}
	for _, w := range wrong[:min(len(wrong), 20)] {
		t.Error(w)
	}
	if err != nil {
		t.Error(err)
	}
}
