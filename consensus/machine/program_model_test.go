package machine

import (
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/internal/model/program"
)

// A modelKey is a key of a programModel. Its expiry is on the keyspace's clock.
type modelKey struct {
	value                                  string
	create, mod, session, flags, lockIndex uint64
	deadline                               int64
}

// A programModel is the specification of programs, TTLs and lease options. It keeps the keys
// in a map, and the time of each key's last change forever.
type programModel struct {
	keys     map[string]modelKey
	changed  map[string]uint64 // the revision of each key's last change
	delays   map[string]int64
	sessions map[uint64]LeaseOptions
	revision uint64
	now      Time
}

// commit replaces the keys as one revision, unless nothing has changed.
func (m *programModel) commit(next map[string]modelKey) {
	revision := m.revision + 1
	for _, key := range programKeys {
		if next[key] != m.keys[key] {
			m.changed[key], m.revision = revision, revision
		}
	}
	m.keys = next
}

func (m *programModel) advance(now Time) {
	m.now = now
	next := maps.Clone(m.keys)
	maps.DeleteFunc(next, func(_ string, k modelKey) bool { return k.deadline != 0 && k.deadline < now.Clock })
	maps.DeleteFunc(m.delays, func(_ string, deadline int64) bool { return deadline < now.Clock })
	m.commit(next)
}

func (m *programModel) endSession(id uint64) {
	next, o := maps.Clone(m.keys), m.sessions[id]
	for key, k := range m.keys {
		if k.session != id {
			continue
		}
		if delete(next, key); o.Release {
			k.session, k.mod = 0, m.revision+1
			next[key] = k
		}
		if o.LockDelay > 0 {
			m.delays[key] = max(m.delays[key], m.now.Clock+int64(o.LockDelay))
		}
	}
	delete(m.sessions, id)
	m.commit(next)
}

func (m *programModel) entry(key string, k modelKey) program.Entry {
	e := program.Entry{Key: key, Value: []byte(k.value), Create: k.create, Mod: k.mod, Session: k.session, Flags: k.flags, LockIndex: k.lockIndex}
	if k.deadline != 0 {
		e.Expires = k.deadline + m.now.Offset
	}
	return e
}

func (m *programModel) run(p *program.Program) program.Outcome {
	out := program.Outcome{Now: m.now.Wall()}
	for _, g := range p.Guards {
		for key, revision := range m.changed {
			out.Conflict = out.Conflict || revision > g.Since && Span{g.Key, g.End}.Contains(key)
		}
	}
	if out.Conflict {
		return out
	}
	next, resumeAt := maps.Clone(m.keys), 0
	for i, s := range p.Steps {
		res := program.Result{Status: program.Skipped}
		if i >= resumeAt {
			if res = m.step(next, &s); res.Status != program.OK {
				out.Aborted, resumeAt = out.Aborted || s.Must, i+1+int(s.Skip)
			}
		}
		out.Results = append(out.Results, res)
	}
	if !out.Aborted {
		m.commit(next)
	}
	return out
}

func (m *programModel) step(keys map[string]modelKey, s *program.Step) (res program.Result) {
	k, exists := keys[s.Key]
	if exists && s.Return == program.ReturnOld {
		res.Entries = []program.Entry{m.entry(s.Key, k)}
	}
	if !map[program.Condition]bool{
		program.Always: true, program.IfExists: exists, program.IfAbsent: !exists, program.IfMod: k.mod == s.Mod,
		program.IfModOrAbsent: !exists || k.mod == s.Mod, program.IfSession: exists && k.session == s.Session,
	}[s.If] {
		res.Status = program.Unmet
		return res
	}
	if !s.Writes() || s.Op == program.OpDelete {
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			switch {
			case !Span{s.Key, s.End}.Contains(key):
			case s.Op == program.OpDelete:
				delete(keys, key)
				res.N++
			case s.Op == program.OpCount:
				res.N++
			case s.Limit == 1 && len(res.Entries) == 1:
				res.More = true
			default:
				res.Entries = append(res.Entries, m.entry(key, keys[key]))
			}
		}
		return res
	}
	if k.mod = m.revision + 1; !exists {
		k.create = k.mod
	}
	if res.Status, res.N = m.write(&k, exists, s); res.Status != program.OK {
		return res
	}
	if keys[s.Key] = k; k.deadline == -1 {
		delete(keys, s.Key)
	} else if s.Return == program.ReturnNew {
		res.Entries = []program.Entry{m.entry(s.Key, k)}
	}
	return res
}

