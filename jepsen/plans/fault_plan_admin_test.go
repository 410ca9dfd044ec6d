//go:build linux

package plans

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

// rejoin makes a node drop its replica of a keyspace, and fetch it again.
func (r *faultRun) rejoin(s operator.Step) (skipped string) {
	features, _ := r.scope(s, true)
	at, keyspace := r.operatorAt(s), features[0].keyspace
	if keyspace == stateSpace || len(r.nodes) < 2 {
		return "there is no other replica of an eventual keyspace"
	}
	defer r.workIfBusy(s)()
	r.succeed(at, "keyspace", "leave", keyspace)
	r.succeed(at, "keyspace", "join", keyspace)
	r.succeed(at, "keyspace", "allow-drops", keyspace)
	for _, f := range features {
		r.cover(f.name, s)
	}
	return ""
}

// salvage damages one stored value of a node. The other nodes have all data, so nothing may be lost.
func (r *faultRun) salvage(s operator.Step) (skipped string) {
	if len(r.nodes) < 2 {
		return "the node has the only copy"
	}
	r.serial++
	n, value := r.operatorAt(s), uniqueValue(r.serial)
	r.succeed(n, "put", eventualSpace+"/damaged", value, "--acks", "all", "--durable")
	r.succeed(n, "put", eventualSpace+"/intact", "1", "--durable") // damage at the end of a log looks like a crash
	r.endLastingFault()
	r.takeDown(n, s)
	r.oracle.Crash(n.name, time.Now())
	r.allowLoss()
	r.historyAtRisk = true
	for path, data := range n.disk().Snapshot().Files() {
		for _, offset := range findValue(data, value) {
			data[offset] ^= 1
			r.writeFile(filepath.Join(n.disk().Dir, path), string(data))
		}
	}
	r.succeed(n, "salvage", n.disk().Dir, "--yes")
	kept, _ := filepath.Glob(filepath.Join(n.disk().Dir, "damaged-*")) // Glob fails only for an invalid pattern
	if len(kept) != 1 {
		r.failf(operator.Incomplete, "salvage has kept the damaged files of %s in %q, want one directory", n, kept)
	}
	if err := os.RemoveAll(kept[0]); err != nil {
		r.t.Fatal(err)
	}
	r.start(n)
	r.awaitReady(n)
	r.retry(operator.LostWrite, featureTimeout, func(ctx context.Context) error {
		e, err := getEntry(ctx, n, &feature{keyspace: eventualSpace}, "damaged")
		if err == nil && string(e.Value) != value {
			err = fmt.Errorf("after salvage, %s has %q, want %q", n, e.Value, value)
		}
		return err
	})
	return ""
}

func (r *faultRun) reload(s operator.Step) (skipped string) {
	at := r.operatorAt(s)
	defer r.workIfBusy(s)()
	r.succeed(at, "reload")
	return ""
}

// rotateToken replaces a client's access token by mistake, undoes that, issues a certificate, and removes the client.
func (r *faultRun) rotateToken(s operator.Step) (skipped string) {
	if !r.plan.Secured {
		return "open cluster"
	}
	at, name := r.operatorAt(s), fmt.Sprint("client-", r.reached)
	issue := func() string {
		return strings.TrimSpace(r.succeed(at, "token", name, "--read", eventualSpace, "--valid", "10000h", "-o", "raw").stdout)
	}
	expect := func(token string, want error) {
		for _, n := range r.nodes {
			r.retry(operator.Incomplete, featureTimeout, func(ctx context.Context) error {
				c := r.dial("https://"+n.sys.Machine.Host.Addr(apiPort), token)
				defer c.Close()
				if _, err := c.Settings(ctx, eventualSpace); !errors.Is(err, want) {
					return fmt.Errorf("a read with an access token at %s: got error %v, want %v", n, err, want)
				}
				return nil
			})
		}
	}
	first, second := issue(), issue()
	r.succeed(at, "token", name, "--undo")
	r.endLastingFault()
	expect(first, nil)
	expect(second, client.ErrDenied)
	if s.Has(operator.FullDisk) {
		r.awaitRecovery()
		at.disk().SetFree(0)
		res := r.run(at, "token", name, "--only", "--read", mainSpace)
		at.diskFreed.Store(time.Now().UnixNano())
		at.disk().SetFree(nodetest.DiskSize)
		r.extendFaults(0)
		if res.code == codeOK {
			r.failf(operator.Incomplete, "%s reports that it has changed a permission on a full disk", at)
		}
		expect(first, nil) // the failed command must have no effect
	}
	if s.Has(operator.Lagging) && r.contact(at) != nil {
		r.awaitRecovery()
		outdated := r.contact(at)
		f := r.inject(operator.Step{Procedure: operator.Fault, Kind: "cut"}, []*managedNode{outdated}, false)
		r.require(r.run(at, "token", name, "--only", "--read", mainSpace))
		r.require(r.run(outdated, "token", name, "--read", eventualSpace)) // as a playbook repeats it
		f.heal()
		r.extendFaults(0)
		expect(first, client.ErrDenied)
		r.succeed(at, "token", name, "--read", eventualSpace)
	}
	r.succeed(at, "cert", name)
	expect(first, nil) // for another hour
	r.succeed(at, "token", "rm", name)
	expect(first, client.ErrDenied)
	return ""
}

