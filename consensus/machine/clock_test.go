package machine

import (
	"bytes"
	"fmt"
	"os"
	"reflect"
	"slices"
	"testing"

	"github.com/meshkv/meshkv/internal/model/program"
)

func run(steps ...program.Step) *Run { return &Run{&program.Program{Steps: steps}} }

func expiring(key string, ttl uint64) *Put { return &Put{Key: key, Value: []byte{}, TTL: ttl} }

// A key is deleted once the clock has passed its deadline, in a revision of its own, before
// the command that carries the time can see it.
func TestExpiryPrecedesTheCommand(t *testing.T) {
	r := newProgramPair(t)
	r.at(Time{Clock: 1000}, &Txn{Then: []Op{expiring("k", 10)}})
	ifAbsent := &Txn{Compares: []Compare{{Span: Span{Key: "k"}, Target: TargetVersion, Relation: Equal}}, Then: puts("k").Then}
	if r.at(Time{Clock: 1010, Offset: 1 << 40}, ifAbsent).Txn.Succeeded {
		t.Fatal("the key expired early")
	}
	res := r.at(Time{Clock: 1011}, ifAbsent)
	if c := res.Changes; !res.Txn.Succeeded || len(c) != 2 || !c[0].Expired || c[0].Revision != 3 || c[1].Expired || c[1].Revision != 4 {
		t.Fatalf("got %+v", res)
	}
	r.restoreTwin()
	if changes, err := r.twin.Events(3, 1); err != nil || !changes[0].Expired {
		t.Errorf("the snapshot lost the reason for the deletion: %+v, %v", changes, err)
	}
}

func TestClockNeverRunsBackwards(t *testing.T) {
	r := newProgramPair(t)
	r.at(Time{2000, 5}, &Tick{})
	r.at(Time{1000, 9}, &Txn{Then: []Op{expiring("k", 10)}})
	if e := r.m.View().Get("k"); e.Deadline != 2010 || e.Expires != 2015 {
		t.Fatalf("got %+v", e)
	}
}

// A command that cannot run yet is not recorded, so its retry takes effect.
func TestCommandWaitsForTheClock(t *testing.T) {
	r := newProgramPair(t)
	for batch := range 2 {
		txn := &Txn{}
		for i := range MaxExpiredKeys/2 + 1 {
			txn.Then = append(txn.Then, expiring(fmt.Sprint(batch, "/", i), 1))
		}
		r.at(Time{Clock: 1000}, txn)
	}
	c := Command{Request: Request{Client: "c", Number: 1}, Body: run(program.Step{Op: program.OpCount, End: "\x00"}, program.Step{Op: program.OpAdd, Key: "n", N: 1})}
	wantErr(t, r.m.Apply(10, encode(t, c)).Err, ErrClock)
	c.Time.Clock = 2000
	if res := r.m.Apply(11, encode(t, c)); res.Err != ErrClock || len(res.Changes) != MaxExpiredKeys {
		t.Fatalf("with a backlog of expired keys: %v, %d changes", res.Err, len(res.Changes))
	}
	want := []program.Result{{N: 0}, {N: 1}}
	for i, duplicate := range []bool{false, true} {
		r.m = restored(t, r.m.View())
		if res := r.m.Apply(uint64(12+i), encode(t, c)); res.Err != nil || res.Duplicate != duplicate || !reflect.DeepEqual(res.Outcome.Results, want) {
			t.Fatalf("attempt %d: got %+v, %+v", i, res, res.Outcome)
		}
	}
}

func TestGuardsAfterCompaction(t *testing.T) {
	r, now := newProgramPair(t), Time{Clock: 1}
	r.at(now, puts("kept"))
	r.at(now, puts("gone"))
	r.at(now, &Txn{Then: []Op{&Delete{Span: Span{Key: "gone"}}}})
	r.at(now, puts("other"))
	r.at(now, &Compact{5})
	for g, conflict := range map[program.Guard]bool{
		{Key: "kept", Since: 2}: false, {Key: "gone", Since: 2}: true, {Key: "gone", Since: 4}: false,
		{Key: "g", End: "h", Since: 3}: true, {Key: "g", End: "h", Since: 4}: false, {Key: "kept", Since: 6}: true,
	} {
		if res := r.at(now, &Run{&program.Program{Guards: []program.Guard{g}}}); res.Outcome.Conflict != conflict {
			t.Errorf("%+v: got %+v", g, res.Outcome)
		}
	}
}

