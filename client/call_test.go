package client

import (
	"errors"
	"math"
	"reflect"
	"runtime"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client/wire"
)

func TestCallProperties(t *testing.T) {
	strong := func(s StrongCall) Call { return Call{Op: OpStrong, Keyspace: "k", Strong: &s} }
	txn := &Txn{
		Compares: []Compare{{Key: "a", Target: TargetMod, Relation: Equal}},
		Then:     []TxnOp{{Put: &TxnPut{Key: "b"}}, {Txn: &Txn{Else: []TxnOp{{Get: &TxnGet{Key: "c", End: "d"}}}}}},
	}
	read := func(key, end string) Scope { return Scope{RightRead, "k", key, end} }
	write := func(key, end string) Scope { return Scope{RightWrite, "k", key, end} }
	admin := Scope{RightAdmin, "k", "", ""}
	frozen, mine := true, &TxnGet{Key: "mine"}
	for name, tt := range map[string]struct {
		call    Call
		changes bool
		waits   time.Duration
		scopes  []Scope
	}{
		"put":           {Call{Op: OpPut, Keyspace: "k", Key: "a"}, true, 0, []Scope{write("a", "")}},
		"put with acks": {Call{Op: OpPut, Keyspace: "k", Key: "a", Put: &PutOptions{Acks: AcksAll}}, true, -1, []Scope{write("a", "")}},
		"put if absent": {Call{Op: OpPut, Keyspace: "k", Key: "a", Put: &PutOptions{IfAbsent: true}}, true, 0, []Scope{write("a", ""), read("a", "")}},
		"put if the version is": {
			Call{Op: OpPut, Keyspace: "k", Key: "a", Put: &PutOptions{IfVersion: Version{Seq: 1}}}, true, 0, []Scope{write("a", ""), read("a", "")},
		},
		"put under a lock": {
			Call{Op: OpPut, Keyspace: "k", Key: "a", Put: &PutOptions{Guard: LockToken{"lock", 1}}}, true, 0, []Scope{write("a", ""), read("a", ""), read("lock", "")},
		},
		"delete":    {Call{Op: OpDelete, Keyspace: "k", Key: "a"}, true, 0, []Scope{write("a", ""), read("a", "")}},
		"get":       {Call{Op: OpGet, Keyspace: "k", Key: "a"}, false, 0, []Scope{read("a", "")}},
		"get after": {Call{Op: OpGet, Keyspace: "k", Key: "a", Get: &GetOptions{After: "1-1"}}, false, -1, []Scope{read("a", "")}},
		"list":      {Call{Op: OpList, Keyspace: "k", Key: "a/"}, false, 0, []Scope{read("a/", "a0")}},
		"list all":  {Call{Op: OpList, Keyspace: "k"}, false, 0, []Scope{read("", "\x00")}},
		"watch":     {Call{Op: OpWatch, Keyspace: "k", Key: "a"}, false, -1, []Scope{read("a", "b")}},
		"update": {
			Call{Op: OpUpdate, Keyspace: "k", Steps: []Change{{Key: "a"}, {Key: "b"}}, Update: &UpdateOptions{Override: true}},
			true, 0, []Scope{write("a", ""), write("b", ""), admin},
		},
		"info":            {Call{Op: OpInfo, Keyspace: "k"}, false, 0, []Scope{read("", "")}},
		"status":          {Call{Op: OpStatus}, false, 0, []Scope{{Right: RightRead}}},
		"leave":           {Call{Op: OpLeave}, true, 0, []Scope{{Right: RightAdmin}}},
		"read settings":   {Call{Op: OpSettings, Keyspace: "k"}, false, 0, []Scope{read("", "")}},
		"change settings": {Call{Op: OpSettings, Keyspace: "k", Settings: &SettingsChange{Frozen: &frozen}}, true, 0, []Scope{admin}},
		"add a voter":     {Call{Op: OpAddVoter, Keyspace: "k", Key: "server"}, true, 0, []Scope{admin}},
		"change permissions, with the name of a keyspace": {Call{Op: OpChangeAccess, Keyspace: "k", Key: "web", Access: &AccessChange{}}, true, 0, []Scope{{Right: RightAdmin}}},
		"list clients, with the name of a keyspace":       {Call{Op: OpClients, Keyspace: "k"}, false, 0, []Scope{{Right: RightRead}}},
		"decommission, with the name of a keyspace":       {Call{Op: OpDecommission, Keyspace: "k", Key: "server"}, true, 0, []Scope{{Right: RightAdmin}}},
		"inspect a node":       {Call{Op: OpInspect, Keyspace: "k", Key: "heap"}, false, 0, []Scope{{Right: RightAdmin}}},
		"reload":               {Call{Op: OpReload}, true, 0, []Scope{{Right: RightAdmin}}},
		"an empty transaction": {strong(StrongCall{Kind: CallTxn, Txn: &Txn{}}), false, 0, []Scope{read("", "")}},
		"transaction":          {strong(StrongCall{Kind: CallTxn, Txn: txn}), true, 0, []Scope{read("a", ""), write("b", ""), read("c", "d")}},
		"delete a range":       {strong(StrongCall{Kind: CallTxn, Txn: &Txn{Then: []TxnOp{{Delete: &TxnDelete{Key: "a", End: "b"}}}}}), true, 0, []Scope{write("a", "b"), read("a", "b")}},
		"acquire":              {strong(StrongCall{Kind: CallAcquire, Name: "lock", Wait: 1500}), true, 1500 * time.Millisecond, []Scope{write("lock", "")}},
		"acquire forever":      {strong(StrongCall{Kind: CallAcquire, Name: "lock", Wait: math.MaxInt64}), true, math.MaxInt32 * time.Millisecond, []Scope{write("lock", "")}},
		"lock info":            {strong(StrongCall{Kind: CallLockInfo, Name: "lock"}), false, 0, []Scope{read("lock", "")}},
		"grant":                {strong(StrongCall{Kind: CallGrant}), true, 0, []Scope{write("", "")}},
		"compact":              {strong(StrongCall{Kind: CallCompact}), true, 0, []Scope{admin}},

		// Fields that the call's kind does not use must not affect its scopes.
		"acquire, with a range":       {strong(StrongCall{Kind: CallAcquire, Name: "lock", Range: mine}), true, 0, []Scope{write("lock", "")}},
		"remove a pool, with a range": {strong(StrongCall{Kind: CallRemovePool, Name: "pool", Range: mine}), true, 0, []Scope{write("pool", "")}},
		"range, with a name":          {strong(StrongCall{Kind: CallRange, Name: "mine", Range: &TxnGet{Key: "a", End: "b"}}), false, 0, []Scope{read("a", "b")}},
		"events, with a name":         {strong(StrongCall{Kind: CallEvents, Name: "mine", Range: &TxnGet{End: "\x00"}}), false, 0, []Scope{read("", "\x00")}},
		"range without one":           {strong(StrongCall{Kind: CallRange, Name: "mine"}), false, 0, []Scope{read("", "")}},
		"locks, with a name":          {strong(StrongCall{Kind: CallLocks, Name: "mine", Range: mine}), false, 0, []Scope{read("", "")}},
		"sessions, with a name":       {strong(StrongCall{Kind: CallSessions, Name: "mine", Range: mine}), false, 0, []Scope{read("", "")}},
		"revision, with a name":       {strong(StrongCall{Kind: CallStatus, Name: "mine", Range: mine}), false, 0, []Scope{read("", "")}},
		"flush scripts, with a name":  {strong(StrongCall{Kind: CallFlushScripts, Name: "mine"}), true, 0, []Scope{write("", "")}},
		"compact, with a name":        {strong(StrongCall{Kind: CallCompact, Name: "mine", Range: mine}), true, 0, []Scope{admin}},
	} {
		t.Run(name, func(t *testing.T) {
			if got := tt.call.Changes(); got != tt.changes {
				t.Errorf("Changes: got %v, want %v", got, tt.changes)
			}
			if got := tt.call.Waits(); got != tt.waits {
				t.Errorf("Waits: got %v, want %v", got, tt.waits)
			}
			if got := tt.call.Scopes(); !reflect.DeepEqual(got, tt.scopes) {
				t.Errorf("Scopes: got %v, want %v", got, tt.scopes)
			}
		})
	}
}

