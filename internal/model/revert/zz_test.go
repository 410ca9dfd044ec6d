package revert

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sort"
	"testing"
)

func TestZZ(t *testing.T) {
	fails := map[string]int{}
	n, bad := 0, 0
	for seed := range uint64(40000) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		a, b := newReplica(t, 1), newReplica(t, 2)
		kind := []func(int64) write{count, increment}[seed%2]
		i := 0
		desc := []string{"count", "incr"}[seed%2] + ":"
		op := func(r *replica) {
			i++
			k := rnd.IntN(6)
			desc += []string{" add", " add", " add", " reset", " del", " put"}[k]
			r.try(Unselected, []write{kind(1 << (2 * i)), kind(1 << (2 * i)), kind(1 << (2 * i)), reset, del, put(fmt.Sprint(1<<(2*i)), 0)}[k])
		}
		a.do(Unselected, kind(1))
		for range rnd.IntN(2) { op(a) }
		want, kept := a.String(), len(a.steps)
		desc += " T"
		for range rnd.IntN(3) { op(a) }
		b.receive(Unselected, a)
		b.steps, b.nowMs = slices.Clone(a.steps), a.nowMs
		desc += " |A"
		for range rnd.IntN(3) { op(a) }
		desc += " |B"
		for range rnd.IntN(3) { op(b) }
		pa, pb := a.rollBack(kept), b.rollBack(kept)
		if a.String() != want || b.String() != want { continue }
		a.receive(Unselected, b)
		n++
		if a.String() != want {
			bad++
			fails[fmt.Sprint(desc, " => ", a, " want ", want, " ", pa.Action, "/", pb.Action)]++
		}
	}
	var l []string
	for k := range fails { l = append(l, k) }
	sort.Slice(l, func(i, j int) bool { return len(l[i]) < len(l[j]) })
	fmt.Println(n, bad, len(l))
	for _, s := range l[:min(len(l), 50)] { fmt.Println(s) }
}
