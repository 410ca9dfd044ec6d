package redis_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// The commands look up and sample the elements of a large set instead of listing it.
func TestCommandsOnLargeSet(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		c, ctx := dial(t, serve(t, cluster.Start(node.Config{Name: "n1"}), redis.Options{})), t.Context()
		const size = 1000
		var large []string
		for i := range size {
			large = append(large, fmt.Sprint("e", i))
		}
		for key, elements := range map[string][]string{"large": large, "small": {"e1", "e500", "other"}} {
			if err := c.SAdd(ctx, key, elements).Err(); err != nil {
				t.Fatal(err)
			}
		}
		for command, want := range map[string]string{
			"SINTER large small": "[e1 e500]", "SINTER large small absent": "[]", "SDIFF small large": "[other]", "SDIFF absent large": "[]",
		} {
			var args []any
			for arg := range strings.FieldsSeq(command) {
				args = append(args, arg)
			}
			if got, err := c.Do(ctx, args...).StringSlice(); err != nil || fmt.Sprint(got) != want {
				t.Errorf("%s: got %v and error %v, want %s", command, got, err, want)
			}
		}
		if got, err := c.SDiff(ctx, "large", "small").Result(); err != nil || len(got) != size-2 {
			t.Errorf("SDIFF large small: got %d elements and error %v, want %d", len(got), err, size-2)
		}
		for count, want := range map[int64]int{0: 0, 1: 1, size / 2: size / 2, 2 * size: size, -10: 10, -2 * size: 2 * size} {
			got, err := c.SRandMemberN(ctx, "large", count).Result()
			if err != nil || len(got) != want || slices.ContainsFunc(got, func(e string) bool { return !slices.Contains(large, e) }) {
				t.Fatalf("SRANDMEMBER large %d: got %q and error %v, want %d elements of the set", count, got, err, want)
			}
			if slices.Sort(got); count > 0 && len(slices.Compact(got)) != want {
				t.Errorf("SRANDMEMBER large %d repeats an element", count)
			}
		}
	})
}
