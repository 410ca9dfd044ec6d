// Command probe has two functions that differ only in their failpoints.
package main

import (
	"os"

	"github.com/meshkv/meshkv/internal/base/failpoint"
)

//go:noinline
func with(n int) (int, error) {
	failpoint.Hit("storage.log.before-sync")
	if err := failpoint.Err("storage.log.write"); err != nil {
		return 0, err
	}
	n *= 3
	failpoint.Hit("storage.log.after-sync")
	return n, nil
}

//go:noinline
func without(n int) (int, error) {
	n *= 3
	return n, nil
}

func main() {
	a, _ := with(len(os.Args))
	b, _ := without(len(os.Args))
	os.Exit(a - b)
}
