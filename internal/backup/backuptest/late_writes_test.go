package backuptest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A lateCase is a key that a node has changed while it was cut off from the removal of the keyspace.
type lateCase struct {
	key           string
	initial, late []client.Change
	racing        []client.Change // of a client, after the restore has listed the keys
	disjoint      bool            // the racing changes leave room for the late ones
}

// shortTTL outlasts the steps that precede the merge.
const shortTTL = 10 * time.Minute

func lateCases() []lateCase {
	one := func(verb client.Verb, n int64, value string, path ...string) []client.Change {
		c := client.Change{Verb: verb, N: n, Path: path}
		if value != "" {
			c.Value = []byte(value)
		}
		return []client.Change{c}
	}
	put := func(value string) []client.Change { return one(client.VerbPut, 0, value) }
	add := func(n int64) []client.Change { return one(client.VerbCounterAdd, n, "") }
	entry := func(value string) []client.Change { return one(client.VerbLogAppend, 0, value) }
	element := func(name string) []client.Change { return one(client.VerbSetAdd, 0, "", name) }
	field := func(value string, path ...string) []client.Change { return one(client.VerbMapPut, 0, value, path...) }
	remove, persist := one(client.VerbDelete, 0, ""), one(client.VerbPersist, 0, "")
	expire := []client.Change{{Verb: client.VerbExpire, TTL: 24 * time.Hour}}
	large := numberedFields(client.MaxUpdateChanges+10, "old")
	var nested []client.Change
	for _, c := range large {
		nested = append(nested, field("old", "a", c.Path[0])...)
	}
	last := large[len(large)-1].Path[0]
	return []lateCase{
		{key: "about-to-expire", initial: []client.Change{{Verb: client.VerbPut, Value: []byte("old"), TTL: shortTTL}}, late: put("late"), racing: put("client")},
		{key: "added", late: put("late"), racing: put("client")},
		{key: "alone", initial: put("old"), late: put("late"), disjoint: true},
		{key: "changed", initial: put("old"), late: put("late"), racing: put("client")},
		{key: "counter", initial: add(1), late: add(10), racing: add(100)},
		{key: "deleted", initial: put("old"), late: remove, racing: put("client")},
		{key: "deleted-counter", initial: add(1), late: remove, racing: add(100)},
		{key: "ephemeral", late: put("late"), racing: []client.Change{{Verb: client.VerbPut, Value: []byte("client"), Ephemeral: true}}},
		{key: "expiring", initial: slices.Concat(put("old"), expire), late: put("late"), racing: persist},
		{key: "large", initial: slices.Concat(large, expire), late: field("late", last), racing: field("client", last)},
		{key: "large-nested", initial: nested, late: field("late", "a"), racing: field("client", "a")},
		{key: "log", initial: slices.Concat(entry("a"), entry("b")), late: entry("late"), racing: entry("client")},
		{key: "map-child", initial: field("old", "x"), late: field("late", "a"), racing: field("client", "a", "b")},
		{key: "map-other-field", initial: field("old", "x"), late: field("late", "a"), racing: field("client", "b"), disjoint: true},
		{key: "map-parent", initial: field("old", "x"), late: field("late", "a", "b"), racing: field("client", "a")},
		{key: "other-type", late: element("late"), racing: field("client", "a")},
		{key: "set-deadline", initial: slices.Concat(element("a"), expire), late: element("late"), racing: persist},
		{key: "set-to-value", initial: element("a"), late: slices.Concat(remove, put("late")), racing: element("client")},
		{key: "value-to-counter", initial: put("old"), late: slices.Concat(remove, add(10)), racing: put("client")},
	}
}

func updateKey(t *testing.T, m *nodetest.Machine, key string, changes []client.Change) {
	for chunk := range slices.Chunk(slices.Clone(changes), client.MaxUpdateChanges) {
		for i := range chunk {
			chunk[i].Key = key
		}
		update(t, m, chunk...)
	}
}

