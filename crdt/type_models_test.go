package crdt

import (
	"errors"
	"fmt"
	"iter"
	"math/bits"
	"slices"
	"strconv"
)

// An event is one operation in a history, together with the earlier events that its
// replica had observed.
type event struct {
	by   int    // the replica, 0 to 2
	what int    // index into typeModel.verbs
	saw  uint16 // bit set of observed events; includes all earlier events of the same replica
	at   HLC    // one more than the latest observed timestamp, so concurrent events may tie
}

const orderKey = "k"

// A typeModel describes one CRDT type for exhaustive checking: its operations (verbs),
// its value as text (view), and a naive specification of the expected value after a
// history (want).
type typeModel struct {
	name  string
	verbs []func(d *Draft, i int) error // i is the event's index in the history
	first func(d *Draft) error          // optional initial change that every replica has applied
	// renamings lists the permutations of the replicas, other than the identity, that
	// do not affect the value. A permutation qualifies if nothing depends on the order
	// of dots.
	renamings [][3]int
	// ties means that replica IDs matter only for breaking timestamp ties. Such a type
	// is checked under all renamings up to 5 events, and with 6 events only if
	// -all-names is set.
	ties bool
	view func(iter.Seq[*Cell]) string
	want func(h []event) string
}

var (
	allRenamings = [][3]int{{1, 2, 0}, {2, 0, 1}, {0, 2, 1}, {1, 0, 2}, {2, 1, 0}}
	rotations    = allRenamings[:2]
)

// sees reports whether event i had observed event j.
func sees(h []event, i, j int) bool { return h[i].saw&(1<<j) != 0 }

// unseen reports whether event j was not observed by any event whose verb satisfies
// erases.
func unseen(h []event, j int, erases func(what int) bool) bool {
	for i := range h {
		if erases(h[i].what) && sees(h, i, j) {
			return false
		}
	}
	return true
}

func always(int) bool { return true }

// later reports whether event i's cell is newer than event j's by Cell.Compare.
func later(h []event, i, j int) bool {
	a, b := h[i], h[j]
	if a.at != b.at {
		return a.at > b.at
	}
	return a.by > b.by || a.by == b.by && i > j
}

func typeModels() []*typeModel {
	return []*typeModel{setModel(), counterModel(), flagModel(KindFlag), flagModel(KindInverseFlag), mapModel(), logModel(), boundedModel()}
}

func setModel() *typeModel {
	return &typeModel{
		name: "set",
		verbs: []func(*Draft, int) error{
			func(d *Draft, _ int) error { return d.SetAdd(orderKey, "x", Lifetime{}) },
			func(d *Draft, _ int) error { _, err := d.SetRemove(orderKey, "x"); return err },
			func(d *Draft, _ int) error { return d.SetAdd(orderKey, "y", Lifetime{}) },
		},
		renamings: allRenamings,
		view: func(cells iter.Seq[*Cell]) (s string) {
			for c := range Elements(cells) {
				s += c.Path
			}
			return s
		},
		want: func(h []event) (s string) {
			x, y := false, false
			for j := range h {
				x = x || h[j].what == 0 && unseen(h, j, func(what int) bool { return what < 2 }) // a later add also replaces the cell
				y = y || h[j].what == 2
			}
			if x {
				s = "x"
			}
			if y {
				s += "y"
			}
			return s
		},
	}
}

func counterModel() *typeModel {
	return &typeModel{
		name: "counter",
		verbs: []func(*Draft, int) error{
			func(d *Draft, i int) error { return d.CounterAdd(orderKey, 1<<(2*i)) },
			func(d *Draft, _ int) error { return d.CounterReset(orderKey) },
		},
		renamings: allRenamings,
		view: func(cells iter.Seq[*Cell]) string {
			v, err := CounterValue(cells)
			if err != nil {
				return err.Error()
			}
			return strconv.FormatInt(v, 10)
		},
		want: func(h []event) string {
			// Observing an add also observes the same replica's earlier adds, which are
			// in its running total, unless that replica had already seen them reset.
			var brings [maxEvents]uint16
			for i := range h {
				if h[i].what == 1 {
					continue
				}
				brings[i] = 1 << i
				for j := i - 1; j >= 0; j-- {
					if h[j].by == h[i].by && h[j].what == 0 {
						gone := false
						for k := range i {
							gone = gone || h[k].what == 1 && sees(h, i, k) && sees(h, k, j)
						}
						if !gone {
							brings[i] |= brings[j]
						}
						break
					}
				}
			}
			var taken uint16
			for k := range h {
				for j := range k {
					if h[k].what == 1 && h[j].what == 0 && sees(h, k, j) {
						taken |= brings[j]
					}
				}
			}
			sum := int64(0)
			for i := range h {
				if h[i].what == 0 && taken&(1<<i) == 0 {
					sum += 1 << (2 * i)
				}
			}
			return strconv.FormatInt(sum, 10)
		},
	}
}

func flagModel(kind Kind) *typeModel {
	return &typeModel{
		name: kind.String(),
		verbs: []func(*Draft, int) error{
			func(d *Draft, _ int) error { return d.FlagSet(orderKey, kind, true) },
			func(d *Draft, _ int) error { return d.FlagSet(orderKey, kind, false) },
		},
		renamings: allRenamings,
		view:      func(cells iter.Seq[*Cell]) string { return strconv.FormatBool(FlagValue(cells, kind)) },
		want: func(h []event) string {
			last := [2]bool{} // by verb: whether such an event exists that no other event observed
			for j := range h {
				if unseen(h, j, always) {
					last[h[j].what] = true
				}
			}
			return strconv.FormatBool(last[0] && (kind == KindFlag || !last[1]))
		},
	}
}

