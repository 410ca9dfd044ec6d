package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// sample is a module with one package for each way in which go test can end.
var sample = map[string]string{
	"go.mod":               "module sample\ngo 1.26\n",
	"untested/untested.go": "package untested",
	"broken/a_test.go":     "package broken\nvar _ = undeclared",
	"passing/a_test.go": `package passing
		import "testing"
		func TestPass(t *testing.T) { t.Log("log of a passing test") }
		func TestSkip(t *testing.T) { t.Skip("SKIPPED: there is no helm") }`,
	"edited/page": "right",
	// The test breaks its input after it has read it. Go caches nothing if an input is less than 2 s old.
	"edited/a_test.go": `package edited
		import ("os"; "testing"; "time")
		func TestPage(t *testing.T) {
			if page, _ := os.ReadFile("page"); string(page) != "right" { t.Fatal("broken page") }
			os.WriteFile("page", []byte("wrong"), 0o600)
			time.Sleep(2100 * time.Millisecond)
		}`,
	"failing/a_test.go": `package failing
		import "testing"
		func TestPass(t *testing.T) { t.Log("log of a passing test") }
		func TestPrint(t *testing.T) { println("written to stderr") }
		func TestFail(t *testing.T) { t.Log("log of the parent"); t.Run("sub", func(t *testing.T) { t.Error("wrong answer") }) }`,
	"crashing/a_test.go": `package crashing
		import "testing"
		func TestCrash(t *testing.T) { t.Log("log before the crash"); go panic("out of bounds"); select {} }`,
}

func TestRun(t *testing.T) {
	t.Setenv("GOWORK", "off")
	dir := t.TempDir()
	for name, text := range sample {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		args   string
		passes bool
		want   []string
	}{
		{"./untested ./passing -count 1", true, []string{"ok   sample/passing", "[1/1]", "skipped in sample/passing: SKIPPED: there is no helm", "PASS: 1 tests passed, 0 failed and 1 skipped in 1 packages"}},
		{"./passing", true, nil},
		{"./passing", true, []string{"cached: 1 packages", "SKIPPED: there is no helm", "PASS: 1 tests passed, 0 failed and 1 skipped in 1 packages"}},
		{"./edited", true, []string{"page changed during the run"}},
		{"./edited", false, []string{"broken page"}},
		{"./failing", false, []string{"log of the parent", "wrong answer", "written to stderr", "failed: sample/failing TestFail\n", "FAIL: 2 tests passed, 1 failed"}},
		{"./crashing", false, []string{"log before the crash", "panic: out of bounds", "failed: sample/crashing"}},
		{"./broken", false, []string{"undefined: undeclared", "failed: sample/broken"}},
		{"./passing -count many", false, []string{"failed: go test: exit status"}},
	} {
		t.Run(c.args, func(t *testing.T) {
			var out strings.Builder
			args := append([]string{"-C", dir}, strings.Fields(c.args+" -vet=off")...)
			if got := run(args, &out); got != c.passes {
				t.Errorf("passed: got %v, want %v", got, c.passes)
			}
			for _, want := range c.want {
				if !strings.Contains(out.String(), want) {
					t.Errorf("the output lacks %q:\n%s", want, &out)
				}
			}
			for _, noise := range []string{"untested", "log of a passing test", "=== RUN"} {
				if strings.Contains(out.String(), noise) {
					t.Errorf("the output contains %q:\n%s", noise, &out)
				}
			}
		})
	}
}

func TestStatusWhileNothingFinishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		events, w := io.Pipe()
		go func() {
			defer w.Close()
			time.Sleep(statusInterval + statusInterval/2)
			io.WriteString(w, `{"Action": "start", "Package": "`+modulePrefix+`node"}`+"\n")
			time.Sleep(statusInterval)
		}()
		var out strings.Builder
		newReport(&out, 1).follow(events)
		if want := "...  20s: compiling\n...  40s: running node\n"; out.String() != want {
			t.Errorf("got %q, want %q", &out, want)
		}
	})
}