// describeKeys returns the contents of each key as text.
func describeKeys(t *testing.T, m *nodetest.Machine) map[string]string {
	lines := make(map[string][]string)
	for changes, err := range client.Contents(t.Context(), client.NewKeyspace(m.Node.API(), "ks")) {
		if err != nil {
			t.Error(err)
		}
		for _, c := range changes {
			lines[c.Key] = append(lines[c.Key], fmt.Sprint(c.Verb, c.Path, string(c.Value), c.N, c.Expires.IsZero()))
		}
	}
	keys := make(map[string]string)
	for key := range lines {
		keys[key] = strings.Join(lines[key], "; ")
	}
	return keys
}

// mergeLateCases merges the late writes into a restored keyspace, and calls race between the listing and the first
// write. It returns the keys of the node that was cut off, the result, and the messages.
func mergeLateCases(t *testing.T, cluster *nodetest.Cluster, cases []lateCase, race func(*nodetest.Machine)) (late, merged map[string]string, messages string) {
	all := cluster.Form(nodetest.Shape{Agents: 2})
	remover, cutOff := all[0], all[1]
	for _, c := range cases {
		updateKey(t, remover, c.key, c.initial)
	}
	nodetest.AwaitConverged(t, "ks", all...)
	nodetest.Settle(10 * time.Second) // until the initial syncs have ended
	cluster.Net.Isolate(cutOff.Name())
	for _, c := range cases {
		updateKey(t, cutOff, c.key, c.late)
	}
	late = describeKeys(t, cutOff)
	if err := remover.Node.RemoveKeyspace(t.Context(), "ks"); err != nil {
		t.Fatal(err)
	}
	nodetest.Settle(time.Minute)
	var notes strings.Builder
	restore := func(o backup.RemovedOptions, hook func() error) {
		conn := &bulk.Conn{Caller: hookedCaller{Caller: remover.Client(nil), hook: hook}, Messages: &notes}
		if _, err := backup.RestoreRemoved(t.Context(), conn, "ks", o); err != nil {
			t.Fatal(err)
		}
	}
	restore(backup.RemovedOptions{}, noHook)
	cluster.Net.Heal()
	nodetest.Settle(time.Minute)
	restore(backup.RemovedOptions{LateWrites: true}, beforeFirstWrite(func() { race(remover) }))
	return late, describeKeys(t, remover), notes.String()
}

func TestLateWritesOfEveryType(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		late, merged, messages := mergeLateCases(t, cluster, lateCases(), func(*nodetest.Machine) { time.Sleep(shortTTL) })
		for _, c := range lateCases() {
			if merged[c.key] != late[c.key] {
				t.Errorf("%s: got %.200q, want %.200q", c.key, merged[c.key], late[c.key])
			}
		}
		if strings.Contains(messages, "skipped") {
			t.Errorf("keys were skipped:\n%s", messages)
		}
	})
}

func TestLateWritesSpareKeysThatChangeMeanwhile(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		var raced map[string]string
		_, merged, messages := mergeLateCases(t, cluster, lateCases(), func(m *nodetest.Machine) {
			for _, c := range lateCases() {
				updateKey(t, m, c.key, c.racing)
			}
			raced = describeKeys(t, m)
		})
		for _, c := range lateCases() {
			listed := strings.Contains(messages, fmt.Sprintf("skipped %q: it has a late write", c.key))
			if kept := merged[c.key] == raced[c.key]; kept == c.disjoint || listed == c.disjoint {
				t.Errorf("%s: kept is %t and listed is %t, want %t; got %.200q", c.key, kept, listed, !c.disjoint, merged[c.key])
			}
		}
		if got := merged["map-other-field"]; !strings.Contains(got, "client") {
			t.Errorf("the client's field is lost: %s", got)
		}
	})
}

// numberedFields returns the changes that put n fields of a map.
func numberedFields(n int, value string) (changes []client.Change) {
	for i := range n {
		changes = append(changes, client.Change{Verb: client.VerbMapPut, Path: []string{fmt.Sprintf("%05d", i)}, Value: []byte(value)})
	}
	return changes
}

