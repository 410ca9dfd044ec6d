package failpoint

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
)

const (
	envArmed = "MESHKV_FAILPOINTS"
	envDir   = "MESHKV_FAILPOINTS_DIR"

	// Names of the per-process files in MESHKV_FAILPOINTS_DIR, formatted with the PID.
	socketFile = "control-%d"
	killedFile = "killed-%d"
)

// A registry holds the failpoints of one process. It is safe for concurrent use.
type registry struct {
	points     map[string]*point // by name; immutable
	killedPath string            // path of the file that records the fatal failpoint; set by start
	kill       func()            // kills the process and does not return
}

// A point is the run-time state of a failpoint. Hitting an unarmed point costs only a
// map lookup and an atomic increment.
type point struct {
	Point
	hits  atomic.Uint64
	armed atomic.Bool

	mu     sync.Mutex // protects action
	action *action    // nil if the point is not armed
}

func newRegistry(all []Point) *registry {
	r := &registry{points: make(map[string]*point, len(all)), kill: die}
	for _, p := range all {
		r.points[p.Name] = &point{Point: p}
	}
	return r
}

// die kills the process like kill -9. It never returns, so no code after the failpoint
// runs.
func die() {
	if self, err := os.FindProcess(os.Getpid()); err == nil {
		_ = self.Kill() // cannot fail for our own process
	}
	select {}
}

// arm replaces the action of the named point, or disarms it if text is empty. It
// returns the point's hit count.
func (r *registry) arm(name, text string) (hits uint64, err error) {
	p := r.points[name]
	if p == nil {
		return 0, fmt.Errorf("%w: unknown point %q", errSetting, name)
	}
	var a *action
	if text != "" {
		if a, err = parseAction(text); err != nil {
			return 0, err
		}
		if a.fails && !p.Fails {
			return 0, fmt.Errorf("%w: %s does not support the error action", errSetting, name)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.action = a
	p.armed.Store(a != nil)
	return p.hits.Load(), nil
}

// hit counts a hit of the named point, and injects its fault if it is armed and due.
func (r *registry) hit(name string) error {
	p := r.points[name]
	if p == nil {
		panic("failpoint: " + name + " is not in Points")
	}
	hits := p.hits.Add(1)
	if !p.armed.Load() {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.action == nil || !p.action.fires() {
		return nil
	}
	if !p.action.fails {
		r.recordKill(name, hits) // mu is held, so only one of several concurrent hits is recorded
		r.kill()
	}
	return fmt.Errorf("%w at %s", ErrInjected, name)
}

// recordKill records which point is about to kill the process, in a file that outlives
// it or on stderr.
func (r *registry) recordKill(name string, hits uint64) {
	text := fmt.Sprintf("%s %d\n", name, hits)
	if r.killedPath == "" {
		os.Stderr.WriteString("failpoint: killed at " + text)
		return
	}
	if err := os.WriteFile(r.killedPath, []byte(text), 0o600); err != nil {
		os.Stderr.WriteString("failpoint: killed at " + name + ", but cannot record it: " + err.Error() + "\n")
	}
}

// start arms the failpoints in the argument armed, a list of NAME=ACTION pairs. If dir
// is not empty, start also serves the control socket in that directory.
func (r *registry) start(armed, dir string) error {
	for _, setting := range strings.Fields(armed) {
		name, text, ok := strings.Cut(setting, "=")
		if !ok || text == "" {
			return fmt.Errorf("%s: %w: %q is not NAME=ACTION", envArmed, errSetting, setting)
		}
		if _, err := r.arm(name, text); err != nil {
			return fmt.Errorf("%s: %w", envArmed, err)
		}
	}
	if dir == "" {
		return nil
	}
	self := Client{Dir: dir, Pid: os.Getpid()}
	r.killedPath = self.killedPath()
	if err := errors.Join(removeStale(r.killedPath), r.listen(self.socketPath())); err != nil {
		return fmt.Errorf("%s: %w", envDir, err)
	}
	return nil
}
