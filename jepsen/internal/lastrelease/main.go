// Lastrelease runs the tests of the last release against the working tree's binary, or against
// $MESH_BINARY. It finds changes of behavior that the present tests miss because they changed too.
//
//	go run ./jepsen/internal/lastrelease [-run REGEXP] PART...
//	go run ./jepsen/internal/lastrelease -mutants
//
// The file suites.txt defines the parts, differences.txt lists the accepted failures, and
// redirect.patch adapts the tests that would run the release's own code. Each patch in mutants/ is a
// deliberate change of behavior, and names the test that must notice it.
//
// The tests need the full git history, and the programs that ". .ci/tools" installs. The part
// "manual" and the tests under systemd build the working tree themselves, and ignore $MESH_BINARY.
package main

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/mutants"
	"github.com/meshkv/meshkv/jepsen/upgrade"
)

const ownDir = "jepsen/internal/lastrelease"

var (
	//go:embed suites.txt
	suitesText string
	//go:embed differences.txt
	differencesText string
)

func main() {
	log.SetFlags(0)
	pattern := regexp.MustCompile("")
	flag.TextVar(pattern, "run", pattern, "run only the tests whose \"DIR TEST\" matches this `regexp`")
	withMutants := flag.Bool("mutants", false, "check that the tests notice each patch in mutants/")
	flag.Parse()
	if *withMutants == (flag.NArg() > 0) {
		log.Fatalf("usage: lastrelease [-run REGEXP] PART... | -mutants; %s/suites.txt lists the parts", ownDir)
	}
	if err := run(flag.Args(), pattern, *withMutants); err != nil {
		log.Fatalf("FAIL: tests of release %.8s:\n%v", upgrade.LastRelease, err)
	}
	fmt.Printf("PASS: tests of release %.8s\n", upgrade.LastRelease)
}

func run(parts []string, pattern *regexp.Regexp, withMutants bool) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	temp, err := os.MkdirTemp("", "meshkv-lastrelease-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	if err := os.Chmod(temp, 0o755); err != nil { // some tests run the binary as another user
		return err
	}
	r := &runner{temp: temp, release: filepath.Join(temp, "release")}
	if err := r.checkOut(ctx); err != nil {
		return fmt.Errorf("check out the release, which needs the full git history: %w", err)
	}
	if err := r.loadSuites(); err != nil {
		return err
	}
	if withMutants {
		return r.runMutants(ctx)
	}
	return r.runParts(ctx, parts, pattern)
}

// A runner runs tests in a checkout of the release.
type runner struct {
	temp          string
	tree, release string // the roots of the working tree and of the checkout
	suites        []suite
}

// checkOut creates the patched checkout. It is a clone, because some tests build earlier releases.
func (r *runner) checkOut(ctx context.Context) (err error) {
	if r.tree, err = agents.Output(exec.CommandContext(ctx, "git", "rev-parse", "--show-toplevel")); err != nil {
		return err
	}
	for _, args := range [][]string{
		{"clone", "--quiet", "--shared", "--no-checkout", r.tree, r.release},
		{"-C", r.release, "checkout", "--quiet", upgrade.LastRelease},
		{"-C", r.release, "apply", filepath.Join(r.tree, ownDir, "redirect.patch")},
	} {
		if _, err := agents.Output(exec.CommandContext(ctx, "git", args...)); err != nil {
			return err
		}
	}
	const installed = "examples/node/node_modules" // by .ci/tools
	return os.Symlink(filepath.Join(r.tree, installed), filepath.Join(r.release, installed))
}

func (r *runner) loadSuites() error {
	available, err := findTests(os.DirFS(r.release))
	if err != nil {
		return err
	}
	if r.suites, err = parseSuites(suitesText, available); err != nil {
		return err
	}
	return acceptDifferences(differencesText, r.suites)
}

// runParts runs one package at a time, because the tests use the real clock.
func (r *runner) runParts(ctx context.Context, parts []string, pattern *regexp.Regexp) error {
	var selected []suite
	for _, part := range parts {
		before := len(selected)
		for _, s := range r.suites {
			if s = s.only(pattern); s.part == part && len(s.tests) > 0 {
				selected = append(selected, s)
			}
		}
		if len(selected) == before {
			return fmt.Errorf("no test of part %q is selected; see %s/suites.txt", part, ownDir)
		}
	}
	binary, err := agents.Binary(ctx, r.temp)
	if err != nil {
		return err
	}
	var errs []error
	for _, s := range selected {
		start := time.Now()
		got, err := r.test(ctx, s, binary)
		if err != nil {
			return err
		}
		errs = append(errs, report(s, got, time.Since(start)))
	}
	return errors.Join(errs...)
}