// write applies s to k. It sets the deadline to -1 if the key must be deleted.
func (m *programModel) write(k *modelKey, exists bool, s *program.Step) (status program.Status, n int64) {
	deadline := map[program.ExpiryKind]int64{
		program.Keep: k.deadline, program.After: m.now.Clock + s.Expiry.Millis, program.At: s.Expiry.Millis - m.now.Offset,
	}[s.Expiry.Kind]
	old, next := orNever(k.deadline), orNever(deadline)
	if s.Expiry.Kind != program.Keep && next <= m.now.Clock {
		deadline = -1
	}
	_, live := m.sessions[s.Session]
	switch s.Op {
	case program.OpSet:
		if !s.KeepSession {
			if k.session = s.Session; s.Session != 0 && !live {
				return program.NoSession, 0
			}
		}
		k.value, k.flags, k.lockIndex, k.deadline = string(s.Value), s.Flags, s.LockIndex, deadline
	case program.OpAdd:
		n, err := strconv.ParseInt(k.value, 10, 64)
		switch {
		case exists && (err != nil || strconv.FormatInt(n, 10) != k.value):
			return program.NotInteger, 0
		case n > 0 && s.N > math.MaxInt64-n:
			return program.Overflow, 0
		}
		k.value = strconv.FormatInt(n+s.N, 10)
		return program.OK, n + s.N
	case program.OpAppend:
		k.value += string(s.Value)
		return program.OK, int64(len(k.value))
	case program.OpExpire:
		expiring := k.deadline != 0 || k.session != 0
		if !exists || s.When&program.WhenPermanent != 0 && expiring || s.When&program.WhenExpiring != 0 && !expiring ||
			s.When&program.WhenLater != 0 && next <= old || s.When&program.WhenEarlier != 0 && next >= old {
			return program.Unmet, 0
		}
		k.deadline, k.session = deadline, 0
	case program.OpAcquire:
		switch {
		case !live:
			return program.NoSession, 0
		case k.session != 0 && k.session != s.Session:
			return program.Unmet, 0
		case k.session == 0 && m.delays[s.Key] != 0:
			return program.Delayed, 0
		case k.session == 0:
			k.lockIndex++
		}
		k.value, k.flags, k.session, k.deadline = string(s.Value), s.Flags, s.Session, 0
	case program.OpRelease:
		if !live || k.session != s.Session {
			return program.Unmet, 0
		}
		k.value, k.flags, k.session = string(s.Value), s.Flags, 0
	}
	return program.OK, 0
}

func orNever(deadline int64) int64 {
	if deadline == 0 {
		return math.MaxInt64
	}
	return deadline
}

// programKeys has enough keys for a program to outgrow the linear search of its writes.
var programKeys = []string{"a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k"}

func (m *programModel) drawStep(t *rapid.T, keys []string) program.Step {
	s := program.Step{
		Op: pick(t, "op", program.OpSet, program.OpSet, program.OpAcquire, program.OpGet, program.OpCount, program.OpDelete,
			program.OpAdd, program.OpAppend, program.OpExpire, program.OpRelease),
		Key: pick(t, "key", keys...),
	}
	if (!s.Writes() || s.Op == program.OpDelete) && pick(t, "range", false, true) {
		s.End, s.Limit = pick(t, "end", "c", "\x00"), pick[uint64](t, "limit", 0, 1)
		return s
	}
	s.Value, s.N = []byte(pick(t, "value", "1", "0", "x")), pick[int64](t, "n", 1, 2)
	s.Session, s.KeepSession, s.Flags = pick[uint64](t, "session", 0, 1, 2), pick(t, "keep session", false, true), pick[uint64](t, "flags", 0, 1<<63)
	s.Expiry = pick(t, "expiry", program.Expiry{}, program.Expiry{Kind: program.Keep},
		program.Expiry{Kind: program.After, Millis: rapid.Int64Range(0, 3).Draw(t, "ttl")},
		program.Expiry{Kind: program.At, Millis: m.now.Wall() + rapid.Int64Range(-1, 3).Draw(t, "at")})
	if s.Writes() {
		s.Return = pick(t, "return", program.ReturnNothing, program.ReturnOld, program.ReturnNew)
	}
	if pick(t, "conditional", false, false, true) {
		s.If, s.Mod = program.Condition(rapid.IntRange(0, int(program.IfSession)).Draw(t, "if")), pick(t, "mod", 0, m.revision, m.keys[s.Key].mod)
		s.When, s.Skip, s.Must = program.When(rapid.IntRange(0, 15).Draw(t, "when")), pick[uint64](t, "skip", 0, 1, 2), pick(t, "must", false, false, true)
	}
	return s
}

func (m *programModel) drawProgram(t *rapid.T) *program.Program {
	p := &program.Program{}
	if pick(t, "guarded", false, false, true) {
		since := rapid.Uint64Range(max(m.revision, 4)-3, m.revision).Draw(t, "since")
		p.Guards = []program.Guard{{Key: pick(t, "guard", "a", "b"), End: pick(t, "end", "", "", "c"), Since: since}}
	}
	if pick(t, "wide", false, false, false, true) {
		for _, key := range programKeys {
			p.Steps = append(p.Steps, program.Step{Op: program.OpAppend, Key: key, Value: []byte("1")})
		}
	}
	for range rapid.IntRange(1, 5).Draw(t, "steps") {
		p.Steps = append(p.Steps, m.drawStep(t, programKeys[:3]))
	}
	return p
}

