package plan

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Format is the number of the stored format. It covers [Push], [Index], [Report], [Erasure] and
// the layout of the keys.
const Format = 1

// LinkFormat replaces Format in a push that has a File with LinkOnly, which version 0.5 would write as an empty file.
const LinkFormat = 2

// IDDigits is the number of hex digits in the ID of a push.
const IDDigits = 8

// A State says to which hosts a push is released.
type State string

// The states of a push. A plain push starts as Complete. Only Staged changes.
const (
	Staged    State = "staged"    // released to Push.Hosts, until Push.LeaseEndMs
	Complete  State = "complete"  // released to every host, present and future
	Withdrawn State = "withdrawn" // released to no host, because a stage failed
	Abandoned State = "abandoned" // Staged with an expired lease; never stored
)

// A Push is the record of one push. Only the process that created it writes it.
type Push struct {
	Format   int    `json:"format"`
	ID       string `json:"id"`
	TimeMs   int64  `json:"time_ms"`            // Unix time, raised above that of every push that the pusher saw
	Revision int    `json:"revision"`           // increases with every write of the record
	Node     string `json:"node"`               // the node that the pusher used
	Base     string `json:"base,omitempty"`     // the newest complete push that the pusher saw
	Replaces string `json:"replaces,omitempty"` // the newest complete push that a host ran at that time
	Index    []Hash `json:"index"`              // the chunks of the encoded Index
	Files    int    `json:"files"`
	Bytes    int64  `json:"bytes"`

	State      State    `json:"state"`
	Hosts      []string `json:"hosts,omitempty"`
	LeaseEndMs int64    `json:"lease_end_ms,omitempty"`
	Service    string   `json:"service,omitempty"`    // must stay healthy on Hosts while the push is staged
	HealthyMs  int64    `json:"healthy_ms,omitempty"` // for how long, before a host passes
	Reason     string   `json:"reason,omitempty"`     // why the push was withdrawn

	Erased string `json:"erased,omitempty"` // a path whose saved copies the hosts must delete
	// Excludes matches the paths that a host with --copy leaves as they are when it applies the push.
	Excludes Excludes `json:"excludes,omitempty"`
	// Kept lists the files that this or an earlier exclusion has handed over to the hosts, newest first.
	Kept []string `json:"kept,omitempty"`
	// RestoresMs is set in a rollback, to the time of the push whose files it has.
	RestoresMs int64 `json:"restores_ms,omitempty"`
	// Undone has the spans of the earlier rollbacks that are still in effect; see [History.Undone].
	Undone Spans `json:"undone,omitempty"`
	// ExtendsWait means that the pusher honors Report.ExtraWaitMs, which version 0.5 does not.
	ExtendsWait bool `json:"extends_wait,omitempty"`
}

// Encode returns the stored form of p.
func (p Push) Encode() []byte { return encode(p) }

// DecodePush parses and validates a stored record.
func DecodePush(data []byte) (p Push, err error) {
	if err := decode(data, &p); err != nil {
		return Push{}, err
	}
	switch {
	case !isHex(p.ID, IDDigits):
		err = fmt.Errorf("invalid ID %.20q", p.ID)
	case p.TimeMs < 0 || p.TimeMs >= 1<<53:
		err = fmt.Errorf("invalid time %d", p.TimeMs)
	case !slices.Contains([]State{Staged, Complete, Withdrawn}, p.State):
		err = fmt.Errorf("invalid state %.20q", p.State)
	case len(p.Index) > MaxIndexChunks || slices.ContainsFunc(p.Index, func(h Hash) bool { return !h.Valid() }):
		err = errors.New("invalid list of index chunks")
	case p.Erased != "":
		err = CheckPath(p.Erased)
	}
	return p, err
}

// decode parses a record, after it has checked the record's format number.
func decode(data []byte, record any) error {
	var head struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(data, &head); err != nil {
		return err
	}
	if head.Format != Format && head.Format != LinkFormat {
		return fmt.Errorf("the record has format %d, but this version of meshkv reads formats up to %d; upgrade meshkv", head.Format, LinkFormat)
	}
	return json.Unmarshal(data, record)
}

// Compare orders pushes from the oldest to the newest. The order is total, so all hosts
// choose the same winner among concurrent pushes.
func (p Push) Compare(q Push) int {
	return cmp.Or(cmp.Compare(p.TimeMs, q.TimeMs), cmp.Compare(p.ID, q.ID))
}

// Contents returns a value that is equal for pushes with the same index.
func (p Push) Contents() string { return fmt.Sprint(p.Index) }

// Leaves reports whether p leaves a path to the hosts with --copy.
func (p Push) Leaves(name string) bool {
	return p.Excludes.Match(name) || slices.Contains(p.Kept, name)
}

// StateAt returns the state of p, taking its lease into account.
func (p Push) StateAt(now time.Time) State {
	if p.State == Staged && now.UnixMilli() >= p.LeaseEndMs {
		return Abandoned
	}
	return p.State
}