// report prints the results of a suite, and returns its problems.
func report(s suite, got results, elapsed time.Duration) (err error) {
	for _, problem := range got.problems(s) {
		err = errors.Join(err, fmt.Errorf("%s %s", s.dir, problem))
	}
	verdict := "ok"
	if err != nil {
		verdict = "FAIL"
		fmt.Print(got.failureOutput())
	}
	fmt.Printf("%-4s %-24s %5.0fs  %s: %d of %d tests passed\n", verdict, s.dir, elapsed.Seconds(), s.part, got.count(s.tests, "pass"), len(s.tests))
	for _, test := range got.failures() {
		if reason := s.accepted[test]; reason != "" {
			fmt.Printf("accepted in %s: %s %s\n", s.dir, test, reason)
		}
	}
	for _, skip := range got.skips() {
		fmt.Printf("skipped in %s: %s\n", s.dir, skip)
	}
	return err
}

// test runs a suite against a binary. Failed tests are results, not errors.
func (r *runner) test(ctx context.Context, s suite, binary string) (results, error) {
	cmd := exec.Command("go", "test", "-json", "-trimpath", "-tags=integration,grpcnotrace", "-vet=off",
		"-count=1", "-parallel=4", "-timeout=25m", "-run=^("+strings.Join(s.tests, "|")+")$")
	cmd.Dir = filepath.Join(r.release, s.dir)
	if s.part == manualPart { // the tests find the pages relative to their working directory
		cmd.Args = append(cmd.Args, "-exec=env -C '"+cmd.Dir+"'")
		cmd.Dir = filepath.Join(r.tree, s.dir)
	}
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0", "GOWORK=off", agents.BinaryEnv+"="+binary, "MESH_SOURCE="+r.tree)
	modules, err := installNPMClients(ctx, filepath.Join(r.release, s.dir, "npm"))
	if err != nil {
		return results{}, fmt.Errorf("install the npm packages of %s: %w", s.dir, err)
	}
	cmd.Env = append(cmd.Env, "NODE_PATH="+modules)
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, os.Stderr
	p, err := agents.Start(cmd, "")
	if err != nil {
		return results{}, err
	}
	defer p.Kill()
	select {
	case <-p.Done():
		return parseResults(output.Bytes()), nil
	case <-ctx.Done():
		return results{}, context.Cause(ctx)
	}
}

// installNPMClients installs the packages that dir pins, because the release's tests may not work with later versions.
// It returns their directory, or "" if dir pins none or npm is missing, in which case those tests skip themselves.
func installNPMClients(ctx context.Context, dir string) (modules string, err error) {
	if _, err := os.Stat(filepath.Join(dir, "package-lock.json")); errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	_, err = agents.Output(exec.CommandContext(ctx, "npm", "ci", "--prefix", dir, "--ignore-scripts", "--no-audit", "--no-fund"))
	if errors.Is(err, exec.ErrNotFound) {
		return "", nil
	}
	return filepath.Join(dir, "node_modules"), err
}

func (r *runner) runMutants(ctx context.Context) error {
	if os.Getenv(agents.BinaryEnv) != "" {
		return fmt.Errorf("a mutant must be compared with the working tree; unset %s", agents.BinaryEnv)
	}
	dir := filepath.Join(r.tree, ownDir, "mutants")
	patches, all := os.ReadDir(dir)
	for _, patch := range patches {
		if err := r.runMutant(ctx, filepath.Join(dir, patch.Name())); err != nil {
			all = errors.Join(all, fmt.Errorf("%s: %w", patch.Name(), err))
		}
	}
	return all
}

var caughtBy = regexp.MustCompile(`(?m)^Caught by: (\S+) (\w+)$`)

// runMutant returns an error unless the test that a patch names passes without the patch, and fails with it.
func (r *runner) runMutant(ctx context.Context, patch string) error {
	text, err := os.ReadFile(patch)
	if err != nil {
		return err
	}
	m := caughtBy.FindStringSubmatch(string(text))
	i := slices.IndexFunc(r.suites, func(s suite) bool { return m != nil && s.dir == m[1] && s.runs(m[2]) })
	if i < 0 {
		return errors.New(`no line "Caught by: DIR TEST" names a test that runs`)
	}
	only := regexp.MustCompile("^" + regexp.QuoteMeta(m[1]+" "+m[2]) + "$")
	s := r.suites[i].only(only)
	if err := r.runParts(ctx, []string{s.part}, only); err != nil {
		return fmt.Errorf("without the patch: %w", err)
	}
	overlay, err := mutants.BuildOverlay(ctx, patch, r.temp)
	if err != nil {
		return err
	}
	binary, err := agents.Build(ctx, r.temp, agents.BuildOptions{Flags: []string{"-overlay", overlay}})
	if err != nil {
		return err
	}
	got, err := r.test(ctx, s, binary)
	if err != nil {
		return err
	}
	fmt.Print(got.failureOutput())
	if !slices.ContainsFunc(got.failures(), func(test string) bool { return s.accepted[test] == "" }) {
		return fmt.Errorf("%s did not notice the change; skips: %q", m[2], got.skips())
	}
	fmt.Printf("ok   %s %s caught %s\n", s.dir, m[2], filepath.Base(patch))
	return nil
}
