package commands

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/managed"
	strongprogram "github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A recordKind says how to write a kind of record, and what a user may expect of a repair.
type recordKind struct {
	name   string // the start of its keys
	suffix string // their end
	strong bool
	write  func(r *repairBed, key string, version int64)

	owned     bool // a repair must neither overwrite nor delete it
	bound     bool // it ends with its node or lease session, and never returns
	mayBeLeft bool // a repair may list it instead of restoring it
	notInText bool // an export cannot represent it
}

// updating returns a recordKind.write that applies one change.
func updating(change func(version int64) client.Change) func(*repairBed, string, int64) {
	return func(r *repairBed, key string, version int64) {
		c := change(version)
		c.Key = key
		_, err := r.ks.Update(r.t.Context(), []client.Change{c}, nil)
		r.check(err)
	}
}

// stepping returns a recordKind.write that runs step, with a new lease session if that is not nil.
func stepping(step strongprogram.Step, session *client.SessionSpec) func(*repairBed, string, int64) {
	return func(r *repairBed, key string, version int64) {
		s := step
		s.Key, s.Value = key, versionText(version)
		if session != nil {
			s.Session = uint64(r.strongCall(&client.StrongCall{Kind: client.CallGrant, TTL: time.Hour.Milliseconds(), Spec: *session}).Session)
		}
		steps := []strongprogram.Step{{Op: strongprogram.OpDelete, Key: key}, s}
		r.strongCall(&client.StrongCall{Kind: client.CallProgram, Program: &strongprogram.Program{Steps: steps}})
	}
}

func versionText(version int64) []byte { return fmt.Appendf(nil, "v%d", version) }

func putOf(version int64) client.Change {
	return client.Change{Verb: client.VerbPut, Value: versionText(version)}
}

var inAnHour = strongprogram.Expiry{Kind: strongprogram.After, Millis: time.Hour.Milliseconds()}

var recordKinds = []recordKind{
	{name: "plain", write: updating(putOf)},
	{name: "expiring", write: updating(func(v int64) client.Change {
		return client.Change{Verb: client.VerbPut, Value: versionText(v), TTL: time.Hour}
	})},
	{name: "ephemeral", bound: true, write: updating(func(v int64) client.Change {
		return client.Change{Verb: client.VerbPut, Value: versionText(v), Ephemeral: true}
	})},
	{name: "counter", write: updating(func(v int64) client.Change { return client.Change{Verb: client.VerbCounterAdd, N: v} })},
	{name: "incremented", write: updating(func(v int64) client.Change { return client.Change{Verb: client.VerbIncrement, N: v} })},
	{name: "flag", write: updating(func(v int64) client.Change { return client.Change{Verb: client.FlagVerb(false, v == 1)} })},
	{name: "set", write: updating(func(v int64) client.Change {
		return client.Change{Verb: client.VerbSetAdd, Path: []string{string(versionText(v))}}
	})},
	{name: "map", write: updating(func(v int64) client.Change {
		return client.Change{Verb: client.VerbMapPut, Path: []string{"field"}, Value: versionText(v)}
	})},
	{name: "log", mayBeLeft: true, notInText: true, write: updating(func(v int64) client.Change {
		return client.Change{Verb: client.VerbLogAppend, Value: versionText(v)}
	})},
	{name: "bounded", mayBeLeft: true, notInText: true, write: func(r *repairBed, key string, v int64) {
		verb := client.VerbBoundedCreate
		if _, err := r.ks.View(r.t.Context(), key, nil); err == nil {
			verb = client.VerbBoundedAdd
		}
		updating(func(v int64) client.Change { return client.Change{Verb: verb, N: v} })(r, key, v)
	}},
	{name: managed.FilesPrefix + "site/pushes/", owned: true, write: updating(putOf)},
	{name: managed.FilesPrefix + "site/" + managed.FilesChunks, mayBeLeft: true, write: updating(putOf)},

	{name: "plain", strong: true, write: stepping(strongprogram.Step{Op: strongprogram.OpSet}, nil)},
	{name: "expiring", strong: true, write: stepping(strongprogram.Step{Op: strongprogram.OpSet, Expiry: inAnHour}, nil)},
	{name: "flagged", strong: true, write: stepping(strongprogram.Step{Op: strongprogram.OpSet, Flags: 42}, nil)},
	{name: "leased", strong: true, bound: true, write: stepping(strongprogram.Step{Op: strongprogram.OpSet}, &client.SessionSpec{})},
	{name: "acquired", strong: true, owned: true, bound: true, write: stepping(strongprogram.Step{Op: strongprogram.OpAcquire}, &client.SessionSpec{})},
	{name: "semaphore", strong: true, owned: true, mayBeLeft: true, write: stepping(strongprogram.Step{Op: strongprogram.OpSet, Flags: 0xe0f69a2baa414de0}, nil)},
	{name: "nx", strong: true, owned: true, write: stepping(strongprogram.Step{Op: strongprogram.OpSet, LockIndex: 1, Expiry: inAnHour}, nil)},
	{name: "job", suffix: managed.LastStartSuffix, strong: true, owned: true, write: stepping(strongprogram.Step{Op: strongprogram.OpSet}, nil)},
}