// mapModel models a map field that holds either a value or a nested map with one field.
// The newest write that was not removed wins.
func mapModel() *typeModel {
	const putField, remove, putValue = 0, 1, 2
	erases := [3][3]bool{putField: {putField: true}, remove: {putField: true, putValue: true}, putValue: {putField: true, putValue: true}}
	return &typeModel{
		name: "map",
		verbs: []func(*Draft, int) error{
			putField: func(d *Draft, i int) error {
				return ignoreType(d.MapPut(orderKey, []string{"a", "b"}, []byte{byte('0' + i)}, Lifetime{}))
			},
			remove: func(d *Draft, _ int) error { _, err := d.MapRemove(orderKey, []string{"a"}); return err },
			putValue: func(d *Draft, i int) error {
				return d.MapPut(orderKey, []string{"a"}, []byte{byte('0' + i)}, Lifetime{})
			},
		},
		renamings: allRenamings,
		ties:      true,
		view: func(cells iter.Seq[*Cell]) (s string) {
			for c := range Fields(cells) {
				s += string(c.Value)
			}
			return s
		},
		want: func(h []event) string {
			var removed [maxEvents]uint16 // by event: the events whose cells it removed
			var refused uint16            // nested puts that failed because the field held a value
			newest := func(saw uint16) (alive uint16, newest int) {
				newest = -1
				for k := range h {
					if saw&(1<<k) != 0 {
						alive |= removed[k]
					}
				}
				alive = saw &^ (alive | refused)
				for j := range h {
					if alive&(1<<j) != 0 && h[j].what != remove && (newest < 0 || later(h, j, newest)) {
						newest = j
					}
				}
				return alive, newest
			}
			for i := range h {
				alive, top := newest(h[i].saw)
				if h[i].what == putField && top >= 0 && h[top].what == putValue {
					refused |= 1 << i
					continue
				}
				for j := range i {
					if alive&(1<<j) != 0 && erases[h[i].what][h[j].what] {
						removed[i] |= 1 << j
					}
				}
			}
			_, top := newest(1<<len(h) - 1)
			if top < 0 {
				return ""
			}
			return string(rune('0' + top))
		},
	}
}

// logModel models a log with a capacity of 3.
func logModel() *typeModel {
	return &typeModel{
		name: "log",
		verbs: []func(*Draft, int) error{
			func(d *Draft, i int) error { return d.LogAppend(orderKey, []byte{byte('0' + i)}) },
		},
		first: func(d *Draft) error { return d.LogCap(orderKey, 3) },
		view: func(cells iter.Seq[*Cell]) (s string) {
			for _, c := range LogEntries(cells) {
				s += string(c.Value)
			}
			return s
		},
		want: func(h []event) string {
			var s [maxEvents]byte
			var order [maxEvents]int
			for i := range h {
				order[i] = i
			}
			slices.SortFunc(order[:len(h)], func(i, j int) int {
				if later(h, i, j) {
					return 1
				}
				return -1
			})
			for place, i := range order[:len(h)] {
				s[place] = byte('0' + i)
			}
			return string(s[max(len(h)-3, 0):len(h)])
		},
	}
}

// boundedModel models a bounded counter that starts one above its bound. That unit of
// quota belongs to a node that has left.
func boundedModel() *typeModel {
	const add, take, give = 0, 1, 2
	return &typeModel{
		name: "bounded counter",
		verbs: []func(*Draft, int) error{
			add:  func(d *Draft, _ int) error { return d.BoundedAdd(orderKey, 2) },
			take: func(d *Draft, _ int) error { return ignoreQuotaError(d.BoundedAdd(orderKey, -1)) },
			give: func(d *Draft, _ int) error { return ignoreQuotaError(d.BoundedTransfer(orderKey, 1+d.r.inc%3, 1)) },
		},
		first:     func(d *Draft) error { return d.BoundedCreate(orderKey, 0, 1) },
		renamings: rotations,
		view: func(cells iter.Seq[*Cell]) string {
			b, ok, err := BoundedValue(cells)
			quota := uint64(0)
			for _, n := range b.Rights {
				quota += n
			}
			if !ok || err != nil || b.Value < b.Bound || quota != uint64(b.Value-b.Bound) {
				return fmt.Sprint(b, ok, err)
			}
			return strconv.FormatInt(b.Value, 10)
		},
		want: func(h []event) string {
			var refused uint16
			value := 1
			for i := range h {
				if h[i].what == add {
					value += 2
					continue
				}
				// Compute the replica's quota from the latest row that it observed of
				// each replica. A row includes all of its writer's earlier operations.
				quota := 0
				for by := range 3 {
					last := h[i].saw &^ refused
					for last != 0 && h[bits.Len16(last)-1].by != by {
						last &^= 1 << (bits.Len16(last) - 1)
					}
					for j := range bits.Len16(last) {
						switch {
						case refused&(1<<j) != 0 || h[j].by != by:
						case by != h[i].by && h[j].what == give && (by+1)%3 == h[i].by:
							quota++
						case by == h[i].by && h[j].what == add:
							quota += 2
						case by == h[i].by:
							quota--
						}
					}
				}
				if quota == 0 {
					refused |= 1 << i
				} else if h[i].what == take {
					value--
				}
			}
			return strconv.Itoa(value)
		},
	}
}

func ignoreType(err error) error {
	if errors.Is(err, ErrWrongType) {
		return nil
	}
	return err
}

func ignoreQuotaError(err error) error {
	if _, ok := errors.AsType[*RightsError](err); ok {
		return nil
	}
	return err
}
