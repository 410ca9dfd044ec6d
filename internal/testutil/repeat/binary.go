package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// batchTimeout ends a test that hangs, with a dump of its goroutines.
const batchTimeout = 3 * time.Minute

// A test is a top-level test in a compiled test binary.
type test struct {
	pkg, name   string
	binary, dir string
}

func (t test) String() string { return t.pkg + " " + t.name }

// build compiles the packages' test binaries into dir, and returns their tests.
func build(ctx context.Context, o options, dir string) ([]test, error) {
	// With -export and -test, this command compiles all packages in parallel, so that only linking remains.
	const format = `{{if and (or .TestGoFiles .XTestGoFiles) (not .ForTest)}}{{.ImportPath}} {{.Dir}}{{end}}`
	args := append([]string{"list", "-export", "-test", "-f", format}, o.packages...)
	listing, err := agents.Output(exec.CommandContext(ctx, "go", args...))
	if err != nil {
		return nil, err
	}
	var tests []test
	for line := range strings.Lines(listing) {
		pkg, source, _ := strings.Cut(strings.TrimSpace(line), " ")
		binary := filepath.Join(dir, filepath.FromSlash(pkg)+".test")
		if _, err := agents.Output(exec.CommandContext(ctx, "go", "test", "-c", "-vet=off", "-ldflags=-s -w", "-o", binary, pkg)); err != nil {
			return nil, err
		}
		list := exec.CommandContext(ctx, binary, "-test.list=(?:"+o.pattern+")")
		list.Dir = source
		names, err := agents.Output(list)
		if err != nil {
			return nil, err
		}
		for name := range strings.FieldsSeq(names) {
			if strings.HasPrefix(name, "Test") {
				tests = append(tests, test{strings.TrimPrefix(pkg, "github.com/meshkv/meshkv/"), name, binary, source})
			}
		}
	}
	if len(tests) == 0 {
		return nil, errors.New("no test matches; check the packages and -run")
	}
	return tests, nil
}

// A result is the outcome of a batch, which ends at its first failure.
type result struct {
	passes  int
	failure []byte // the output of the run that failed, or nil
	cpu     time.Duration
}

func (t test) run(ctx context.Context, b batch, short bool) result {
	cmd := exec.CommandContext(ctx, t.binary, "-test.v", "-test.failfast", "-test.paniconexit0", "-test.run=^"+t.name+"$",
		fmt.Sprint("-test.count=", b.runs), fmt.Sprint("-test.short=", short), fmt.Sprint("-test.timeout=", batchTimeout))
	cmd.Dir = t.dir
	cmd.Env = append(os.Environ(), fmt.Sprint("GOMAXPROCS=", b.cpus))
	cmd.WaitDelay = time.Minute // a child of the test may keep the output open
	output, err := cmd.CombinedOutput()
	parts := bytes.Split(output, []byte("--- PASS: "+t.name+" ("))
	r := result{passes: len(parts) - 1}
	if cmd.ProcessState != nil {
		r.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	if err != nil {
		r.failure = fmt.Appendf(nil, "%s\n%v\nto reproduce: go test ./%s -run '^%s$' -short=%t -cpu %d -count 100 -failfast\n",
			parts[r.passes], err, t.pkg, t.name, short, b.cpus)
	}
	return r
}
