package plan

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

var now = time.UnixMilli(1_000_000_000)

func fields(v any) string {
	var names []string
	for f := range reflect.TypeOf(v).Fields() {
		names = append(names, strings.TrimSuffix(f.Tag.Get("json"), ",omitempty")+":"+f.Type.Kind().String())
	}
	return strings.Join(names, " ")
}

// TestFormatIsFrozen fails if a stored type changes. Such a change needs a new Format.
func TestFormatIsFrozen(t *testing.T) {
	got := fmt.Sprintf("%d %d\n%s\n%s\n%s\n%s", LinkFormat, ChunkBytes, fields(Push{}), fields(Index{}), fields(File{}), fields(Report{}))
	const want = `2 61440
format:int id:string time_ms:int64 revision:int node:string base:string replaces:string index:slice files:int bytes:int64 state:string hosts:slice lease_end_ms:int64 service:string healthy_ms:int64 reason:string erased:string excludes:slice kept:slice restores_ms:int64 undone:slice extends_wait:bool
files:slice dir_modes:map
path:string executable:bool chunks:slice mode:uint32 link:string link_only:bool
format:int live:string verifying:bool skipped:string failed:bool reason:string warning:string node:string dir:string copy:bool once:bool modified:int unhealthy:string drained:bool expired:string refused:string needs_reload:bool extra_wait_ms:int64`
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestDecodePushRejects(t *testing.T) {
	const valid = `{"format":1,"id":"0123abcd","time_ms":5,"state":"complete","index":[]}`
	if _, err := DecodePush([]byte(valid)); err != nil {
		t.Fatal(err)
	}
	for from, to := range map[string]string{`"format":1`: `"format":3`, "0123abcd": "../../ab", ":5": ":-5", "complete": "abandoned", "[]": `["x"]`, "}": ""} {
		if _, err := DecodePush([]byte(strings.Replace(valid, from, to, 1))); err == nil {
			t.Errorf("accepted %s in place of %s", to, from)
		}
	}
}

func TestUnsafeIndexesAreRejected(t *testing.T) {
	for _, paths := range [][]string{
		{}, {""}, {"/a"}, {"../a"}, {"a/../../b"}, {"a//b"}, {"./a"}, {"a/"}, {`a\b`}, {"a\x00"}, {"a\nb"}, {".meshkv/current"}, {"a/.GIT/config"},
		{strings.Repeat("a", 256)}, {strings.Repeat("a/", 256) + "a"}, {"a", "a"}, {"b", "a"}, {"a", "a.b", "a/b"},
	} {
		var x Index
		for _, p := range paths {
			x.Files = append(x.Files, File{Path: p})
		}
		if _, err := DecodeIndex(x.Encode()); err == nil {
			t.Errorf("accepted %q", paths)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte(`{"format":1,"id":"0123abcd","state":"staged","files":[{"path":"a/b","chunks":[]}]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = DecodePush(data)
		_, _ = DecodeReport(data)
		if x, err := DecodeIndex(data); err == nil {
			for _, file := range x.Files {
				if strings.Contains("/"+file.Path+"/", "/../") || file.Path[0] == '/' {
					t.Errorf("accepted %q", file.Path)
				}
			}
		}
	})
}

func TestTarget(t *testing.T) {
	old := Push{ID: "old", TimeMs: 1, State: Complete}
	next := func(state State, lease time.Duration, base string, hosts ...string) Push {
		return Push{ID: "new", TimeMs: 2, State: state, Hosts: hosts, Base: base, LeaseEndMs: now.Add(lease).UnixMilli()}
	}
	for _, c := range []struct {
		name             string
		pushes           []Push
		live, skip, want string
	}{
		{"the newest wins", []Push{old, next(Complete, 0, "old")}, "old", "", "new"},
		{"a tie is broken by the ID", []Push{old, {ID: "tie", TimeMs: 1, State: Complete}}, "old", "", "tie"},
		{"in the stage", []Push{old, next(Staged, time.Second, "old", "h")}, "old", "", "new"},
		{"not in the stage", []Push{old, next(Staged, time.Second, "old", "other")}, "old", "", "old"},
		{"the lease has expired", []Push{old, next(Staged, 0, "old", "h")}, "new", "", "old"},
		{"withdrawn", []Push{old, next(Withdrawn, 0, "old")}, "new", "", "old"},
		{"a stale record does not revive it", []Push{old, next(Staged, time.Second, "old", "h"), {ID: "new", TimeMs: 2, Revision: 1, State: Withdrawn}}, "old", "", "old"},
		{"a new host takes no superseded push", []Push{old, next(Complete, 0, "old")}, "", "new", ""},
		{"a rejection keeps the live push", []Push{{ID: "first", State: Complete}, old, next(Complete, 0, "old")}, "first", "new", "first"},
		{"a staged push does not supersede the current one", []Push{old, next(Staged, time.Second, "old", "h")}, "", "new", "old"},
		{"the base has not arrived", []Push{next(Withdrawn, 0, "old")}, "new", "", "new"},
		{"the first push is withdrawn", []Push{next(Withdrawn, 0, "")}, "new", "", ""},
		{"cut off during the first push", []Push{next(Staged, 0, "", "h")}, "new", "", "new"},
	} {
		h := Merge(c.pushes)
		live, _ := h.Find(c.live)
		if got := h.Target("h", live, Push{}, func(id string) bool { return id != "" && id == c.skip }, now); got.ID != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got.ID, c.want)
		}
	}
}

func TestNewPushFollowsOneFromAFastClock(t *testing.T) {
	ahead := now.Add(time.Hour).UnixMilli()
	if got := (History{{TimeMs: ahead}}).NextTimeMs(now); got <= ahead {
		t.Errorf("got %d, want more than %d", got, ahead)
	}
}

func TestRollout(t *testing.T) {
	for _, c := range []struct {
		stages         string
		hosts, offline int
		want           string // sizes, or part of the error
	}{
		{"1,25%,100%", 20, 0, "[1 5 20]"},
		{"1,25%,100%", 3, 0, "[1 3]"},
		{"1,25%,100%", 20, 2, "[1 5 18]"},
		{"5,2,100%", 3, 0, "[3]"},
		{"1,100%", 20, 10, "need 11 of the 20 hosts, but these are unreachable: h0,"},
		{"1,90%,100%", 20, 3, "need 18 of the 20"},
		{"100%", 0, 0, "no host"},
		{"1,25%", 3, 0, "last stage"},
		{"0,100%", 3, 0, "neither"},
		{"101%,100%", 3, 0, "neither"},
	} {
		var hosts []Host
		for i := range c.hosts {
			hosts = append(hosts, Host{Name: fmt.Sprint("h", i), Online: i >= c.offline})
		}
		var r Rollout
		stages, err := ParseStages(c.stages)
		if err == nil {
			r, err = NewRollout(stages, hosts, nil)
		}
		var sizes []int
		for _, s := range r.Stages {
			sizes = append(sizes, len(s))
		}
		got := fmt.Sprint(sizes)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestOnlyAnOnlineVerifiedHostPasses(t *testing.T) {
	p := Assess("p", []string{"ok", "offline", "verifying", "failed", "unknown"}, []Host{
		{Name: "ok", Online: true, Report: Report{Live: "p"}}, {Name: "offline", Online: false, Report: Report{Live: "p"}},
		{Name: "verifying", Online: true, Report: Report{Live: "p", Verifying: true}}, {Name: "failed", Online: true, Report: Report{Live: "p", Skipped: "p", Failed: true}},
	})
	if len(p.Failed) != 1 || len(p.Pending) != 3 {
		t.Errorf("got %+v", p)
	}
}

func TestProbation(t *testing.T) {
	// One observation every 10 s: h is healthy, u unhealthy and ? unknown. The period is 20 s.
	for series, want := range map[string]string{"hh": "", "hhh": "passed", "hhhu": "failed", "hu": "failed", "uuu": "", "uuuu": "failed", "uuhhh": "passed", "hh?hh": ""} {
		var p Probation
		var passed, failed bool
		for i, c := range series {
			if c == '?' {
				p.Interrupt()
				continue
			}
			passed, failed = p.Observe(c == 'h', 20*time.Second, now.Add(time.Duration(i)*10*time.Second))
		}
		if passed != (want == "passed") || failed != (want == "failed") {
			t.Errorf("%s: passed %v, failed %v; want %q", series, passed, failed, want)
		}
	}
}

func TestRetention(t *testing.T) {
	push := func(id string, age time.Duration, state State) Push {
		return Push{ID: id, Index: []Hash{Hash(id)}, TimeMs: now.Add(-age).UnixMilli(), State: state}
	}
	h := History{
		push("failed", time.Second, Withdrawn), push("current", time.Minute, Complete), push("displaced", time.Hour, Complete),
		push("abandoned", 2*time.Hour, Staged), push("old", 3*time.Hour, Complete), push("behind a partition", 4*time.Hour, Complete),
	}
	_, drop := Retention{Pushes: 1, Grace: 10 * time.Minute}.Split(h, []Host{{Report: Report{Live: "behind a partition"}}}, now)
	if len(drop) != 2 || drop[0].ID != "abandoned" || drop[1].ID != "old" {
		t.Errorf("dropped %+v", drop)
	}
}

func TestDiff(t *testing.T) {
	for _, c := range []struct {
		from, to string
		want     []string
	}{
		{"1\n2\n3\n4\n5\n6\n7\n8\n9\n", "1\nx\n3\n4\n5\n6\n7\n8\n", []string{"@@ line 1", " 1", "-2", "+x", " 3", " 4", "@@ line 7", " 7", " 8", "-9"}},
		{"a\n", "a", []string{"@@ line 1", "-a", "+a", `\ no newline at the end of the file`}},
		{"a", "\x00\x01", []string{"binary: 1 bytes before, 2 bytes after"}},
	} {
		chunks := make(Chunks)
		change := Change{Old: &File{Chunks: chunks.Add([]byte(c.from))}, New: &File{Chunks: chunks.Add([]byte(c.to))}}
		if got := change.Diff(chunks); !slices.Equal(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestRepeatsDoNotEvictEarlierPushes(t *testing.T) {
	for _, repeats := range []int{12, 1000} {
		h := History{{ID: "first", State: Complete, Index: []Hash{"a"}}}
		for i := range repeats {
			next := Push{ID: fmt.Sprint(i), TimeMs: int64(i + 1), State: Complete, Index: []Hash{"b"}, Replaces: h[0].ID}
			h, _ = DefaultRetention.Split(slices.Insert(h, 0, next), nil, now)
		}
		if _, ok := h.Ran(nil).Find("first"); !ok || len(h) != min(repeats+1, DefaultRetention.Repeats+3) {
			t.Errorf("after %d repeats: %d pushes stay; a rollback finds the first: %v", repeats, len(h), ok)
		}
	}
}

func TestSubstitute(t *testing.T) {
	h := History{{ID: "c", TimeMs: 3, State: Complete, Replaces: "a"}, {ID: "b", TimeMs: 2, State: Complete}, {ID: "a", TimeMs: 1, State: Complete}}
	works, rejects := Host{Online: true, Report: Report{Live: "c"}}, Host{Online: true, Report: Report{Live: "b", Skipped: "c", Failed: true}}
	for name, c := range map[string]struct {
		hosts []Host
		want  string
	}{
		"all reject it":      {[]Host{rejects}, "b"},
		"some reject it":     {[]Host{works, rejects}, "b"},
		"it works elsewhere": {[]Host{works, {Report: Report{Live: "b"}}}, ""},
		"all hosts are new":  {nil, "a"},
	} {
		if got, _ := h.Substitute(c.hosts); got.ID != c.want {
			t.Errorf("%s: got %q, want %q", name, got.ID, c.want)
		}
	}
}

func TestKeptPathsAreBounded(t *testing.T) {
	long := strings.Repeat("x", maxKeptBytes)
	kept, dropped := KeptPaths([]string{"a", "dir", "dir/pushed", "a", long}, Index{Files: []File{{Path: "dir/pushed"}}})
	if len(kept) != 1 || kept[0] != "a" || len(dropped) != 1 {
		t.Errorf("kept %.20q, and dropped %.20q", kept, dropped)
	}
}

func TestExcludes(t *testing.T) {
	x := Excludes{" .env\r", "*.bak", "/docs", "./a/b*", "cache/"}
	for name, want := range map[string]bool{".env": true, "x/.env": true, "x.bak/y": true, "docs/a": true, "a/bc/d": true, "x/cache/y": true, "x/docs": false, "x/a/b": false, "env": false} {
		if x.Match(name) != want {
			t.Errorf("%s: want %v", name, want)
		}
	}
}

func TestUnsafeAttributesAreRejected(t *testing.T) {
	for _, f := range []File{{Mode: 0o4755}, {Link: "b/../../c"}, {Link: "b\n"}, {LinkOnly: true}} {
		f.Path = "a"
		if err := (Index{Files: []File{f}}).Validate(); err == nil {
			t.Errorf("accepted %+v", f)
		}
	}
}

func TestWithoutFollowsLinks(t *testing.T) {
	same := []Hash{"same"}
	x := Index{Files: []File{
		{Path: "a/site", Chunks: same}, {Path: "a/site.bak", Chunks: same}, {Path: "dir", Link: "a", LinkOnly: true},
		{Path: "enabled/old", Link: "../dir/site.bak", Chunks: same}, {Path: "enabled/site", Link: "../a/site", Chunks: same},
	}}
	if _, removed := x.Without("a/site.bak"); len(removed.Files) != 2 || removed.Files[1].Path != "enabled/old" {
		t.Errorf("removed %+v", removed.Files)
	}
}
