//go:build linux

package plans

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

const (
	// catchUpTime is how soon a ready node must show a change at a peer that it reaches. It
	// includes one interval of a health check.
	catchUpTime = 3 * time.Second
	// featureTimeout is how long a feature may take to recover. "files sync" retries within a minute.
	featureTimeout = 90 * time.Second
	// checkTimeout bounds one check of a feature. An endpoint may wait for 7 s before it explains an error.
	checkTimeout = 15 * time.Second
	// failedWriteLifetime bounds how long a node keeps trying a write whose client has given up.
	failedWriteLifetime = 30 * time.Second
)

// verifyFeatures ends all faults, and checks that every node shows what the models allow.
func (r *faultRun) verifyFeatures() {
	r.endLastingFault()
	if len(r.features) == 0 {
		return
	}
	r.pass(time.Until(r.faultsEnd))
	r.updateHosts()
	r.checkDigests(operator.Diverged, featureTimeout, r.nodes, r.featureSpaces())
	time.Sleep(time.Second) // for the hosts' processes
	for _, f := range r.features {
		r.awaitFeature(f, func(ctx context.Context) error { return r.inspect(ctx, f) })
	}
	for _, f := range r.features {
		f.inScope = false
	}
	r.unverified = r.unverified[max(len(r.unverified)-1, 0):]
	if v := r.oracle.Violation(); v != nil {
		panic(v)
	}
}

// verifyUnlessFaulty calls verifyFeatures unless a fault is in effect, and reports whether it did.
func (r *faultRun) verifyUnlessFaulty() bool {
	healthy := !time.Now().Before(r.faultsEnd)
	if healthy {
		r.verifyFeatures()
	}
	return healthy
}

// A wrongValue is an answer that a feature's model does not allow.
type wrongValue struct{ error }

// awaitFeature repeats a check until it passes. If an error lasts, the operator follows its advice,
// which must cure it. That does not excuse a command that has left the feature broken.
func (r *faultRun) awaitFeature(f *feature, check func(context.Context) error) {
	err, brokenByCommand := poll(featureTimeout, checkTimeout, check), f.inScope
	if err != nil && r.followError(r.contact(), err.Error()) {
		if after := poll(featureTimeout, checkTimeout, check); after != nil {
			err = fmt.Errorf("%w, after following the advice in: %v", after, err)
		} else if !brokenByCommand {
			err = nil
		}
	}
	if err == nil {
		return
	}
	rule := operator.OutOfScope
	switch {
	case !errors.As(err, new(wrongValue)):
		rule = operator.NoRecovery
	case f.inScope:
		rule = operator.Incomplete
	}
	r.failf(rule, "%s after %v: %v", f.name, r.unverified, err)
}

// inspect reads a feature at all nodes. If they agree with each other and with the model, it confirms the values.
func (r *faultRun) inspect(ctx context.Context, f *feature) error {
	values := make(map[string]string)
	for i, n := range r.nodes {
		if f.judge != nil {
			if err := f.judge(ctx, r.hosts[n], r.nodes); err != nil {
				return fmt.Errorf("at %s: %w", n, err)
			}
		}
		for _, key := range f.keys() {
			got, err := f.read(ctx, n, key)
			if err != nil {
				return err
			}
			if i > 0 && got != values[key] {
				return wrongValue{fmt.Errorf("key %s is %q at %s, but %q at %s", key, got, n, values[key], r.nodes[0])}
			}
			values[key] = got
		}
	}
	if f.audit != nil {
		if err := f.audit(ctx); err != nil {
			return err
		}
	}
	for key, value := range values {
		if time.Since(r.lastFailedWrite) > failedWriteLifetime {
			f.model[key].Abandon()
		}
		f.model[key].Confirm(value)
	}
	return nil
}

// read returns a key's value at a node, which must have received all changes.
func (f *feature) read(ctx context.Context, n *managedNode, key string) (string, error) {
	got, err := f.get(ctx, n, key)
	if err != nil {
		return "", fmt.Errorf("read key %s at %s: %w", key, n, err)
	}
	if want := f.model[key].Final(); !slices.Contains(want, got) {
		return "", wrongValue{fmt.Errorf("key %s is %q at %s, want one of %q", key, got, n, want)}
	}
	return got, nil
}

// checkFeaturesWork checks that every client can write, and that all nodes show the result.
func (r *faultRun) checkFeaturesWork() {
	for _, w := range r.work() {
		r.awaitFeature(w.feature, func(ctx context.Context) error {
			if w.err != nil {
				w.execute(ctx)
				r.recordWrite(w)
			}
			return w.err
		})
	}
	r.verifyFeatures()
}

// checkCurrent checks, during a fault, that the ready nodes among some that reach each other show each other's changes.
func (r *faultRun) checkCurrent(connected []*managedNode) {
	connected = slices.DeleteFunc(slices.Clone(connected), func(n *managedNode) bool { return !n.ready() })
	if len(connected) < 2 || len(r.features) == 0 {
		return
	}
	writes := r.startWork(connected)()
	time.Sleep(catchUpTime)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, n := range connected {
		require := func(f *feature, err error) {
			if err != nil && n.ready() {
				r.failf(operator.Stale, "%s at %s during %v: %v", f.name, n, r.unverified, err)
			}
		}
		for _, w := range writes {
			if w.err == nil && !w.touches && w.keyspace != stateSpace {
				_, err := w.read(ctx, n, w.key)
				require(w.feature, err)
			}
		}
		for _, f := range r.features {
			if f.judge != nil && f.keyspace != stateSpace {
				require(f, f.judge(ctx, r.hosts[n], connected))
			}
		}
	}
}

// checkCutOff checks the features on a host whose node reaches no other node.
func (r *faultRun) checkCutOff(n *managedNode) {
	for _, f := range r.features {
		if f.judgeCutOff == nil {
			continue
		}
		if err := f.judgeCutOff(r.hosts[n]); err != nil {
			r.failf(operator.SilentlyStale, "%s at %s during %v: %v", f.name, n, r.unverified, err)
		}
	}
}

func (n *managedNode) ready() bool {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	status, err := n.conn.Status(ctx)
	return err == nil && status.Ready
}

// placeholder matches an argument that the reader of a suggested command must fill in.
var placeholder = regexp.MustCompile(`\b[A-Z]{2,}\b|…`)

// wayBack matches the line with the command that reverts a repair, which is not advice.
var wayBack = regexp.MustCompile(`to undo this, run: .*`)

// followError runs the commands that an error suggests, as printed, and reports whether there was one.
// The next check of the features shows whether they have lost anything.
func (r *faultRun) followError(at *managedNode, message string) (followed bool) {
	for _, args := range operator.SuggestedCommands(display.OneLine(wayBack.ReplaceAllString(message, ""))) {
		if slices.ContainsFunc(args, placeholder.MatchString) || !r.applies(args) {
			continue
		}
		followed = true
		res := r.runAtServerIfDenied(at, args...)
		if res.code == codeUsage {
			r.failf(operator.UselessAdvice, "'meshkv %s' does not work as printed: %v: %s", strings.Join(args, " "), res.err(), message)
		}
		if i := slices.Index(args, "--consul-prefix"); i >= 0 && res.code == codeOK {
			r.finishMove(at, args[i+1])
		}
	}
	return followed
}