// newProgramPair returns two replicas at ProgramLevel.
func newProgramPair(t tb) *replicaPair {
	r := newReplicaPair(t)
	r.must(&Raise{ProgramLevel})
	return r
}

// at applies a command at the given time. Unlike replicaPair.command, it allows a failed
// command to have changes, because keys may have expired before it ran.
func (r *replicaPair) at(now Time, b Body) Result {
	r.t.Helper()
	r.index++
	cmd := Stamp(now, encode(r.t, Command{Wall: now.Wall(), Body: b}))
	res := r.m.Apply(r.index, cmd)
	if got := r.twin.Apply(r.index, cmd); !reflect.DeepEqual(got, res) {
		r.t.Fatalf("%T: replicas differ:\n%+v\n%+v", b, res, got)
	}
	return res
}

func (m *programModel) check(t *rapid.T, v *View) {
	var got, want []program.Entry
	v.At(m.now).Scan("", "\x00", func(e program.Entry) bool {
		got = append(got, e)
		return true
	})
	for _, key := range slices.Sorted(maps.Keys(m.keys)) {
		want = append(want, m.entry(key, m.keys[key]))
		if e := v.Get(key); e == nil || e.Expires != want[len(want)-1].Expires {
			t.Fatalf("got %+v, want %+v", e, want[len(want)-1])
		}
	}
	if !reflect.DeepEqual(got, want) || uint64(v.revision) != m.revision {
		t.Fatalf("revision %d has\n%+v\nwant revision %d with\n%+v", v.revision, got, m.revision, want)
	}
}

// The state machine agrees with the model, whether it runs a program itself or commits the
// effects of a write buffer, and across snapshots and steps of the wall clock.
func TestProgramsMatchTheModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := newProgramPair(t)
		m := &programModel{
			keys: map[string]modelKey{}, changed: map[string]uint64{}, delays: map[string]int64{}, sessions: map[uint64]LeaseOptions{}, revision: 1,
		}
		m.advance(Time{Clock: 1000})
		run := func(t *rapid.T) {
			m.advance(Time{m.now.Clock + pick[int64](t, "elapsed", 0, 1, 2), pick[int64](t, "offset", m.now.Offset, m.now.Offset, -500, 7200)})
			p := m.drawProgram(t)
			if res, want := r.at(m.now, &Run{p}), m.run(p); res.Err != nil || !reflect.DeepEqual(*res.Outcome, want) {
				t.Fatalf("got %+v, %v\nwant %+v", res.Outcome, res.Err, want)
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"run": run, "run again": run,
			"script": func(t *rapid.T) {
				whole, o := m.drawProgram(t), program.NewWriteBuffer(r.m.View().At(m.now))
				whole.Guards = nil
				var got []program.Result
				for i := range whole.Steps {
					whole.Steps[i].Skip, whole.Steps[i].Must = 0, false
					out, err := o.Run(&program.Program{Steps: whole.Steps[i : i+1]})
					if err != nil {
						t.Fatal(err)
					}
					got = append(got, out.Results...)
				}
				if want := m.run(whole).Results; !reflect.DeepEqual(got, want) {
					t.Fatalf("the write buffer returned\n%+v\nwant\n%+v", got, want)
				}
				if res := r.at(m.now, &Run{o.Effects()}); res.Err != nil || res.Outcome.Conflict || res.Outcome.Aborted {
					t.Fatalf("the effects were not committed: %+v, %v", res.Outcome, res.Err)
				}
			},
			"put": func(t *rapid.T) {
				key, ttl, next := pick(t, "key", "a", "b"), pick[uint64](t, "ttl", 0, 1, 2), maps.Clone(m.keys)
				k := modelKey{value: "7", create: m.keys[key].create, mod: m.revision + 1}
				if k.create == 0 {
					k.create = k.mod
				}
				if ttl > 0 {
					k.deadline = m.now.Clock + int64(ttl)
				}
				next[key] = k
				m.commit(next)
				r.at(m.now, &Txn{Then: []Op{&Put{Key: key, Value: []byte("7"), TTL: ttl}}})
			},
			"session": func(t *rapid.T) {
				id := pick[uint64](t, "session", 1, 2)
				if _, live := m.sessions[id]; live {
					m.endSession(id)
					r.at(m.now, pick[Body](t, "end", &Revoke{LeaseID(id)}, &Expire{[]LeaseID{LeaseID(id)}}))
				}
				m.sessions[id] = LeaseOptions{Release: pick(t, "release", true, false), LockDelay: pick[uint64](t, "delay", 3, 0, 1), Info: pick(t, "info", "", "web")}
				r.at(m.now, &Grant{LeaseID(id), MinTTL, m.sessions[id]})
			},
			"snapshot": func(*rapid.T) { r.restoreTwin() },
			"":         func(t *rapid.T) { m.check(t, r.m.View()) },
		})
		r.checkEqual()
	})
}