// freeze ends a hold while its keyspace is frozen. The held key must disappear all the same.
func (r *faultRun) freeze(s operator.Step) (skipped string) {
	at, key := r.operatorAt(s), fmt.Sprint("held-", r.reached)
	r.succeed(at, "put", presenceSpace+"/writable", "1") // ends a fault during which the node rejects writes
	var hold client.Hold
	r.retry(operator.Unavailable, featureTimeout, func(ctx context.Context) (err error) {
		hold, err = at.conn.Hold(ctx, client.HoldEntry{Keyspace: presenceSpace, Key: key, Value: []byte("1")})
		return err
	})
	r.succeed(at, "keyspace", "freeze", presenceSpace)
	r.notef("end the hold at %s: %v", at, hold.Close())
	r.succeed(at, "keyspace", "thaw", presenceSpace)
	r.endLastingFault()
	for _, n := range r.nodes {
		r.retry(operator.Incomplete, featureTimeout, func(ctx context.Context) error {
			e, err := getEntry(ctx, n, &feature{keyspace: presenceSpace}, key)
			if len(e.Value) > 0 {
				return fmt.Errorf("%s still has the key whose hold has ended", n)
			}
			return err
		})
	}
	return ""
}

// releaseLock frees a lock by force. Its holder must notice, and the oracle checks the other locks.
func (r *faultRun) releaseLock(s operator.Step) (skipped string) {
	at, name := r.operatorAt(s), fmt.Sprint("stuck-", r.reached)
	r.succeed(at, "put", mainSpace+"/"+name, "1") // ends a fault that leaves the node without a quorum
	var held client.Held
	r.retry(operator.Unavailable, featureTimeout, func(ctx context.Context) error {
		ks, err := at.conn.Strong(ctx, mainSpace)
		if err == nil {
			held, err = ks.Lock(ctx, name, &client.LockOptions{TTL: 30 * time.Second})
		}
		return err
	})
	if res := r.attempt(at, "locks", "release", mainSpace+"/"+name, "--yes"); res.code != codeNotFound { // a repetition may find it free
		r.require(res)
	}
	select {
	case <-held.Lost():
	case <-time.After(time.Minute):
		r.failf(operator.Incomplete, "the holder still has the lock that was released")
	}
	return ""
}

// copyRedis copies the keys of a Redis client from one node to an empty database at another node.
func (r *faultRun) copyRedis(s operator.Step) (skipped string) {
	r.verifyFeatures() // the manual says to stop the writers first
	f, from, to, db := r.feature(redisFeature), r.operatorAt(s), r.contact(), 1+r.reached
	url := func(n *managedNode, db int) string {
		return fmt.Sprintf("redis://%s/%d", n.sys.Machine.Host.Addr(redisPort), db)
	}
	r.succeed(from, "copy-redis", url(from, 0), url(to, db), "--match", f.prefix+"*")
	r.copied = r.copied.With(f.model[staticKey].Final()...)
	for _, key := range f.keys() {
		r.retry(operator.Incomplete, featureTimeout, func(ctx context.Context) error {
			got, err := r.askRedis(ctx, to, appSpace, fmt.Sprint("SELECT ", db), "GET "+f.prefix+key)
			if want := f.model[key].Final(); err == nil && !slices.Contains(want, got) {
				err = fmt.Errorf("the copy of key %s is %q, want one of %q", key, got, want)
			}
			return err
		})
	}
	return ""
}

// deleteUnsearchable deletes the incomplete Raft directories that an erasure has named, as it advises. It reports
// whether there were any.
func (r *faultRun) deleteUnsearchable(res result) (deleted bool) {
	for _, n := range r.nodes {
		dirs, _ := filepath.Glob(filepath.Join(n.disk().Dir, "strong", "incomplete-*")) // Glob fails only for an invalid pattern
		for _, dir := range dirs {
			if !strings.Contains(res.stdout+res.stderr, dir) {
				continue
			}
			r.notef("delete %s", dir)
			if err := os.RemoveAll(dir); err != nil {
				r.t.Fatal(err)
			}
			deleted = true
		}
	}
	return deleted
}
