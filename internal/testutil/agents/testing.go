package agents

import "testing"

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
