package commands

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/transfer"
	"github.com/meshkv/meshkv/internal/model/undo"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var incidentSeeds = flag.Uint64("undo.seeds", tier.Size[uint64](3, 200), "number of incidents in TestUndoAgainstModel")

// In each incident, one node makes mistakes in an eventual and a strong keyspace while two others
// write, one of them perhaps behind a partition. After 'meshkv undo --node', each key must have
// the value that the healthy writes alone would give it, or be listed for a reason.
func TestUndoAgainstModel(t *testing.T) {
	first := tier.Seed(t)
	for seed := first; seed < first+*incidentSeeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				in := incident{t: t, bed: bed, rng: rand.New(rand.NewPCG(seed, 0)), holders: make(map[string]string)}
				in.run()
			})
		})
	}
}

// A modelKey is a key as its healthy writers have left it.
type modelKey struct {
	keyspace, name, kind string
	number               int64
	parts                map[string]string // a plain value or a flag has the one part ""
	healthy              bool              // a healthy write has followed the start of the incident
	unseen               int64             // the sum of the increments behind the partition
	removed              bool              // a mistake has deleted or replaced the key
}

func (k *modelKey) String() string {
	if k.kind == "counter" || k.kind == "increment" || k.kind == "bounded" {
		return fmt.Sprint(k.number)
	}
	return fmt.Sprint(k.parts)
}

var modelKinds = []string{"plain", "ttl", "sliding", "counter", "increment", "set", "map", "flag", "log", "bounded", "ephemeral"}

type incident struct {
	t       *testing.T
	bed     *testbed
	rng     *rand.Rand
	server  *nodetest.Machine
	clients map[*nodetest.Machine]*client.Client
	keys    []*modelKey
	holders map[string]string // of the locks
	writes  int
}

func (in *incident) run() {
	t, c := in.t, in.bed.cluster
	all := c.Form(nodetest.Shape{Servers: 1, Agents: 2})
	c.CreateStrong("strong", 1)
	agents := in.rng.Perm(2)
	server, culprit, remote := all[0], all[1+agents[0]], all[1+agents[1]]
	in.server = server
	in.connect(all)
	for i := range 3 * len(modelKinds) {
		k := &modelKey{keyspace: "eventual", kind: modelKinds[i%len(modelKinds)], parts: make(map[string]string)}
		in.keys = append(in.keys, k)
		if k.name = fmt.Sprint(k.kind, i); i%len(modelKinds) < 3 {
			in.keys = append(in.keys, &modelKey{keyspace: "strong", name: k.name, kind: k.kind, parts: make(map[string]string)})
		}
	}
	for _, k := range in.keys {
		in.write([]*nodetest.Machine{server, remote}[in.rng.IntN(2)], k)
		k.healthy = false
	}
	in.useLocks(culprit)
	nodetest.AwaitConverged(t, "eventual", all...)
	since := pause()
	for _, k := range in.keys {
		if k.kind == "sliding" {
			in.update(server, k, client.Change{Verb: client.VerbExpire, TTL: time.Hour})
		}
	}
	nodetest.Settle(15 * time.Second) // the first deadline of those keys passes

	partitioned := in.rng.IntN(3) > 0
	if partitioned {
		c.Net.Isolate(remote.Name())
	}
	for _, k := range in.keys {
		for range in.rng.IntN(3) {
			in.mistake(culprit, k)
		}
	}
	in.useLocks(culprit)
	nodetest.Settle(time.Second)
	for _, k := range in.keys {
		switch before := k.number; in.rng.IntN(6) {
		case 0:
			in.write(server, k)
		case 1:
			if k.keyspace == "eventual" {
				if in.write(remote, k); partitioned {
					k.unseen = k.number - before
				}
			}
		}
	}
	nodetest.Settle(time.Duration(1+in.rng.IntN(20)) * time.Second)
	if partitioned && in.rng.IntN(3) == 0 {
		c.Net.Heal()
		nodetest.AwaitConverged(t, "eventual", all...)
	}
	if in.rng.IntN(3) == 0 {
		culprit.Crash()
		culprit.Start()
		in.bed.at(culprit, "wait", "--timeout", "2m").must()
	}

	listed := make(map[string]string)
	for range 1 + in.rng.IntN(2) {
		for _, keyspace := range []string{"eventual", "strong"} {
			r := in.bed.at(all[in.rng.IntN(2)*(1+agents[0])], "undo", keyspace, "--since", since, "--node", culprit.Name(), "-o", "json").run()
			if r.code != codeOK && !strings.Contains(r.stderr, "does not say who changed") { // after anti-entropy
				t.Fatalf("undo of %s: got %+v", keyspace, r)
			}
			for _, d := range decode[transfer.Plan](t, r.stdout).Differences {
				if d.Action == "skip" {
					listed[keyspace+"/"+d.Key] = d.Then
				}
			}
		}
	}
	c.Net.Heal()
	nodetest.AwaitConverged(t, "eventual", all...)
	in.connect(all)
	for _, k := range in.keys {
		in.check(server, k, listed[k.keyspace+"/"+k.name])
	}
	in.useLocks(server)
}

