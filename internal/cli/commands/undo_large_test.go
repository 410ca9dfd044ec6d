package commands

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/undo"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// largeFields is the size of a map whose undo and export take several pages.
const largeFields = 4000

// fillMap writes the fields of the map "ks/big". Each has 1 kB.
func (s shell) fillMap(prefix string) {
	s.bed.t.Helper()
	ks := client.NewKeyspace(s.m.Client(nil), "ks")
	var changes []client.Change
	for i := range largeFields {
		changes = append(changes, client.Change{Verb: client.VerbMapPut, Key: "big", Path: []string{fmt.Sprint(prefix, i)}, Value: fmt.Appendf(nil, "%1000d", i)})
		if len(changes) < 200 {
			continue
		}
		if _, err := ks.Update(s.bed.t.Context(), changes, nil); err != nil {
			s.bed.t.Fatal(err)
		}
		changes = nil
	}
}

// exported returns the export of "ks" without its header and trailer.
func (s shell) exported(flags ...string) string {
	s.bed.t.Helper()
	lines := strings.Split(strings.TrimSpace(s.bed.at(s.m, append([]string{"export", "ks"}, flags...)...).must()), "\n")
	return strings.Join(lines[1:len(lines)-1], "\n")
}

func TestUndoOfLargeMap(t *testing.T) {
	for name, mistake := range map[string]func(s shell){
		"delete":   func(s shell) { s.do("del ks/big") },
		"refill":   func(s shell) { s.do("del ks/big"); s.fillMap("bad") },
		"new type": func(s shell) { s.do("del ks/big", "put ks/big bad") },
		"expire":   func(s shell) { s.do("expire ks/big 1s"); nodetest.Settle(2 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
				s.fillMap("good")
				s.do("expire ks/big 1h", "put ks/a old", "put ks/z old")
				want, good := s.exported(), pause()
				s.do("del ks/a", "del ks/z")
				mistake(s)
				until := " --until " + pause()
				if s.exported("--at", good) != want {
					t.Error("the export at the earlier time differs")
				}
				s.expect("get ks/big --at "+good, codeError, "map")
				s.expect("history ks --since 1h", codeOK, `map \(more than 64 parts\)`)
				for _, command := range []string{"undo ks" + until + " --since ", "keyspace rollback ks --to "} {
					s.expect(command+good, codeOK, "3 put, 0 deleted, 0 equal, 0 skipped")
					if s.exported() != want {
						t.Errorf("%s: the export differs", command)
					}
					s.expect(command+good, codeOK, "0 put, 0 deleted, 3 equal, 0 skipped")
					s.do("del ks/a", "del ks/z")
					mistake(s)
				}
			})
		})
	}
}

// Whatever happens between two pages, the pages together restore each field that no client has
// written meanwhile, and list the key as written once.
func TestPagesOfLargeUndo(t *testing.T) {
	for _, between := range []string{"nothing", "a repeated page", "a long pause", "a new undo"} {
		t.Run(between, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
				s.fillMap("good")
				good := pause()
				o := client.PastOptions{Moment: client.Moment{At: time.Now(), Node: "a1"}, Undo: new(undo.Request)}
				s.do("del ks/big")
				until := pause()
				c := s.m.Client(nil)
				call := func(ctx context.Context, op client.Operation) client.Past {
					page, err := reply.Document[client.Past](c.Call(ctx, &client.Call{Op: op, Keyspace: "ks", Past: &o}))
					if err != nil {
						t.Fatal(err)
					}
					return page
				}
				o.Undo = &call(t.Context(), client.OpPlanUndo).Undo.Request
				o.Undo.Write.ID = "x"
				first := call(t.Context(), client.OpUndo)
				if len(first.Undo.Keys) != 1 || first.Next == "" {
					t.Fatalf("the first page has %d keys, and the cursor %q", len(first.Undo.Keys), first.Next)
				}
				o.Cursor = first.Next
				pause()
				s.do("map put ks/big good999 mine")
				switch between {
				case "a repeated page":
					call(t.Context(), client.OpUndo)
				case "a long pause":
					nodetest.Settle(3 * time.Minute)
				case "a new undo":
					s.expect("undo ks --since "+good+" --until "+until, codeOK, "1 put, 0 deleted, 0 equal, 1 skipped")
					o.Cursor = ""
				}
				for o.Cursor != "" {
					page := call(t.Context(), client.OpUndo)
					for _, k := range page.Undo.Keys {
						if k.Action != undo.Skip {
							t.Errorf("a later page lists %+v", k)
						}
					}
					o.Cursor = page.Next
				}
				fields := 0
				for e, err := range client.NewKeyspace(c, "ks").Elements(t.Context(), "big", nil) {
					if err != nil || (e.Path[0] == "good999") != (string(e.Value) == "mine") {
						t.Fatalf("got %v = %.20q, %v", e.Path, e.Value, err)
					}
					fields++
				}
				if fields != largeFields {
					t.Errorf("got %d fields", fields)
				}
			})
		})
	}
}

func TestDeletePrefixWithLargeSet(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
		var lines strings.Builder
		for i := range 5000 {
			fmt.Fprintf(&lines, `{"verb":"set-add","key":"d/set","path":["%d"]}`+"\n", i)
		}
		s.do("import ks "+writeFile(t, lines.String()), "put ks/d/z 1", "put ks/other 1", "del --prefix ks/d/ --yes")
		s.values("other=1")
	})
}
