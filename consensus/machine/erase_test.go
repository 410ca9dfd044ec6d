package machine

import (
	"bytes"
	"testing"

	"github.com/meshkv/meshkv/internal/model/program"
)

func TestErase(t *testing.T) {
	r := newReplicaPair(t)
	r.mustFail(&Erase{Key: "k"}, ErrLevel)
	r.must(&Raise{FenceLevel})
	put := func(key, value string) *Txn {
		return &Txn{Then: []Op{&Put{Key: key, Value: []byte(value), Prev: true}}}
	}
	now := Time{1000, 0}
	request := func(client string, b Body) Command {
		return Command{Time: now, Request: Request{Client: client, Number: 1}, Body: b}
	}
	r.at(now, put("other", "old"))
	r.at(now, put("k", "secret"))
	unrelated := request("a", put("other", "new"))
	reads := request("b", run(program.Step{Op: program.OpGet, Key: "k"}))
	replaces := request("c", put("k", "new"))
	for _, c := range []Command{unrelated, reads, replaces} {
		r.command(c)
	}

	target := r.m.View().ErasureTarget("k")
	wantErr(t, r.at(now, &Erase{"k", target + 1}).Err, ErrFutureRevision)
	wantErr(t, r.at(now, &Erase{"k", target}).Err, nil)
	wantErr(t, r.at(now, &Compact{target}).Err, nil)
	r.restoreTwin()
	r.checkEqual()
	var snapshot bytes.Buffer
	if err := r.m.View().Snapshot(&snapshot); err != nil || bytes.Contains(snapshot.Bytes(), []byte("secret")) {
		t.Errorf("the snapshot has the erased value, or failed: %v", err)
	}
	wantErr(t, r.command(reads).Err, ErrRequestForgotten)
	wantErr(t, r.command(replaces).Err, ErrRequestForgotten)
	if !r.command(unrelated).Duplicate {
		t.Error("a result without the erased value was discarded")
	}
	if got := r.m.View().ErasureTarget("k"); got != target || string(r.m.View().Get("k").Value) != "new" {
		t.Errorf("got the target %d after %d, or the current value has changed", got, target)
	}
}

// The client that sends an Erase may have a result with the erased value. Whether a replica
// has made a View since that result must not matter.
func TestEraseResultOfSameClient(t *testing.T) {
	for _, erase := range []Request{{Client: "c", Number: 3, Floor: 2}, {Client: "c", Number: 1}} {
		r, now := newReplicaPair(t), Time{1000, 0}
		r.must(&Raise{FenceLevel})
		r.at(now, puts("k"))
		r.command(Command{Time: now, Request: Request{Client: "c", Number: 2}, Body: &Txn{Then: []Op{&Put{Key: "k", Prev: true}}}})
		wantErr(t, r.command(Command{Time: now, Request: erase, Body: &Erase{"k", r.m.View().ErasureTarget("k")}}).Err, nil)
		r.checkEqual()
		r.restoreTwin()
	}
}
