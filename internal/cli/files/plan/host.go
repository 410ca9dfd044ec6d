package plan

import (
	"cmp"
	"time"
)

// A Report is the state of one host. Only the sync process of that host writes it.
type Report struct {
	Format    int    `json:"format"`
	Live      string `json:"live,omitempty"`      // the push whose files are live
	Verifying bool   `json:"verifying,omitempty"` // the push's service has not yet been healthy for long enough
	Skipped   string `json:"skipped,omitempty"`   // the newest push that the host cannot run, unless it is older than Live
	Failed    bool   `json:"failed,omitempty"`    // Skipped has failed; otherwise, its chunks have not arrived
	Reason    string `json:"reason,omitempty"`    // why, with the output of the command that failed
	Warning   string `json:"warning,omitempty"`   // a problem that is not the fault of a push

	// Version 0.5 neither writes nor reads the fields below.
	Node      string `json:"node,omitempty"` // the node that sync uses
	Dir       string `json:"dir,omitempty"`
	Copy      bool   `json:"copy,omitempty"`      // sync writes ordinary files
	Once      bool   `json:"once,omitempty"`      // sync ran with --once, so no push waits for this host
	Modified  int    `json:"modified,omitempty"`  // the number of files on the disk that differ from Live; Warning names them
	Unhealthy string `json:"unhealthy,omitempty"` // while Verifying: why the service is not healthy
	Drained   bool   `json:"drained,omitempty"`   // while Verifying: the service is in maintenance
	Expired   string `json:"expired,omitempty"`   // a push that is staged for this host, but abandoned by the host's clock
	Refused   string `json:"refused,omitempty"`   // the last complete push whose reload has failed, although that of the previous files has succeeded
	// NeedsReload means that no reload has succeeded since the files last changed, as on a host without a reload command.
	NeedsReload bool `json:"needs_reload,omitempty"`
	// ExtraWaitMs, while Verifying, extends the timeout of the stage by the wait for health results from after the reload.
	ExtraWaitMs int64 `json:"extra_wait_ms,omitempty"`
}

// Encode returns the stored form of r.
func (r Report) Encode() []byte { return encode(r) }

// DecodeReport parses a stored report.
func DecodeReport(data []byte) (r Report, err error) {
	err = decode(data, &r)
	return r, err
}

// A Host is a sync process as the cluster sees it.
type Host struct {
	Name   string
	Online bool // the process is running, and its node is not considered failed
	Report
	Origin string // the node that stored the report, or its incarnation if the name is unknown
}

// NodeName returns the name of the host's node.
func (h Host) NodeName() string { return cmp.Or(h.Node, h.Origin) }

// Departed reports whether the host's node is no longer part of the cluster. hasLeft has an entry for every member.
func (h Host) Departed(hasLeft map[string]bool) bool {
	left, known := hasLeft[h.NodeName()]
	return !h.Online && (left || !known && h.Node != "")
}

// Runs reports whether the host has applied and verified a push, and can still be heard.
func (h Host) Runs(id string) bool {
	return h.Online && h.Live == id && !h.Verifying && h.Skipped != id
}

// RefusedBy returns the names of the hosts whose service has refused a push, or nil if any host has reloaded it.
// A host with version 0.5 counts as having reloaded its live push.
func RefusedBy(id string, hosts []Host) (names []string) {
	for _, h := range hosts {
		switch {
		case h.Live == id && h.Skipped != id && !h.NeedsReload:
			return nil
		case h.Refused == id:
			names = append(names, h.Name)
		}
	}
	return names
}

// A Condition summarizes a host for people.
type Condition string

// The conditions of a host.
const (
	UpToDate    Condition = "ok"
	Pending     Condition = "pending"   // the host has not applied the newest push that is released to it
	Verifying   Condition = "verifying" // see Report.Verifying
	Waiting     Condition = "waiting"   // the chunks of a push have not arrived
	Modified    Condition = "modified"  // see Report.Modified
	Failed      Condition = "failed"
	Unreachable Condition = "unreachable"
)

// Describe returns the condition of a host, and the reason for it. ui/files.js applies the
// same rules.
func (h Host) Describe(pushes History, now time.Time) (Condition, string) {
	due := pushes.due(h.Name, now)
	switch {
	case !h.Online && !h.Once:
		return Unreachable, "sync is not running, or its node is down or cut off"
	case h.Failed:
		return Failed, "push " + h.Skipped + ": " + h.Reason
	case h.Skipped != "":
		return Waiting, "push " + h.Skipped + ": " + h.Reason
	case h.Verifying:
		return Verifying, cmp.Or(h.Unhealthy, h.Warning, "waiting for health results from after the reload to stay good")
	case due.State == Staged && due.ID == h.Expired:
		return Pending, "its clock is ahead of the pusher's, so it takes push " + due.ID + " for abandoned; synchronize the clocks"
	case due.ID != "" && due.ID != h.Live:
		return Pending, cmp.Or(h.Warning, "push "+due.ID+" is not applied yet")
	case h.Modified > 0:
		return Modified, h.Warning
	case h.Once && len(pushes) == 0 && h.Live == "":
		return UpToDate, cmp.Or(h.Warning, "it has no files, because nothing has been pushed under this name")
	case h.Once:
		return UpToDate, cmp.Or(h.Warning, "as of its last 'sync --once'")
	}
	return UpToDate, h.Warning
}
