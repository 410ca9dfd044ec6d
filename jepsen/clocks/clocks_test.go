//go:build linux && integration

package clocks

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A binary built with the patched time package sees the faults in its wall clock, but
// not in its monotonic clock.
func TestClock(t *testing.T) {
	tier.RequireLong(t) // patching package time forces a rebuild of every dependency
	dir := t.TempDir()
	program, err := build(t.Context(), dir, "", "./testdata/probe")
	if err != nil {
		t.Fatal(err)
	}
	c, err := New(filepath.Join(dir, "clock"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	cmd := exec.CommandContext(t.Context(), program)
	cmd.Env = append(os.Environ(), c.Env())
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		in.Close()
		if err := cmd.Wait(); err != nil {
			t.Error(err)
		}
	}()
	// off asks the probe how far its wall clock is ahead of its monotonic clock, and
	// checks that the monotonic clock is unaffected.
	off := func() time.Duration {
		t.Helper()
		var wall, mono int64
		if _, err := io.WriteString(in, "\n"); err != nil {
			t.Fatal(err)
		}
		if _, err := fmt.Fscan(out, &wall, &mono); err != nil {
			t.Fatal(err)
		}
		if mono < int64(time.Millisecond) || mono > int64(time.Minute) {
			t.Errorf("monotonic time since the probe started is %v, want between 1ms and 1m", time.Duration(mono))
		}
		return time.Duration(wall - mono)
	}
	near := func(d, want time.Duration) bool { return (d - want).Abs() < 100*time.Millisecond } // NTP may adjust the host's clock during the test
	if d := off(); !near(d, 0) {
		t.Errorf("clock without a fault is off by %v", d)
	}
	for _, by := range []time.Duration{time.Hour, -time.Hour, -1500 * time.Millisecond, 0} {
		if err := c.Set(Skew{By: by}); err != nil {
			t.Fatal(err)
		}
		before, _ := c.Reads()
		if d := off(); !near(d, by) {
			t.Errorf("after setting an offset of %v, the clock is off by %v", by, d)
		}
		if times, applied := c.Reads(); times == before || applied != by {
			t.Errorf("after setting an offset of %v: recorded %d reads, last offset %v", by, times-before, applied)
		}
	}
	if err := c.Set(Skew{Drift: 1e6}); err != nil { // the clock runs twice as fast
		t.Fatal(err)
	}
	first := off()
	time.Sleep(50 * time.Millisecond)
	if second := off(); second < first+50*time.Millisecond {
		t.Errorf("drift: ahead by %v, and after 50 ms by %v", first, second)
	}
	if err := c.Set(Skew{Strobe: time.Hour, Every: 5 * time.Millisecond}); err != nil {
		t.Fatal(err)
	}
	var ahead, right bool
	for !ahead || !right { // bounded only by the test timeout
		d := off()
		if ahead, right = ahead || near(d, time.Hour), right || near(d, 0); !near(d, 0) && !near(d, time.Hour) {
			t.Fatalf("strobe: off by %v", d)
		}
	}
}
