// Runtests runs "go test", and reports its progress. It prints one line for each package that is not
// cached as soon as it has finished, the full output of every failed test, and a summary.
//
//	go run ./internal/testutil/runtests [-C DIR] PACKAGE... [FLAG...]
//
// The arguments are those of "go test", but the packages must precede the flags.
//
// The summary repeats each line of a test's output that contains SKIPPED, which is how a test
// reports that the machine lacks something. The script .ci/no-skips depends on those lines.
package main

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"time"
)

// statusInterval is the time without output after which a status line is printed.
const statusInterval = 20 * time.Second

func main() {
	signal.Notify(make(chan os.Signal, 1), os.Interrupt) // Ctrl-C ends go test, and run must still finish
	if !run(os.Args[1:], os.Stdout) {
		os.Exit(1)
	}
}

// run runs "go test" with args, and reports whether it passed.
func run(args []string, out io.Writer) bool {
	var dir string
	if len(args) >= 2 && args[0] == "-C" {
		dir, args = args[1], args[2:]
	}
	cmd := exec.Command("go", append([]string{"test", "-json"}, args...)...)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	events, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		fmt.Fprintln(out, "run go test:", err)
		return false
	}
	r := newReport(out, countPackages(args))
	r.follow(events)
	err = cmd.Wait()
	if !slices.ContainsFunc(args, disablesCache) {
		edited, touchErr := touchEditedSince(cmp.Or(dir, "."), r.start)
		err = errors.Join(err, touchErr)
		if len(edited) > 0 {
			r.printf("%s changed during the run, so the result may be out of date\n", edited[len(edited)-1])
		}
	}
	return r.summarize(err)
}

// countPackages returns the number of packages that args name, or 0 if a pattern hides it.
func countPackages(args []string) int {
	if i := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }); i >= 0 {
		args = args[:i]
	}
	if slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, "...") }) {
		return 0
	}
	return len(args)
}

// follow reads the output of "go test -json" until it ends.
func (r *report) follow(events io.Reader) {
	lines := make(chan []byte, 1024)
	go func() {
		defer close(lines)
		for in := bufio.NewReader(events); ; {
			line, err := in.ReadBytes('\n')
			lines <- line
			if err != nil {
				return
			}
		}
	}()
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case line, ok := <-lines:
			if !ok {
				return
			}
			r.add(line)
		case <-ticker.C:
			if time.Since(r.lastPrint) >= statusInterval {
				r.printStatus()
			}
		}
	}
}
