package transfer

import (
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A Plan describes an undo, or a rollback to an earlier time. Once it has been executed, it
// describes what was done.
type Plan struct {
	Result
	To          time.Time `json:"to"`             // the start of the selected changes, by the clock of Node
	Until       time.Time `json:"until,omitzero"` // their end, if the options set one
	Node        string    `json:"node"`           // the node whose history was read
	Late        int       `json:"late"`           // see client.Past
	Differences []KeyPlan `json:"differences"`
	// UndoTo is the time to roll back to in order to undo the writes. It is zero if nothing was
	// written. The history records the writes under the name Client.
	UndoTo time.Time `json:"undo_to,omitzero"`
	// Began is when the plan was confirmed and the writes began, by the local clock.
	Began  time.Time `json:"-"`
	Client string    `json:"client,omitempty"`

	Gaps        []client.PastGap `json:"gaps,omitempty"`
	Unreachable []string         `json:"unreachable,omitempty"` // nodes whose writes may be missing from the history
	AtStart     int              `json:"at_start,omitempty"`    // see undo.Result
	// Restores counts the selected changes that a restore or an import has made. The last was at Restored.
	Restores int       `json:"restores,omitempty"`
	Restored time.Time `json:"restored,omitzero"`

	Prefix       string    `json:"-"` // of the keys in the keyspace Name, which may be another than the options name
	Strong       bool      `json:"-"`
	Planned      time.Time `json:"-"` // when Node began the plan
	Ended        time.Time `json:"-"` // by the clock of Node, no write is later
	OtherClients []string  `json:"-"` // see undo.Result
	OtherNodes   []string  `json:"-"` // whose histories have been read besides that of Node
}

// Moment formats p.To or p.UndoTo for a flag. It names p.Node, because by another node's clock,
// the time may fall in the middle of the writes to undo.
func (p *Plan) Moment(t time.Time) string {
	return display.Timestamp(t) + "@" + display.Printable(p.Node)
}

// Skipped returns the keys that are skipped for the given reason.
func (p *Plan) Skipped(reason undo.Reason) (keys []string) {
	for _, d := range p.Differences {
		if d.reason == reason {
			keys = append(keys, d.Key)
		}
	}
	return keys
}

// SkippedAfter returns the keys that p skips, although the earlier plan did not.
func (p *Plan) SkippedAfter(earlier Plan) (keys []KeyPlan) {
	known := make(map[string]bool)
	for _, d := range earlier.Differences {
		known[d.Key] = known[d.Key] || d.reason != ""
	}
	for _, d := range p.Differences {
		if d.reason != "" && !known[d.Key] {
			keys = append(keys, d)
		}
	}
	return keys
}

// Incomplete returns an error if the history cannot tell which changes the undo should revert.
func (p *Plan) Incomplete() error {
	unknown := p.Skipped(undo.Unknown)
	switch {
	case len(p.Gaps) > 0:
		return &usererr.Error{Cause: client.ErrCompacted, Text: fmt.Sprintf("undo: incomplete, because the history has %s; changes made then may still be in effect, and a key that was written and deleted then may be back", display.Plural(len(p.Gaps), "gap"))}
	case len(unknown) > 0:
		return &usererr.Error{Cause: client.ErrCompacted, Text: fmt.Sprintf("undo: incomplete, because the history does not say who changed %s, such as %.100q; check them with 'meshkv history', or select by time alone", display.Keys(len(unknown)), unknown[0])}
	}
	return nil
}

// A KeyPlan is what an undo does with one key. All fields are text for people.
type KeyPlan struct {
	Action  string   `json:"action"` // put, delete or skip
	Key     string   `json:"key"`
	Current string   `json:"current"`
	Then    string   `json:"then"`           // the earlier value, or why the key is skipped
	Diff    []string `json:"diff,omitempty"` // from the current to the earlier value, if either is shortened

	reason   undo.Reason
	indirect bool // see undo.Key
}

// RoutineKind returns "" if even a long list must include d. Otherwise the list needs only a few
// keys with the same result: those that are written, have expired, arrived late, or belong to a push.
func (d KeyPlan) RoutineKind() string {
	switch d.reason {
	case "":
		return d.Action
	case undo.Expired, undo.Late, undo.Overdue, undo.Pushed, managed.Moved:
		return string(d.reason)
	}
	return ""
}

// addRestores takes the changes by a restore or an import from one page of a plan.
func (p *Plan) addRestores(r *undo.Result) {
	p.Restores += r.Restores
	if last := time.UnixMilli(r.RestoredMs).UTC(); r.Restores > 0 && last.After(p.Restored) {
		p.Restored = last
	}
}

// Indirect returns the keys whose earlier value may be outdated, because no history has all their changes.
func (p *Plan) Indirect() (keys []string) {
	for _, d := range p.Differences {
		if d.indirect {
			keys = append(keys, d.Key)
		}
	}
	return keys
}

// resetKeys forgets the keys that are written or skipped.
func (p *Plan) resetKeys() {
	p.Put, p.Deleted, p.Left, p.SkippedKeys, p.Differences = 0, 0, 0, nil, []KeyPlan{}
}

func (p *Plan) addKeys(keys []undo.Key) {
	for _, k := range keys {
		d := KeyPlan{Action: string(k.Action), Key: display.Printable(k.Key), Current: k.Current, Then: k.Then, Diff: display.Diff(k.CurrentValue, k.ThenValue), reason: k.Reason, indirect: k.Indirect}
		p.Count(k.Action)
		if k.Action == undo.Skip {
			d.Then = "(" + string(k.Reason) + ")"
			p.SkippedKeys.Add(p.Name, k.Key, k.Reason)
		}
		p.Differences = append(p.Differences, d)
	}
}

// add takes one page of a plan or of its execution.
func (p *Plan) add(page client.Past) {
	p.addKeys(page.Undo.Keys)
	for _, gap := range page.Gaps {
		// A gap that has not ended yet grows from page to page.
		same := func(known client.PastGap) bool { return known.From.Equal(gap.From) }
		p.Gaps = append(slices.DeleteFunc(p.Gaps, same), client.PastGap{From: gap.From.UTC(), To: gap.To.UTC(), Reason: gap.Reason})
	}
	if len(p.OtherClients) == 0 {
		p.OtherClients = page.Undo.OtherClients
	}
	p.Unreachable = slices.Compact(slices.Sorted(slices.Values(append(p.Unreachable, page.Undo.Unreachable...))))
}
