// Command growth finds operations that become slower as the data grows. It runs each operation of
// the Go API and of the Redis, etcd and Consul endpoints on one embedded server, at two sizes that
// differ by a factor of 10, and compares their CPU time per unit of work.
//
//	go -C bench run ./growth
//	go -C bench run ./growth -only redis/S,set/ -n 20000
//
// It exits with status 1 if an operation grows by more than -limit. A scan grows by a factor of 10
// or more. Logarithmic searches and CPU cache misses account for up to about 3.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/cputime"
)

const (
	// factor is the ratio of the two sizes.
	factor = 10
	// rounds is how often an operation is measured. The fastest round counts, because the CPU
	// time includes the node's background work.
	rounds = 3
)

// An operation is one thing that a user does.
type operation struct {
	name string
	// units is the number of keys or elements that the operation must process, if that depends
	// on the size. The report divides the CPU time by it.
	units int
	run   func(i int) error // i counts the calls
}

// A suite stores n keys or elements in s, and returns the operations on them.
type suite func(ctx context.Context, s *server, n int) ([]operation, error)

// suites lists the suites by the first part of their operations' names.
var suites = []struct {
	name  string
	setUp suite
}{
	{"keys", keyOperations}, {"set", setOperations}, {"map", mapOperations}, {"log", logOperations}, {"ephemeral", ephemeralOperations},
	{"strong", strongOperations}, {"redis", redisOperations}, {"etcd", etcdOperations}, {"consul", consulOperations},
}

// A benchmark holds the settings of a run.
type benchmark struct {
	only  []string
	round time.Duration
}

func main() {
	n := flag.Int("n", 5000, "the smaller number of keys or elements, at least 1000")
	only := flag.String("only", "", "comma-separated prefixes of operation names (default: all)")
	round := flag.Duration("time", 10*time.Millisecond, "least CPU time of each of an operation's three rounds")
	limit := flag.Float64("limit", 4, "highest acceptable growth of the CPU time per unit of work")
	flag.Parse()
	b := benchmark{only: strings.Split(*only, ","), round: *round}
	if err := b.run(context.Background(), *n, *limit); err != nil {
		fmt.Fprintln(os.Stderr, "growth:", err)
		os.Exit(1)
	}
}

func (b benchmark) run(ctx context.Context, n int, limit float64) error {
	if n < 1000 {
		return fmt.Errorf("-n must be at least 1000, got %d", n)
	}
	out := tabwriter.NewWriter(os.Stdout, 12, 0, 2, ' ', 0)
	var slow []string
	measured := 0
	for _, s := range suites {
		if !slices.ContainsFunc(b.only, func(p string) bool { return strings.HasPrefix(s.name, p) || strings.HasPrefix(p, s.name+"/") }) {
			continue
		}
		names, small, err := b.measure(ctx, s.name, s.setUp, n)
		if err != nil {
			return err
		}
		_, large, err := b.measure(ctx, s.name, s.setUp, factor*n)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "\noperation\tµs at %d\tµs at %d\tgrowth\n", n, factor*n)
		for i, name := range names {
			growth := large[i] / small[i]
			if fmt.Fprintf(out, "%s\t%.2f\t%.2f\t%.1f\n", name, small[i], large[i], growth); growth > limit {
				slow = append(slow, name)
			}
		}
		if err := out.Flush(); err != nil {
			return err
		}
		measured += len(names)
	}
	switch {
	case measured == 0:
		return errors.New("no operation matches -only")
	case len(slow) > 0:
		return fmt.Errorf("%d of %d operations grew by more than %g: %s", len(slow), measured, limit, strings.Join(slow, ", "))
	}
	return nil
}

// measure runs a suite on a new server. It returns the name of each selected operation, and its
// CPU time per unit of work in microseconds.
func (b benchmark) measure(ctx context.Context, suiteName string, setUp suite, n int) (names []string, micros []float64, err error) {
	s, err := startServer(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, s.close(ctx)) }()
	operations, err := setUp(ctx, s, n)
	if err != nil {
		return nil, nil, fmt.Errorf("set up %s at size %d: %w", suiteName, n, err)
	}
	runtime.GC()
	for _, op := range operations {
		name := suiteName + "/" + op.name
		if !slices.ContainsFunc(b.only, func(p string) bool { return strings.HasPrefix(name, p) }) {
			continue
		}
		best, err := b.fastestRound(op)
		if err != nil {
			return nil, nil, fmt.Errorf("%s at size %d: %w", name, n, err)
		}
		if op.units > 0 {
			name += ", per item"
		}
		names, micros = append(names, name), append(micros, best/float64(max(op.units, 1)))
	}
	return names, micros, nil
}

// fastestRound returns the CPU time of one call of op, in microseconds.
func (b benchmark) fastestRound(op operation) (float64, error) {
	best, i := math.Inf(1), 0
	for range rounds {
		start, first := cputime.Used(), i
		var used time.Duration
		for ; used < b.round; used = cputime.Used() - start {
			for range 1 + (i-first)/4 { // reading the CPU time costs more than some operations
				if err := op.run(i); err != nil {
					return 0, err
				}
				i++
			}
		}
		best = min(best, used.Seconds()*1e6/float64(i-first))
	}
	return best, nil
}

// item returns the name of the key or element with the given number.
func item(i int) string { return fmt.Sprintf("item/%08d", i) }

// scattered returns the name of one of n items. Consecutive values of i yield distant items.
func scattered(i, n int) string { return item(int(int64(i) * 7919 % int64(n))) }

// value is the value of all keys and fields.
var value = []byte("0123456789")

// errorOf discards the first of two results.
func errorOf[T any](_ T, err error) error { return err }

// then runs the second call of an operation, unless the first has failed.
func then(err error, next func() error) error {
	if err != nil {
		return err
	}
	return next()
}
