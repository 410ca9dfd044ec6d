package agents

import (
	"context"
	"os"
	"sync"
	"testing"
)

// A SharedBinary is built at most once, for all tests of a package:
//
//	var binary agents.SharedBinary
//
//	func TestMain(m *testing.M) {
//		defer binary.Remove()
//		m.Run()
//	}
type SharedBinary struct {
	// Build builds the binary into dir, and returns its path. Default: [Binary].
	Build func(ctx context.Context, dir string) (string, error)

	once      sync.Once
	dir, path string
	err       error
}

// Get returns the path of the binary, which the first call builds.
func (b *SharedBinary) Get(ctx context.Context) (string, error) {
	b.once.Do(func() {
		build := b.Build
		if build == nil {
			build = Binary
		}
		if b.dir, b.err = os.MkdirTemp("", "meshkv-binary-"); b.err == nil {
			b.path, b.err = build(ctx, b.dir)
		}
	})
	return b.path, b.err
}

// Path is like [SharedBinary.Get], but fails the test on an error.
func (b *SharedBinary) Path(t testing.TB) string {
	t.Helper()
	path, err := b.Get(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// Remove deletes the binary, if it has been built.
func (b *SharedBinary) Remove() { os.RemoveAll(b.dir) }

// StartForTest starts the daemon, and fails the test if it cannot. When the test ends, the
// daemon is killed, and the end of its log is printed if the test has failed.
func (d *Daemon) StartForTest(t testing.TB) {
	t.Helper()
	if err := d.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		d.Kill()
		if t.Failed() {
			t.Logf("--- log of %s\n%s", d.Name, d.Tail())
		}
	})
}

// StartForTest is like [Daemon.StartForTest], for an agent.
func (a *Agent) StartForTest(t testing.TB) {
	t.Helper()
	a.setArgs()
	a.Daemon.StartForTest(t)
}

// NewForTest is like [New], but fails the test on an error. When the test ends, the cluster
// is closed, and the ends of its logs are printed if the test has failed.
func NewForTest(t testing.TB, o Options) *Cluster {
	t.Helper()
	c, err := New(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(c.Logs())
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}