// The mistakes that a repair reverts. Each kind of record has one key for each.
const (
	deleted = "-deleted"
	changed = "-changed"
	created = "-created"
)

// A repairKind is a command, and the mistakes that it is meant to revert.
type repairKind struct {
	line         string
	reverts      string
	text         bool // the source is an export
	eventualOnly bool
	before       string // a command that must precede it
}

var repairKinds = []repairKind{
	{line: "undo ks --since TIME", reverts: deleted + changed + created},
	{line: "keyspace rollback ks --to TIME", reverts: deleted + changed + created},
	{line: "keyspace rollback ks EXPORT", reverts: deleted + changed + created, text: true, eventualOnly: true, before: "keyspace freeze ks"},
	{line: "restore BACKUP --wins missing", reverts: deleted},
	{line: "restore BACKUP --wins backup", reverts: deleted + changed},
	{line: "restore BACKUP --wins backup --exact", reverts: deleted + changed + created},
	{line: "import ks EXPORT", reverts: deleted + changed, text: true},
	{line: "import ks EXPORT --prune", reverts: deleted + changed + created, text: true},
}

// fillerKeys makes a repair take several batches.
const fillerKeys = client.MaxUpdateChanges

// A repairBed has the keyspace "ks", and a shell at an agent.
type repairBed struct {
	shell
	t     *testing.T
	conn  *bulk.Conn
	ks    client.Keyspace
	kinds []recordKind // those of the keyspace's mode
}

func newRepairBed(t *testing.T, bed *testbed, strong, text bool) *repairBed {
	agent := bed.cluster.Form(nodetest.Shape{Servers: 1, Agents: 1})[1]
	r := &repairBed{shell: shell{bed, agent}, t: t, conn: &bulk.Conn{Caller: agent.Client(nil)}}
	r.ks = client.NewKeyspace(r.conn, "ks")
	if strong {
		bed.cluster.CreateStrong("ks", 1)
	}
	for _, k := range recordKinds {
		if k.strong == strong && !(text && k.notInText) {
			r.kinds = append(r.kinds, k)
		}
	}
	return r
}

func (r *repairBed) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *repairBed) strongCall(c *client.StrongCall) client.StrongReply {
	reply, err := r.conn.StrongCall(r.t.Context(), "ks", c)
	r.check(err)
	return reply
}

// fill writes the filler keys, and two keys of each kind.
func (r *repairBed) fill() {
	var filler strings.Builder
	for i := range fillerKeys {
		fmt.Fprintf(&filler, "{\"key\":\"filler/%d\",\"value\":\"v\"}\n", i)
	}
	r.do("import ks " + writeFile(r.t, filler.String()))
	for _, k := range r.kinds {
		k.write(r, k.name+deleted+k.suffix, 1)
		first := k
		if k.bound { // a file has the key only if it was not bound then
			first = r.kinds[0]
		}
		first.write(r, k.name+changed+k.suffix, 1)
	}
}