// ReleasedTo reports whether a host may run p.
func (p Push) ReleasedTo(host string, now time.Time) bool {
	state := p.StateAt(now)
	return state == Complete || state == Staged && slices.Contains(p.Hosts, host)
}

// A History is a list of pushes, newest first.
type History []Push

// Merge returns the pushes of all lists as a History. Of two records of the same push, it
// keeps the later revision.
func Merge(lists ...[]Push) History {
	all := slices.Concat(lists...)
	slices.SortFunc(all, func(p, q Push) int { return cmp.Or(q.Compare(p), cmp.Compare(q.Revision, p.Revision)) })
	return slices.CompactFunc(all, func(p, q Push) bool { return p.ID == q.ID })
}

// Find returns the push with the given ID.
func (h History) Find(id string) (Push, bool) {
	return h.first(func(p Push) bool { return p.ID == id })
}

// Current returns the newest complete push.
func (h History) Current() (Push, bool) {
	return h.first(func(p Push) bool { return p.State == Complete })
}

// Running returns the newest complete push that a host reports as live.
func (h History) Running(hosts []Host) (Push, bool) {
	return h.first(func(p Push) bool { return p.State == Complete && isLive(p, hosts) })
}

// Ran returns the complete pushes that a host is known to have run.
func (h History) Ran(hosts []Host) History {
	return slices.DeleteFunc(slices.Clone(h), func(p Push) bool {
		replaced := slices.ContainsFunc(h, func(q Push) bool { return q.Replaces == p.ID })
		return p.State != Complete || !replaced && !isLive(p, hosts)
	})
}

// Restores reports whether p brings back files that ran before live.
func (h History) Restores(p, live Push) bool {
	return p.Contents() != live.Contents() && slices.ContainsFunc(h.Ran(nil), func(q Push) bool {
		return q.Compare(live) < 0 && q.Contents() == p.Contents()
	})
}

// Substitute returns the push for a host without files on which Current has failed: the one that the
// other hosts run in its place. If Current works on all others, there is none, because Current may be
// the fix for the push before it.
func (h History) Substitute(hosts []Host) (Push, bool) {
	current, _ := h.Current()
	works := isLive(current, hosts)
	if works {
		hosts = slices.DeleteFunc(slices.Clone(hosts), func(host Host) bool { return !host.Failed || !host.Online })
	}
	return h.first(func(p Push) bool {
		return p.State == Complete && p.ID != current.ID && (isLive(p, hosts) || !works && p.ID == current.Replaces)
	})
}

func isLive(p Push, hosts []Host) bool {
	return slices.ContainsFunc(hosts, func(h Host) bool { return h.Live == p.ID })
}

// due returns the newest push that is released to a host, or the zero Push.
func (h History) due(host string, now time.Time) Push {
	p, _ := h.first(func(p Push) bool { return p.ReleasedTo(host, now) })
	return p
}

// Successor returns a push that is newer than p, and complete or still staged.
func (h History) Successor(p Push, now time.Time) (Push, bool) {
	return h.first(func(q Push) bool {
		state := q.StateAt(now)
		return q.Compare(p) > 0 && (state == Complete || state == Staged)
	})
}

// NextTimeMs returns the time of a new push, which follows all of h whatever the clock says.
func (h History) NextTimeMs(now time.Time) int64 {
	if len(h) == 0 {
		return now.UnixMilli()
	}
	return max(now.UnixMilli(), h[0].TimeMs+1)
}

// Target returns the push that a host should switch to next, or the zero Push for no files.
// It never advances to a superseded push; see [History.Substitute].
//
// live is the push that the host runs, and fallback the push that it ran before a staged one.
// Both may be the zero Push. h must include live, so that a node that has not received the
// newest records cannot move the host backward. skip lists the pushes that the host cannot run.
func (h History) Target(host string, live, fallback Push, skip func(id string) bool, now time.Time) Push {
	usable := func(p Push) bool { return p.ID != "" && !skip(p.ID) }
	// A revert comes first, because any other push needs the node and a check, which may be slow.
	if mayStay := live.ReleasedTo(host, now) && usable(live); !mayStay && usable(fallback) {
		return fallback
	}
	if due := h.due(host, now); usable(due) {
		return due
	}
	if current, _ := h.Current(); usable(current) {
		return current
	}
	// The files are removed only if they are the directory's first push and have failed. An
	// expired lease may just mean that the node is cut off.
	isFirst := live.Base == "" && fallback.ID == ""
	if failed := live.State == Withdrawn || skip(live.ID); failed && isFirst {
		return Push{}
	}
	return live
}

func (h History) first(match func(Push) bool) (Push, bool) {
	if i := slices.IndexFunc(h, match); i >= 0 {
		return h[i], true
	}
	return Push{}, false
}