func TestInvalidCallsAreRejected(t *testing.T) {
	for name, call := range map[string]Call{
		"list with a negative limit":     {Op: OpList, List: &ListOptions{Limit: -1}},
		"elements with a negative limit": {Op: OpElements, Elements: &ElementsOptions{Limit: -1}},
		"history with a negative limit":  {Op: OpHistory, History: &HistoryOptions{Limit: -1}},
		"strong call without a call":     {Op: OpStrong},
		"watch as a call":                {Op: OpWatch},
	} {
		if _, err := new(Client).Call(t.Context(), &call); !errors.Is(err, ErrBadRequest) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// An oversized value is rejected without being copied, because encoding blocks the
// other calls on the shared connection.
func TestHugeValueIsNotCopied(t *testing.T) {
	call := Call{Op: OpPut, Keyspace: "k", Key: "a", Value: make([]byte, 64<<20)}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	b, err := call.AppendRequest([]byte("before"), wire.Head{})
	runtime.ReadMemStats(&after)
	if !errors.Is(err, ErrTooLarge) || string(b) != "before" {
		t.Errorf("got %d bytes, %v", len(b), err)
	}
	if took := after.TotalAlloc - before.TotalAlloc; took > 1<<20 {
		t.Errorf("allocated %d bytes", took)
	}
}