// The effects of a write buffer are rejected if anything that it read has changed or
// expired.
func TestStaleEffectsConflict(t *testing.T) {
	for name, c := range map[string]struct {
		between  Body
		clock    int64
		conflict bool
	}{
		"other key": {puts("other"), 1005, false}, "read key": {puts("lock"), 1000, true}, "written key": {puts("n"), 1000, true},
		"key in range": {puts("dir/new"), 1000, true}, "expiry": {&Tick{}, 1011, true},
	} {
		r, now := newProgramPair(t), Time{Clock: 1000}
		r.at(now, &Txn{Then: []Op{expiring("lock", 10)}})
		o := program.NewWriteBuffer(r.m.View().At(now))
		if _, err := o.Run(run(program.Step{Op: program.OpGet, Key: "lock"}, program.Step{Op: program.OpCount, Key: "dir/", End: "dir0"},
			program.Step{Op: program.OpSet, Key: "n", Expiry: program.Expiry{Kind: program.After, Millis: 7}}).Program); err != nil {
			t.Fatal(err)
		}
		now.Clock = c.clock
		r.at(now, c.between)
		if res := r.at(now, &Run{o.Effects()}); res.Outcome.Conflict != c.conflict {
			t.Errorf("%s: got %+v", name, res.Outcome)
		}
		if e := r.m.View().Get("n"); !c.conflict && e.Deadline != c.clock+7 {
			t.Errorf("%s: the TTL does not count from the commit: %+v", name, e)
		}
	}
}

func TestProgramOverQuotaChangesNothing(t *testing.T) {
	r, now := newProgramPair(t), Time{Clock: 1}
	r.at(now, puts("a"))
	r.at(now, &SetQuota{1})
	remove := program.Step{Op: program.OpDelete, Key: "a"}
	wantErr(t, r.at(now, run(remove, program.Step{Op: program.OpSet, Key: "b"})).Err, ErrNoSpace)
	if v := r.m.View(); v.Get("a") == nil || v.Get("b") != nil {
		t.Error("the program was applied in part")
	}
	wantErr(t, r.at(now, run(program.Step{Op: program.OpExpire, Key: "a", Expiry: program.Expiry{Kind: program.After, Millis: 5}})).Err, nil)
	wantErr(t, r.at(now, run(remove)).Err, nil)
	r.restoreTwin()
}

func TestProgramsRespectSessionOwners(t *testing.T) {
	r, now := newProgramPair(t), Time{Clock: 1}
	r.at(now, &Owned{Client: "web", Body: &Grant{ID: 1, TTL: MinTTL}})
	for _, op := range []program.Op{program.OpSet, program.OpAcquire, program.OpRelease} {
		for _, c := range []struct {
			client string
			want   program.Status
		}{{"other", program.NotOwner}, {"web", program.OK}} {
			if got := r.at(now, &Owned{Client: c.client, Body: run(program.Step{Op: op, Key: "k", Session: 1})}).Outcome.Results[0].Status; got != c.want {
				t.Errorf("operation %d of client %s: got status %d, want %d", op, c.client, got, c.want)
			}
		}
	}
}

func TestOrderedGet(t *testing.T) {
	r, now := newProgramPair(t), Time{Clock: 1}
	big := make([]byte, MaxValue) // three such values exceed MaxResult
	for _, key := range []string{"b", "c", "a", "b"} {
		r.at(now, &Txn{Then: []Op{&Put{Key: key, Value: big}}})
	}
	for order, want := range map[Order][]string{
		{Descending: true}: {"c", "b"}, {By: TargetCreate}: {"b", "c"}, {By: TargetMod, Descending: true}: {"b", "a"},
		{By: TargetVersion, Descending: true}: {"b", "a"}, {By: TargetValue, Descending: true}: {"a", "b"},
		{MinMod: 4, MaxMod: 4}: {"a"}, {MinCreate: 3, MaxCreate: 3}: {"c"},
	} {
		res := r.m.View().Txn(&Txn{Then: []Op{&Get{Span: Prefix(""), Limit: 2, Count: true, Order: order}}})
		wantErr(t, res.Err, nil)
		var got []string
		page := res.Txn.Results[0]
		for _, e := range page.Entries {
			got = append(got, e.Key)
		}
		if !slices.Equal(got, want) || page.Count != 3 || page.More != (len(want) == 2) {
			t.Errorf("%+v: got %q, count %d, more %v; want %q", order, got, page.Count, page.More, want)
		}
	}
}

// A wiped keyspace replays the same commands at a later time.
func TestLeaseIDsDoNotRepeatAfterAWipe(t *testing.T) {
	last := LeaseID(0)
	for _, wall := range []int64{1_800_000_000_000, 1_800_000_000_001} {
		r := newReplicaPair(t)
		r.command(Command{Wall: wall, Body: &Raise{ProgramLevel}})
		for range 3 {
			id := r.at(Time{Clock: wall}, &Grant{TTL: MinTTL}).Lease
			if id <= last || id >= 1<<53 {
				t.Fatalf("lease ID %d follows %d", id, last)
			}
			last = id
			r.restoreTwin()
		}
	}
}