func (r *repairBed) wantKeys(keys []string) {
	for _, key := range keys {
		if _, err := r.ks.Get(r.t.Context(), key, nil); err != nil {
			r.t.Errorf("the live writer's key %s: %v", key, err)
		}
	}
}

// state returns the contents of each key, other than those of the live writer.
func (r *repairBed) state() map[string]string {
	nodetest.Settle(time.Second)
	target, err := r.conn.Open(r.t.Context(), "ks")
	r.check(err)
	state := make(map[string]string)
	for k, err := range target.Contents(r.t.Context()) {
		r.check(err)
		if strings.HasPrefix(k.Key, "live/") {
			continue
		}
		if k.Unexportable != "" {
			e, err := r.ks.Get(r.t.Context(), k.Key, nil)
			r.check(err)
			state[k.Key] = "bound " + string(e.Value)
		}
		for _, c := range k.Changes {
			state[k.Key] += fmt.Sprintf("%v %q %q n=%d flags=%d ttl=%v; ", c.Verb, c.Path, c.Value, c.N, c.Flags, !c.Expires.IsZero())
		}
	}
	return state
}

// writeLive creates keys until the returned function is called, which returns the acknowledged ones.
func (r *repairBed) writeLive() (stop func() []string) {
	ctx, cancel := context.WithCancel(r.t.Context())
	done := make(chan []string)
	go func() {
		var keys []string
		for i := 0; wait.Sleep(ctx, time.Duration(1+i)*time.Millisecond) == nil; i++ {
			key := fmt.Sprint("live/", i)
			if _, err := r.ks.Put(r.t.Context(), key, nil, nil); err == nil {
				keys = append(keys, key)
			} else if !errors.Is(err, client.ErrFrozen) {
				r.t.Errorf("the live writer: %v", err)
			}
		}
		done <- keys
	}()
	return func() []string {
		cancel()
		return <-done
	}
}

// interruptRepeatedly interrupts a command later and later, until it has the time to finish.
func (r *repairBed) interruptRepeatedly(line string) {
	for delay := nodetest.Latency; ; delay += delay / 2 {
		c := r.bed.at(r.m, strings.Fields(line)...).start()
		time.Sleep(delay)
		if c.interrupt().code == codeOK || delay > time.Minute {
			return
		}
		nodetest.Settle(100 * time.Millisecond)
	}
}

// checkResult compares the state after a repair with those before and after the mistakes.
func (r *repairBed) checkResult(repair repairKind, saved, broken, got map[string]string, output string) {
	r.t.Helper()
	for _, k := range r.kinds {
		for _, mistake := range []string{deleted, changed, created} {
			key := k.name + mistake + k.suffix
			restored, left, listed := got[key] == saved[key], got[key] == broken[key], strings.Contains(output, key)
			listed = listed || mistake == created && strings.HasSuffix(repair.line, "--prune") && strings.HasPrefix(key, managed.FilesPrefix) // reserved names are out of its scope
			var ok bool
			switch {
			case !strings.Contains(repair.reverts, mistake), k.bound && mistake != changed:
				ok = left
			case k.owned && mistake != deleted:
				ok = left && listed
			case k.mayBeLeft, k.bound:
				ok = restored || left && listed
			default:
				ok = restored
			}
			if !ok {
				r.t.Errorf("%s is %q; it was %q, and %q before the repair; listed: %v", key, got[key], saved[key], broken[key], listed)
			}
		}
	}
	for i := range fillerKeys {
		if key := fmt.Sprint("filler/", i); got[key] != saved[key] {
			r.t.Fatalf("%s is %q, want %q", key, got[key], saved[key])
		}
	}
}