// The last update of a large key has its deadline.
func TestLateWritesSpareEndOfLargeKey(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		expiring := append(numberedFields(client.MaxUpdateChanges+10, "old"), client.Change{Verb: client.VerbExpire, TTL: 24 * time.Hour})
		leased := slices.Clone(expiring)
		for i := range leased {
			leased[i].TTL = 24 * time.Hour
		}
		cases := []lateCase{
			{key: "leased", initial: leased, late: numberedFields(1, "late"), racing: []client.Change{{Verb: client.VerbPersist}}},
			{key: "new", late: expiring, racing: numberedFields(2, "client")[1:]},
			{
				key: "persisted", initial: expiring, late: append(numberedFields(1, "late"), client.Change{Verb: client.VerbPersist}),
				racing: []client.Change{{Verb: client.VerbExpire, TTL: time.Hour}},
			},
		}
		_, merged, messages := mergeLateCases(t, cluster, cases, func(m *nodetest.Machine) {
			for _, c := range cases {
				updateKey(t, m, c.key, c.racing)
			}
		})
		if strings.Contains(merged["leased"], client.VerbExpire.String()) {
			t.Error("the deadline that the client has removed is back")
		}
		if !strings.Contains(merged["new"], "client") || !strings.Contains(messages, `skipped "new"`) {
			t.Errorf("the client's field is lost, or its key is not listed:\n%s", messages)
		}
		if !strings.Contains(merged["persisted"], client.VerbExpire.String()) || !strings.Contains(messages, `skipped "persisted"`) {
			t.Errorf("the client's deadline is lost, or its key is not listed:\n%s", messages)
		}
	})
}

func TestLateWritesSpareDeadlineIfFieldExpiresMeanwhile(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		initial := append(numberedFields(client.MaxUpdateChanges+10, "old"), client.Change{Verb: client.VerbExpire, TTL: 24 * time.Hour})
		initial[0].TTL = shortTTL
		c := lateCase{key: "map", initial: initial, late: []client.Change{{Verb: client.VerbExpire, TTL: 48 * time.Hour}}}
		_, merged, _ := mergeLateCases(t, cluster, []lateCase{c}, func(m *nodetest.Machine) {
			updateKey(t, m, c.key, []client.Change{{Verb: client.VerbPersist}})
			time.Sleep(shortTTL)
		})
		if strings.Contains(merged[c.key], client.VerbExpire.String()) {
			t.Error("the deadline that the client has removed is back")
		}
	})
}

// A map is empty once its last field has expired, and then has no deadline.
func TestLateWritesKeepDeadlineIfFieldExpiresMeanwhile(t *testing.T) {
	shortLived := []client.Change{
		{Verb: client.VerbMapPut, Path: []string{"z"}, Value: []byte("old"), TTL: shortTTL}, {Verb: client.VerbExpire, TTL: 24 * time.Hour},
	}
	large := numberedFields(client.MaxUpdateChanges+10, "late")
	var nested []client.Change
	for _, c := range large {
		nested = append(nested, client.Change{Verb: client.VerbMapPut, Path: []string{"a", c.Path[0]}, Value: c.Value})
	}
	for _, c := range []lateCase{
		{key: "replaced", initial: shortLived, late: []client.Change{{Verb: client.VerbMapPut, Path: []string{"z"}, Value: []byte("late")}}},
		{key: "grown", initial: shortLived, late: large},
		{key: "renewed", initial: shortLived, late: slices.Concat(large, []client.Change{{Verb: client.VerbExpire, TTL: 48 * time.Hour}})},
		{key: "nested", initial: slices.Concat(nested, shortLived), late: []client.Change{{Verb: client.VerbMapPut, Path: []string{"a"}, Value: []byte("late")}}},
	} {
		t.Run(c.key, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				_, merged, messages := mergeLateCases(t, cluster, []lateCase{c}, func(*nodetest.Machine) { time.Sleep(shortTTL) })
				got := merged[c.key]
				if !strings.Contains(got, "late") || !strings.Contains(got, client.VerbExpire.String()) || strings.Contains(messages, "skipped") {
					t.Errorf("got %.100q, want the late fields and a deadline; messages:\n%s", got, messages)
				}
			})
		})
	}
}
