package failpoint

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"
)

// served is a registry with two points, as a process has it that was started with armed. Its end is counted, and
// panics: nothing behind the point may be done.
func served(t *testing.T, armed ...string) (*registry, Client, *int) {
	t.Helper()
	dir, err := os.MkdirTemp("", "fp") // the path of a socket is short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	ends := 0
	r := newRegistry([]Point{{Name: "a.one"}, {Name: "a.two", Fails: true}})
	r.end = func() { ends++; panic("ended") }
	environment := make(map[string]string)
	for _, v := range Environment(dir, armed...) {
		name, value, _ := strings.Cut(v, "=")
		environment[name] = value
	}
	if err := r.start(environment[envArmed], environment[envDir]); err != nil {
		t.Fatal(err)
	}
	return r, Client{dir, os.Getpid()}, &ends
}

// dies reports whether a hit ends the process.
func dies(r *registry, name string) (died bool) {
	defer func() { died = recover() != nil }()
	r.hit(name)
	return false
}

func TestArmedFromTheStart(t *testing.T) {
	r, c, ends := served(t, "a.one=kill@2", "a.two=error")
	if err := r.hit("a.two"); !errors.Is(err, ErrInjected) {
		t.Errorf("an armed error: %v", err)
	}
	if dies(r, "a.one") {
		t.Fatal("died at the first hit")
	}
	if name, _, err := c.Killed(); name != "" || err != nil {
		t.Errorf("killed at %q before it was: %v", name, err)
	}
	if !dies(r, "a.one") || *ends != 1 {
		t.Fatalf("lives after the second hit")
	}
	if name, hits, err := c.Killed(); name != "a.one" || hits != 2 || err != nil {
		t.Errorf("killed at %q, hit %d: %v", name, hits, err)
	}
	// The next process may have the same pid.
	if err := newRegistry(nil).start("", c.Dir); err != nil {
		t.Fatal(err)
	}
	if name, _, err := c.Killed(); name != "" || err != nil {
		t.Errorf("the next process was killed at %q: %v", name, err)
	}
}

func TestControl(t *testing.T) {
	r, c, _ := served(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	hit := func(want bool) {
		t.Helper()
		if err := r.hit("a.two"); (err != nil) != want {
			t.Errorf("%v, want an error: %v", err, want)
		}
	}
	hit(false)
	if err := c.Arm(ctx, "a.two", "error"); err != nil {
		t.Fatal(err)
	}
	hit(true)
	hit(true)
	if hits, err := c.Disarm(ctx, "a.two"); err != nil || hits != 3 {
		t.Fatalf("disarmed after %d hits, %v, want 3", hits, err)
	}
	hit(false)
	_, unknown := c.Disarm(ctx, "a.three")
	for what, err := range map[string]error{
		"an unknown point":             c.Arm(ctx, "a.three", "kill"),
		"an unknown point, disarmed":   unknown,
		"an unknown action":            c.Arm(ctx, "a.one", "explode"),
		"an error where none is taken": c.Arm(ctx, "a.one", "error"),
		"no action":                    c.Arm(ctx, "a.one", ""),
	} {
		if err == nil || !strings.Contains(err.Error(), "failpoint") {
			t.Errorf("%s: %v", what, err)
		}
	}
	if _, err := (Client{t.TempDir(), 1}).Disarm(ctx, "a.one"); err == nil {
		t.Error("a process without failpoints answered")
	}
}

func TestBadEnvironment(t *testing.T) {
	for _, armed := range []string{"a.one", "a.three=kill", "a.one=explode", "a.one=error", "a.one=kill a.two=kill@0"} {
		r := newRegistry([]Point{{Name: "a.one"}, {Name: "a.two", Fails: true}})
		if err := r.start(armed, ""); !errors.Is(err, errSetting) {
			t.Errorf("%q: %v", armed, err)
		}
	}
	if err := newRegistry(nil).start("", "/does/not/exist"); err == nil {
		t.Error("a directory that does not exist was taken")
	}
}
