package failpoint

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"
)

// startRegistry starts a registry with two points, with the environment of a process
// launched with the given NAME=ACTION pairs. Instead of killing the process, the
// registry increments the returned counter and panics, so that no code after the point
// runs.
func startRegistry(t *testing.T, armed ...string) (*registry, Client, *int) {
	t.Helper()
	dir, err := os.MkdirTemp("", "fp") // t.TempDir can be too long for a socket path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	kills := 0
	r := newRegistry([]Point{{Name: "a.one"}, {Name: "a.two", Fails: true}})
	r.kill = func() { kills++; panic("ended") }
	environment := make(map[string]string)
	for _, v := range Environment(dir, armed...) {
		name, value, _ := strings.Cut(v, "=")
		environment[name] = value
	}
	if err := r.start(environment[envArmed], environment[envDir]); err != nil {
		t.Fatal(err)
	}
	return r, Client{dir, os.Getpid()}, &kills
}

// dies reports whether hitting the named point would kill the process.
func dies(r *registry, name string) (died bool) {
	defer func() { died = recover() != nil }()
	r.hit(name)
	return false
}

func TestArmedAtStartup(t *testing.T) {
	r, c, kills := startRegistry(t, "a.one=kill@2", "a.two=error")
	if err := r.hit("a.two"); !errors.Is(err, ErrInjected) {
		t.Errorf("got %v, want ErrInjected", err)
	}
	if dies(r, "a.one") {
		t.Fatal("died at the first hit")
	}
	if name, _, err := c.Killed(); name != "" || err != nil {
		t.Errorf("before the kill: Killed() = %q, %v, want none", name, err)
	}
	if !dies(r, "a.one") || *kills != 1 {
		t.Fatalf("survived the second hit")
	}
	if name, hits, err := c.Killed(); name != "a.one" || hits != 2 || err != nil {
		t.Errorf("killed at %q, hit %d: %v", name, hits, err)
	}
	// A later process may reuse the PID, and must not inherit the record.
	if err := newRegistry(nil).start("", c.Dir); err != nil {
		t.Fatal(err)
	}
	if name, _, err := c.Killed(); name != "" || err != nil {
		t.Errorf("for the next process: Killed() = %q, %v, want none", name, err)
	}
}

func TestControl(t *testing.T) {
	r, c, _ := startRegistry(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	hit := func(want bool) {
		t.Helper()
		if err := r.hit("a.two"); (err != nil) != want {
			t.Errorf("got %v, want an error: %v", err, want)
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
		"an unknown point":                   c.Arm(ctx, "a.three", "kill"),
		"disarming an unknown point":         unknown,
		"an unknown action":                  c.Arm(ctx, "a.one", "explode"),
		"an error at a point that calls Hit": c.Arm(ctx, "a.one", "error"),
		"no action":                          c.Arm(ctx, "a.one", ""),
	} {
		if err == nil || !strings.Contains(err.Error(), "failpoint") {
			t.Errorf("%s: %v", what, err)
		}
	}
	if _, err := (Client{t.TempDir(), 1}).Disarm(ctx, "a.one"); err == nil {
		t.Error("Disarm succeeded for a process without failpoints")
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
		t.Error("start accepted a directory that does not exist")
	}
}