func (in *incident) connect(all []*nodetest.Machine) {
	in.clients = make(map[*nodetest.Machine]*client.Client)
	for _, m := range all {
		in.clients[m] = m.Client(nil)
	}
}

// update reports false if a mistake has given the key another type.
func (in *incident) update(m *nodetest.Machine, k *modelKey, c client.Change) bool {
	nodetest.Settle(5 * time.Millisecond)
	ks, ctx := client.NewKeyspace(in.clients[m], k.keyspace), in.t.Context()
	var err error
	switch c.Key = k.name; c.Verb {
	case client.VerbPut:
		_, err = ks.Put(ctx, c.Key, c.Value, &client.PutOptions{TTL: c.TTL, Ephemeral: c.Ephemeral})
	case client.VerbDelete:
		_, err = ks.Delete(ctx, c.Key, nil)
	default:
		_, err = ks.Update(ctx, []client.Change{c}, nil)
	}
	if err != nil && !errors.Is(err, client.ErrWrongType) {
		in.t.Fatalf("%v of %s at %s: %v", c.Verb, k.name, m.Name(), err)
	}
	return err == nil
}

// nextChange returns a write that suits the type of k.
func (in *incident) nextChange(k *modelKey) client.Change {
	in.writes++
	value, n := fmt.Sprint("v", in.writes), 1+in.rng.Int64N(1<<20)
	switch k.kind {
	case "counter":
		return client.Change{Verb: client.VerbCounterAdd, N: n}
	case "increment":
		return client.Change{Verb: client.VerbIncrement, N: n}
	case "set":
		return client.Change{Verb: client.VerbSetAdd, Path: []string{value}}
	case "map":
		return client.Change{Verb: client.VerbMapPut, Path: []string{value}, Value: []byte(value)}
	case "flag":
		return client.Change{Verb: client.VerbFlagEnable}
	case "log":
		return client.Change{Verb: client.VerbLogAppend, Value: []byte(value)}
	case "bounded":
		return client.Change{Verb: client.VerbBoundedCreate, N: n}
	}
	put := client.Change{Verb: client.VerbPut, Value: []byte(value), Ephemeral: k.kind == "ephemeral"}
	if k.kind == "sliding" && len(k.parts) == 0 {
		put.TTL = 15 * time.Second
	} else if k.kind == "sliding" || k.kind == "ttl" {
		put.TTL = time.Hour
	}
	return put
}

// write makes a healthy write.
func (in *incident) write(m *nodetest.Machine, k *modelKey) {
	if k.kind == "ephemeral" { // a partition would hide the value of another node
		m = in.server
	}
	c := in.nextChange(k)
	if k.kind == "bounded" && k.number != 0 || !in.update(m, k, c) {
		return
	}
	switch k.healthy, k.number = true, k.number+c.N; k.kind {
	case "set", "map":
		k.parts[c.Path[0]] = string(c.Value)
	case "log":
		k.parts[string(c.Value)] = ""
	case "flag":
		k.parts[""] = "true"
	default:
		k.parts[""] = string(c.Value)
	}
}