// Beside a live writer, each repair restores each kind of record, or lists it. Running the repair twice,
// or after interruptions, gives the same result as running it once.
func TestEveryRepairOfEveryRecord(t *testing.T) {
	for _, repair := range repairKinds {
		for _, mode := range []string{client.EventualMode, client.StrongMode} {
			if mode == client.StrongMode && repair.eventualOnly {
				continue
			}
			for _, interrupted := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, %s, interrupted=%v", repair.line, mode, interrupted), func(t *testing.T) {
					runTestbed(t, func(t *testing.T, bed *testbed) {
						checkRepair(newRepairBed(t, bed, mode == client.StrongMode, repair.text), repair, interrupted)
					})
				})
			}
		}
	}
}

func checkRepair(r *repairBed, repair repairKind, interrupted bool) {
	t := r.t
	r.fill()
	saved := r.state()
	backup := filepath.Join(t.TempDir(), "backup")
	r.do("backup " + backup)
	var export string
	if repair.text {
		export = writeFile(t, r.bed.at(r.m, "export", "ks").must())
	}
	line := strings.NewReplacer("BACKUP", backup, "EXPORT", export, "TIME", pause()).Replace(repair.line)

	r.do("del ks/filler/ --prefix --yes")
	for _, k := range r.kinds {
		_, err := r.ks.Delete(t.Context(), k.name+deleted+k.suffix, nil)
		r.check(err)
		k.write(r, k.name+changed+k.suffix, 2)
		k.write(r, k.name+created+k.suffix, 2)
	}
	broken := r.state()
	if repair.before != "" {
		r.do(repair.before)
	}

	stop := r.writeLive()
	if interrupted {
		r.interruptRepeatedly(line)
	}
	res := r.expect(line, codeOK, "")
	output := res.stdout + res.stderr
	if strings.Contains(output, "--nx-keys") { // follow the advice
		line += " --nx-keys"
		r.do(line)
	}
	live := stop()
	once := r.state()
	r.checkResult(repair, saved, broken, once, output)
	if !strings.Contains(repair.reverts, created) {
		r.wantKeys(live)
	}
	r.do(line)
	if twice := r.state(); !maps.Equal(once, twice) {
		t.Errorf("a second run has changed\n%v\nto\n%v", once, twice)
	}
}

// The same for "keyspace restore", whose mistake is the removal. The live writer recreates the name.
func TestRestoreOfEveryRemovedRecord(t *testing.T) {
	for _, mode := range []string{client.EventualMode, client.StrongMode} {
		for _, interrupted := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, interrupted=%v", mode, interrupted), func(t *testing.T) {
				runTestbed(t, func(t *testing.T, bed *testbed) {
					checkRestoreOfRemoved(newRepairBed(t, bed, mode == client.StrongMode, false), interrupted)
				})
			})
		}
	}
}

func checkRestoreOfRemoved(r *repairBed, interrupted bool) {
	r.fill()
	want := r.state()
	for _, k := range r.kinds {
		if k.bound {
			delete(want, k.name+deleted+k.suffix)
		}
	}
	r.do("keyspace rm ks --yes")
	stop := r.writeLive()
	nodetest.Settle(50 * time.Millisecond)
	const line = "keyspace restore ks --wins missing --nx-keys"
	if interrupted {
		r.interruptRepeatedly(line)
	}
	r.do(line)
	live := stop()
	for range 2 {
		if got := r.state(); !maps.Equal(got, want) {
			maps.DeleteFunc(want, func(key, contents string) bool { return got[key] == contents })
			r.t.Fatalf("got %d keys, and not %v", len(got), want)
		}
		r.do(line)
	}
	r.wantKeys(live)
}

// An undo warns before it reverts a restore or an import. The history still names their clients as they are.
func TestUndoWarnsOfRevertingRestore(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, _ bool) {
		agent.do("put ks/key good")
		fill := saveState(t, agent)
		for _, line := range []string{"restore BACKUP --wins missing", "import ks EXPORT"} {
			agent.do("del ks/key")
			since := pause()
			agent.do(fill(line))
			server.expect("undo ks --dry-run --since "+since, codeOK, `reverts a restore or an import \(1 change\)`)
			if r := server.expect("history ks -o json --since "+since, codeOK, `"key"`); strings.Contains(r.stdout, "restore") {
				t.Errorf("the history shows the mark:\n%s", r.stdout)
			}
		}
	})
}
