package model

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/meshkv/meshkv/crdt"
)

const expiryKey = "k"

// A command is one client operation on expiryKey.
type command struct {
	verb     string // put, delete, increment, add, remove or expire
	n        int64  // the value, the amount or the element
	deadline int64  // for put and expire; 0 means never
}

// A keyView is what a client sees of expiryKey. The zero value is a missing key.
type keyView struct {
	exists   bool
	number   int64
	elements uint8 // a bit for each element of a set
	deadline int64
}

// An expiryWorld is three replicas with one key, and the ops in flight between them.
type expiryWorld struct {
	rand     *rand.Rand
	nowMs    int64
	hlc      crdt.HLC
	replicas [3]*crdt.Replica
	inFlight [3][]*crdt.Op // by receiver
	log      []string
}

func newExpiryWorld(seed uint64) *expiryWorld {
	w := &expiryWorld{rand: rand.New(rand.NewPCG(seed, 0)), nowMs: 1000}
	for i := range w.replicas {
		w.replicas[i] = crdt.NewReplica(crdt.State{Inc: crdt.Inc(i + 1), Cells: crdt.NewMapCells(), Clock: crdt.NewClock()})
	}
	return w
}

func (w *expiryWorld) visible(r *crdt.Replica) func(*crdt.Cell) bool {
	res := crdt.Resolve(r.Cells(), expiryKey)
	return func(c *crdt.Cell) bool {
		return r.Cells().ByDot(c.Dot) == nil || res.Visible(c, w.nowMs, crdt.OwnerAlive) == crdt.Shown
	}
}

// issue executes c at replica i. Each command has a higher timestamp than the last.
func (w *expiryWorld) issue(i int, c command) {
	w.log = append(w.log, fmt.Sprintf("t=%d replica %d: %+v", w.nowMs, i, c))
	r := w.replicas[i]
	w.hlc = w.hlc.Next(w.nowMs)
	d := r.Draft(w.hlc, w.visible(r))
	text := strconv.FormatInt(c.n, 10)
	var err error
	switch c.verb {
	case "put": // as the Redis command SET does it
		if err = d.Delete(expiryKey); err == nil {
			err = d.Put(expiryKey, []byte(text), crdt.Lifetime{Flags: crdt.FlagHidesOlder, Expires: c.deadline})
		}
	case "delete":
		err = d.Delete(expiryKey)
	case "increment":
		err = d.Increment(expiryKey, c.n)
	case "add":
		err = d.SetAdd(expiryKey, text, crdt.Lifetime{})
	case "remove":
		_, err = d.SetRemove(expiryKey, text)
	case "expire":
		err = d.Expire(expiryKey, c.deadline)
	}
	if err != nil {
		w.fail("%+v failed: %v", c, err)
	}
	w.send(i, r.Commit(d))
}

func (w *expiryWorld) send(from int, ops []*crdt.Op) {
	for to := range w.inFlight {
		if to != from {
			w.inFlight[to] = append(w.inFlight[to], ops...)
		}
	}
}

// deliverOne applies a random op in flight to replica i. The op may arrive again later.
func (w *expiryWorld) deliverOne(i int) {
	if ops := w.inFlight[i]; len(ops) > 0 {
		n := w.rand.IntN(len(ops))
		w.replicas[i].Apply(ops[n])
		if w.rand.IntN(8) > 0 {
			w.inFlight[i] = slices.Delete(ops, n, n+1)
		}
	}
}

// converge gives every replica all writes: as ops in random order, or by anti-entropy.
func (w *expiryWorld) converge() {
	if w.rand.IntN(3) == 0 {
		for _, pair := range [][2]int{{0, 1}, {0, 2}, {1, 0}, {2, 0}} {
			pull(w.replicas[pair[0]], w.replicas[pair[1]])
		}
		w.inFlight = [3][]*crdt.Op{}
	}
	for i := range w.inFlight {
		for len(w.inFlight[i]) > 0 {
			w.deliverOne(i)
		}
	}
}

// pull runs an anti-entropy round in which r learns the state of peer.
func pull(r, peer *crdt.Replica) {
	for _, c := range peer.Cells().ByKey(expiryKey) {
		r.Provide(c)
	}
	var lacks []crdt.Dot
	for _, c := range r.Cells().ByKey(expiryKey) {
		if peer.Cells().ByDot(c.Dot) == nil {
			lacks = append(lacks, c.Dot)
		}
	}
	r.Conclude(crdt.Known{Clock: peer.Clock(), Pending: peer.Pending()}, slices.Values(lacks))
}

// collectOrphans makes replica i remove the annotations of cells that are gone.
func (w *expiryWorld) collectOrphans(i int) {
	r := w.replicas[i]
	var dots []crdt.Dot
	for c, target := range crdt.Resolve(r.Cells(), expiryKey).Orphans() {
		if r.Clock().Contains(target) && c.Dot.Inc == r.Inc() {
			dots = append(dots, c.Dot)
		}
	}
	w.send(i, r.Remove(dots, w.hlc))
}

// read returns the key as replica i shows it.
func (w *expiryWorld) read(i int) (v keyView) {
	r := w.replicas[i]
	res, visible := crdt.Resolve(r.Cells(), expiryKey), w.visible(r)
	var shown *crdt.Cell
	r.Cells().Descend(expiryKey, func(c *crdt.Cell) bool {
		if visible(c) {
			shown = c
		}
		return shown == nil
	})
	if shown == nil {
		return v
	}
	v.exists, v.deadline = true, res.KeyDeadline(shown)
	var err error
	switch shown.Kind {
	case crdt.KindRegister:
		v.number, err = strconv.ParseInt(string(shown.Value), 10, 64)
	case crdt.KindCounter:
		v.number, err = res.CounterValue(r.Cells().Ascend(expiryKey, ""), visible)
	case crdt.KindSet:
		for c := range r.Cells().Ascend(expiryKey, "") {
			if visible(c) {
				v.elements |= 1 << (c.Path[0] - '0')
			}
		}
	default:
		err = fmt.Errorf("a cell of kind %v is visible", shown.Kind)
	}
	if err != nil {
		w.fail("replica %d: %v", i, err)
	}
	return v
}

// An expiryViolation is the panic value that ends a schedule.
type expiryViolation string

func (w *expiryWorld) fail(format string, args ...any) {
	panic(expiryViolation(fmt.Sprintf(format, args...)))
}