// A recovery loses a grant. The lease IDs are already above the new floor, because they started
// from a clock that was ahead.
func TestLeaseIDsDoNotRepeatAfterARecovery(t *testing.T) {
	r, now := newReplicaPair(t), Time{Clock: 1}
	r.command(Command{Wall: 1_900_000_000_000, Body: &Raise{ProgramLevel}})
	survivor := &replicaPair{t: t, m: restored(t, r.m.View()), twin: restored(t, r.m.View()), index: r.index}
	r.at(now, &Tick{})
	lost := r.at(now, &Grant{TTL: MinTTL}).Lease
	survivor.must(&Advance{1_800_000_000_000_000})
	if id := survivor.at(now, &Grant{TTL: MinTTL}).Lease; id <= lost {
		t.Fatalf("lease ID %d follows %d", id, lost)
	}
}

// If clocks are right, a recovery does not move the high-water mark ahead of the wall time. A
// restore would otherwise derive a floor from it that a later restore, of an older backup,
// does not reach, and fencing tokens would go back.
func TestRecoveryKeepsHighWaterAtTheWallTime(t *testing.T) {
	const wall = 1_800_000_000_000
	const floor = (wall + 60_000) * 1000
	r := newReplicaPair(t)
	r.command(Command{Wall: wall, Body: &Raise{ProgramLevel}})
	r.must(&Advance{floor})
	if got := r.m.HighWater(); got != floor+1 {
		t.Errorf("the high-water mark is %d above the floor, want 1", got-floor)
	}
}

// The stored snapshots were written by the state machine of the previous formats, from the
// function populated. They must be read and written unchanged, and survive a Raise.
func TestSnapshotsOfEarlierFormats(t *testing.T) {
	for format := 1; format <= 3; format++ {
		stored, err := os.ReadFile(fmt.Sprintf("testdata/format%d.snapshot", format))
		wantErr(t, err, nil)
		r := newReplicaPair(t)
		wantErr(t, r.m.Restore(bytes.NewReader(stored)), nil)
		if !bytes.Equal(snapshot(t, r.m), stored) {
			t.Errorf("format %d: the snapshot has changed, so older servers cannot compare or install it", format)
		}
		r.restoreTwin()
		before := r.m.View()
		r.index = before.applied
		r.mustFail(&Tick{}, ErrLevel)
		r.must(&Raise{ProgramLevel})
		r.must(&Advance{before.floor})
		r.restoreTwin()
		if got, want := slices.Collect(r.twin.View().All()), slices.Collect(before.All()); len(want) == 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("format %d: got keys %+v, want %+v", format, got, want)
		}
		if id := r.at(Time{Clock: 1}, &Grant{TTL: MaxLongTTL}).Lease; uint64(id) <= before.nextLeaseID() {
			t.Errorf("format %d: lease ID %d is not above %d", format, id, before.nextLeaseID())
		}
		if r.must(&Advance{1 << 51}); r.m.level != ProgramLevel {
			t.Errorf("format %d: a new epoch lowered the level to %d", format, r.m.level)
		}
	}
}

// FuzzApplyWithClock is like FuzzApply, for a keyspace that uses the features of ProgramLevel.
func FuzzApplyWithClock(f *testing.F) {
	for _, c := range samples() {
		c.Time = Time{1003, -2}
		f.Add(encode(f, c))
	}
	image := snapshot(f, populatedWithClock(f))
	f.Fuzz(func(t *testing.T, cmd []byte) {
		r := newReplicaPair(t)
		wantErr(t, r.m.Restore(bytes.NewReader(image)), nil)
		r.restoreTwin()
		if x, y := r.m.Apply(1000, cmd), r.twin.Apply(1000, cmd); !reflect.DeepEqual(x, y) {
			t.Fatalf("got %+v and %+v", x, y)
		}
		r.checkEqual()
		r.restoreTwin()
	})
}

// populatedWithClock returns a machine that has every record and field of ProgramLevel.
func populatedWithClock(t tb) *Machine {
	r, now := newProgramPair(t), Time{1000, 7}
	r.at(now, &Txn{Then: []Op{expiring("k", 2), expiring("gone", 1), expiring("later", 1000)}})
	for id := range uint64(2) {
		r.at(now, &Grant{LeaseID(id + 1), MaxLongTTL, LeaseOptions{true, 1, "info"}})
		r.at(now, run(program.Step{Op: program.OpAcquire, Key: fmt.Sprint("lock", id), Session: id + 1, Flags: 3}))
	}
	now.Clock += 2
	r.at(now, &Revoke{1})
	r.command(Command{Time: now, Request: Request{Client: "c", Number: 1}, Body: run(program.Step{Op: program.OpGet, Key: "k"})})
	return r.m
}