func (in *incident) mistake(m *nodetest.Machine, k *modelKey) {
	c := in.nextChange(k)
	switch choice := in.rng.IntN(5); {
	case choice < 2 || k.kind == "bounded":
		k.removed = true
		if in.update(m, k, client.Change{Verb: client.VerbDelete}); choice == 0 {
			in.update(m, k, client.Change{Verb: client.VerbPut, Value: []byte("bad")})
		}
		return
	case choice == 2 && (k.kind == "counter" || k.kind == "increment"):
		c, k.removed = client.Change{Verb: client.VerbCounterReset}, true
	case choice == 2 && k.kind == "set":
		c = client.Change{Verb: client.VerbSetRemove, Path: slices.Sorted(maps.Keys(k.parts))[:1]}
	case choice == 2 && k.kind == "map":
		c.Path = slices.Sorted(maps.Keys(k.parts))[:1]
	case choice == 2:
		c = client.Change{Verb: client.VerbExpire, TTL: 500 * time.Millisecond}
		k.removed = true
	case k.kind == "flag":
		c.Verb = client.VerbFlagDisable
	}
	in.update(m, k, c)
}

// useLocks takes and releases Redis locks, and checks that exactly the free ones can be taken.
func (in *incident) useLocks(m *nodetest.Machine) {
	for i := range 12 {
		in.writes++
		lock, me := fmt.Sprint("lock", i%6), fmt.Sprint("holder", in.writes)
		if holder := in.holders[lock]; holder != "" {
			if e, err := client.NewKeyspace(in.clients[m], "strong").Get(in.t.Context(), lock, nil); err != nil || string(e.Value) != holder {
				in.t.Errorf("%s of %s: got %q, %v", lock, holder, e.Value, err)
			}
		}
		taken := redisCommand(in.t, in.clients[m], "strong", "SET "+lock+" "+me+" NX PX 3600000")
		if taken != (in.holders[lock] == "") {
			in.t.Errorf("%s has the holder %q, and SET NX reports %v", lock, in.holders[lock], taken)
		}
		if taken {
			in.holders[lock] = me
		}
		if in.rng.IntN(3) == 0 {
			redisCommand(in.t, in.clients[m], "strong", "DEL "+lock)
			delete(in.holders, lock)
		}
	}
}

// read returns the value of k in the format of modelKey.String, followed by its concurrent values.
func (in *incident) read(m *nodetest.Machine, k *modelKey) (values []string, err error) {
	ks, ctx := client.NewKeyspace(in.clients[m], k.keyspace), in.t.Context()
	got := modelKey{kind: k.kind, parts: make(map[string]string)}
	switch k.kind {
	case "counter", "increment", "bounded", "flag":
		var v client.View
		v, err = ks.View(ctx, k.name, nil)
		got.number, got.parts[""] = v.Number, fmt.Sprint(v.Enabled)
	case "set", "map", "log":
		for e, err := range ks.Elements(ctx, k.name, nil) {
			if err != nil {
				return nil, err
			} else if k.kind == "log" {
				got.parts[string(e.Value)] = ""
			} else {
				got.parts[e.Path[0]] = string(e.Value)
			}
		}
	default:
		var e client.Entry
		e, err = ks.Get(ctx, k.name, &client.GetOptions{Siblings: k.keyspace == "eventual"})
		for _, s := range e.Siblings {
			values = append(values, fmt.Sprint(map[string]string{"": string(s.Value)}))
		}
		got.parts[""] = string(e.Value)
	}
	return append([]string{got.String()}, values...), err
}

func (in *incident) check(m *nodetest.Machine, k *modelKey, skipped string) {
	values, err := in.read(m, k)
	right := err == nil && slices.Contains(values, k.String())
	if k.kind == "increment" && k.removed && err == nil { // removing their base discards concurrent increments
		right = right || values[0] == fmt.Sprint(k.number-k.unseen)
	}
	restorable := k.kind != "log" && k.kind != "bounded" && k.kind != "ephemeral"
	plain := k.kind == "plain" || k.kind == "ttl" || k.kind == "sliding"
	switch {
	case right && (k.healthy || len(values) == 1):
		return
	case skipped == "":
		in.t.Errorf("%s/%s is not listed: got %v, %v; want %v", k.keyspace, k.name, values, err, k)
	case strings.Contains(skipped, string(undo.Unknown)) && !k.healthy:
		return
	case restorable && !k.healthy:
		in.t.Errorf("%s/%s has no healthy write, but was skipped %s", k.keyspace, k.name, skipped)
	case plain:
		in.t.Errorf("%s/%s has lost a healthy write: got %v, %v; want %v", k.keyspace, k.name, strings.Join(values, ", "), err, k)
	default:
		return
	}
	in.t.Logf("model: %+v; history:\n%s", *k, in.bed.at(m, "history", k.keyspace+"/"+k.name, "--since", "1h").run().stdout)
}
